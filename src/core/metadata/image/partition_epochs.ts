// From the columns of a partition to the value that replication works with.

import type { Durability, EpochRecord, Gathering, PartitionEpochs } from "../../../base/epochs.ts";
import { none, offset } from "../../../base/ids.ts";
import type { PartitionPlace } from "./partition_table.ts";
import type { Placements } from "../placement/placement_table.ts";

/** `leaderIncarnation`: of the present leader's node. */
export function partitionEpochs(
  place: PartitionPlace,
  placements: Placements,
  leaderIncarnation: number,
  durability: Durability,
  gathering: Gathering | null,
): PartitionEpochs {
  const epochs: EpochRecord[] = [];
  let end = place.targetStart;
  for (const sealed of place.sealed) {
    const placement = placements.at(sealed.placement);
    epochs.push({ ...sealed, state: "sealed", end, placement, leaderIncarnation: 0 });
    end = sealed.start;
  }
  epochs.reverse();
  const unsealed = { end: none, lossPossible: false } as const;
  const { epoch, leader, target, targetStart: start } = place;
  const current = { epoch, leader, leaderIncarnation, placement: placements.at(place.placement) };
  if (target === epoch) epochs.push({ ...current, ...unsealed, state: "open", start });
  else {
    const placement = placements.at(place.targetPlacement);
    const past = { epoch: target, leader: place.targetLeader, leaderIncarnation: 0, placement };
    epochs.push({ ...past, ...unsealed, state: "open", start });
    epochs.push({ ...current, ...unsealed, state: "recovering", start: none });
  }
  const logStart = offset(place.logStart - place.intoBatch);
  const next = { placement: placements.at(place.wanted), gathering };
  return { current: epoch, logStart, durability, ...next, epochs };
}

/** Places of a snapshot name placements by their index in the record, an image by its own numbers. */
export function renumbered(
  of: PartitionPlace,
  numberOf: (placement: number) => number,
): PartitionPlace {
  return {
    ...of,
    placement: numberOf(of.placement),
    wanted: numberOf(of.wanted),
    targetPlacement: numberOf(of.targetPlacement),
    sealed: of.sealed.map((each) => ({ ...each, placement: numberOf(each.placement) })),
  };
}
