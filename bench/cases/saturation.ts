// Measures saturated servers. The batches are prepared in advance, so that the servers get the cores
// instead of the producers.

import { processesOf, startCpuMeter, startGroupMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { deleteAllRecords, type Server, withTopic } from "../harness/servers.ts";
import { BurstProducer } from "../load/bursts.ts";
import { replicationLagMs, waitForIdle } from "./produce.ts";

const partitions = 12;
const recordBytes = 100;
/** Records per batch: the most that fit in 16 KiB, and in about 1 MB. */
export const saturationBatches: Readonly<Record<string, number>> = {
  "16k-batches": 148,
  "large-batches": 9000,
};

export async function benchSaturation(servers: readonly Server[], options: Options): Promise<void> {
  for (const workload of options.workloads) {
    const [topic, recordsPerBatch = 1] = [`saturation-${workload}`, saturationBatches[workload]];
    const wanted = options.count ?? (options.quick ? 100_000 : 3_000_000);
    const batchesEach = Math.ceil(wanted / recordsPerBatch / partitions);
    const count = batchesEach * recordsPerBatch * partitions;
    const gigabytes = (count * recordBytes) / 1e9;
    const shape = { recordsPerBatch, recordBytes };
    const sideOf = ({ name, system }: Server): Side => ({
      name,
      fillsBytes: count * recordBytes * (system.replicationFactor ?? 1),
      async prepare(round) {
        await deleteAllRecords(system, topic);
        if (round >= 0) await waitForIdle(system);
      },
      async measure() {
        using producer = await BurstProducer.connect(system.address, topic, partitions);
        const [meter, groups] = [startCpuMeter(system), startGroupMeter(processesOf(system))];
        const { seconds, cpuSeconds } = await producer.saturate(shape, batchesEach);
        await Bun.sleep(replicationLagMs);
        const cpu = meter();
        const threads = groups().map(({ data }) => data / gigabytes);
        return {
          records_per_s: count / seconds,
          cpu_s_per_gb: cpu.seconds / gigabytes,
          ...(!name.startsWith("kafka") && {
            data_threads_s_per_gb: threads.reduce((sum, each) => sum + each),
            busiest_data_thread_s_per_gb: Math.max(...threads),
          }),
          generator_s_per_gb: cpuSeconds / gigabytes,
          jit_share: cpu.jitShare,
        };
      },
    });
    await withTopic(servers, topic, partitions, async () => {
      const sides = servers.map(sideOf);
      await warmUpJit(sides, options, 10 * options.nodes);
      await compare(sides, options, { workload, count, partitions, ...shape });
    });
  }
}
