import { describe, expect, spyOn, test } from "bun:test";
import * as fc from "fast-check";
import { keyedProducerIdMin, outboxProducerIdMin } from "../../../base/ids.ts";
import {
  batchBytesMax,
  keyedProducersPerPartitionMax,
  batchesPerProducerMax,
  outboxProducersKeptMax,
} from "../../../limits/limits.ts";
import { run, Signal } from "../../../base/steps.ts";
import { cellBytes, ProducerRows, rowBytes } from "./producer_rows.ts";
import { isNextSequence, openTransactionBytes, ProducerTable } from "./producers.ts";

const manyProducers = 20_000;

describe("partition: idempotent producers", () => {
  test("the next sequence is appended, a gap is out of order, an older epoch is fenced", () => {
    const table = new ProducerTable();
    expect(table.validate(7, 0, 12, 3).kind).toBe("append");
    table.recordBatch(7, 0, 12, 3, 100, 0, 0);
    expect(table.validate(7, 0, 15, 1).kind).toBe("append");
    expect(table.validate(7, 0, 16, 1).kind).toBe("out-of-order");
    expect(table.validate(7, 1, 1, 1).kind).toBe("out-of-order");
    expect(table.validate(7, 1, 0, 1).kind).toBe("append");
    table.recordBatch(7, 1, 0, 1, 103, 0, 0);
    expect(table.validate(7, 0, 15, 1).kind).toBe("fenced");
  });

  test(`a retry of any of the last ${batchesPerProducerMax} batches gets its original offset`, () => {
    const table = new ProducerTable();
    for (let i = 0; i < 8; i += 1) table.recordBatch(9, 2, i * 10, 10, 1000 + i * 10, i, i);
    for (let i = 8 - batchesPerProducerMax; i < 8; i += 1) {
      const result = table.validate(9, 2, i * 10, 10);
      expect(result).toEqual({
        kind: "duplicate",
        baseOffset: 1000 + i * 10,
        lastOffset: 1009 + i * 10,
        timestamp: i,
      });
    }
    expect(table.validate(9, 2, 20, 10).kind).toBe("out-of-order");
    expect(table.validate(9, 2, 70, 9).kind).toBe("out-of-order");
  });

  test("loaded batches outlast newer ones for a time, are charged, and stay out of snapshots", () => {
    const table = new ProducerTable();
    const plain = new ProducerTable();
    let charged = 0;
    table.chargeTo((_, bytes) => (charged += bytes));
    const append = (from: number, to: number, wall: number): void => {
      for (let i = from; i < to; i += 1)
        for (const each of [table, plain]) each.recordBatch(9, 0, i, 1, i, 0, wall);
    };
    const duplicates = (): number[] =>
      [...Array(30).keys()].filter((i) => table.validate(9, 0, i, 1).kind === "duplicate");
    append(0, 7, 0);
    table.keepLoadedBatches(7, 1000);
    append(7, 9, 999);
    expect(duplicates()).toEqual([2, 3, 4, 5, 6, 7, 8]);
    expect(table.snapshot()).toEqual(plain.snapshot());
    append(9, 20, 999);
    expect(duplicates()).toEqual([2, 3, 4, 5, 6, 15, 16, 17, 18, 19]);
    expect(table.snapshot()).toEqual(plain.snapshot());
    expect(charged).toBe(rowBytes + 10 * cellBytes);
    append(20, 21, 1000);
    expect(duplicates()).toEqual([16, 17, 18, 19, 20]);
    expect(charged).toBe(rowBytes + 5 * cellBytes);
    expect(table.snapshotBytesMax).toBe(plain.snapshotBytesMax);
  });

  test("a batch that reuses a loaded sequence after the wrap is no duplicate", () => {
    const table = new ProducerTable();
    const count = 2 ** 20;
    table.recordBatch(9, 0, 0, count, 0, 0, 0);
    table.keepLoadedBatches(count, 1000);
    for (let base = count; base < 2 ** 31; base += count)
      table.recordBatch(9, 0, base, count, base, 0, 0);
    expect(table.validate(9, 0, 0, count).kind).toBe("append");
  });

  test("sequences wrap from 2^31 - 1 to 0", () => {
    expect(isNextSequence(2147483647, 0)).toBe(true);
    expect(isNextSequence(2147483647, 1)).toBe(false);
    const table = new ProducerTable();
    table.recordBatch(1, 0, 2147483646, 4, 0, 0, 0);
    expect(table.validate(1, 0, 2, 1).kind).toBe("append");
    expect(table.validate(1, 0, 2147483646, 4).kind).toBe("duplicate");
  });

  test("idempotency keys and ordinary producers do not evict each other", () => {
    const table = new ProducerTable();
    const keyed = (n: number): number => keyedProducerIdMin + n;
    for (let id = 0; id < manyProducers; id += 1) table.recordBatch(id, 0, 0, 1, id, 0, id);
    for (let n = 0; n <= keyedProducersPerPartitionMax; n += 1)
      table.recordBatch(keyed(n), 0, 7, 1, n, 0, n * 1000);
    expect(table.count).toBe(manyProducers + keyedProducersPerPartitionMax);
    expect(table.validate(0, 0, 77, 1).kind).toBe("out-of-order");
    expect(table.validate(keyed(0), 0, 77, 1).kind).toBe("append");
    expect(table.validate(keyed(1), 0, 7, 1).kind).toBe("duplicate");
    table.recordBatch(manyProducers, 0, 0, 1, 0, 0, 9);
    expect(table.validate(keyed(1), 0, 7, 1).kind).toBe("duplicate");
    expect(table.validate(0, 0, 0, 1).kind).toBe("duplicate");
    const restored = ProducerTable.fromSnapshot(table.snapshot(), 100_000);
    expect(restored?.count).toBe(table.count);
    expect(restored?.validate(keyed(1), 0, 7, 1).kind).toBe("duplicate");
  });

  test("no idempotency key is evicted before it is five minutes old", () => {
    const table = new ProducerTable();
    for (let n = 0; n < 2 * keyedProducersPerPartitionMax; n += 1)
      table.recordBatch(keyedProducerIdMin + n, 0, 7, 1, n, 0, 0);
    expect(table.count).toBe(2 * keyedProducersPerPartitionMax);
    expect([table.evictKey(299_999), table.evictKey(300_000)]).toEqual([false, true]);
    expect([0, 1].map((n) => table.has(keyedProducerIdMin + n))).toEqual([false, true]);
  });

  test("eviction continues with the oldest key after an expiry or an empty table", () => {
    const table = new ProducerTable();
    const add = (n: number): void => table.recordBatch(keyedProducerIdMin + n, 0, 7, 1, n, 0, n);
    [0, 1, 2].forEach(add);
    expect(table.evictKey(Infinity)).toBe(true);
    table.expire(2);
    expect([table.evictKey(Infinity), table.evictKey(Infinity)]).toEqual([true, false]);
    add(3);
    expect([table.evictKey(Infinity), table.count]).toEqual([true, 0]);
  });

  test("only the newest outbox producers outlast the expiry", () => {
    const table = new ProducerTable();
    const ids = Array.from({ length: 20 }, (_, i) => outboxProducerIdMin + ((7 * i) % 20));
    for (const [offset, id] of [...ids, 1, keyedProducerIdMin].entries())
      table.recordBatch(id, 0, 0, 1, offset, 0, 100);
    table.expire(200);
    expect(table.count).toBe(outboxProducersKeptMax);
    expect(ids.filter((id) => table.has(id))).toEqual(ids.slice(-outboxProducersKeptMax));
  });

  test("idle producers expire", () => {
    const table = new ProducerTable();
    table.recordBatch(1, 0, 0, 1, 0, 0, 100);
    table.recordBatch(2, 0, 0, 1, 1, 0, 200);
    table.expire(150);
    expect(table.count).toBe(1);
    table.recordBatch(3, 0, 0, 1, 2, 0, 300);
    expect(table.validate(2, 0, 1, 1).kind).toBe("append");
    expect(table.validate(3, 0, 0, 1).kind).toBe("duplicate");
  });

  test.each([
    ["evicted keys", (table: ProducerTable) => table.evictKey(Infinity)],
    ["older epochs", (table: ProducerTable, id: number) => table.recordBatch(id, 1, 0, 1, 0, 0, 0)],
  ])("the expiry frees unused cells although no producer expires (%s)", (_, shrink) => {
    const table = new ProducerTable();
    const ids = Array.from({ length: 100 }, (_id, i) => keyedProducerIdMin + i);
    for (const id of ids) for (let i = 0; i < 5; i += 1) table.recordBatch(id, 0, i, 1, i, 0, 0);
    using copy = spyOn(ProducerRows.prototype, "copy");
    table.expire(0);
    expect(copy).not.toHaveBeenCalled();
    for (const id of ids.slice(50)) shrink(table, id);
    const state = table.snapshot();
    table.expire(0);
    table.expire(0);
    expect(copy).toHaveBeenCalledTimes(1);
    expect(table.snapshot()).toEqual(state);
  });

  test("a random table survives a snapshot and restore", async () => {
    const batch = fc.record({
      id: fc.integer({ min: 0, max: 6 }),
      epoch: fc.integer({ min: 0, max: 2 }),
      first: fc.constantFrom(0, 5, 2147483647),
      count: fc.integer({ min: 1, max: 9 }),
      timestamp: fc.constantFrom(-1, 0, 1_700_000_000_000),
    });
    const run = (batches: readonly (typeof batch extends fc.Arbitrary<infer B> ? B : never)[]) => {
      const table = new ProducerTable();
      let end = 0;
      for (const [wall, { id, epoch, first, count, timestamp }] of batches.entries()) {
        table.recordBatch(id, epoch, first, count, end, timestamp, wall);
        end += count;
      }
      const state = table.snapshot();
      const restored = ProducerTable.fromSnapshot(state, end);
      expect(restored?.snapshot()).toEqual(state);
      expect(state.byteLength).toBeLessThanOrEqual(table.snapshotBytesMax);
      for (const { id, epoch, first, count } of batches)
        expect(restored?.validate(id, epoch, first, count)).toEqual(
          table.validate(id, epoch, first, count),
        );
      restored?.expire(batches.length - 3);
      let bytes = 0;
      table.chargeTo((_, change) => (bytes += change));
      table.expire(batches.length - 3);
      expect(restored?.snapshot()).toEqual(table.snapshot());
      table.expire(Infinity);
      expect(bytes).toBe(0);
    };
    await fc.assert(fc.property(fc.array(batch, { maxLength: 60 }), run));
  });

  test("a malformed or truncated snapshot is rejected", () => {
    const table = new ProducerTable();
    for (let i = 0; i < 20; i += 1) table.recordBatch(i % 3, 0, i, 1, i, 5, 9);
    const state = table.snapshot();
    const end = 20;
    expect(ProducerTable.fromSnapshot(state, end)).not.toBeNull();
    for (let size = 0; size < state.byteLength; size += 1)
      expect(ProducerTable.fromSnapshot(state.subarray(0, size), end)).toBeNull();
    expect(ProducerTable.fromSnapshot(new Uint8Array([...state, 0]), end)).toBeNull();
    const changed = (at: number, value: number): Uint8Array => {
      const other = state.slice();
      other[at] = value;
      return other;
    };
    for (const [at, value] of [
      [0, 2], // version
      [4, 2], // producers
      [7, 255],
      [15, 255], // last seen is not a safe integer
      [26, 0], // batches kept
      [26, 6],
      [47, 255], // first sequence below 0
      [48, 0], // records
    ] as const)
      expect(ProducerTable.fromSnapshot(changed(at, value), end)).toBeNull();
    // The snapshot contains a batch at or above its own offset.
    expect(ProducerTable.fromSnapshot(state, end - 1)).toBeNull();
    // The same producer twice.
    const one = new ProducerTable();
    one.recordBatch(1, 0, 0, 1, 0, 5, 9);
    const twice = new Uint8Array([...one.snapshot(), ...one.snapshot().subarray(8)]);
    twice[4] = 2;
    expect(ProducerTable.fromSnapshot(twice, end)).toBeNull();
  });

  test("a large table is restored completely", () => {
    const table = new ProducerTable();
    for (let i = 0; i < manyProducers * batchesPerProducerMax; i += 1)
      table.recordBatch(i % manyProducers, 0, i, 1, i, 5, 9);
    const state = table.snapshot();
    expect(state.byteLength).toBe(table.snapshotBytesMax);
    expect(state.byteLength).toBeLessThan(batchBytesMax);
    expect(ProducerTable.fromSnapshot(state, 100_000)?.count).toBe(manyProducers);
  });
});

