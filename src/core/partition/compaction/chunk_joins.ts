// Decides which small chunks a pass rewrites although they may lose no record. A chunk is joined only
// with at least as many bytes as it has, so a byte is copied at most once each time its chunk doubles.

import { elementAt } from "../../../base/arrays.ts";
import type { Chunk } from "../../../contracts/log/prefix.ts";

/** Copying this much costs less than another file, and another fetch in every restore. */
const tinyBytes = 1024 * 1024;

/**
 * How many of the last chunks are rewritten together with `tailBytes` of the tail. The last one has a
 * producer snapshot of `snapshotBytes`, which the new chunk makes obsolete, so it goes if that is half.
 */
export function absorbedCount(
  chunks: readonly Chunk[],
  tailBytes: number,
  chunkBytes: number,
  snapshotBytes: number,
): number {
  let count = 0;
  let sum = 0;
  for (const chunk of chunks.toReversed()) {
    const obsoleteBytes = count === 0 ? Math.min(snapshotBytes, chunk.bytes) : 0;
    const bytes = chunk.bytes - obsoleteBytes;
    const isLarge = bytes > Math.max(tinyBytes, sum + tailBytes) || sum + bytes > chunkBytes / 2;
    if (isLarge && bytes > obsoleteBytes) break;
    count += 1;
    sum += bytes;
  }
  return count;
}

/** How many of the first chunks become one. At least 1. */
export function joinedCount(chunks: readonly Chunk[], chunkBytes: number): number {
  const first = elementAt(chunks, 0).bytes;
  let count = 0;
  let sum = 0;
  for (const { bytes } of chunks) {
    if (sum + bytes > chunkBytes) break;
    count += 1;
    sum += bytes;
  }
  return sum >= 2 * first ? Math.max(1, count) : 1;
}
