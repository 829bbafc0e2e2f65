// Converts a partition's state in the partition table to the epoch history that replication uses.

import type {
  Durability,
  EpochRecord,
  Reassignment,
  PartitionEpochs,
} from "../../../contracts/log/epochs.ts";
import { none, offset } from "../../../base/ids.ts";
import type { PartitionState } from "./partition_table.ts";
import type { Placements } from "../placement/placement_table.ts";

/** `epochs` has the sealed ones, and gets the others. */
export function partitionEpochs(
  partition: Omit<PartitionState, "sealed">,
  epochs: EpochRecord[],
  placements: Placements,
  leaderIncarnation: number,
  durability: Durability,
  reassignment: Reassignment | null,
): PartitionEpochs {
  // No spreads here: they are slow, and one record can bring every partition this way.
  const { epoch, leader, target, targetStart: start } = partition;
  const isOpen = target === epoch;
  if (!isOpen)
    epochs.push({
      epoch: target,
      leader: partition.targetLeader,
      leaderIncarnation: 0,
      placement: placements.at(partition.targetPlacement),
      end: none,
      lossPossible: false,
      state: "open",
      start,
    });
  epochs.push({
    epoch,
    leader,
    leaderIncarnation,
    placement: placements.at(partition.placement),
    end: none,
    lossPossible: false,
    state: isOpen ? "open" : "recovering",
    start: isOpen ? start : none,
  });
  const logStart = offset(
    Math.max(partition.logStart - partition.intoBatch, partition.prefix?.end ?? 0),
  );
  const placement = placements.at(partition.desired);
  const { isTransactional } = partition;
  return { current: epoch, logStart, durability, isTransactional, placement, reassignment, epochs };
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
