// Measures acknowledged records per second from native producers, and the servers' CPU per GB.

import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { deleteAllRecords, type Server, withTopic } from "../harness/servers.ts";
import { type Workload, workloadOf } from "../harness/workloads.ts";
import { produceInParallel } from "../load/rdkafka.ts";

const runSeconds = 2;
/** Covers a retention check, so that deleting files does not overlap a measured run. */
const deleteMs = 600;
/** Pyralog's third replica may still be writing after the last acknowledgment. */
export const replicationLagMs = 150;

/**
 * Warm-up runs adjust the record count, up to the workload's, so that a run takes `runSeconds`.
 * All runs use one topic, because Kafka's followers take up to a second to start on a new one.
 */
export function produceSide({ name, system }: Server, topic: string, workload: Workload): Side {
  const { address, replicationFactor = 1 } = system;
  let count = Math.ceil(workload.count / 50);
  return {
    name,
    get fillsBytes() {
      return count * workload.sizeBytes * replicationFactor;
    },
    async prepare(round) {
      await deleteAllRecords(system, topic);
      if (round >= 0) await Bun.sleep(deleteMs);
    },
    async measure(round) {
      const meter = startCpuMeter(system);
      const load = { ...workload, address, topic, count };
      const { records, bytes, seconds } = await produceInParallel(load, workload.producers);
      await Bun.sleep(replicationLagMs);
      const cpu = meter();
      if (round < 0) count = Math.min(workload.count, Math.ceil((records / seconds) * runSeconds));
      return {
        records_per_s: records / seconds,
        cpu_s_per_gb: cpu.seconds / (bytes / 1e9),
        jit_share: cpu.jitShare,
        rss_mb: system.rssBytes() / 1e6,
        records,
      };
    },
  };
}

export async function benchProduce(servers: readonly Server[], options: Options): Promise<void> {
  for (const name of options.workloads) {
    const [workload, topic] = [workloadOf(name, options), `produce-${name}`];
    await withTopic(servers, topic, workload.partitions, async () => {
      const sides = servers.map((server) => produceSide(server, topic, workload));
      await warmUpJit(sides, options, 15 * options.nodes);
      await compare(sides, options, { workload: name, ...workload });
    });
  }
}
