// A replica keeps the committed batches that a seal has left out, which happens if the seal relied on a
// disk that had lost them. By the metadata alone they are orphans, and other records have their offsets.

import { type LeaderEpoch, leaderEpoch, type NodeId, offset, type Slot } from "../../base/ids.ts";
import { type PartitionEpochs, packEpochs } from "../../contracts/log/epochs.ts";
import { type ClusterImage, conflictingReplicas } from "../metadata/metadata.ts";

/** One replica's log, with the highest epoch and high watermark of its batches. */
type StoredLog = Readonly<Record<"epoch" | "logStart" | "end" | "highWatermark", number>>;

export interface Conflict {
  /** The replica and the cluster have the same records below this offset. */
  readonly from: number;
  /** The first offset of the replica's log. */
  readonly logStart: number;
  readonly epoch: LeaderEpoch;
  /** Makes `LogRebuilder` accept every batch of the replica, and assign it to `epoch`. */
  readonly epochs: PartitionEpochs;
}

/** `node` is undefined for a replaced disk. Returns null if an unclean election accepted the loss. */
export function findConflict(
  image: ClusterImage,
  slot: Slot,
  node: NodeId | undefined,
  { logStart, end, highWatermark, ...stored }: StoredLog,
): Conflict | null {
  if (stored.epoch >= image.targetOf(slot) || end <= logStart) return null;
  if (stored.epoch <= (image.uncleanElectionOf(slot)?.epoch ?? 0)) return null;
  const epoch = leaderEpoch(stored.epoch);
  let from: number = image.epochEnd(slot, epoch, offset(end)).end;
  // Below the tail, the metadata forgets where epochs ended.
  const isEndKnown = from >= image.tailStartOf(slot);
  // The stored high watermark lags, but the replica has also reported the conflict.
  const gap = node === undefined ? undefined : image.gaps.find(slot, node);
  if (gap !== undefined && conflictingReplicas(image, slot).includes(gap.node))
    from = Math.min(from, gap.from);
  else if (!isEndKnown || highWatermark <= from) return null;
  if (end <= from) return null;
  const all = image.epochsOf(slot);
  const range = { epoch, start: offset(end), end: -1 } as const;
  const epochs = all.unsealed.slice(-1).map((record) => ({ ...record, ...range }));
  return { from, logStart, epoch, epochs: { ...all, ...packEpochs(epochs) } };
}
