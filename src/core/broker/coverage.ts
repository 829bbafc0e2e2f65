// Who has to be asked about committed batches of a range, and when enough have answered: a batch has W
// copies in its row, so while fewer than W members of each table are silent, nobody can be the only
// one that knows of it.

import { nodesetOf } from "../../base/copyset.ts";
import { type EpochRecord, ownerOf } from "../../base/epochs.ts";
import type { NodeId, Slot } from "../../base/ids.ts";
import type { ClusterImage } from "../metadata/metadata.ts";
import { batchBaseOffset, batchLeaderEpoch } from "../../wire/batch.ts";

/** Epochs that own offsets with from <= offset < to. */
export function epochsBetween(
  image: ClusterImage,
  slot: Slot,
  from: number,
  to: number,
): readonly EpochRecord[] {
  const { epochs, logStart } = image.epochsOf(slot);
  const first = Math.max(from, logStart);
  return epochs.filter(({ start, end }) => start >= 0 && start < to && (end < 0 || end > first));
}

export function membersOf(epochs: readonly EpochRecord[]): ReadonlySet<NodeId> {
  return new Set(epochs.flatMap(({ placement }) => nodesetOf(placement.table)));
}

export function isCovered(
  epochs: readonly EpochRecord[],
  hasAnswered: (node: NodeId) => boolean,
): boolean {
  return epochs.every(({ placement }) => {
    const silent = nodesetOf(placement.table).filter((node) => !hasAnswered(node));
    return silent.length < placement.writeQuorum;
  });
}

/** False: the epoch of the batch at `at` of the view ended below it, and nobody kept it. */
export function isKept(image: ClusterImage, slot: Slot, view: DataView, at: number): boolean {
  const owner = ownerOf(image.epochsOf(slot), batchBaseOffset(view, at));
  return owner?.epoch === batchLeaderEpoch(view, at);
}
