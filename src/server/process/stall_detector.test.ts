import { expect, test } from "bun:test";
import { dataThreadBusyMsMax } from "../../limits/limits.ts";
import { Activity, countActivity, newActivityCounters, StallDetector } from "./stall_detector.ts";

function stalledMsAfter(durationMs: number, activities: readonly number[]): number {
  const counters = newActivityCounters();
  const detector = new StallDetector(counters);
  for (let now = 0; now <= durationMs; now += 50) {
    for (const activity of activities) countActivity(counters, activity);
    detector.stalledMs(now);
  }
  return detector.stalledMs(durationMs);
}

test("stall detector: a thread that does nothing is stalled", () => {
  expect(stalledMsAfter(3000, [])).toBe(3000);
});

test("stall detector: a thread that is too busy to tick is not stalled", () => {
  expect(stalledMsAfter(dataThreadBusyMsMax, [Activity.work])).toBe(0);
});

test("stall detector: a forced garbage collection is work", () => {
  expect(stalledMsAfter(3000, [Activity.isCollecting])).toBe(0);
  expect(stalledMsAfter(dataThreadBusyMsMax + 3000, [Activity.isCollecting])).toBe(3000);
});

test("stall detector: endless work is a stall unless the thread also ticks", () => {
  expect(stalledMsAfter(dataThreadBusyMsMax + 3000, [Activity.work])).toBe(3000);
  expect(stalledMsAfter(dataThreadBusyMsMax + 3000, [Activity.work, Activity.ticks])).toBe(0);
});
