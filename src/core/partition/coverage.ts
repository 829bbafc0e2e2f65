// Read quorums. A committed batch is on W of its replicas, so if fewer than W of each epoch's
// nodeset and spares have not responded, at least one response covers every committed batch.

import { replicaNodesOf } from "../../contracts/log/copyset.ts";
import { type EpochRecord, ownerOf, type PartitionEpochs } from "../../contracts/log/epochs.ts";
import type { NodeId } from "../../base/ids.ts";
import { batchBaseOffset, batchLeaderEpoch } from "../../wire/batch.ts";

/** Returns the epochs that own retained offsets in [from, to). */
export function epochsBetween(
  { epochs, logStart }: PartitionEpochs,
  from: number,
  to: number,
): readonly EpochRecord[] {
  const first = Math.max(from, logStart);
  return epochs.filter(({ start, end }) => start >= 0 && start < to && (end < 0 || end > first));
}

export function membersOf(epochs: readonly EpochRecord[]): readonly NodeId[] {
  return [...new Set(epochs.flatMap((record) => withoutAbandoned(record)))];
}

/** The epoch's nodes, except those that an unclean election has given up on. */
export function withoutAbandoned(
  { placement, abandoned }: EpochRecord,
  nodes = replicaNodesOf(placement),
): readonly NodeId[] {
  return abandoned === undefined ? nodes : nodes.filter((node) => !abandoned.includes(node));
}

export function isCovered(
  epochs: readonly EpochRecord[],
  hasResponded: (node: NodeId) => boolean,
): boolean {
  return epochs.every((record) => {
    const { placement } = record;
    const missing = replicaNodesOf(placement).filter((node) => !hasResponded(node));
    return missing.length < placement.writeQuorum || withoutAbandoned(record, missing).length === 0;
  });
}

/**
 * Whether the batch at position `at` lies beyond the sealed end of its epoch. A replica with stale
 * metadata has not truncated such batches yet.
 */
export function isOrphan(epochs: PartitionEpochs, view: DataView, at: number): boolean {
  return ownerOf(epochs, batchBaseOffset(view, at))?.epoch !== batchLeaderEpoch(view, at);
}
