import { describe, expect, test } from "bun:test";
import { splitResidentMemory } from "./resident_memory.ts";
import { drift, memoryGrowth, windowMinimums } from "./soak.ts";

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

  test("soak: splits resident memory into heaps, compiled code, files and the rest", () => {
    const smaps = [
      "01a4-0684 r-xp 0183 fe:00 17 /bin/pyralog\nRss:  40 kB\nAnonymous:  0 kB",
      "7f00-7f10 rwxp 0000 00:00 0\nRss:  8 kB\nAnonymous:  8 kB",
      "7f20-7f30 rw-p 0000 00:00 0\nRss:  100 kB\nAnonymous:  100 kB",
    ].join("\n");
    const metrics =
      'pyralog_heap_bytes{thread="data"} 2000\npyralog_heap_bytes{thread="control"} 400';
    expect(splitResidentMemory(smaps, metrics)).toEqual({
      heaps: 2400,
      code: 8192,
      files: 40_960,
      native: 100_000,
    });
  });

  test("soak: the summary shows which part grows", () => {
    const samples = timesOf(6).map((seconds) => ({
      seconds,
      memory: { heaps: 20e6, code: 5000 * seconds, files: 40e6, native: 90e6 },
    }));
    expect(memoryGrowth(samples)).toMatchObject({
      heaps: { mb_per_hour: 0, mb_lows: [20, 20, 20] },
      code: { mb_per_hour: 18 },
    });
  });

  test("soak: ignores a window with too few samples", () => {
    const times = [...timesOf(4), 180 + 240, 180 + 245];
    const values = times.map((_, index) => (index < 48 ? 100 : 130));
    expect(windowMinimums(times, values)).toEqual({ times: [0, 120], values: [100, 100] });
  });
});
