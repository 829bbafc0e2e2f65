// Measures a consumer of old records on a throttled volume with an empty page cache, while a light
// producer writes to the same node. The batches of 120 partitions are interleaved. `sustained` measures
// the rate at which such a volume takes them, and what postponing their sorting costs.

import { Volume } from "../../test/cluster/chaos/volume.ts";
import { cloudLimits } from "../../test/harness/disks/throttled_device.ts";
import * as api from "../../test/harness/kafka/apis.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures, warmUp } from "../harness/rounds.ts";
import { type Server, withServers, withTopic } from "../harness/servers.ts";
import { percentile } from "../harness/stats.ts";
import { batchOf } from "../load/saturate.ts";
import { readAll } from "./consume.ts";
import { output } from "../../test/harness/process/child.ts";

/** Records of 1 KB per batch. */
export const replayWorkloads: Readonly<Record<string, number>> = { "1k": 1, "8k": 8, "32k": 32 };
const partitionCounts = { one: 1, tenth: 12, all: 120 };
const recordBytes = 1000;
const idleMs = 3000;
/** A single producer would leave the volume idle between its requests. */
const producerCount = 4;
/** Syncing without a pause triples Kafka's writes. */
const writebackIntervalMs = 1000;
/** More than a segment, so that no replayed record is in the active one. */
const newer = { recordsPerBatch: 100, rounds: 23 };
/** Rounds of those batches that exceed the staging ring, so that no replayed record is in memory. */
const ringFiller = {
  rounds: 6,
  bytes: 6 * partitionCounts.all * newer.recordsPerBatch * recordBytes,
};

function partitionsUpTo(count: number): number[] {
  return Array.from({ length: count }, (_, index) => index);
}

/** Like the Java producer, sends a batch for each partition in one request. */
async function fill({ system }: Server, topic: string, batch: Uint8Array, rounds: number) {
  const connection = await Connection.open(system.address);
  for (let round = 0; round < rounds; round += 1) {
    const body = api.produceBody(topic, partitionsUpTo(partitionCounts.all), batch, -1);
    for (const { error } of (await api.sendProduce(connection, body)).values())
      if (error !== 0) throw new Error(`Produce to ${topic} returned error ${error}`);
  }
  connection.close();
}

/** Waits for writeback and sorting to end, and returns the `performance.now()` of their last I/O. */
export async function waitForWrites(volume: Volume): Promise<number> {
  await output(["sync", "--file-system", volume.path]);
  const startMs = performance.now();
  let busyMs = startMs;
  let bytes = volume.transferredBytes;
  while (performance.now() - busyMs < idleMs) {
    if (busyMs - startMs > 300_000) throw new Error("the volume is still busy after five minutes");
    await Bun.sleep(100);
    if (volume.transferredBytes - bytes > 1e6)
      [busyMs, bytes] = [performance.now(), volume.transferredBytes];
  }
  return busyMs;
}

function exchange(producer: Worker, message: unknown): Promise<number[]> {
  return new Promise((resolve, reject) => {
    producer.onmessage = ({ data }: MessageEvent<number[]>) => resolve(data);
    producer.onerror = (event) => reject(new Error(`the producer failed: ${event.message}`));
    producer.postMessage(message);
  });
}

async function measure(
  { system }: Server,
  volume: Volume,
  load: { partitions: number; rounds: number; batch: { bytes: number; records: number } },
): Promise<Figures> {
  const consumer = await Connection.open(system.address);
  const producer = new Worker(new URL("../load/light_producer.ts", import.meta.url));
  await exchange(producer, { address: system.address, topic: "newer", batch: batchOf(1, 100) });
  const offsets = new Map(partitionsUpTo(load.partitions).map((index) => [index, 0]));
  const before = volume.traffic();
  const startMs = performance.now();
  await readAll(consumer, "old", offsets, load.batch);
  const ms = performance.now() - startMs;
  const latencies = await exchange(producer, "stop");
  producer.terminate();
  consumer.close();
  const megabytes = (load.partitions * load.rounds * load.batch.bytes) / 1e6;
  const after = volume.traffic();
  return {
    mb_per_s: (1000 * megabytes) / ms,
    reads_per_mb: (after.reads - before.reads) / megabytes,
    read_mb_per_mb: (after.readBytes - before.readBytes) / 1e6 / megabytes,
    produce_p99_ms: percentile(latencies, 0.99),
  };
}

async function compareReplays(
  servers: readonly Server[],
  volume: Volume,
  options: Options,
  workload: string,
): Promise<void> {
  const records = replayWorkloads[workload] ?? 1;
  const count = options.count ?? (options.quick ? 250_000 : 1_000_000);
  const rounds = Math.ceil(count / records / partitionCounts.all);
  const encoded = batchOf(records, recordBytes);
  for (const server of servers) {
    await fill(server, "old", encoded, rounds);
    await fill(server, "newer", batchOf(newer.recordsPerBatch, recordBytes), newer.rounds);
    await waitForWrites(volume);
  }
  const batch = { bytes: encoded.length, records };
  for (const [name, partitions] of Object.entries(partitionCounts)) {
    const sides = servers.map((server) => ({
      name: server.name,
      fillsBytes: partitions * rounds * batch.bytes,
      prepare: () => volume.evict(),
      measure: () => measure(server, volume, { partitions, rounds, batch }),
    }));
    await compare(sides, options, `${workload}-${name}`);
  }
}

