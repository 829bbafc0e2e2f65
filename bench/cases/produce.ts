// Measures acknowledged records per second from native producers, and the servers' CPU per GB.

import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { deleteAllRecords, type Server, withTopic } from "../harness/servers.ts";
import { type Workload, workloadOf } from "../harness/workloads.ts";
import { produceInParallel } from "../load/rdkafka.ts";
import type { System } from "../systems/system.ts";

/** Records are deleted between runs once this many bytes have been produced. */
const retainedBytesMax = 150e6;
/** Pyralog's third replica may still be writing after the last acknowledgment. */
export const replicationLagMs = 150;

/** Waits up to 2.4 s for deletion and compilation to end. Each interval spans a retention check. */
export async function waitForIdle(system: System): Promise<void> {
  for (let tries = 0; tries < 4; tries += 1) {
    const start = system.cpuSeconds();
    await Bun.sleep(600);
    if (system.cpuSeconds() - start < 0.08 * system.members.length) return;
  }
}

/** All runs use one topic, because Kafka's followers take up to a second to start on a new one. */
export function produceSide({ name, system }: Server, topic: string, workload: Workload): Side {
  const { address, replicationFactor = 1 } = system;
  const runBytes = workload.count * workload.sizeBytes;
  let retainedBytes = 0;
  return {
    name,
    fillsBytes: runBytes * replicationFactor,
    async prepare(round) {
      if (retainedBytes >= retainedBytesMax) {
        await deleteAllRecords(system, topic);
        retainedBytes = 0;
      }
      retainedBytes += runBytes;
      if (round >= 0) await waitForIdle(system);
    },
    async measure() {
      const meter = startCpuMeter(system);
      const load = { ...workload, address, topic };
      const { records, bytes, seconds } = await produceInParallel(load, workload.producers);
      await Bun.sleep(replicationLagMs);
      const cpu = meter();
      return {
        records_per_s: records / seconds,
        cpu_s_per_gb: cpu.seconds / (bytes / 1e9),
        jit_share: cpu.jitShare,
        rss_mb: system.rssBytes() / 1e6,
      };
    },
  };
}

export async function benchProduce(servers: readonly Server[], options: Options): Promise<void> {
  for (const name of options.workloads) {
    const [workload, topic] = [workloadOf(name, options), `produce-${name}`];
    await withTopic(servers, topic, workload.partitions, async () => {
      const sides = servers.map((server) => produceSide(server, topic, workload));
      await warmUpJit(sides, options, 10 * options.nodes);
      await compare(sides, options, { workload: name, ...workload });
    });
  }
}
