import { expect, test } from "bun:test";
import { nextFetchBytes } from "./fetch_size.ts";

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
