// Converts a partition's state in the partition table to the epoch history that replication uses.

import {
  type Durability,
  type EpochRecord,
  type Reassignment,
  type PartitionEpochs,
  type EpochRange,
  epochAfter,
  epochContaining,
} from "../../../contracts/log/epochs.ts";
import type { SealedEpochs } from "./sealed_epochs.ts";
import { none, offset, type NodeId } from "../../../base/ids.ts";
import type { PartitionState } from "./partition_table.ts";
import type { Placements } from "../placement/placement_table.ts";

export function partitionEpochs(
  partition: Omit<PartitionState, "sealed">,
  sealed: SealedEpochs,
  placements: Placements,
  leaderIncarnation: number,
  durability: Durability,
  reassignment: Reassignment | null,
): PartitionEpochs {
  // No spreads here: they are slow, and one record can bring every partition this way.
  const { epoch, leader, target, targetStart: start } = partition;
  const isOpen = target === epoch;
  const unsealed: EpochRecord[] = [];
  if (!isOpen)
    unsealed.push({
      epoch: target,
      leader: partition.targetLeader,
      leaderIncarnation: 0,
      placement: placements.at(partition.targetPlacement),
      end: none,
      lossPossible: false,
      state: "open",
      start,
    });
  unsealed.push({
    epoch,
    leader,
    leaderIncarnation,
    placement: placements.at(partition.placement),
    end: none,
    lossPossible: false,
    state: isOpen ? "open" : "recovering",
    start: isOpen ? start : none,
  });
  const ranges: EpochRange[] = [];
  for (const range of sealed.ranges)
    ranges.push({
      epoch: range.epoch,
      start: ranges.at(-1)?.end ?? sealed.starts.startAt(0),
      end: range.end,
      placement: placements.at(range.placement),
      lossPossible: range.lossPossible,
    });
  for (const record of unsealed) ranges.push(record);
  const logStart = offset(
    Math.max(partition.logStart - partition.intoBatch, partition.prefix?.end ?? 0),
  );
  const placement = placements.at(partition.desired);
  const { isTransactional } = partition;
  return {
    current: epoch,
    logStart,
    durability,
    isTransactional,
    placement,
    reassignment,
    ranges,
    sealed: sealed.starts,
    unsealed,
  };
}

/** Marks the epochs up to `epoch`, which may divide a range. */
export function withAbandoned(
  partition: PartitionEpochs,
  epoch: number,
  abandoned: readonly NodeId[],
): PartitionEpochs {
  const mark = <T extends EpochRange>(each: T): T =>
    each.epoch <= epoch ? { ...each, abandoned } : each;
  const boundary = epochAfter(partition, epoch)?.start ?? none;
  const last = epochContaining(partition, boundary - 1);
  const ranges = partition.ranges.flatMap((range) =>
    last !== undefined && range.start < boundary && boundary < range.end
      ? [
          { ...range, epoch: last.epoch, end: boundary },
          { ...range, start: boundary },
        ]
      : range,
  );
  return { ...partition, ranges: ranges.map(mark), unsealed: partition.unsealed.map(mark) };
}

/** Translates placement numbers between an image and a snapshot record, which has its own list. */
export function renumberPlacements(
  of: PartitionState,
  numberOf: (placement: number) => number,
): PartitionState {
  return {
    ...of,
    placement: numberOf(of.placement),
    desired: numberOf(of.desired),
    targetPlacement: numberOf(of.targetPlacement),
    sealed: of.sealed.map((each) => ({ ...each, placement: numberOf(each.placement) })),
  };
}
