import { expect, test } from "bun:test";
import { FixedDelay } from "./fixed_delay.ts";

/** Observes operations of these sizes in MB, on a device with this delay and rate. */
function observe(delay: FixedDelay, fixedMs: number, megabytesPerSecond: number, sizes: number[]) {
  for (const size of sizes) delay.observe(fixedMs + (1000 * size) / megabytesPerSecond, 1e6 * size);
  return delay.ms;
}

test("fixed delay: large operations alone tell a slow device from a distant one", () => {
  expect(new FixedDelay().ms).toBe(0);
  expect(observe(new FixedDelay(), 0, 25, [1, 5, 5])).toBe(0);
  expect(observe(new FixedDelay(), 30, 125, [1, 5, 5])).toBe(24);
});

test("fixed delay: neither a queue nor a stall raises it, but slow small operations do", () => {
  const delay = new FixedDelay();
  expect(observe(delay, 1, 25, [0, 8, 8, 8, 8])).toBe(1);
  delay.observe(1500, 100);
  expect(observe(delay, 1, 25, [8, 8])).toBe(1);
  expect(observe(delay, 40, 25, [0, 0, 0])).toBe(40);
  expect(observe(delay, 2, 25, [0])).toBe(2);
});
