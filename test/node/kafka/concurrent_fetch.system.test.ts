// Consumers read the tail and the start of partitions during writes. While data moves from the
// cache to disk and segments roll, every batch must be intact and no offset may be missing.

import { afterAll, beforeAll, expect, test } from "bun:test";
import {
  code,
  createTopic,
  fetchPartition,
  latest,
  listOffset,
  produce,
} from "../../harness/kafka/apis.ts";
import { encodeBatch, readBatches } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { Random } from "../../cluster/chaos/payload.ts";

const mebibytes = Number(process.env["PYRALOG_E2E_MB"] ?? "8") * 8;
const testMsMax = 120_000 + mebibytes * 5_000;
const topic = "tail";
const partitions = 4;
const inFlight = 4;

let server: Server;

beforeAll(async () => {
  server = await Server.start({ node: { "storage.segment_max_size": 16 * 1024 * 1024 } });
  const connection = await Connection.open(server.address);
  expect((await createTopic(connection, topic, { partitions })).error).toBe(code.none);
  await until("every partition is available", async () => {
    for (let index = 0; index < partitions; index += 1) {
      if ((await listOffset(connection, topic, index, latest)).error !== code.none) return false;
    }
    return true;
  });
  connection.close();
}, testMsMax);

afterAll(async () => {
  await server?.stop();
  await server?.dispose();
}, testMsMax);

class Writers {
  sentBytes = 0;
  isDone = false;
  /** The number of acknowledged records in each partition. */
  readonly ends = new Array<number>(partitions).fill(0);

  async run(bytes: number): Promise<void> {
    const each = Array.from({ length: partitions }, (_, index) => this.#write(index, bytes));
    await Promise.all(each).finally(() => {
      this.isDone = true;
    });
  }

  async #write(partition: number, bytes: number): Promise<void> {
    const connection = await Connection.open(server.address);
    const random = new Random(1, partition);
    // A few batches of very different sizes, sent over and over.
    const batches = [1, 7, 100, 900].map((size, index) => {
      const records = Array.from({ length: size }, () => {
        const value = Buffer.alloc(random.below(1200), `${partition} ${random.word()} `);
        return { key: null, value, timestamp: Date.now() };
      });
      return { size, bytes: encodeBatch(records, { codec: index % 2 === 0 ? "none" : "zstd" }) };
    });
    const pending = new Set<Promise<void>>();
    while (this.sentBytes < bytes) {
      const batch = batches[random.below(batches.length)];
      if (!batch) throw new Error("no batch");
      this.sentBytes += batch.bytes.length;
      const sent = produce(connection, topic, partition, batch.bytes).then(({ error }) => {
        expect(error).toBe(code.none);
        this.ends[partition] = (this.ends[partition] ?? 0) + batch.size;
        pending.delete(sent);
      });
      pending.add(sent);
      if (pending.size >= inFlight) await Promise.race(pending);
    }
    await Promise.all(pending);
    connection.close();
  }
}

/**
 * Consumes a partition until the writers finish and all records are read, and returns the errors
 * found. With `shouldRewind`, it restarts from offset 0 whenever it catches up.
 */
async function follow(
  partition: number,
  writers: Writers,
  shouldRewind: boolean,
): Promise<string[]> {
  const connection = await Connection.open(server.address);
  const errors: string[] = [];
  for (let position = 0; errors.length < 5;) {
    const wasDone = writers.isDone;
    const response = await fetchPartition(connection, topic, partition, position, {
      maxWaitMs: 50,
      minBytes: 1,
      partitionMaxBytes: 3 * 1024 * 1024,
    });
    if (response.error !== code.none) errors.push(`error ${response.error} at ${position}`);
    try {
      const batches = readBatches(response.bytes);
      for (const batch of batches) {
        if (!batch.isCrcValid) errors.push(`invalid CRC in the batch at ${batch.baseOffset}`);
        if (batch.baseOffset !== position) errors.push(`${batch.baseOffset}, expected ${position}`);
        position = batch.lastOffset + 1;
      }
      if (batches.length === 0 && response.bytes.length > 0)
        errors.push(`no complete batch in the response`);
    } catch (error) {
      errors.push(`at ${position}: ${String(error)}`);
    }
    if (wasDone && position === writers.ends[partition]) break;
    if (shouldRewind && position >= response.highWatermark && !wasDone) position = 0;
  }
  connection.close();
  return errors;
}

test(
  `fetch: tailing and catch-up consumers receive only intact batches (${mebibytes} MiB)`,
  async () => {
    const writers = new Writers();
    const all = Array.from({ length: partitions }, (_, partition) => partition);
    const readers = all.flatMap((partition) => [
      follow(partition, writers, false),
      follow(partition, writers, partition === 0),
    ]);
    await writers.run(mebibytes * 2 ** 20);
    const errors = (await Promise.all(readers)).flat();
    expect(errors).toEqual([]);
  },
  testMsMax,
);
