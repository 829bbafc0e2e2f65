import { describe, expect, test } from "bun:test";
import { drift, windowMinimums } from "./soak.ts";

/** Sample times at five-second intervals. */
function timesOf(minutes: number): number[] {
  return Array.from({ length: minutes * 12 }, (_, index) => 180 + index * 5);
}

/** The sawtooth that garbage collection produces from constant memory use. */
function sawtooth(index: number, period: number): number {
  return 150 + (30 * (index % period)) / period;
}

describe("soak", () => {
  test("soak: drift is the total growth as a fraction of the median", () => {
    const times = timesOf(12);
    const grown = times.map((_, index) => 100 + (10 * index) / (times.length - 1));
    expect(drift(times, grown)).toBeCloseTo(10 / 105);
    expect(
      drift(
        times,
        times.map(() => 7),
      ),
    ).toBe(0);
  });

  test("soak: the minimums of a GC sawtooth are flat for any period", () => {
    const times = timesOf(12);
    for (const period of [3, 7, 13, 19, 23]) {
      const lowest = windowMinimums(
        times,
        times.map((_, index) => sawtooth(index, period)),
      );
      expect(lowest.values).toHaveLength(6);
      expect(Math.abs(drift(lowest.times, lowest.values))).toBeLessThan(0.01);
    }
  });

  test("soak: detects a leak under a sawtooth (2% in 12 minutes)", () => {
    const times = timesOf(12);
    for (const period of [3, 7, 13, 19]) {
      const leaking = times.map(
        (_, index) => sawtooth(index, period) + (3.6 * index) / times.length,
      );
      const lowest = windowMinimums(times, leaking);
      expect(drift(lowest.times, lowest.values)).toBeGreaterThan(0.01);
    }
  });

  test("soak: ignores a window with too few samples", () => {
    const times = [...timesOf(4), 180 + 240, 180 + 245];
    const values = times.map((_, index) => (index < 48 ? 100 : 130));
    expect(windowMinimums(times, values)).toEqual({ times: [0, 120], values: [100, 100] });
  });
});
