// A producer that runs while pods come and go, and the check of its records.

import { deepEqual, ok } from "node:assert/strict";
import type { Client } from "../../src/client/client.ts";

const partitions = [0, 1, 2, 3, 4, 5];
const writeMsMax = 10_000;

/**
 * Creates the topic `t`, and writes 0, 1, 2 and so on to each partition until `work` is done. Returns the
 * values by partition. Throws if a write fails or waits for over 10 s.
 */
export async function writeDuring(
  client: Client,
  work: () => Promise<unknown>,
): Promise<string[][]> {
  await client.admin.createTopic({ name: "t", partitions: partitions.length });
  const producer = client.producer();
  const state = { isDone: false, slowestMs: 0 };
  const write = async (partition: number): Promise<string[]> => {
    const sent: string[] = [];
    for (; !state.isDone; await Bun.sleep(100)) {
      const value = `${sent.length}`;
      const startMs = performance.now();
      await producer.send({ topic: "t", partition, value });
      sent.push(value);
      const ms = Math.ceil(performance.now() - startMs);
      state.slowestMs = Math.max(state.slowestMs, ms);
      if (ms > 2000)
        console.log(`${new Date().toISOString()} a write to t/${partition} took ${ms} ms`);
    }
    return sent;
  };
  const [sent] = await Promise.all([
    Promise.all(partitions.map(write)),
    work().then(() => (state.isDone = true)),
  ]);
  ok(state.slowestMs <= writeMsMax, `a write took ${state.slowestMs} ms`);
  console.log(`ok    the slowest write took ${state.slowestMs} ms`);
  return sent;
}

/** Throws if a record is lost, repeated or reordered. */
export async function verifyWrites(client: Client, sent: readonly string[][]): Promise<void> {
  // These end the read even if records are missing.
  const producer = client.producer();
  for (const partition of partitions) await producer.send({ topic: "t", partition, value: "end" });
  const read = partitions.map((): string[] => []);
  for await (const { partition, records } of client.consumer([{ topic: "t", from: "earliest" }])) {
    read[partition]?.push(...records.map(({ value }) => Buffer.from(value ?? []).toString()));
    if (read.every((each) => each.at(-1) === "end")) break;
  }
  deepEqual(
    read,
    sent.map((each) => [...each, "end"]),
  );
  console.log(`ok    ${sent.flat().length} records were read once, in order`);
}
