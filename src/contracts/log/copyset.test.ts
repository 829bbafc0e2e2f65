import { expect, test } from "bun:test";
import vectors from "../../../test/compat/copyset/vectors.json";
import {
  minCopysetOverlap,
  memberAt,
  negativeQuorum,
  positionOf,
  copysetIndex,
} from "./copyset.ts";

function placed(rows: readonly (readonly number[])[], salt: number, shift: number) {
  const members = Int32Array.from(rows.flat());
  const table = { id: 1, strategy: "per_partition", width: 3, members } as const;
  return { table, salt, shift, writeQuorum: 2 };
}

test("base: copysets match the cross-language test vectors", () => {
  expect(vectors.cases.length).toBeGreaterThan(50);
  for (const { rows, salt, shift, offset, row, members } of vectors.cases) {
    const placement = placed(rows, salt, shift);
    expect(copysetIndex(placement, offset)).toBe(row);
    members.forEach((node, position) => {
      expect(Number(memberAt(placement.table, row, position))).toBe(node);
      expect(positionOf(placement.table, row, memberAt(placement.table, row, position))).toBe(
        position,
      );
    });
  }
});

test("base: minCopysetOverlap returns the minimum over all copysets", () => {
  const rows = [
    [1, 2, 3],
    [3, 4, 5],
  ];
  const { table } = placed(rows, 0, 0);
  const counted = [[], [3], [1, 2, 3], [2, 3, 4, 5], [1, 2, 3, 4, 5]];
  expect(counted.map((nodes) => minCopysetOverlap(table, nodes))).toEqual([0, 1, 1, 2, 3]);
});

test("base: a negative quorum leaves fewer than W members", () => {
  for (const writeQuorum of [1, 2, 3])
    expect(3 - negativeQuorum({ ...placed([[1, 2, 3]], 0, 0), writeQuorum })).toBe(writeQuorum - 1);
});
