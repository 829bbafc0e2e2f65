// What an epoch recovery keeps of a member's response to its seal: the whole digest, or a summary of
// constant size. A summary lists the first batches, merges the following ones into runs, and omits
// the rest. A run is a sequence of batches without a hole that have the same copyset.

import { countLeading, f64At } from "../../base/arrays.ts";
import { copysetIndex, type Placement } from "../../contracts/log/copyset.ts";
import { digestStride, type MessageOf } from "./messages.ts";

export interface MemberTail
  extends Pick<MessageOf<"sealed">, "highWatermark" | "limbo" | "isProven" | "digest"> {
  /** The entries of `digest` from this offset on are runs. Infinity if it has only batches. */
  readonly runsFrom: number;
  /** From this offset on, a batch that `digest` lacks is not known to be absent. */
  readonly omittedFrom: number;
}

export function memberTailOf({
  highWatermark,
  limbo,
  isProven,
  digest,
}: MessageOf<"sealed">): MemberTail {
  return { highWatermark, limbo, isProven, digest, runsFrom: Infinity, omittedFrom: Infinity };
}

/** The bytes of the digest, or 0 if `summarize` would leave it as it is. */
export function reducibleBytes({ digest, runsFrom }: MemberTail, countMax: number): number {
  return runsFrom === Infinity && digest.length > countMax * digestStride ? digest.byteLength : 0;
}

/** Keeps up to `countMax` batches from offset `from` on, and then as many runs. */
export function summarize(
  tail: MemberTail,
  placement: Placement,
  from: number,
  countMax: number,
): MemberTail {
  if (reducibleBytes(tail, countMax) === 0) return tail;
  const { digest } = tail;
  const entries: number[] = [];
  let runsFrom = Infinity;
  let omittedFrom = Infinity;
  let run = { base: 0, end: -1, copyset: -1 };
  for (let index = 0; index < digest.length; index += digestStride) {
    const base = f64At(digest, index);
    const count = f64At(digest, index + 1);
    if (base < from) continue;
    const copyset = copysetIndex(placement, base);
    if (base === run.end && copyset === run.copyset) {
      run.end += count;
      entries[entries.length - digestStride + 1] = run.end - run.base;
      continue;
    }
    if (entries.length === 2 * countMax * digestStride) {
      omittedFrom = base;
      break;
    }
    if (entries.length >= countMax * digestStride) {
      runsFrom = Math.min(runsFrom, base);
      run = { base, end: base + count, copyset };
    }
    entries.push(base, count, 0);
  }
  return { ...tail, digest: Float64Array.from(entries), runsFrom, omittedFrom };
}

/**
 * Returns the records from the base offset `at` to the end of its batch or run, or 0 if the digest
 * has neither. A digest is in offset order.
 */
export function countAt({ digest, runsFrom }: MemberTail, at: number): number {
  const count = countLeading(
    digest.length / digestStride,
    (i) => f64At(digest, i * digestStride) <= at,
  );
  if (count === 0) return 0;
  const index = (count - 1) * digestStride;
  const base = f64At(digest, index);
  if (base !== at && base < runsFrom) return 0;
  return Math.max(0, base + f64At(digest, index + 1) - at);
}
