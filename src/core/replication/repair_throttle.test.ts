import { expect, test } from "bun:test";
import { RepairThrottle } from "./repair_throttle.ts";

const rate = 1000;

/** Copies during ticks of 10 ms, each `lateMs` late. Returns the part of `rate` that each kind got. */
function copy(throttle: RepairThrottle, lateMs: number, kinds: readonly ("move" | "repair")[]) {
  const shares = { move: 0, repair: 0 };
  for (let tick = 0; tick < 1100; tick += 1) {
    throttle.recordLateness(lateMs, 10 + lateMs);
    throttle.tick(10);
    for (const kind of kinds)
      for (const bucket = throttle.of(kind === "move"); bucket.hasCredit; bucket.take(100))
        if (tick >= 100) shares[kind] += 100 / (1000 * (10 + lateMs) * rate);
  }
  return shares;
}

test("planned moves and repairs share one rate", () => {
  const throttle = new RepairThrottle(rate);
  expect(copy(throttle, 0, ["move"]).move).toBeCloseTo(1);
  const { move, repair } = copy(throttle, 0, ["move", "repair"]);
  expect(move + repair).toBeCloseTo(1);
  expect(throttle.totalBytes / (22_000 * rate)).toBeCloseTo(1);
});

test("late ticks slow planned moves down to a minimum, and repairs get the rest", () => {
  const throttle = new RepairThrottle(rate);
  const { move, repair } = copy(throttle, 40, ["move", "repair"]);
  expect(move).toBeCloseTo(0.05);
  expect(repair).toBeCloseTo(0.15);
  expect(throttle.of(true).burstBytes).toBe(throttle.of(false).burstBytes / 20);
  expect(copy(throttle, 0, ["move"]).move).toBeGreaterThan(0.9);
});

test("moves with a rate of their own slow down no more than repairs", () => {
  const throttle = new RepairThrottle(rate);
  throttle.setRates(rate, 2 * rate);
  const { move, repair } = copy(throttle, 40, ["move", "repair"]);
  expect(repair).toBeCloseTo(0.2);
  expect(move).toBeCloseTo(2 * repair);
});
