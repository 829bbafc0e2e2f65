import { heapStats } from "bun:jsc";
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Slot } from "../../../base/ids.ts";
import { RecentBatches } from "./recent_batches.ts";
import { Budget } from "../../../limits/budget.ts";

const bytesMax = 100;

function keyOf(slot: number, at: number): number {
  return at * 4 + slot;
}

describe("partition: recent batches", () => {
  test("reads return the added batches until they are evicted", async () => {
    const added = fc.record({
      slot: fc.integer({ min: 0, max: 3 }),
      count: fc.integer({ min: 1, max: 5 }),
      size: fc.integer({ min: 1, max: 40 }),
      isDropped: fc.integer({ min: 0, max: 9 }).map((n) => n === 0),
    });
    await fc.assert(
      fc.property(fc.array(added, { maxLength: 60 }), fc.nat(), (steps, pick) => {
        const recent = cacheOf(bytesMax);
        const ends = [0, 0, 0, 0];
        const stored = new Map<number, Uint8Array>();
        steps.forEach(({ slot, count, size, isDropped }, i) => {
          if (isDropped) recent.drop(slot as Slot);
          const base = ends[slot] ?? 0;
          const batch = new Uint8Array(size).fill(i + 1);
          recent.add(slot as Slot, base, base + count, batch);
          for (let at = base; at < base + count; at += 1) stored.set(keyOf(slot, at), batch);
          ends[slot] = base + count;
          expect(recent.bytes).toBeLessThanOrEqual(bytesMax);
          const newest = recent.read(slot as Slot, base, base + count, 1);
          expect(newest).toEqual({ records: batch, next: base + count });
        });
        const slot = pick % 4;
        const from = pick % Math.max(1, ends[slot] ?? 1);
        const found = recent.read(slot as Slot, from, ends[slot] ?? 0, 1000);
        if (found === null) return;
        const parts: Uint8Array[] = [];
        for (let at = from; at < found.next; at += 1) {
          const batch = stored.get(keyOf(slot, at)) ?? new Uint8Array(0);
          if (parts.at(-1) !== batch) parts.push(batch);
        }
        expect(found.records).toEqual(new Uint8Array(Buffer.concat(parts)));
      }),
      { numRuns: 500 },
    );
  });

  test("evicted and dropped batches are freed", () => {
    const megabyte = 2 ** 20;
    const recent = cacheOf(megabyte);
    const slot = 1 as Slot;
    const before = heapStats().extraMemorySize;
    for (let at = 0; at < 600; at += 1) {
      recent.add(slot, at, at + 1, new Uint8Array(megabyte / 2));
      if (at % 3 === 0) recent.drop(slot);
    }
    Bun.gc(true);
    expect(heapStats().extraMemorySize - before).toBeLessThan(20 * megabyte);
  });

  test("a cache that never fills forgets dropped partitions and keeps its eviction order", () => {
    const recent = cacheOf(bytesMax);
    const kept = 1 as Slot;
    const dropped = 2 as Slot;
    for (let at = 0; at < 3; at += 1) recent.add(kept, at, at + 1, new Uint8Array(40 + at));
    const batch = new Uint8Array(1);
    const cycles = 20_000;
    Bun.gc(true);
    const before = heapStats().objectCount;
    for (let at = 0; at < cycles; at += 1) {
      recent.add(dropped, at, at + 1, batch);
      recent.drop(dropped);
    }
    Bun.gc(true);
    expect(heapStats().objectCount - before).toBeLessThan(cycles);
    recent.add(dropped, 0, 1, new Uint8Array(30));
    expect(recent.bytes).toBe(42 + 30);
  });

  test("reads exclude dropped batches and those above the limit", () => {
    const recent = cacheOf(bytesMax);
    const slot = 1 as Slot;
    recent.add(slot, 0, 2, new Uint8Array(3));
    recent.add(slot, 2, 4, new Uint8Array(3));
    expect(recent.read(slot, 1, 3, 99)?.next).toBe(2);
    expect(recent.read(slot, 2, 3, 99)).toBeNull();
    expect(recent.read(slot, 4, 9, 99)).toBeNull();
    recent.drop(slot);
    expect(recent.read(slot, 0, 4, 99)).toBeNull();
    expect(recent.bytes).toBe(0);
  });
});

test("recent batches: tiny batches are limited by their number", () => {
  const recent = cacheOf(1e9);
  for (let i = 0; i < 40_000; i += 1) recent.add(0 as Slot, i, i + 1, new Uint8Array(1));
  expect(recent.bytes).toBe(32_768);
});

function cacheOf(bytesMax: number): RecentBatches {
  const pool = new Budget(4 * bytesMax);
  return new RecentBatches(() => pool);
}
