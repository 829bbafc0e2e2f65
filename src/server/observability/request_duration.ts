// The request latency histogram. It exists from startup, unlike the rest of the registry, so it imports
// only prom-client's Histogram: the package's entry point also loads node:cluster and node:https.

import Histogram from "prom-client/lib/histogram.js";

export function createRequestDuration(): Histogram<"api"> {
  return new Histogram({
    name: "pyralog_request_duration_seconds",
    help: "Time from receiving a request to responding, by API. Excludes fetches that waited for records.",
    labelNames: ["api"],
    // From a read served from memory up to a stalled disk.
    buckets: [
      0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10,
    ],
    registers: [],
  });
}
