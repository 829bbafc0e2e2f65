import { expect, test } from "bun:test";
import { PeriodicGc } from "./periodic_gc.ts";

test("server: a small heap is collected once a minute, a large one more often and concurrently", () => {
  let now = 0;
  let heapBytes = 10e6;
  const collections: string[] = [];
  const collection = new PeriodicGc(
    (isSync) => void collections.push(`${now / 1000} s, ${isSync ? "sync" : "concurrent"}`),
    () => heapBytes,
    () => now,
  );
  for (; now < 120_000; now += 1000) {
    if (now === 100_000) heapBytes = 80e6;
    collection.tick();
  }
  expect(collections).toEqual(["60 s, sync", "100 s, concurrent", "110 s, concurrent"]);
});

test("server: a small heap is collected every 2 s while memory is short", () => {
  let now = 0;
  const seconds: number[] = [];
  const collect = () => void seconds.push(now / 1000);
  const collection = new PeriodicGc(
    collect,
    () => 10e6,
    () => now,
  );
  for (; now < 60_000; now += 1000) collection.tick(() => now < 15_000);
  expect(seconds).toEqual([10, 12, 14]);
});