/** Starts the servers on one volume, with the topics "old" and "newer". */
async function onVolume(
  options: Options,
  body: (servers: readonly Server[], volume: Volume) => Promise<void>,
): Promise<void> {
  // The systems share the volume, so the scrubber would also read during the others' runs.
  const settings = ["storage.scrub_rate=0", ...options.settings];
  // An image on a disk would add the delays of that disk.
  const volume = new Volume("ext4", "12G", "/dev/shm", cloudLimits);
  await withServers({ ...options, settings, parentOf: () => volume.path }, (ours, others) => {
    const servers = [ours, ...others];
    return withTopic(servers, "old", partitionCounts.all, () =>
      withTopic(servers, "newer", partitionCounts.all, () => body(servers, volume)),
    );
  }).finally(() => volume.dispose());
}

export async function benchReplay(options: Options): Promise<void> {
  for (const workload of options.workloads)
    await onVolume(options, (servers, volume) =>
      compareReplays(servers, volume, options, workload),
    );
}

/** Writes at full speed, and returns the ms until every batch is acknowledged and on the volume. */
async function saturate(server: Server, volume: Volume, batch: Uint8Array, rounds: number) {
  const sync = () => output(["sync", "--file-system", volume.path]);
  const startMs = performance.now();
  const filled = Promise.all(
    Array.from({ length: producerCount }, () => fill(server, "old", batch, rounds)),
  );
  const isKafka = server.system.name === "kafka";
  // Under a lasting load, the kernel writes Kafka's pages back while it receives more.
  while (isKafka && Bun.peek.status(filled) === "pending")
    await Promise.all([Promise.race([filled, Bun.sleep(writebackIntervalMs)]), sync()]);
  await filled;
  if (isKafka) await sync();
  return performance.now() - startMs;
}

/**
 * Writes batches of 8 KB at full speed, so that sorting has to wait. Then replays them at once from an
 * empty page cache, and finally lets the node sort them.
 */
export function benchSustained(options: Options): Promise<void> {
  const encoded = batchOf(8, recordBytes);
  const batch = { bytes: encoded.length, records: 8 };
  const filler = batchOf(newer.recordsPerBatch, recordBytes);
  // Whole segments, so that a run sorts as much as it writes.
  const wanted = options.quick ? 25e6 : 2 * 256 * 2 ** 20 - ringFiller.bytes;
  const rounds = Math.ceil(wanted / batch.bytes / partitionCounts.all / producerCount);
  const megabytes = (rounds * producerCount * partitionCounts.all * batch.bytes) / 1e6;
  return onVolume(options, async (servers, volume) => {
    const sides = servers.map((server) => {
      let start = 0;
      return {
        name: server.name,
        fillsBytes: 3e6 * megabytes,
        async measure() {
          const before = volume.traffic();
          const writeMs = await saturate(server, volume, encoded, rounds);
          const written = volume.traffic();
          await fill(server, "newer", filler, ringFiller.rounds);
          await output(["sync", "--file-system", volume.path]);
          await volume.evict();
          const consumer = await Connection.open(server.system.address);
          const offsets = new Map(partitionsUpTo(partitionCounts.all).map((at) => [at, start]));
          start += rounds * producerCount * batch.records;
          const evicted = volume.traffic();
          const replayStartMs = performance.now();
          await readAll(consumer, "old", offsets, batch);
          const replayed = volume.traffic();
          const replayEndMs = performance.now();
          consumer.close();
          const idleAt = await waitForWrites(volume);
          const storedMegabytes = megabytes + ringFiller.bytes / 1e6;
          return {
            mb_per_s: (1000 * megabytes) / writeMs,
            written_mb_per_mb: (written.writtenBytes - before.writtenBytes) / 1e6 / megabytes,
            replay_mb_per_s: (1000 * megabytes) / (replayEndMs - replayStartMs),
            replay_reads_per_mb: (replayed.reads - evicted.reads) / megabytes,
            later_written_mb_per_mb:
              (volume.traffic().writtenBytes - evicted.writtenBytes) / 1e6 / storedMegabytes,
            later_s_per_gb: (idleAt - replayEndMs) / storedMegabytes,
          };
        },
      };
    });
    // Pyralog is limited by the volume from its first batch on.
    const cold = sides.filter(({ name }) => name.startsWith("kafka"));
    await warmUp(cold, options.quick ? 0 : 1);
    await compare(sides, options);
  });
}
