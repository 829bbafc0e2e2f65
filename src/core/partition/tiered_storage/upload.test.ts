import { expect, test } from "bun:test";
import { offset } from "../../../base/ids.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { buildEmptyBatch } from "../../../wire/records.ts";
import { joinParts } from "./upload.ts";

/** One batch for each offset in [from, to). */
function part(from: number, to: number): ReadOutcome {
  const batches = Array.from({ length: to - from }, (_, i) => buildEmptyBatch(from + i, 0));
  return { status: "ok", records: Buffer.concat(batches), nextOffset: offset(to) };
}

test.each([
  ["adjacent parts", [part(0, 2), part(2, 4)], 4],
  ["overlapping parts", [part(0, 3), part(1, 3), part(2, 5), part(4, 6)], 6],
  ["parts up to a gap", [part(0, 2), part(3, 5), part(5, 7)], 2],
  ["parts up to an empty one", [part(0, 2), part(2, 2), part(4, 6)], 2],
])("joins %s", (_, parts, end) => {
  const { runs, nextOffset } = joinParts(parts);
  expect(nextOffset).toBe(offset(end));
  expect(Buffer.concat(runs).equals(part(0, end).records)).toBe(true);
});
