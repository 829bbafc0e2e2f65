import { expect, test } from "bun:test";
import { Attribute } from "../contracts/log/batch_summary.ts";
import { partitionOfKey } from "./murmur2.ts";
import { digestOfKey, keyDigestsOf, noKeyDigest, validateKeyPlacement } from "./record_keys.ts";
import { type BatchOptions, buildBatch } from "./records.ts";

function batchOf(keys: readonly (string | null)[], options?: BatchOptions): Uint8Array {
  const records = keys.map((key) => ({
    key: key === null ? null : Buffer.from(key),
    value: null,
    timestamp: 1,
  }));
  return buildBatch(records, options);
}

test("record keys: a digest never changes, because queues and versions store it", () => {
  expect(["", "customer-42"].map((key) => digestOfKey(Buffer.from(key)))).toEqual([
    7770026310538605, 6824518191149578,
  ]);
});

test("record keys: each record has its key's digest and its offset", () => {
  const a = digestOfKey(Buffer.from("a"));
  const empty = digestOfKey(new Uint8Array(0));
  expect(keyDigestsOf(batchOf(["a", null, "", "a"], { baseOffset: 7 }))).toEqual({
    digests: Float64Array.of(a, noKeyDigest, empty, a),
    offsets: Float64Array.of(7, 8, 9, 10),
  });
  expect(keyDigestsOf(batchOf(["a"], { attributes: Attribute.control }))?.digests).toHaveLength(0);
  expect(keyDigestsOf(batchOf(["a", "b"]).subarray(0, -1))).toBeNull();
});

test("record keys: only a keyed record in another partition is rejected", () => {
  const keys = ["a", null, "b", "c", "d", "e"];
  const isMisplaced = (key: string | null) =>
    key !== null && partitionOfKey(Buffer.from(key), 2) !== 0;
  const placement = { partition: 0, partitionCount: 2 };
  const rejection = validateKeyPlacement(placement, batchOf(keys));
  expect(rejection?.message).toContain("partitioner=murmur2_random");
  expect(rejection?.recordErrors?.map(({ batchIndex }) => keys[batchIndex])).toEqual(
    keys.filter(isMisplaced),
  );
  expect(
    validateKeyPlacement(placement, batchOf(keys.filter((key) => !isMisplaced(key)))),
  ).toBeNull();
});
