import { expect, test } from "bun:test";
import { AssertionError } from "../../base/assert.ts";
import { leaderEpoch, offset, slot } from "../../base/ids.ts";
import { LogOffsets } from "./log_offsets.ts";

const three = slot(3);

function openAt(end: number): LogOffsets {
  const offsets = new LogOffsets();
  offsets.reserve(4);
  offsets.open(three, leaderEpoch(1), offset(end));
  return offsets;
}

test("partition: offsets are dense, and batches commit in order up to the log end", () => {
  const offsets = openAt(10);
  expect([offsets.assign(three, 4), offsets.assign(three, 1)]).toEqual([offset(10), offset(14)]);
  expect(() => offsets.commit(three, offset(14), offset(15))).toThrow(AssertionError);
  offsets.commit(three, offset(10), offset(14));
  expect(offsets.highWatermarkOf(three)).toBe(offset(14));
  expect(() => offsets.commit(three, offset(14), offset(16))).toThrow(AssertionError);
});

test("partition: a closed partition assigns no offsets and reopens only in a newer epoch", () => {
  const offsets = openAt(0);
  offsets.close(three);
  expect(() => offsets.assign(three, 1)).toThrow(AssertionError);
  expect(() => offsets.open(three, leaderEpoch(1), offset(3))).toThrow(AssertionError);
  offsets.open(three, leaderEpoch(2), offset(3));
  expect(offsets.assign(three, 1)).toBe(offset(3));
});

test("partition: an unreserved slot fails an assertion, and reserving keeps existing offsets", () => {
  const offsets = openAt(7);
  expect(() => offsets.endOf(slot(4))).toThrow(AssertionError);
  offsets.reserve(100);
  expect([offsets.endOf(three), offsets.endOf(slot(99))]).toEqual([offset(7), offset(0)]);
});
