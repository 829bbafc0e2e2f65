// Idempotent producers across crashes. A retry gets its original offset, and loading the producer
// state does not scan the whole log.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { code, createTopic, initProducerId, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const testMsMax = 120_000;
const mebibyte = 1 << 20;
/** Allows for the batches after the latest producer snapshot, doubled to cover other reads. */
const readBytesMax = 16 * mebibyte;
const batches = 48;

let server: Server;
let connection: Connection;

beforeAll(async () => {
  server = await Server.start();
  connection = await Connection.open(server.address);
}, testMsMax);

afterAll(async () => {
  connection?.close();
  await server?.dispose();
}, testMsMax);

/** Total bytes that the server process has read. Source: proc_pid_io(5). */
function bytesRead(): number {
  const match = /^rchar: (\d+)$/m.exec(readFileSync(`/proc/${server.pid}/io`, "latin1"));
  if (match?.[1] === undefined) throw new Error("/proc/PID/io has no rchar field");
  return Number(match[1]);
}

function batchOf(id: number, sequence: number): Buffer {
  const value = Buffer.alloc(mebibyte - 1000, sequence);
  const record = { key: null, value, timestamp: Date.now() };
  return encodeBatch([record], { producer: { id, epoch: 0, sequence } });
}

async function restart(): Promise<void> {
  connection.close();
  await server.kill9();
  await server.start();
  connection = await Connection.open(server.address);
}

/** Produces a batch, retrying until the partition is open, and returns its offset. */
async function offsetOf(topic: string, batch: Buffer): Promise<number> {
  let offset = -1;
  await until("the batch is accepted", async () => {
    const response = await produce(connection, topic, 0, batch);
    offset = response.baseOffset;
    return response.error === code.none;
  });
  return offset;
}

test(
  "producers: a retry after kill -9 gets its original offset without a full log scan [Linux: /proc]",
  async () => {
    expect(await createTopic(connection, "orders", {})).toMatchObject({ error: code.none });
    const producer = await initProducerId(connection);
    const secondProducer = await initProducerId(connection);
    for (let i = 0; i < batches; i += 1)
      expect(await offsetOf("orders", batchOf(producer.id, i))).toBe(i);
    for (let boot = 0; boot < 2; boot += 1) {
      await restart();
      const before = bytesRead();
      // The first boot loads the snapshot. The second also replays the batch appended after it.
      expect(await offsetOf("orders", batchOf(producer.id, batches - 1))).toBe(batches - 1);
      expect(await offsetOf("orders", batchOf(producer.id, batches - 4))).toBe(batches - 4);
      expect(await offsetOf("orders", batchOf(secondProducer.id, 0))).toBe(batches);
      const gap = await produce(connection, "orders", 0, batchOf(producer.id, batches + 1));
      expect(gap.error).toBe(45); // OUT_OF_ORDER_SEQUENCE_NUMBER
      expect(bytesRead() - before).toBeLessThan(readBytesMax);
    }
  },
  testMsMax,
);
