// Estimates the size of a range of offsets from a few reads, wherever its batches are stored.

import { viewOf } from "../../base/arrays.ts";
import { type Offset, offset, type Slot } from "../../base/ids.ts";
import type { Steps } from "../../base/steps.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../wire/batch.ts";
import type { Client } from "./reads/client_lookups.ts";
import type { Reads } from "./reads/reads.ts";
import { countUsed, type OffsetGaps, shiftOffset } from "../../contracts/operations/offset_gaps.ts";

/** How much is read, at evenly spaced offsets. */
const sampleBytes = 64 * 1024;
const sampleCount = 8;

type SampledSize =
  | { readonly kind: "sampled"; readonly bytes: number; readonly firstTimestamp: number }
  | { readonly kind: "empty" }
  | { readonly kind: "failed"; readonly reason: string };

/**
 * Samples the committed offsets [from, limit). `firstTimestamp` is the first batch's maximum. The reads
 * count as those of `client`, if there is one.
 */
export function* sampleSize(
  reads: Reads,
  slot: Slot,
  from: number,
  limit: Offset,
  gaps: OffsetGaps,
  client?: Client,
): Steps<SampledSize> {
  if (limit <= from) return { kind: "empty" };
  const stride = Math.ceil(countUsed(gaps, from, limit) / sampleCount);
  let bytes = 0;
  let firstTimestamp = -1;
  for (let next = from; next < limit;) {
    const part = { slot, offset: offset(next), limit, bytesMax: sampleBytes };
    const { status, records, nextOffset } = yield* reads.readOne(part, client);
    if (status !== "ok")
      return { kind: "failed", reason: `offset ${next} cannot be read (${status})` };
    if (records.byteLength === 0)
      return client === undefined
        ? { kind: "empty" }
        : { kind: "failed", reason: "the client has disconnected or has no memory left" };
    const first = viewOf(records);
    if (next === from) firstTimestamp = batchMaxTimestamp(first, 0);
    const end = Math.min(limit, Math.max(nextOffset, shiftOffset(gaps, next, stride)));
    const readCount = Math.max(1, countUsed(gaps, batchBaseOffset(first, 0), nextOffset));
    bytes += (records.byteLength * countUsed(gaps, next, end)) / readCount;
    next = end;
  }
  return { kind: "sampled", bytes, firstTimestamp };
}
