import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { median, pairRatios, rounded, slope } from "./stats.ts";

const positive = fc.double({ min: 0.001, max: 1e6, noNaN: true });

describe("stats", () => {
  test("stats: the median of odd and even numbers of samples", () => {
    expect(median([3, 1, 2])).toBe(2);
    expect(median([4, 1, 3, 2])).toBe(2.5);
    expect(median([])).toBeNaN();
  });

  test("stats: at most half of the values are on either side of the median", async () => {
    await fc.assert(
      fc.property(fc.array(positive, { minLength: 1, maxLength: 40 }), (values) => {
        const middle = median(values);
        const below = values.filter((value) => value < middle).length;
        const above = values.filter((value) => value > middle).length;
        expect(below).toBeLessThanOrEqual(values.length / 2);
        expect(above).toBeLessThanOrEqual(values.length / 2);
      }),
    );
  });

  test("stats: pairs are divided element by element and must have equal length", () => {
    expect(pairRatios([2, 9], [1, 3])).toEqual([2, 3]);
    expect(() => pairRatios([1], [1, 2])).toThrow("equal length");
  });

  test("stats: the slope ignores a few outliers", () => {
    const times = [0, 1, 2, 5, 9, 11, 14];
    const line = times.map((time) => 4 + 3 * time);
    expect(slope(times, line)).toBeCloseTo(3);
    expect(slope(times, line.with(3, 1000))).toBeCloseTo(3);
    expect(slope(times, [4, 4, 4, 4, 4, 4, 4])).toBe(0);
  });

  test("stats: figures keep three digits", () => {
    expect(rounded(1234567)).toBe(1230000);
    expect(rounded(0.0123456)).toBe(0.0123);
  });
});
