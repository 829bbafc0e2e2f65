// Read quorums. A committed batch is on W of its replicas, so if fewer than W of each copyset
// and its spares have not responded, at least one response covers every committed batch.

import {
  copysetCount,
  positionOf,
  replicaNodesOf,
  samePlacement,
} from "../../contracts/log/copyset.ts";
import {
  type EpochRange,
  epochRecord,
  epochContaining,
  type PartitionEpochs,
} from "../../contracts/log/epochs.ts";
import type { NodeId } from "../../base/ids.ts";
import { batchBaseOffset, batchLeaderEpoch } from "../../wire/batch.ts";

/** Returns the ranges of epochs that own retained offsets in [from, to). */
export function epochsBetween(
  { ranges, logStart }: PartitionEpochs,
  from: number,
  to: number,
): readonly EpochRange[] {
  const first = Math.max(from, logStart);
  return ranges.filter(({ start, end }) => start >= 0 && start < to && (end < 0 || end > first));
}

export function membersOf(epochs: readonly EpochRange[]): readonly NodeId[] {
  return [...new Set(epochs.flatMap((record) => withoutAbandoned(record)))];
}

/** The epoch's nodes, except those that an unclean election has given up on. */
export function withoutAbandoned(
  { placement, abandoned }: EpochRange,
  nodes = replicaNodesOf(placement),
): readonly NodeId[] {
  return abandoned === undefined ? nodes : nodes.filter((node) => !abandoned.includes(node));
}

export function isCovered(
  epochs: readonly EpochRange[],
  hasResponded: (node: NodeId) => boolean,
): boolean {
  return epochs.every((record) => {
    const { table, spares, writeQuorum } = record.placement;
    const missing = replicaNodesOf(record.placement).filter((node) => !hasResponded(node));
    if (missing.length < writeQuorum) return true;
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      const replicas = missing.filter(
        (node) => positionOf(table, copyset, node) >= 0 || spares?.nodes.includes(node) === true,
      );
      if (replicas.length >= writeQuorum && withoutAbandoned(record, replicas).length > 0)
        return false;
    }
    return true;
  });
}

/**
 * Whether an epoch has other replicas than `before`. The responses so far then prove nothing:
 *
 * 1. Node 2 responds that it lacks a batch, which only node 3 has.
 * 2. A drain copies the batch from node 3 to node 2, and switches the epoch.
 * 3. Node 2's response alone would now be a read quorum.
 */
export function hasMoved(before: PartitionEpochs, after: PartitionEpochs): boolean {
  // Two ranges that share epochs share the last epoch of one of them.
  const differs = ({ ranges }: PartitionEpochs, other: PartitionEpochs): boolean =>
    ranges.some(({ epoch, placement }) => {
      const record = epochRecord(other, epoch);
      return record !== undefined && !samePlacement(record.placement, placement);
    });
  return differs(before, after) || differs(after, before);
}

/**
 * Whether the batch at position `at` lies beyond the sealed end of its epoch. A replica with stale
 * metadata has not truncated such batches yet.
 */
export function isOrphan(epochs: PartitionEpochs, view: DataView, at: number): boolean {
  return epochContaining(epochs, batchBaseOffset(view, at))?.epoch !== batchLeaderEpoch(view, at);
}
