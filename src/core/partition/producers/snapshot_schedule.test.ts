import { expect, test } from "bun:test";
import { type Slot, slot as slotOf } from "../../../base/ids.ts";
import { portionSizes } from "../../../limits/portions.ts";
import { SnapshotSchedule } from "./snapshot_schedule.ts";

/** Ten minutes of 1 KB batches in round robin. Returns the longest wait and the bytes per second. */
function simulate(partitions: number, producers: number, batchesPerSecond: number) {
  const schedule = new SnapshotSchedule();
  const bytes = 140 * producers;
  const result = { waitMs: 0, bytesPerSecond: 0 };
  for (let now = 0, count = 0; now < 600_000; now += 10) {
    for (; count < (now * batchesPerSecond) / 1000; count += 1)
      schedule.onChange(slotOf(count % partitions), 1000, now);
    schedule.tick(now, (slot) => {
      result.waitMs = Math.max(result.waitMs, now - (schedule.changedAt.get(slot) ?? 0));
      result.bytesPerSecond += bytes / 600;
      schedule.onSnapshot(slot, bytes);
    });
  }
  return result;
}

test("snapshot schedule: 1,000 partitions with one producer each are never late", () => {
  expect(simulate(1000, 1, 100).waitMs).toBe(10_000);
});

test("snapshot schedule: large tables wait for about as many batches as they have rows", () => {
  const { waitMs, bytesPerSecond } = simulate(333, 200, 3000);
  expect(waitMs).toBeGreaterThan(10_000);
  expect(waitMs * 3).toBeLessThan(1.5 * 333 * 200);
  expect(bytesPerSecond).toBeLessThan(500_000);
});

test("snapshot schedule: the snapshots beyond a tick's portion are written in the next ticks", () => {
  const schedule = new SnapshotSchedule();
  const portions = { sizes: { ...portionSizes, producerSnapshotsPerTick: 2 } };
  for (let slot = 0; slot < 5; slot += 1) schedule.onChange(slotOf(slot), 1000, 0);
  const written = [10_000, 10_010, 10_020].map((now) => {
    const slots: number[] = [];
    const write = (slot: Slot): void => {
      slots.push(slot);
      schedule.onSnapshot(slot, 140);
    };
    schedule.tick(now, write, { portions });
    return slots;
  });
  expect(written).toEqual([[0, 1], [2, 3], [4]]);
});
