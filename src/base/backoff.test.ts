import { expect, test } from "bun:test";
import { exponentialBackoffMs } from "./backoff.ts";

test("backoff: it doubles up to its limit, however often it is repeated", () => {
  const delaysFrom = (firstMs: number) =>
    [0, 1, 2, 3, 5000].map((doublings) => exponentialBackoffMs(firstMs, doublings, 500));
  expect(delaysFrom(100)).toEqual([100, 200, 400, 500, 500]);
  expect(delaysFrom(0)).toEqual([0, 0, 0, 0, 0]);
});
