// Live charts of the whole cluster's throughput and produce latency.

import { useHistory } from "../api/queries.ts";
import { hasStatus, request } from "../api/request.ts";
import { Chart } from "../ui/chart.tsx";
import { bytes, count, duration, unknown } from "../ui/format.ts";
import { trafficBetween } from "./traffic.ts";

export function TrafficCharts() {
  const load = async (signal: AbortSignal, history: boolean) => {
    const now = await request("GET /v1/cluster/traffic", { query: { history } }, signal);
    const past = now.history.filter(({ ageMs }) => ageMs >= 1000);
    return [...past, { ageMs: 0, ...now }].map(({ ageMs, items }) => ({ ageMs, value: items }));
  };
  const { data: samples = [], error } = useHistory(["traffic"], load);
  if (hasStatus(error, 403)) return null;
  // Spanning two intervals smooths clients that send or fetch about once a second.
  const points = samples
    .slice(1)
    .map((sample, i) => trafficBetween(samples[Math.max(0, i - 1)] ?? sample, sample));
  const timesMs = points.map(({ timeMs }) => timeMs);
  const of = (name: keyof (typeof points)[number]) => points.map((point) => point[name]);
  return (
    <div class="grid">
      <Chart
        title="Records per second"
        timesMs={timesMs}
        series={{ Produced: of("records") }}
        format={count}
      />
      <Chart
        title="Throughput"
        timesMs={timesMs}
        series={{ In: of("bytesIn"), Out: of("bytesOut") }}
        isBinary
        format={(value) => (typeof value === "number" ? `${bytes(value)}/s` : unknown)}
      />
      <Chart
        title="Produce latency"
        timesMs={timesMs}
        series={{ p99: of("p99"), p50: of("p50") }}
        format={duration}
      />
    </div>
  );
}
