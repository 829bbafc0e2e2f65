import { expect, test } from "bun:test";
import { viewOf } from "../base/arrays.ts";
import { Attribute } from "../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchRecordsCount,
  hasProducer,
  hasValidCrc,
  stampBatch,
} from "./batch.ts";
import { crc32c } from "./crc32c.ts";
import { buildMarker } from "./markers.ts";
import { convertBatches } from "./mirrored_batches.ts";
import { buildBatch } from "./records.ts";

function data(baseOffset: number, count: number, producerId = -1, bytes = 10): Uint8Array {
  const record = { key: null, value: new Uint8Array(bytes).fill(7), timestamp: 5 };
  const transaction = { producerId, producerEpoch: 3, attributes: Attribute.transactional };
  return buildBatch(new Array(count).fill(record), {
    baseOffset,
    leaderEpoch: 2,
    ...(producerId >= 0 && transaction),
  });
}

function marker(offset: number, producerId: number, isCommit: boolean): Uint8Array {
  const batch = buildMarker({ producerId, producerEpoch: 3, coordinatorEpoch: 0, isCommit }, 5);
  stampBatch(viewOf(batch), 0, offset, 2);
  return batch;
}

function convert(batches: readonly Uint8Array[], position = 0, aborted: [number, number][] = []) {
  const abortedTransactions = aborted.map(([producerId, firstOffset]) => ({
    producerId,
    firstOffset,
  }));
  const result = convertBatches({ records: Buffer.concat(batches), abortedTransactions }, position);
  const layout = result.batches
    .map(viewOf)
    .map(
      (view) =>
        `${batchBaseOffset(view, 0)}-${batchEndOffset(view, 0) - 1}:${batchRecordsCount(view, 0)}`,
    );
  return { ...result, layout: layout.join(" ") };
}

const isIntact = (batch: Uint8Array): boolean => hasValidCrc(batch, viewOf(batch), crc32c);

test("mirrored batches: markers stay without their producer, and empty batches span unused offsets", () => {
  const log = [
    data(2, 2, 7),
    data(4, 2, 8),
    marker(6, 7, true),
    marker(7, 8, false),
    data(20, 1, 8),
  ];
  const result = convert([...log, marker(21, 8, true), data(22, 1).subarray(0, 40)], 0, [[8, 4]]);
  expect(result).toMatchObject({
    layout: "0-1:0 2-3:2 4-5:0 6-6:1 7-7:1 8-19:0 20-20:1 21-21:1",
    end: 22,
    epoch: 2,
    error: null,
  });
  for (const batch of result.batches)
    expect([isIntact(batch), hasProducer(batch), batchAttributes(viewOf(batch), 0)]).toEqual([
      true,
      false,
      [6, 7, 21].includes(batchBaseOffset(viewOf(batch), 0)) ? Attribute.control : 0,
    ]);
});

test.each([0, 1, 255, 70_000, 3_000_001])(
  "mirrored batches: the CRC is valid exactly if the source's was (%d bytes)",
  (bytes) => {
    expect(convert([data(0, 1, 7, bytes), marker(1, 7, true)]).batches.map(isIntact)).toEqual([
      true,
      true,
    ]);
    expect(convert([data(0, 1, 7, bytes).with(-1, 9)]).batches.map(isIntact)).toEqual([false]);
  },
);

test("mirrored batches: a gap of any size is covered, in bounded steps", () => {
  expect(convert([data(0, 1), data(2 ** 31 + 5, 1)]).layout).toBe(
    `0-0:1 1-${2 ** 31 - 1}:0 ${2 ** 31}-${2 ** 31 + 4}:0 ${2 ** 31 + 5}-${2 ** 31 + 5}:1`,
  );
  let position = 0;
  for (let rounds = 1; position <= 10 ** 13; rounds += 1) {
    const { batches, end } = convert([data(10 ** 13, 1)], position);
    expect([batches.length <= 1026, rounds <= 5]).toEqual([true, true]);
    for (const view of batches.map(viewOf)) {
      expect(batchBaseOffset(view, 0)).toBe(position);
      position = batchEndOffset(view, 0);
    }
    expect(end).toBe(position);
  }
});

test.each([
  ["older than Kafka 0.11", data(1, 1).with(16, 1).subarray(0, 30)],
  ["is corrupt", data(1, 1).with(22, Attribute.control)],
  ["is corrupt", data(1, 1).fill(0, 8, 12)],
  ["has diverged", data(0, 3)],
])("mirrored batches: conversion stops before a batch that %s", (text, batch) => {
  const result = convert([data(0, 1), batch]);
  expect(result).toMatchObject({ layout: "0-0:1", end: 1, error: expect.stringContaining(text) });
});
