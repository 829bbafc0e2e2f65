import { expect, test } from "bun:test";
import { type CopysetTable, copysetIndex } from "../../../contracts/log/copyset.ts";
import { blockShift } from "../../../limits/limits.ts";
import { placementOf } from "./placement_table.ts";

function tableOf(members: readonly number[]): CopysetTable {
  const strategy = "per_record_coordinator";
  return { id: 0, strategy, width: 3, members: Int32Array.from(members) };
}

test("placement: a partition that shrank to one copyset is striped again when nodes return", () => {
  const wide = placementOf(tableOf([1, 2, 3, 2, 3, 4]), 0, blockShift, 2);
  const narrow = placementOf(tableOf([1, 2, 3]), wide.salt, wide.shift, 2);
  expect(copysetIndex(narrow, 2 ** blockShift)).toBe(0);
  const again = placementOf(tableOf([1, 2, 3, 2, 3, 4]), narrow.salt, narrow.shift, 2);
  expect([0, 1, 2].map((block) => copysetIndex(again, block * 2 ** blockShift))).toEqual([0, 1, 0]);
});
