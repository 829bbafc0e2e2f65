// Live charts of the traffic of the cluster, a node or a topic.

import { useMemo } from "preact/hooks";
import { useApi, useHistory } from "../api/queries.ts";
import { hasStatus, request } from "../api/request.ts";
import { Chart } from "../ui/chart.tsx";
import { byteRate, duration, rate } from "../ui/format.ts";
import { Loaded } from "../ui/layout.tsx";
import { trafficBetween } from "./traffic.ts";

type Point = Record<"timeMs" | "records" | "bytesIn" | "bytesOut", number>;

function RateCharts({ points }: { readonly points: readonly Point[] }) {
  const of = (name: keyof Point) => points.map((point) => point[name]);
  return (
    <>
      <Chart
        title="Records per second"
        timesMs={of("timeMs")}
        series={{ Produced: of("records") }}
        format={rate}
      />
      <Chart
        title="Throughput"
        timesMs={of("timeMs")}
        series={{ In: of("bytesIn"), Out: of("bytesOut") }}
        isBinary
        format={byteRate}
      />
    </>
  );
}

/** Of the whole cluster, unless `node` is given. */
export function TrafficCharts({ node }: { readonly node?: number }) {
  const load = async (signal: AbortSignal, history: boolean) => {
    const now = await request("GET /v1/cluster/traffic", { query: { history } }, signal);
    const past = now.history.filter(({ ageMs }) => ageMs >= 1000);
    return [...past, { ageMs: 0, ...now }].map(({ ageMs, items }) => ({ ageMs, value: items }));
  };
  const { data = [], error } = useHistory(["traffic"], load);
  if (hasStatus(error, 403)) return null;
  const samples = data.map(({ timeMs, value }) => ({
    timeMs,
    value: value.filter((each) => node === undefined || each.node === node),
  }));
  // Spanning two intervals smooths clients that send or fetch about once a second.
  const points = samples
    .slice(1)
    .map((sample, i) => trafficBetween(samples[Math.max(0, i - 1)] ?? sample, sample));
  return (
    <div class="grid">
      <RateCharts points={points} />
      <Chart
        title="Produce latency"
        timesMs={points.map(({ timeMs }) => timeMs)}
        series={{ p99: points.map(({ p99 }) => p99), p50: points.map(({ p50 }) => p50) }}
        format={duration}
      />
    </div>
  );
}

export function TopicTrafficCharts({ topic }: { readonly topic: string }) {
  const traffic = useApi("GET /v1/topics/:topic/traffic", { params: { topic } }, 5000);
  const points = useMemo(
    () =>
      (traffic.data?.items ?? []).map((each) => ({
        timeMs: Date.now() - each.ageMs,
        records: each.recordsPerSecond,
        bytesIn: each.bytesInPerSecond,
        bytesOut: each.bytesOutPerSecond,
      })),
    [traffic.data],
  );
  return (
    <Loaded query={traffic}>
      {() => (
        <div class="grid">
          <RateCharts points={points} />
        </div>
      )}
    </Loaded>
  );
}
