// Measures the throughput and CPU of servers that are saturated with prepared batches.

import { processesOf, startCpuMeter, startGroupMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { deleteAllRecords, type Server, withTopic } from "../harness/servers.ts";
import { batchOf, connectProducers, type Tls } from "../load/saturate.ts";
import { replicationLagMs, waitForIdle } from "./produce.ts";

const recordBytes = 100;

/** 148 records are the most that fit in 16 KiB, and 9,000 make about 1 MB. */
export const saturationWorkloads: Readonly<
  Record<string, { recordsPerBatch: number; partitions: number; count: number }>
> = {
  "16k-batches": { recordsPerBatch: 148, partitions: 100, count: 2_000_000 },
  "large-batches": { recordsPerBatch: 9000, partitions: 12, count: 3_000_000 },
  "single-record": { recordsPerBatch: 1, partitions: 100, count: 20_000 },
};

export async function benchSaturation(
  servers: readonly Server[],
  options: Options,
  tls?: Tls,
): Promise<void> {
  for (const [workload, shape] of Object.entries(saturationWorkloads)) {
    if (!options.workloads.includes(workload)) continue;
    const { recordsPerBatch, partitions } = shape;
    const topic = `saturation-${workload}`;
    const wanted = options.count ?? shape.count / (options.quick ? 20 : 1);
    const batchesEach = Math.ceil(wanted / recordsPerBatch / partitions);
    const count = batchesEach * recordsPerBatch * partitions;
    const gigabytes = (count * recordBytes) / 1e9;
    const batch = batchOf(recordsPerBatch, recordBytes);
    const sideOf = ({ name, system }: Server): Side => ({
      name,
      fillsBytes: count * recordBytes * (system.replicationFactor ?? 1),
      async prepare(round) {
        await deleteAllRecords(system, topic);
        if (round >= 0) await waitForIdle(system);
      },
      async measure() {
        using producers = await connectProducers(system.address, topic, batch, tls);
        const [meter, groups] = [startCpuMeter(system), startGroupMeter(processesOf(system))];
        const [startMs, startCpu] = [performance.now(), process.cpuUsage()];
        await producers.run(batchesEach);
        const [ms, own] = [performance.now() - startMs, process.cpuUsage(startCpu)];
        await Bun.sleep(replicationLagMs);
        const cpu = meter();
        const dataSeconds = groups().reduce((sum, { data }) => sum + data, 0);
        return {
          records_per_s: (count * 1000) / ms,
          cpu_s_per_gb: cpu.seconds / gigabytes,
          ...(!name.startsWith("kafka") && { data_threads_s_per_gb: dataSeconds / gigabytes }),
          generator_s_per_gb: (own.user + own.system) / 1e6 / gigabytes,
          rss_mb: system.rssBytes() / 1e6,
          jit_share: cpu.jitShare,
        };
      },
    });
    await withTopic(servers, topic, partitions, async () => {
      const sides = servers.map(sideOf);
      await warmUpJit(sides, options, 10 * options.nodes);
      await compare(sides, options, { workload, ...shape, count, recordBytes });
    });
  }
}
