import { describe, expect, test } from "bun:test";
import { CommandError } from "./command_error.ts";
import {
  bytes,
  count,
  formatPartitions,
  milliseconds,
  parseCount,
  parseDuration,
  parsePair,
  parseSize,
} from "./format.ts";
import { Latencies } from "./bench/histogram.ts";

describe("cli: numbers", () => {
  test("cli: sizes, counts and times are formatted readably", () => {
    expect([0, 1023, 1024, 1536, 150 * 1024, 5 * 1024 ** 3].map(bytes)).toEqual([
      ...["0 B", "1023 B", "1.0 KiB", "1.5 KiB", "150 KiB", "5.0 GiB"],
    ]);
    expect(count(612_431.4)).toBe("612,431");
    expect([0.04, 3.14159, 10, 1234.5].map(milliseconds)).toEqual(["0.0", "3.1", "10", "1235"]);
  });

  test("cli: sizes, durations and NAME=VALUE pairs are parsed", () => {
    expect(["100", "100B", "1KiB", "64k", "1.5 MiB", "2GB"].map(parseSize)).toEqual([
      ...[100, 100, 1024, 65_536, 1_572_864, 2e9],
    ]);
    expect(["500ms", "10s", "1.5m", "2h", "1d"].map(parseDuration)).toEqual([
      ...[500, 10_000, 90_000, 7_200_000, 86_400_000],
    ]);
    expect(parsePair("a=b=c", "-c")).toEqual(["a", "b=c"]);
  });

  test("cli: malformed numbers are usage errors", () => {
    for (const text of ["", "x", "1 parsec", "-1", "1e3"]) {
      expect(() => parseSize(text)).toThrow(CommandError);
      expect(() => parseCount(text, "-n")).toThrow(CommandError);
    }
    for (const text of ["10", "s", "1y"]) expect(() => parseDuration(text)).toThrow(CommandError);
    expect(() => parseCount("0", "-n", 1)).toThrow("at least 1");
    expect(() => parsePair("=b", "-c")).toThrow('has no "="');
  });
});

describe("cli: latencies", () => {
  test("cli: percentiles are accurate to three digits", () => {
    const latencies = new Latencies();
    for (let i = 1; i <= 1000; i += 1) latencies.add(i / 10);
    expect(latencies.count).toBe(1000);
    for (const [percent, ms] of [
      [50, 50],
      [90, 90],
      [99, 99],
      [100, 100],
    ] as const) {
      expect(Math.abs(latencies.percentile(percent) - ms)).toBeLessThan(ms / 500);
    }
  });

  test("cli: no percentile is above the maximum", () => {
    const latencies = new Latencies();
    latencies.add(18.456);
    expect(latencies.percentile(99)).toBe(latencies.max);
  });

  test("cli: the histogram chart counts every sample once", () => {
    const latencies = new Latencies();
    for (let i = 0; i < 300; i += 1) latencies.add(1.5);
    for (let i = 0; i < 100; i += 1) latencies.add(40);
    const shares = latencies.chart().map((line) => Number(/([\d.]+) %$/.exec(line)?.[1]));
    expect(shares.reduce((sum, each) => sum + each, 0)).toBeCloseTo(100);
    expect(shares[0]).toBe(75);
    expect(shares.at(-1)).toBe(25);
    expect(new Latencies().chart()).toEqual([]);
  });
});

test("cli: consecutive partitions are printed as ranges", () => {
  const all = Array.from({ length: 50 }, (_, i) => `__consumer_offsets/${i}`);
  expect(formatPartitions(all)).toBe("__consumer_offsets/0-49");
  expect(formatPartitions(["t/10", "t/2", "u/5", "t/1", "t/0"])).toBe("t/0-2,10, u/5");
  const even = Array.from({ length: 500 }, (_, i) => `t/${2 * i}`);
  expect(formatPartitions(even)).toBe("t/0,2,4,6,8,10,12,14,16,18,20,22 and 488 more");
});
