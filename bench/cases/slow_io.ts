// Measures large batches on three nodes whose disks and network are as slow as a cloud's, and counts
// what is sent twice while one disk stalls. Both sides of the comparison run through the same proxy
// and tracer, so they differ only in the delays.

import { elementAt } from "../../src/base/arrays.ts";
import { freePort } from "../../test/harness/process/child.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { until } from "../../test/harness/until.ts";
import { threadCpuSeconds } from "../harness/cpu.ts";
import { DelayProxy, proxyHost } from "../harness/delay_proxy.ts";
import { metricsPort, readMetrics } from "../harness/metrics.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { deleteAllRecords, withServers } from "../harness/servers.ts";
import { delaySyncs } from "../harness/strace.ts";
import { BurstProducer } from "../load/bursts.ts";
import type { Member, NodeConfig, System } from "../systems/system.ts";

const shape = { recordsPerBatch: 9000, recordBytes: 100 };
const batchBytes = shape.recordsPerBatch * shape.recordBytes;
const partitions = 12;
const [syncDelayMs, peerDelayMs, stallMs] = [4, 1, 2000];
const resentBytes = "pyralog_replication_resent_bytes_total";

/** Those of the partition log and of the metadata log. */
function writersOf({ pid }: Member): number[] {
  const threads = [...threadCpuSeconds(pid)];
  return threads.flatMap(([id, { name }]) => (name === "pyralog-writer" ? id : []));
}

/** A command can be lost while the new nodes switch from the bootstrap addresses to the proxy. */
async function createTopic({ address }: System, topic: string): Promise<void> {
  await until(`${topic} is created`, async () => {
    const client = await KafkaClient.connect(address);
    const created = client.createTopic(topic, partitions, {}, 3).finally(() => client.close());
    return created.then(
      () => true,
      () => false,
    );
  });
}

export async function benchSlowIo(options: Options): Promise<void> {
  using proxy = new DelayProxy();
  const metricsPorts: number[] = [];
  const memberSettings = ({ id, peerPorts }: NodeConfig): string[] => {
    const [dataPort, metrics] = [freePort(), metricsPort()];
    for (const port of [dataPort, elementAt(peerPorts, id - 1)]) proxy.forward(port);
    metricsPorts.push(metrics.port);
    return [
      `server.replication_addr=127.0.0.1:${dataPort}`,
      `server.advertised_peer_host=${proxyHost}`,
      metrics.setting,
    ];
  };
  const totalResent = async (): Promise<number> => {
    let total = 0;
    for (const port of metricsPorts) total += (await readMetrics(port, [resentBytes]))(resentBytes);
    return total;
  };
  const wanted = options.count ?? (options.quick ? 200_000 : 4_000_000);
  const batchesEach = Math.ceil(wanted / shape.recordsPerBatch / partitions);
  const count = batchesEach * partitions * shape.recordsPerBatch;

  await withServers({ ...options, memberSettings }, async ({ system }) => {
    const topic = "slow-io";
    await createTopic(system, topic);
    const prepare = () => deleteAllRecords(system, topic);
    const fillsBytes = 3 * count * shape.recordBytes;
    const delayed = (name: string, scale: number): Side => ({
      name,
      fillsBytes,
      prepare,
      async measure() {
        using producer = await BurstProducer.connect(system.address, topic, partitions);
        await using _tracer = await delaySyncs(system.members.flatMap(writersOf), {
          delayMs: scale * syncDelayMs,
        });
        proxy.delayMs = scale * peerDelayMs;
        const { seconds } = await producer.saturate(shape, batchesEach);
        proxy.delayMs = 0;
        return { records_per_s: count / seconds };
      },
    });
    const stalled: Side = {
      name: "pyralog",
      fillsBytes,
      prepare,
      async measure() {
        const victim = elementAt(system.members, 2);
        using producer = await BurstProducer.connect(system.address, topic, partitions);
        const indexes = [...producer.leaders.keys()];
        const followed = indexes.filter((index) => producer.leaders[index] !== victim.address);
        const before = await totalResent();
        await using _tracer = await delaySyncs(writersOf(victim), { delayMs: stallMs, count: 1 });
        const endMs = performance.now() + stallMs + 1000;
        let sentBytes = 0;
        for (; performance.now() < endMs; sentBytes += 5 * followed.length * batchBytes)
          await producer.saturate(shape, 5, followed);
        // The follower is still catching up.
        await Bun.sleep(1000);
        return { produced_bytes: sentBytes, resent_bytes: (await totalResent()) - before };
      },
    };
    for (const workload of options.workloads) {
      const isStall = workload === "stall";
      const sides = isStall ? [stalled] : [delayed("pyralog", 1), delayed("undelayed", 0)];
      await warmUp([delayed("warm-up", 0)], 1);
      const delays = isStall ? { stallMs } : { syncDelayMs, peerDelayMs, count };
      await compare(sides, options, { workload, partitions, ...shape, ...delays });
    }
  });
}