test("producers: loading idempotency keys shifts no entry of the index, and keeps their order", () => {
  const table = new ProducerTable();
  for (let n = 0; n < 100; n += 1)
    table.recordBatch(keyedProducerIdMin + ((n * 37) % 100), 0, 0, 1, n, 0, n);
  const snapshot = table.snapshot();
  const copies = spyOn(Int32Array.prototype, "copyWithin");
  const restored = ProducerTable.fromSnapshot(snapshot, 100);
  const shifted = copies.mock.calls.map(([, start, end = start]) => end - start);
  copies.mockRestore();
  expect(shifted).toEqual(new Array(100).fill(0));
  expect(restored?.snapshot()).toEqual(snapshot);
});

test("partition: a large snapshot is loaded over several ticks", () => {
  const table = new ProducerTable();
  for (let id = 0; id < manyProducers; id += 1) table.recordBatch(id, 0, 0, 1, id, 0, id);
  const state = table.snapshot();
  const ticked = new Signal();
  const loaded: (ProducerTable | null)[] = [];
  run(ProducerTable.load(state, manyProducers, ticked), (result) => loaded.push(result));
  state.fill(0);
  let ticks = 0;
  for (; loaded.length === 0; ticks += 1) ticked.notify();
  expect([ticks, loaded[0]?.snapshot()]).toEqual([4, table.snapshot()]);
});

