// Replays a topic from MinIO, with latency added to each request, and counts the downloaded bytes. It
// fails if they exceed 1.3 times the delivered ones. It also reports the rate of plain parallel GETs.
//
//   bun test/cluster/load/remote_replay.ts [--megabytes 4000] [--partitions 1,64,1000] [--consumers 1,50]
//       [--delay-ms 30]
//
// Consumers divide the partitions among them. If there are too few, they divide each partition's
// offsets, so that no consumer gets what another one has loaded into the cache.

import { ok, strictEqual } from "node:assert";
import { parseArgs } from "node:util";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Client } from "../../../src/client/client.ts";
import { alterConfigs, fetchPartitions, topicResource } from "../../harness/kafka/apis.ts";
import { readBatches, singleRecordBatch } from "../../harness/kafka/batch.ts";
import { KafkaClient } from "../../harness/kafka/client.ts";
import { exitOnSignals, freePort } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { FaultProxy } from "../../harness/servers/fault_proxy.ts";
import { TestBucket } from "../../harness/servers/object_stores.ts";
import { until } from "../../harness/until.ts";

const ratioMax = 1.3;
const recordBytes = 100_000;
const timeoutMs = 3_600_000;
/** The defaults of Kafka's consumers. */
const fetchOptions = { maxWaitMs: 500, minBytes: 1, partitionMaxBytes: 1024 * 1024 };
/** The defaults of `aws s3 cp`. */
const plainGets = { concurrency: 10, bytes: 8 * 1024 * 1024 };

/** Offsets [start, end) of some partitions. */
interface Share {
  readonly partitions: readonly number[];
  readonly start: number;
  readonly end: number;
}

function sharesOf(partitions: number, consumers: number, count: number): Share[] {
  const parts = Math.ceil(consumers / partitions);
  const groups = Map.groupBy(Array(partitions).keys(), (partition) => partition % consumers);
  return [...groups.values()].flatMap((group) =>
    Array.from({ length: parts }, (_, i) => ({
      partitions: group,
      start: Math.floor((i * count) / parts),
      end: Math.floor(((i + 1) * count) / parts),
    })),
  );
}

/** Returns the bytes that it received. */
async function consume(address: string, { partitions, start, end }: Share): Promise<number> {
  const client = await KafkaClient.connect(address);
  const offsets = new Map(partitions.map((partition) => [partition, start]));
  let bytes = 0;
  for (const deadline = performance.now() + timeoutMs; offsets.size > 0 && start < end;) {
    ok(performance.now() < deadline, "the replay does not finish");
    const results = await fetchPartitions(client.connection, "history", offsets, fetchOptions);
    for (const [partition, result] of results) {
      // A read has timed out. Consumers retry.
      if (result.error === ErrorCode.KAFKA_STORAGE_ERROR) continue;
      strictEqual(result.error, 0);
      const batches = readBatches(result.bytes);
      const next = (batches.at(-1)?.lastOffset ?? -1) + 1;
      if (next === 0) continue;
      strictEqual(batches[0]?.baseOffset, offsets.get(partition));
      bytes += result.bytes.length;
      // Like the Java consumer, it requests the partitions that had records last.
      offsets.delete(partition);
      if (next < end) offsets.set(partition, next);
    }
  }
  client.close();
  return bytes;
}

async function fill(address: string, partitions: number, count: number): Promise<void> {
  const writer = await KafkaClient.connect(address);
  await writer.createTopic("history", partitions);
  const batch = singleRecordBatch(Buffer.alloc(recordBytes, "v"), Date.now());
  for (let i = 0; i < count; i += 1) await writer.produceEach("history", partitions, batch);
  const tiering = [
    ["remote.storage.enable", "set", "true"],
    ["local.retention.ms", "set", "0"],
  ] as const;
  strictEqual((await alterConfigs(writer.connection, topicResource, "history", tiering)).error, 0);
  writer.close();
  await using client = new Client({ bootstrap: [address] });
  const isOffloaded = async (): Promise<boolean> => {
    await Bun.sleep(500);
    const { remote } = await client.admin.storage("history");
    return remote.filter((each) => each.localStartOffset === count).length === partitions;
  };
  await until("the history is only in the bucket", isOffloaded, timeoutMs);
}

/** Returns MB/s. */
async function downloadAll(bucket: TestBucket, port: number): Promise<number> {
  const store = await bucket.open(port);
  const objects = await bucket.list("chunks/");
  function* ranges(): Generator<[key: string, start: number, end: number]> {
    for (const { key, size } of objects)
      for (let at = 0; at < size; at += plainGets.bytes)
        yield [key, at, Math.min(size, at + plainGets.bytes)];
  }
  const queue = ranges();
  const startMs = performance.now();
  const work = async (): Promise<void> => {
    for (const range of queue) await store.get(...range, AbortSignal.timeout(60_000));
  };
  await Promise.all(Array.from({ length: plainGets.concurrency }, work));
  return objects.reduce((sum, { size }) => sum + size, 0) / 1000 / (performance.now() - startMs);
}

exitOnSignals();
const { values } = parseArgs({
  options: {
    megabytes: { type: "string", default: "4000" },
    partitions: { type: "string", default: "1,64,1000" },
    consumers: { type: "string", default: "1,50" },
    "delay-ms": { type: "string", default: "30" },
  },
});
for (const partitions of values.partitions.split(",").map(Number)) {
  await using bucket = await TestBucket.start("s3");
  const port = freePort();
  using proxy = new FaultProxy(port, bucket.port, Number(values["delay-ms"]));
  const cluster = await Cluster.start(1, { node: bucket.settings(port) });
  try {
    const server = cluster.server(1);
    const count = Math.ceil((Number(values.megabytes) * 1e6) / recordBytes / partitions);
    await fill(server.address, partitions, count);
    const plainRate = await downloadAll(bucket, port);
    for (const consumers of values.consumers.split(",").map(Number)) {
      // Empties the cache.
      await server.stop();
      await server.start();
      const before = proxy.responseBytes;
      const startMs = performance.now();
      const shares = sharesOf(partitions, consumers, count);
      const sizes = await Promise.all(shares.map((share) => consume(server.address, share)));
      const delivered = sizes.reduce((sum, size) => sum + size, 0);
      const ratio = (proxy.responseBytes - before) / delivered;
      const rate = delivered / 1000 / (performance.now() - startMs);
      console.log(
        `${partitions} partitions, ${consumers} consumers: downloaded ${ratio.toFixed(3)} times ${Math.round(delivered / 1e6)} MB; ${Math.round(rate)} MB/s, ${(rate / plainRate).toFixed(2)} of parallel GETs`,
      );
      if (ratio > ratioMax) process.exitCode = 1;
    }
  } catch (error) {
    console.error(cluster.server(1).logTail());
    throw error;
  } finally {
    await cluster.dispose();
  }
}
