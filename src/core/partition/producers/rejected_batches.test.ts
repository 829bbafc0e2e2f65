import { describe, expect, test } from "bun:test";
import { slot } from "../../../base/ids.ts";
import { rejectedBatchesMax } from "../../../limits/limits.ts";
import { RejectedBatches } from "./rejected_batches.ts";

const first = slot(0);
const second = slot(1);

function create(entryCount = 10): RejectedBatches {
  const rejected = new RejectedBatches(() => entryCount * 8192);
  rejected.onSlotsAdded(1000);
  return rejected;
}

describe("partition: rejected batches", () => {
  test("a producer's later batches cannot overtake its rejected one", () => {
    const rejected = create();
    rejected.record(first, 7, 3, 0, 100);
    expect(rejected.mayOvertake(first, 7, 3, 1)).toBe(true);
    expect(rejected.mayOvertake(first, 7, 3, 0)).toBe(false);
    expect(rejected.mayOvertake(first, 8, 3, 1)).toBe(false);
    expect(rejected.mayOvertake(second, 7, 3, 1)).toBe(false);
    rejected.onAccepted(first, 7, 3, 0);
    expect([rejected.size, rejected.mayOvertake(first, 7, 3, 1)]).toEqual([0, false]);
  });

  test("retries of more producers than there are entries all succeed, in order", () => {
    const rejected = create(100);
    for (let id = 1000; id <= 1100; id += 1) rejected.record(first, id, 0, 3, 1);
    let waiting = Array.from({ length: 300 }, (_, id) => id);
    for (let wall = 10_000; wall < 15_000; wall += 1000)
      waiting = waiting.filter((id) => {
        const mustWait = rejected.mayOvertake(first, id, 0, 7);
        if (mustWait) rejected.recordOvertaking(first, id, 0, 7, wall);
        expect(rejected.mayOvertake(first, id, 0, 8)).toBe(true);
        if (!mustWait) rejected.onAccepted(first, id, 0, 7);
        return mustWait;
      });
    expect(waiting).toEqual([]);
  });

  test("the earliest one must be retried first, whatever the order of rejection", () => {
    const rejected = create();
    const last = 2147483647;
    for (const sequence of [3, last, 1]) rejected.record(first, 7, 0, sequence, 100);
    const waits = [last - 1, last, 0, 1, 3].map((each) => rejected.mayOvertake(first, 7, 0, each));
    expect(waits).toEqual([false, false, true, true, true]);
  });

  test("a rejection ends with its producer epoch or when it expires", () => {
    const rejected = create();
    rejected.record(first, 7, 0, 0, 100);
    expect(rejected.mayOvertake(first, 7, 1, 5)).toBe(false);
    rejected.record(first, 7, 1, 5, 100);
    expect(rejected.mayOvertake(first, 7, 0, 1)).toBe(false);
    rejected.expire(100);
    expect(rejected.mayOvertake(first, 7, 1, 6)).toBe(true);
    rejected.expire(101);
    expect([rejected.size, rejected.mayOvertake(first, 7, 1, 6)]).toEqual([0, false]);
  });

  test("one limit covers all partitions, and the oldest entry is evicted", () => {
    const rejected = create();
    rejected.record(first, 7, 0, 5, 100);
    for (let i = 1; i < 1000; i += 1) rejected.record(slot(i), 8, 0, 0, 100);
    expect(rejected.size).toBe(10);
    expect([0, 5].map((each) => rejected.mayOvertake(first, 7, 0, each))).toEqual([false, true]);
  });

  test(`a large pool keeps ${rejectedBatchesMax}`, () => {
    const rejected = create(2 * rejectedBatchesMax);
    for (let id = 0; id <= rejectedBatchesMax; id += 1) rejected.record(first, id, 0, 0, 100);
    expect(rejected.size).toBe(rejectedBatchesMax);
  });

  test("an eviction has an effect until the entry would expire or the partition is deleted", () => {
    const rejected = create(1);
    for (const i of [0, 1, 2]) rejected.record(slot(i), 7, 0, 0, 100);
    rejected.clear(second);
    rejected.expire(100);
    expect([first, second].map((at) => rejected.mayOvertake(at, 7, 0, 1))).toEqual([true, false]);
    rejected.expire(101);
    expect(rejected.mayOvertake(first, 7, 0, 1)).toBe(false);
  });
});

test("rejected batches: a late rejection from an older epoch does not replace the current one", () => {
  const rejected = create();
  rejected.record(first, 7, 3, 0, 100);
  rejected.record(first, 7, 2, 9, 100);
  expect(rejected.mayOvertake(first, 7, 3, 1)).toBe(true);
});
