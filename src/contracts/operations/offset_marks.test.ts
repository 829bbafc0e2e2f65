import { expect, test } from "bun:test";
import {
  checkPositions,
  keptOffsetOf,
  type Losses,
  markOf,
  withTruncation,
} from "./offset_marks.ts";

function truncate(losses: Losses, partition: number, end: number, epoch = 1): Losses {
  return { ...losses, truncations: withTruncation(losses, 2, { partition, epoch, end, index: 9 }) };
}

const check = (losses: Losses, mark: string, ...offsets: number[]) =>
  checkPositions(losses, 2, new Map(offsets.entries()), mark);
const lost = (...offsets: number[]) =>
  ({ kind: "lost", kept: new Map(offsets.entries()) }) as const;

test("offset marks: a position is checked against every loss since its mark, and no earlier one", () => {
  const recovery = { mark: "r", previousMark: "", ends: [10, 10] };
  const first = truncate({ recovery, truncations: [] }, 0, 12);
  const second = truncate(first, 1, 5);
  expect(check(second, "", 10, 5)).toEqual({ kind: "valid" });
  expect(check(second, "", 20, 20)).toEqual(lost(10, 5));
  expect(check(second, "r", 20, 20)).toEqual(lost(12, 5));
  expect(check(second, markOf(first), 20, 20)).toEqual(lost(20, 5));
  expect(check(second, markOf(second), 20, 20)).toEqual({ kind: "valid" });
  expect(check(second, "other", 0, 0)).toEqual({ kind: "unknown" });
});

test("offset marks: a position from before a forgotten truncation is never valid", () => {
  let losses: Losses = { recovery: { mark: "r", previousMark: "", ends: [] }, truncations: [] };
  for (let count = 0; count < 33; count += 1) losses = truncate(losses, 0, 5);
  expect(losses.truncations).toHaveLength(32);
  for (const mark of ["", "r"]) expect(check(losses, mark, 0).kind).toBe("unknown");
});

test("offset marks: a committed offset moves back only for a truncation since its epoch", () => {
  const losses = truncate({ recovery: null, truncations: [] }, 0, 5, 3);
  const kept = [-1, 2, 3, 4].map((leaderEpoch) =>
    keptOffsetOf(losses, 0, { offset: 9, leaderEpoch }),
  );
  expect(kept).toEqual([9, 5, 5, 9]);
  expect(keptOffsetOf(losses, 1, { offset: 9, leaderEpoch: 3 })).toBe(9);
});
