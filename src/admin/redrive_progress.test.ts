import { expect, test } from "bun:test";
import { Random } from "../base/random.ts";
import { RedriveProgress } from "./redrive_progress.ts";

test("redrive progress: it equals a set of offsets, also after it was stored", () => {
  const random = new Random([1, 2, 3, 4], 0);
  const examined = new Set<number>();
  let progress = new RedriveProgress();
  for (let i = 0; i < 300; i += 1) {
    const start = i % 50 === 0 ? 0 : random.below(2000);
    const end = start + random.below(i % 3 === 0 ? 30 : 3);
    progress.add(start, end);
    for (let offset = start; offset < end; offset += 1) examined.add(offset);
    const stored = progress;
    progress = new RedriveProgress();
    progress.addCommit(stored);
    const offsets = Array.from({ length: 2030 }, (_, offset) => offset);
    expect(offsets.some((offset) => progress.has(offset) !== examined.has(offset))).toBe(false);
    expect(progress.countBelow(2030)).toBe(2030 - examined.size);
    expect(progress.offset).toBe(offsets.findIndex((offset) => !examined.has(offset)));
  }
});

test("redrive progress: the stored form is fixed, and takes a character for a nearby letter", () => {
  const progress = new RedriveProgress();
  for (const start of [0, 3, 5, 6, 2 ** 40]) progress.add(start, start + 1);
  expect([progress.offset, progress.metadata]).toEqual([1, "sent:DB2fgxgtxiuJ"]);
});

test("redrive progress: claims are stored beside the handled letters, until they are handled", () => {
  const progress = new RedriveProgress();
  progress.add(5, 7);
  progress.claim(0, 3);
  progress.claim(9, 10);
  expect(progress.metadata).toBe("sent:F2;0+3;6");
  const loaded = new RedriveProgress();
  loaded.addCommit(progress);
  expect([2, 3, 5, 9].map((offset) => loaded.isClaimed(offset))).toEqual([
    true,
    false,
    false,
    true,
  ]);
  loaded.add(0, 3);
  expect(loaded.metadata).toBe("sent:F2;9");
  expect(loaded.pendingIn(1, 20, [{ from: 10, to: 15 }])).toEqual([
    { start: 3, end: 5 },
    { start: 7, end: 10 },
    { start: 15, end: 20 },
  ]);
});
