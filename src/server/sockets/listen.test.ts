import { expect, test } from "bun:test";
import { LargeReads } from "./listen.ts";

test("server: four addresses with a failed large read end those of all addresses for an hour", () => {
  const reads = new LargeReads();
  expect(reads.tryStart("good", 0)).toBe(true);
  reads.onTrusted("good");
  const addresses = ["a", "a", "b", "c", "d", "good"];
  expect(addresses.filter((each) => reads.tryStart(each, 0))).toEqual(["a", "b", "c", "d"]);
  expect([3_599_999, 3_600_000].map((now) => reads.tryStart("good", now))).toEqual([false, true]);
});
