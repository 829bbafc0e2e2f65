import { describe, expect, test } from "bun:test";
import { batchBaseSequence, batchProducerId } from "../../wire/batch.ts";
import {
  type Batch,
  batchesInFlightMax,
  PartitionQueue,
  recordBytes,
  sequenceAfter,
} from "./partition_queue.ts";

const limits = { batchBytes: 1_000_000, compression: "none" } as const;
const identity = { producerId: 7, producerEpoch: 0 };

const leader = 1;
const usage = { bytes: 0 };

/**
 * Returns a queue of `count` closed two-record batches. The leader has no state for the producer.
 */
function fresh(count: number): PartitionQueue {
  const queue = new PartitionQueue("t", 0, identity, usage);
  fill(queue, count);
  return queue;
}

/** Like `fresh`, after one acknowledged batch, so the first sequence is 2. */
function filled(count: number): PartitionQueue {
  const queue = fresh(1);
  queue.complete(take(queue));
  fill(queue, count);
  return queue;
}

function fill(queue: PartitionQueue, count: number): void {
  for (let i = 0; i < count; i += 1) {
    for (const name of ["a", "b"]) {
      const value = new TextEncoder().encode(`${i}${name}`);
      const record = { key: null, value, timestamp: 1 };
      queue.add(record, recordBytes(record), null, limits, i);
    }
    queue.seal("none");
  }
}

function take(queue: PartitionQueue, nowMs = 100): Batch {
  const batch = queue.take(leader, nowMs);
  if (batch === null) throw new Error("nothing to take");
  return batch;
}

function stamped({ bytes }: Batch): readonly [id: number, sequence: number] {
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  return [batchProducerId(view, 0), batchBaseSequence(view, 0)];
}

describe("client: a partition's queue", () => {
  test("client: a failure outlasts its batch, until the next acknowledgment", () => {
    const queue = filled(2);
    expect(queue.hasFailed).toBe(false);
    queue.retry(take(queue), true, 0);
    expect(queue.expire(1)).toHaveLength(1);
    expect(queue.hasFailed).toBe(true);
    queue.complete(take(queue));
    expect(queue.hasFailed).toBe(false);
  });

  test("client: batches are sent in order, with at most five in flight", () => {
    const queue = filled(8);
    const out = Array.from({ length: batchesInFlightMax }, () => take(queue));
    expect(out.map(stamped)).toEqual([2, 4, 6, 8, 10].map((each) => [7, each] as const));
    expect(queue.take(leader, 100)).toBeNull();
    const [first] = out;
    if (first !== undefined) queue.complete(first);
    expect(stamped(take(queue))).toEqual([7, 12]);
  });

  test("client: only one batch is in flight until the leader knows the producer", () => {
    const queue = fresh(3);
    const first = take(queue);
    expect(queue.take(leader, 100)).toBeNull();
    queue.complete(first);
    const second = take(queue);
    take(queue);
    expect(queue.take(leader + 1, 100)).toBeNull();
    queue.complete(second);
    expect(queue.take(leader + 1, 100)).toBeNull();
  });

  test("client: a new leader gets a single batch after the old leader has responded to all", () => {
    const queue = filled(3);
    queue.complete(take(queue));
    const moved = queue.take(leader + 1, 100);
    expect(moved?.sequence).toBe(4);
    expect(queue.take(leader + 1, 100)).toBeNull();
    if (moved !== null) queue.complete(moved);
    expect(queue.take(leader + 1, 100)?.sequence).toBe(6);
  });

  test("client: after a failure, in-flight batches drain before any is resent in order", () => {
    const queue = filled(4);
    const a = take(queue);
    const b = take(queue);
    const c = take(queue);
    queue.retry(b, false, 0);
    expect(queue.take(leader, 100)).toBeNull();
    queue.retry(c, false, 0);
    expect(queue.take(leader, 100)).toBeNull();
    queue.retry(a, false, 0);
    expect(
      [take(queue), take(queue), take(queue), take(queue)].map(({ sequence }) => sequence),
    ).toEqual([2, 4, 6, 8]);
  });

  test("client: no batch overtakes one that may have been appended, even if its retry is rejected", () => {
    const queue = filled(3);
    queue.retry(take(queue), true, 0);
    const again = take(queue);
    expect(queue.take(leader, 100)).toBeNull();
    queue.retry(again, false, 0);
    expect([take(queue).sequence, queue.take(leader, 100)]).toEqual([2, null]);
    queue.complete(again);
    expect([take(queue), take(queue)].map(({ sequence }) => sequence)).toEqual([4, 6]);
  });

  test("client: a failed batch is not resent before its backoff expires", () => {
    const queue = filled(1);
    queue.retry(take(queue), false, 500);
    expect(queue.take(leader, 499)).toBeNull();
    expect(take(queue, 500).attempts).toBe(2);
  });

  test("client: later batches reuse the sequences of a rejected batch", () => {
    const queue = filled(4);
    const a = take(queue);
    const b = take(queue);
    const c = take(queue);
    queue.retry(a, false, 0);
    queue.drop(b);
    queue.retry(c, false, 0);
    expect([take(queue), take(queue), take(queue)].map((each) => stamped(each)[1])).toEqual([
      2, 4, 6,
    ]);
    queue.add({ key: null, value: null, timestamp: 1 }, 24, null, limits, 0);
    queue.seal("none");
    expect(stamped(take(queue))[1]).toBe(8);
  });

  test("client: an out-of-order error is genuine only for the first batch in flight", () => {
    const queue = filled(3);
    const a = take(queue);
    const b = take(queue);
    expect(queue.isExpected(a)).toBe(true);
    expect(queue.isExpected(b)).toBe(false);
    queue.retry(a, false, 0);
    expect(queue.isExpected(b)).toBe(false);
  });

  test("client: expired batches leave no sequence gap", () => {
    const queue = filled(4);
    expect(queue.expire(2).map(({ sequence }) => sequence)).toEqual([2, 4]);
    expect([take(queue), take(queue)].map((each) => stamped(each)[1])).toEqual([2, 4]);
  });

  test("client: a new producer ID restarts at sequence 0 without the in-doubt batches", () => {
    const queue = filled(3);
    queue.retry(take(queue), true, 0);
    expect(queue.takeInDoubt().map(({ sequence }) => sequence)).toEqual([2]);
    queue.setIdentity({ producerId: 9, producerEpoch: 1 });
    const first = take(queue);
    queue.complete(first);
    expect([first, take(queue)].map(stamped)).toEqual([
      [9, 0],
      [9, 2],
    ]);
  });

  test("client: an oversized batch is split in two and keeps its sequences", () => {
    const queue = filled(2);
    const a = take(queue);
    const b = take(queue);
    const others = usage.bytes - a.reserved;
    queue.split(a, "none");
    expect(queue.take(leader, 100)).toBeNull();
    queue.retry(b, false, 0);
    const out = [take(queue), take(queue), take(queue)];
    expect(out.map((each) => [stamped(each)[1], each.count])).toEqual([
      [2, 1],
      [3, 1],
      [4, 2],
    ]);
    expect(
      out
        .map(({ reserved }) => reserved)
        .slice(0, 2)
        .reduce((x, y) => x + y),
    ).toBe(usage.bytes - others);
  });

  test("client: sequences wrap at 2^31", () => {
    expect(sequenceAfter(0x7fffffff, 1)).toBe(0);
    expect(sequenceAfter(0x7ffffffe, 5)).toBe(3);
  });
});
