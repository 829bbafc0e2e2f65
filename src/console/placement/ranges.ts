// Divides a partition's log into the columns of the placement map.

import type { Output } from "../api/request.ts";

export type Placement = Output<"GET /v1/topics/:topic/partitions/:partition/placement">;
export type Epoch = Placement["epochs"][number];

export interface Range {
  readonly start: number;
  /** Exclusive. */
  readonly end: number;
  readonly nodes: readonly number[];
  /** Index into the epoch's copysets. Null if the range sums up blocks with different copysets. */
  readonly copyset: number | null;
}

/**
 * Returns one range per block of [start, end), after one that sums up all but the last `blocksMax`.
 * An empty interval yields the copyset that the next record will use.
 */
export function rangesOf(
  epoch: Pick<Epoch, "copysets" | "blockOffsets">,
  start: number,
  end: number,
  blocksMax: number,
): Range[] {
  const { copysets, blockOffsets } = epoch;
  if (copysets.length === 1) return [{ start, end, nodes: copysets.flat(), copyset: 0 }];
  const first = Math.floor(start / blockOffsets);
  const last = Math.max(first, Math.ceil(end / blockOffsets) - 1);
  const blocks = (from: number, count: number): Range[] =>
    Array.from({ length: count }, (_, i) => ({
      start: Math.max(start, (from + i) * blockOffsets),
      end: Math.min(end, (from + i + 1) * blockOffsets),
      nodes: copysets[(from + i) % copysets.length] ?? [],
      copyset: (from + i) % copysets.length,
    }));
  if (last - first <= blocksMax) return blocks(first, last - first + 1);
  const firstShown = last - blocksMax + 1;
  const hidden = blocks(first, Math.min(firstShown - first, copysets.length));
  const nodes = [...new Set(hidden.flatMap((range) => range.nodes))];
  return [
    { start, end: firstShown * blockOffsets, nodes, copyset: null },
    ...blocks(firstShown, blocksMax),
  ];
}
