// Measures one native consumer that reads 1 MB batches of one partition from the page cache.

import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { type Server, withTopic } from "../harness/servers.ts";
import { workloadOf } from "../harness/workloads.ts";
import { consume, produce } from "../load/rdkafka.ts";

const topic = "consume";
/** By default, librdkafka pauses for a second whenever its queue is full. */
const settings = ["fetch.queue.backoff.ms=1"];

function sideOf({ name, system }: Server, count: number): Side {
  return {
    name,
    async measure() {
      const meter = startCpuMeter(system);
      const load = { address: system.address, topic, partition: 0, count, settings };
      const { records, bytes, seconds } = await consume(load);
      const cpu = meter();
      return {
        records_per_s: records / seconds,
        cpu_s_per_gb: cpu.seconds / (bytes / 1e9),
        jit_share: cpu.jitShare,
      };
    },
  };
}

export async function benchConsume(servers: readonly Server[], options: Options): Promise<void> {
  const workload = workloadOf("large-batches", options);
  await withTopic(servers, topic, 1, async () => {
    for (const { system } of servers)
      await produce({ ...workload, address: system.address, topic });
    const sides = servers.map((server) => sideOf(server, workload.count));
    await warmUpJit(sides, options, 8);
    await compare(sides, options, { ...workload });
  });
}
