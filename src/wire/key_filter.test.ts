import { expect, test } from "bun:test";
import { concatBytes, viewOf } from "../base/arrays.ts";
import { Attribute, Codec } from "../contracts/log/batch_summary.ts";
import {
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  hasValidCrc,
  replaceRecords,
  stampBatch,
} from "./batch.ts";
import { crc32c } from "./crc32c.ts";
import { KeyFilter } from "./key_filter.ts";
import { BatchFilter, buildMarker } from "./markers.ts";
import { type BatchOptions, buildBatch, readBatch } from "./records.ts";
import { isRejected } from "./rejection.ts";

const key = Buffer.from("a");

/** Each character is a key, and "-" is a record without one. */
function batchOf(baseOffset: number, keys: string, options: BatchOptions = {}): Uint8Array {
  const records = Array.from(keys, (each) => ({
    key: each === "-" ? null : Buffer.from(each),
    value: key,
    timestamp: 1,
  }));
  return buildBatch(records, { ...options, baseOffset });
}

/** The offsets that a consumer gets, and its position afterward. */
function consume(batches: Uint8Array, filter = new BatchFilter(null)) {
  const offsets: number[] = [];
  let next = 0;
  for (const batch of batchesOf(batches)) {
    const records = readBatch(batch, 0);
    if (isRejected(records) || !hasValidCrc(batch, viewOf(batch), crc32c)) throw new Error("bad");
    if (filter.accept(viewOf(batch), 0)) offsets.push(...records.map(({ offset }) => offset));
    next = batchEndOffset(viewOf(batch), 0);
  }
  return { offsets, next };
}

test("key filter: a consumer gets the key's records, and passes all others", () => {
  const stored = concatBytes([
    batchOf(0, "ba-a"),
    batchOf(4, "b"),
    batchOf(5, "aa"),
    batchOf(7, "-b"),
  ]);
  const filter = new KeyFilter([key], 100);
  const reduced = filter.apply(stored);
  expect(consume(reduced)).toEqual({ offsets: [1, 3, 5, 6], next: 9 });
  expect(filter.skippedBytes).toBe(stored.length - reduced.length + batchHeaderBytes);
  expect(consume(new KeyFilter([new Uint8Array(0)], 100).apply(stored)).offsets).toEqual([]);
});

test("key filter: a consumer can still tell aborted records from later ones", () => {
  const producer = { producerId: 7, producerEpoch: 0 };
  const options = { ...producer, attributes: Attribute.transactional };
  const marker = buildMarker({ ...producer, coordinatorEpoch: 0, isCommit: false }, 1);
  stampBatch(viewOf(marker), 0, 3, 0);
  const batches = [batchOf(0, "b", options), batchOf(1, "ab", options), marker];
  const reduced = new KeyFilter([key], 100).apply(
    concatBytes([...batches, batchOf(4, "ba", options)]),
  );
  const aborted = new BatchFilter([{ producerId: 7, firstOffset: 0 }]);
  expect(consume(reduced, aborted)).toEqual({ offsets: [5], next: 6 });
});

test("key filter: compressed and malformed batches stay as they are", () => {
  const plain = batchOf(0, "bb");
  const compressed = replaceRecords(plain, plain.subarray(batchHeaderBytes), Codec.gzip);
  const malformed = replaceRecords(plain, plain.subarray(batchHeaderBytes, -1), Codec.none);
  for (const batch of [compressed, malformed])
    expect(new KeyFilter([key], 100).apply(batch)).toEqual(batch);
});

test("key filter: the position passes no batch beyond the limit of records", () => {
  const filter = new KeyFilter([key], 2);
  const stored = concatBytes([batchOf(0, "bbb"), batchOf(3, "a")]);
  expect(consume(filter.apply(stored))).toEqual({ offsets: [], next: 3 });
  expect(filter.apply(stored)).toHaveLength(0);
});

test("key filter: with hints, it examines only their records, up to where they end", () => {
  const stored = concatBytes([batchOf(0, "ababa"), batchOf(5, "ba"), batchOf(7, "aba")]);
  const apply = (offsets: number[], to: number) =>
    consume(new KeyFilter([key], 100).apply(stored, { offsets, to }));
  expect(apply([2, 3, 4, 4, 9], 10)).toEqual({ offsets: [2, 4, 9], next: 10 });
  expect(apply([0, 6], 8).offsets).toEqual([0, 6, 7, 9]);
});