test("producers: an open transaction is charged until its marker, also after a load", () => {
  const table = new ProducerTable();
  const chargesOf = (charged: ProducerTable) => {
    const total = { bytes: 0 };
    charged.chargeTo((_, bytes) => (total.bytes += bytes));
    return total;
  };
  const total = chargesOf(table);
  for (const offset of [0, 1]) {
    table.transactions.recordBatch(1, offset, 5);
    table.recordBatch(1, 0, offset, 1, offset, 5, 5, "User:a");
  }
  const producerBytes = rowBytes + 2 * cellBytes;
  expect(total.bytes).toBe(producerBytes + openTransactionBytes);
  expect(chargesOf(ProducerTable.fromSnapshot(table.snapshot(), 2) ?? table)).toEqual(total);
  table.recordMarker(
    { producerId: 1, producerEpoch: 0, coordinatorEpoch: 0, isCommit: true },
    2,
    5,
    5,
  );
  expect(total.bytes).toBe(producerBytes);
});

test("partition: the new producers of one request search the owners once", () => {
  const table = new ProducerTable();
  const charged = new Map<string, number>();
  table.chargeTo((owner, bytes) => charged.set(owner, (charged.get(owner) ?? 0) + bytes));
  const add = (id: number, owner: string) => table.recordBatch(id, 0, 0, 1, id, 0, 0, owner);
  for (let id = 0; id < 10; id += 1) add(id, `user ${id}`);
  using searches = spyOn(Array.prototype, "findIndex");
  for (let id = 10; id < 110; id += 1) add(id, "user 3");
  expect(searches.mock.calls.length).toBe(1);
  expect(charged.get("user 3")).toBe(101 * (rowBytes + cellBytes));
});

