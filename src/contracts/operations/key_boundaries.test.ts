import { expect, test } from "bun:test";
import { addKeyBoundary, mayHaveMisplacedSince, parseKeyBoundaries } from "./key_boundaries.ts";

const add = (text: string, ends: (number | null)[], becomesKeyed: boolean, charsMax = 100) =>
  addKeyBoundary(parseKeyBoundaries(text), ends, becomesKeyed, charsMax);

test("key boundaries: an end that has moved back or is unknown never puts periods out of order", () => {
  expect(add("", [3, 4], true)).toBe("1;3,4");
  expect(add("1;3,4", [2, null], false)).toBe("2;2,4;2,4");
  expect(add("1;3,4", [3, null, 0], true)).toBe(`2;3,4;3,${Number.MAX_SAFE_INTEGER},0`);
});

test("key boundaries: the oldest periods merge into one that is not keyed", () => {
  expect(add("3;1;2;3", [4], true, 8)).toBe("4;2;3;4");
  expect(add("3;1;2;3", [4], false, 8)).toBe("4;3;4");
  expect(add("", [1000, 1000], true, 8)).toBe("1");
});

test("key boundaries: a version is void if another partition took unchecked records since", () => {
  const isVoid = (text: string, position: number, generation = -1) =>
    mayHaveMisplacedSince(parseKeyBoundaries(text), { partition: 0, position, generation });
  expect([isVoid("2;5,7;5,8", 5), isVoid("2;5,7;5,8", 5, 1)]).toEqual([true, true]);
  expect([isVoid("2;5,7;5,8", 6), isVoid("2;5,7;5,8", 5, 2)]).toEqual([false, false]);
  // The writers were stopped, or the topic has been keyed ever since its first boundary.
  expect([isVoid("2;5,7;5,7,0", 5), isVoid("1;5,7", 5), isVoid("", 5)]).not.toContain(true);
});
