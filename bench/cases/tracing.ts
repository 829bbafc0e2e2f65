// Measures what tracing at the default sample ratio costs a cluster. The cost is per request, so the
// batches are small. The collector discards the spans, and its CPU is not counted.

import type { Options } from "../harness/options.ts";
import { runRounds } from "../harness/rounds.ts";
import { type Server, withServers } from "../harness/servers.ts";
import { shapeFields, shapeOf } from "../harness/workloads.ts";
import { publish, sideReport } from "../report/report.ts";
import { produceSide, warmUp } from "./produce.ts";

/** The baseline is the same build without a collector. */
export async function benchTracing(options: Options, command: string): Promise<void> {
  const count = options.count ?? (options.quick ? 100_000 : 500_000);
  const shape = { ...shapeOf(options), count, batchRecords: 50 };
  using collector = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: () => new Response(),
  });
  const settings = [...options.settings, `observability.tracing_endpoint=${collector.url.href}`];
  await withServers(options, ({ system }) =>
    withServers({ ...options, settings }, async (ours) => {
      const baseline: Server = { name: "baseline", system };
      const sides = [ours, baseline].map((server) => produceSide(server, shape));
      await warmUp(sides, count, options.quick);
      const runs = await runRounds(sides, options);
      publish({
        options,
        folder: system.folder,
        shape: shapeFields(shape, options),
        ours: sideReport(ours, runs),
        others: [sideReport(baseline, runs)],
        compared: { records_per_s: "rate", cpu_s_per_gb: "cost" },
        command,
      });
    }),
  );
}
