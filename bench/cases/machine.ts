// Offers the same fixed load to a machine with four nodes and to a machine with one.

import { clusterMetadata } from "../../test/harness/kafka/apis.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { freePortRange } from "../../test/harness/process/child.ts";
import { until } from "../../test/harness/until.ts";
import { processesOf, startCpuMeter, startGroupMeter, type ThreadGroup } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { deleteAllRecords, replaceTopic } from "../harness/servers.ts";
import { BurstProducer, type Load } from "../load/bursts.ts";
import { start } from "../systems/pyralog.ts";
import type { System } from "../systems/system.ts";

const topic = "machine";
const partitions = 12;
/** What each further node adds to the ports of the first. */
const portStep = 10;

async function startMachine(nodes: number, options: Options): Promise<System> {
  const port = freePortRange(nodes * portStep);
  const settings = [`server.nodes=${nodes}`, `server.peer_addr=127.0.0.1:${port + 1}`];
  const { durability } = options;
  return start({ port, durability, settings: [...settings, ...options.settings] });
}

async function awaitNodes({ address }: System, count: number): Promise<void> {
  await until(`${count} nodes are registered`, async () => {
    const client = await KafkaClient.connect(address);
    const { nodes } = await clusterMetadata(client.connection, []).finally(() => client.close());
    return nodes.size === count;
  });
}

export async function benchMachine(options: Options): Promise<void> {
  // Four batches of 16 KiB per burst: 148 MB/s, which four nodes and the producer reach on two cores.
  const burstsPerSecond = options.quick ? 100 : 2500;
  const load: Load = {
    burstsPerSecond,
    batchesPerBurst: 4,
    recordsPerBatch: 148,
    recordBytes: 100,
  };
  const seconds = options.quick ? 0.5 : 3;
  const count = burstsPerSecond * seconds * load.batchesPerBurst * load.recordsPerBatch;
  const gigabytes = (count * load.recordBytes) / 1e9;
  await using cleanup = new AsyncDisposableStack();
  const sides: Side[] = [];
  for (const [name, nodes] of [
    ["pyralog", 4],
    ["one-node", 1],
  ] as const) {
    const system = cleanup.adopt(await startMachine(nodes, options), (each) => each.stop());
    await awaitNodes(system, nodes);
    await replaceTopic(system, topic, partitions, undefined);
    sides.push({
      name,
      fillsBytes: count * load.recordBytes,
      prepare: () => deleteAllRecords(system, topic),
      async measure() {
        using producer = await BurstProducer.connect(system.address, topic, partitions);
        const [meter, groups] = [startCpuMeter(system), startGroupMeter(processesOf(system))];
        const startMs = performance.now();
        await producer.run(load, seconds);
        const [cpu, elapsedMs] = [meter(), performance.now() - startMs];
        const processes = groups();
        const totalOf = (group: ThreadGroup): number =>
          processes.reduce((sum, each) => sum + each[group], 0) / gigabytes;
        return {
          records_per_s: (count * 1000) / elapsedMs,
          cpu_s_per_gb: cpu.seconds / gigabytes,
          busiest_data_thread_s_per_gb: Math.max(...processes.map(({ data }) => data)) / gigabytes,
          data_threads_s_per_gb: totalOf("data"),
          storage_threads_s_per_gb: totalOf("storage"),
          control_threads_s_per_gb: totalOf("control"),
          jit_share: cpu.jitShare,
        };
      },
    });
  }
  await warmUpJit(sides, options, 40);
  await compare(sides, options, { count, partitions, ...load });
}