test("producers: skipped offsets allow no gap for an idempotency key, and none once they have expired", () => {
  const table = new ProducerTable();
  const ids = [7, keyedProducerIdMin];
  for (const [base, id] of ids.entries()) table.recordBatch(id, 0, 0, 1, base, 0, 100);
  table.markSkipped(5, 100);
  expect(ids.map((id) => table.validate(id, 0, 3, 1).kind)).toEqual(["append", "out-of-order"]);
  const firstBatches = [100, 101].map((wall) => {
    table.expire(wall);
    return table.validate(8, 0, 3, 1, true).kind;
  });
  expect(firstBatches).toEqual(["append", "out-of-order"]);
});

test("producers: deleted batches of an older epoch are not inherited", () => {
  const older = new ProducerTable();
  const table = new ProducerTable();
  older.recordBatch(7, 0, 0, 1, 0, 0, 0);
  table.recordBatch(7, 1, 0, 1, 1, 0, 0);
  table.inheritDeleted(older, 1);
  expect([0, 1].map((epoch) => table.validate(7, epoch, 0, 1).kind)).toEqual([
    "fenced",
    "duplicate",
  ]);
});

test("producers: the oldest idempotency key becomes the newest if a replay meets it again", () => {
  const table = new ProducerTable();
  const keys = [0, 1, 2].map((each) => keyedProducerIdMin + each);
  for (const [base, id] of keys.entries()) table.recordBatch(id, 0, 0, 1, base, 0, 0);
  table.evictKey(Infinity);
  table.prepareReplayedKey(keyedProducerIdMin + 1);
  table.evictKey(Infinity);
  expect(keys.map((id) => table.has(id))).toEqual([false, true, false]);
});

test.each([
  [-1, 0],
  [0.5, 0],
  [0, Number.NaN],
])("producers: a snapshot with offset %p and timestamp %p is rejected", (base, timestamp) => {
  const table = new ProducerTable();
  table.recordBatch(7, 0, 0, 1, 0, 0, 0);
  const state = Buffer.from(table.snapshot());
  expect(ProducerTable.fromSnapshot(state, 5)).not.toBeNull();
  // The only batch takes the last 24 bytes.
  state.writeDoubleLE(base, state.length - 24);
  state.writeDoubleLE(timestamp, state.length - 16);
  expect(ProducerTable.fromSnapshot(state, 5)).toBeNull();
});
