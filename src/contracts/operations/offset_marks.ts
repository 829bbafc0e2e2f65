// How a saved position notices that its topic has lost records, whose offsets new records get (ADR 164).
//
// Each loss gives the topic a new mark, and a position has the mark under which it was read. A position stays
// valid if every loss since its mark has kept all records below it.

import type { Recovery } from "./disaster_recovery.ts";

/** The leader epoch of one partition has ended at `end`, although later offsets may have been committed. */
export interface Truncation {
  readonly mark: string;
  readonly previousMark: string;
  readonly partition: number;
  readonly epoch: number;
  readonly end: number;
}

export interface Losses {
  /** The last recovery or restore. */
  readonly recovery: Recovery | null;
  /** The latest truncations since then, oldest first. */
  readonly truncations: readonly Truncation[];
}

const truncationsPerPartition = 16;
const truncationsMax = 1024;

/** "" for a topic that has never lost records. */
export function markOf({ recovery, truncations }: Losses): string {
  return truncations.at(-1)?.mark ?? recovery?.mark ?? "";
}

/**
 * Returns the truncations after one more. `index` is that of the metadata record. Every node derives the
 * same mark, and a cluster that was recovered from a backup does not repeat those of the lost one.
 */
export function withTruncation(
  losses: Losses,
  partitionCount: number,
  {
    partition,
    epoch,
    end,
    index,
  }: Pick<Truncation, "partition" | "epoch" | "end"> & { readonly index: number },
): Truncation[] {
  const previousMark = markOf(losses);
  let hash = 0x811c_9dc5;
  for (const byte of new TextEncoder().encode(`${previousMark} ${index} ${partition} ${end}`))
    hash = Math.imul(hash ^ byte, 0x0100_0193);
  // Six digits in base 36 hold 31 bits.
  const mark = (hash >>> 1).toString(36);
  const keptCount = Math.min(truncationsMax, truncationsPerPartition * partitionCount);
  return [...losses.truncations, { mark, previousMark, partition, epoch, end }].slice(-keptCount);
}

/** Returns where a group continues that has committed this offset. Its epoch is -1 if it is unknown. */
export function keptOffsetOf(
  { truncations }: Losses,
  partition: number,
  { offset, leaderEpoch }: { readonly offset: number; readonly leaderEpoch: number },
): number {
  let kept = offset;
  for (const each of leaderEpoch < 0 ? [] : truncations)
    if (each.partition === partition && each.epoch >= leaderEpoch) kept = Math.min(kept, each.end);
  return kept;
}

export type PositionCheck =
  | { readonly kind: "valid" }
  /** The topic does not remember the mark, so any offset may have been reused. */
  | { readonly kind: "unknown" }
  /** `kept` has the offsets at which the reader misses nothing. */
  | { readonly kind: "lost"; readonly kept: Map<number, number> };

/** `positions` has the next offset by partition, and was read under `mark`. */
export function checkPositions(
  losses: Losses,
  partitionCount: number,
  positions: ReadonlyMap<number, number>,
  mark: string,
): PositionCheck {
  if (mark === markOf(losses)) return { kind: "valid" };
  const { recovery, truncations } = losses;
  const isBeforeRecovery = mark === recovery?.previousMark;
  const since = isBeforeRecovery ? recovery.mark : mark;
  const first = truncations.findIndex(({ previousMark }) => previousMark === since);
  if (first < 0 && since !== markOf(losses)) return { kind: "unknown" };
  const kept = new Map<number, number>();
  for (const [partition, offset] of positions) {
    const end = isBeforeRecovery ? (recovery.ends[partition] ?? 0) : offset;
    if (partition < partitionCount) kept.set(partition, Math.min(offset, end));
  }
  for (const { partition, end } of first < 0 ? [] : truncations.slice(first))
    if (end < (kept.get(partition) ?? 0)) kept.set(partition, end);
  const isKept = positions.entries().every(([partition, offset]) => kept.get(partition) === offset);
  return isKept ? { kind: "valid" } : { kind: "lost", kept };
}
