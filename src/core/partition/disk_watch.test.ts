import { expect, test } from "bun:test";
import { diskSlowMs, diskStallMs } from "../../limits/limits.ts";
import { DiskWatch } from "./disk_watch.ts";

/** Returns the wait after `bytes` have been unsynced for `ms`, with a tick every `stepMs`. */
function waitAfter(bytes: number, ms: number, stepMs = 10): number {
  const watch = new DiskWatch();
  const staged = { written: bytes, durable: bytes };
  const progress = { written: 0, durable: 0 };
  for (let now = 0; now <= ms; now += stepMs)
    watch.tick(now, 10, { staged, progress, oldestRead: 0, readProgress: 0, isWritable: true });
  return watch.waitMs;
}

test("disk watch: a disk that is busy with a large group commit is not slow", () => {
  expect(waitAfter(100, 2000)).toBeGreaterThan(diskSlowMs);
  expect(waitAfter(64 * 1024 * 1024, 2000)).toBe(0);
});

test("disk watch: a pause of the thread does not count as a wait", () => {
  expect(waitAfter(100, 5000, 5000)).toBeLessThan(diskSlowMs);
});

test.each([
  [false, 1],
  [true, 0],
])("disk watch: a long read is a stall only without progress (%p)", (isStalled, partsPerMs) => {
  const watch = new DiskWatch();
  const idle = { written: 0, durable: 0 };
  const activity = { staged: idle, progress: idle, oldestRead: 1, isWritable: true };
  for (let now = 0; now <= 2 * diskStallMs; now += 10)
    watch.tick(now, 10, { ...activity, readProgress: now * partsPerMs });
  expect(watch.isStalled).toBe(isStalled);
});
