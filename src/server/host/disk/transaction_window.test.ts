import { expect, test } from "bun:test";
import { setImmediate as endTurn } from "node:timers/promises";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import { batchHeaderBytes } from "../../../wire/batch.ts";
import { batchesAfterMarker, TransactionWindow } from "./transaction_window.ts";

function batchOf(attributes: number, producer = 1): Uint8Array {
  const batch = Buffer.alloc(batchHeaderBytes);
  batch.writeUInt16BE(attributes, 21);
  batch.writeBigInt64BE(BigInt(producer), 43);
  return batch;
}

const open = batchOf(Attribute.transactional);
const marker = batchOf(Attribute.transactional | Attribute.control);

function createWindow() {
  let started = Promise.withResolvers<void>();
  const window = new TransactionWindow(() => {
    started.resolve();
    started = Promise.withResolvers();
  });
  return { window, nextStart: () => started.promise };
}

test("transaction window: a marker, a plain batch and a small transaction never wait", () => {
  const { window } = createWindow();
  const small = [...Array.from({ length: batchesAfterMarker }, () => open), marker];
  const batches = [...small, ...small, batchOf(0), ...small];
  expect(batches.filter((batch) => window.onAppend(batch))).toEqual([]);
});

test("transaction window: the batches of a producer that does not wait share their writes", async () => {
  const { window, nextStart } = createWindow();
  for (let i = 0; i < batchesAfterMarker; i += 1) window.onAppend(open);
  for (let round = 0; round < 5; round += 1) {
    const started = nextStart();
    expect(window.onAppend(open)).toBe(true);
    await endTurn();
    // The coordinator adds the next partition to the transaction.
    expect(window.onAppend(batchOf(0))).toBe(false);
    expect(window.onAppend(open)).toBe(true);
    await started;
  }
  const started = nextStart();
  expect([open, marker, batchOf(0)].map((batch) => window.onAppend(batch))).toEqual([
    true,
    false,
    false,
  ]);
  await started;
});

test("transaction window: producers that wait for each acknowledgment are hardly ever delayed", async () => {
  const { window, nextStart } = createWindow();
  let delays = 0;
  for (let request = 0; request < 1000; request += 1) {
    const started = nextStart();
    // One request has batches for two partitions.
    const waits = [window.onAppend(open), window.onAppend(open)];
    await endTurn();
    waits.push(window.onAppend(batchOf(Attribute.transactional, 2)));
    if (!waits.includes(true)) continue;
    delays += 1;
    await started;
  }
  expect(delays).toBeWithin(1, 25);
});
