import { expect, test } from "bun:test";
import { firstConsumerLimit, nextConsumerLimit, nextFetchBytes } from "./fetch_size.ts";

/** The sizes of full responses on a link. */
function sizesAt(bytesPerMs: number, count: number, first = { bytes: 0, ms: 0 }): number[] {
  let last = first;
  return Array.from({ length: count }, () => {
    const bytes = nextFetchBytes(last);
    last = { bytes, ms: bytes / bytesPerMs };
    return Math.round(bytes / 1024);
  });
}

test("fetch size: it grows fourfold, until a response takes a second", () => {
  expect(sizesAt(1_000_000, 4)).toEqual([128, 512, 2048, 8192]);
  expect(sizesAt(1024, 4)).toEqual([128, 512, 1000, 1000]);
  expect(sizesAt(32, 3)).toEqual([128, 31, 31]);
});

test("fetch size: it follows a link that has slowed down, and starts again after a small response", () => {
  expect(sizesAt(256, 1, { bytes: 2 ** 24, ms: 2 ** 16 })).toEqual([250]);
  expect(sizesAt(1_000_000, 2, { bytes: 100, ms: 60 })).toEqual([128, 512]);
});

test("fetch size: a consumer starts small, and has 16 MiB from its third fetch on a fast link", () => {
  const grow = (bytes: number): number => nextConsumerLimit(bytes, { bytes, ms: 100 });
  expect(firstConsumerLimit / 250).toBeLessThan(5000);
  expect(grow(grow(firstConsumerLimit))).toBe(2 ** 24);
});

test("fetch size: only a slow response lowers a consumer's limit, and quick ones raise it again", () => {
  expect(nextConsumerLimit(Infinity, { bytes: 100, ms: 0 })).toBe(Infinity);
  expect(nextConsumerLimit(Infinity, { bytes: 2 ** 24, ms: 5000 })).toBe(Infinity);
  expect(nextConsumerLimit(Infinity, { bytes: 15e6, ms: 60_000 })).toBe(1_250_000);
  expect(nextConsumerLimit(1_250_000, { bytes: 100, ms: 0 })).toBe(1_250_000);
  expect(nextConsumerLimit(1_250_000, { bytes: 1_250_000, ms: 10 })).toBe(5e6);
});
