import { expect, test } from "bun:test";
import { DroppedJobs } from "./dropped_jobs.ts";
import { Pages } from "./pages.ts";

const pageOffsets = 4096;

function fill(pageCount: number, isMemoryShort: boolean, keptFrom?: number) {
  const store = new Pages([]);
  const dropped = new DroppedJobs(store, [], 0, 0);
  for (let i = 0; i < pageCount; i += 1) dropped.add(i * pageOffsets + 7, isMemoryShort, keptFrom);
  return { store, dropped };
}

test("dropped jobs: past their bound, the oldest are forgotten, and the rest is stored", () => {
  const { store, dropped } = fill(1026, false);
  const pages = store.takeChanges(0, 0).filter(({ bytes }) => bytes.length > 0);
  const loaded = new DroppedJobs(new Pages(pages), pages, dropped.from, Infinity);
  expect(loaded.from).toBe(2 * pageOffsets);
  expect([1, 2].map((page) => loaded.has(page * pageOffsets + 7))).toEqual([false, true]);
});

test("dropped jobs: a shortage of memory lowers the bound, but spares what a replay needs", () => {
  expect(fill(40, true).dropped.from).toBe(8 * pageOffsets);
  expect(fill(40, true, pageOffsets + 1).dropped.from).toBe(pageOffsets);
});

test("dropped jobs: a trim frees the pages below the log's start, and forgets nothing that a reset needs", () => {
  const { dropped } = fill(3, false);
  expect([dropped.trim(pageOffsets - 1), dropped.trim(pageOffsets + 8)]).toEqual([false, true]);
  expect([dropped.from, dropped.has(7), dropped.has(2 * pageOffsets + 7)]).toEqual([
    0,
    false,
    true,
  ]);
});
