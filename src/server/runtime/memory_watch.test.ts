import { expect, test } from "bun:test";
import { MemoryWatch } from "./memory_watch.ts";

test("memory watch: a collection needs both a high RSS and growth since the last one", () => {
  let rss = 0;
  let now = 0;
  const collections: string[] = [];
  const collect = (isFull: boolean) => collections.push(`${isFull ? "full" : "young"} at ${rss}`);
  const watch = new MemoryWatch(1000, collect, () => rss);
  for (rss of [100, 590, 610, 620, 640, 670, 670, 300, 610, 710]) watch.tick((now += 1000));
  expect(collections).toEqual(["young at 610", "young at 670", "young at 610", "full at 710"]);
});

test("memory watch: garbage alone does not count as being near the limit", () => {
  let rss = 0;
  let live = 0;
  let now = 0;
  const watch = new MemoryWatch(
    1000,
    () => (rss = live),
    () => rss,
  );
  const isNearLimit = (...sample: [rss: number, live: number]) => {
    [rss, live] = sample;
    watch.tick((now += 1000));
    return watch.isNearLimit;
  };
  expect(isNearLimit(900, 500)).toBe(false);
  expect(isNearLimit(900, 850)).toBe(true);
  expect(isNearLimit(700, 700)).toBe(false);
});
