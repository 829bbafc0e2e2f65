// Models the ranges of zig/store/read/digest.zig.

import { f64At } from "../../src/base/arrays.ts";
import { blockOf } from "../../src/contracts/log/copyset.ts";
import { digestStride } from "../../src/core/replication/messages.ts";

/** Joins up to `batchesMax` consecutive batches of a digest that start in the same block. */
export function joinRanges(digest: Float64Array, shift: number, batchesMax: number): Float64Array {
  if (shift === 0) return digest;
  const ranges: { base: number; end: number; batches: number }[] = [];
  for (let at = 0; at < digest.length; at += digestStride) {
    const base = f64At(digest, at);
    const end = base + f64At(digest, at + 1);
    const last = ranges.at(-1);
    if (
      last?.end === base &&
      last.batches < batchesMax &&
      blockOf(shift, last.base) === blockOf(shift, base)
    )
      Object.assign(last, { end, batches: last.batches + 1 });
    else ranges.push({ base, end, batches: 1 });
  }
  return Float64Array.from(ranges.flatMap(({ base, end }) => [base, end - base, 0]));
}
