// Turns two samples of the nodes' counters into cluster-wide rates and latency quantiles.

import type { Sample } from "../api/queries.ts";
import type { ItemOf } from "../api/request.ts";
import { sum } from "../ui/format.ts";

type Counters = ItemOf<"GET /v1/cluster/traffic">;

/** Rates are per second. Quantiles are in ms, and null without requests. */
export function trafficBetween(before: Sample<Counters[]>, after: Sample<Counters[]>) {
  // A node that joined or restarted in between has no usable difference.
  const pairs = after.value.flatMap((next) => {
    const last = before.value.find(({ node }) => node === next.node);
    const names = ["produceCount", "producedBytes", "fetchedBytes"] as const;
    return last && names.every((name) => last[name] <= next[name]) ? [{ last, next }] : [];
  });
  const increase = (read: (counters: Counters) => number) =>
    sum(pairs, ({ last, next }) => read(next) - read(last));
  const seconds = Math.max(1, after.timeMs - before.timeMs) / 1000;
  // Interpolates within a bucket, like Prometheus's histogram_quantile.
  const quantile = (fraction: number): number | null => {
    const rank = fraction * increase((each) => each.produceCount);
    if (rank === 0) return null;
    let lower = { ms: 0, count: 0 };
    for (const [i, { ms }] of (pairs[0]?.next.produceLatency ?? []).entries()) {
      const count = increase((each) => each.produceLatency[i]?.count ?? 0);
      if (count >= rank)
        return lower.ms + ((ms - lower.ms) * (rank - lower.count)) / (count - lower.count);
      lower = { ms, count };
    }
    return lower.ms;
  };
  return {
    timeMs: after.timeMs,
    records: increase((each) => each.producedRecords) / seconds,
    bytesIn: increase((each) => each.producedBytes) / seconds,
    bytesOut: increase((each) => each.fetchedBytes) / seconds,
    p50: quantile(0.5),
    p99: quantile(0.99),
  };
}
