// The request latency histogram. It exists from startup, unlike the rest of the registry, so it imports
// only prom-client's Histogram: the package's entry point also loads node:cluster and node:https.

import Histogram from "prom-client/lib/histogram.js";
import type { LatencyHistogram } from "../../contracts/host/node_contract.ts";

/** In seconds, from a read served from memory up to a stalled disk. */
const buckets = [
  0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10,
];

export function createRequestDuration(): Histogram<"api"> {
  return new Histogram({
    name: "pyralog_request_duration_seconds",
    help: "Time from receiving a request to responding, by API. Excludes fetches that waited for records.",
    labelNames: ["api"],
    buckets,
    registers: [],
  });
}

interface Series {
  readonly labels: { readonly api: string };
  readonly count: number;
  readonly bucketValues: Readonly<Record<number, number>>;
}

/** Reads prom-client's state directly, because `get` is asynchronous and a step cannot wait. */
export function latencyOf(histogram: Histogram<"api">, api: string): LatencyHistogram {
  const all = Reflect.get(histogram, "hashMap") as Record<string, Series>; // proof: test/http/console.test.ts
  const series = Object.values(all).find(({ labels }) => labels.api === api);
  let count = 0;
  return {
    count: series?.count ?? 0,
    buckets: buckets.map((seconds) => {
      count += series?.bucketValues[seconds] ?? 0;
      return { ms: seconds * 1000, count };
    }),
  };
}
