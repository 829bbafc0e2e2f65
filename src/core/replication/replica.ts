// Everything that this node's replication knows about one partition. A message finds it once, by its
// slot. `Member` keeps the first group of fields, and `Replicator` the second.

import type { PartitionEpochs } from "../../contracts/log/epochs.ts";
import type { LeaderEpoch, Slot } from "../../base/ids.ts";
import type { AppendWaiter } from "./effects.ts";
import type { Leader } from "./leader.ts";

interface ParkedBatch {
  readonly count: number;
  readonly checksum: number;
  readonly batch: Uint8Array;
  readonly waiter: AppendWaiter | null;
}

export class Replica {
  readonly slot: Slot;

  /** Undefined until the metadata is applied, and after `remove`. The next three follow from it. */
  epochs: PartitionEpochs | undefined = undefined;
  /** The newest epoch whose start offset is decided, or -1. */
  knownEpoch = -1;
  /** Whether this node is the only member in the newest epoch. */
  isSole = false;
  /** Whether a batch is acknowledged once it is in the page cache. */
  isAckedUnsynced = false;
  /** Epochs below the fence get no acknowledgments. Raised by `seal` and by new metadata. */
  fence = 0;
  highWatermark = 0;
  /** Batches of epochs up to this one may have been lost. 0 unless the replica is in limbo. */
  limboEpoch = 0;
  /** An earlier process may have acknowledged more of this epoch than this one knows of, or 0. */
  unprovenEpoch = 0;
  /** The last version of this replica's gap for which the leader had no further target. */
  confirmedVersion = 0;
  /** The high watermark of truncated records until the metadata has it, or 0; see `dropDivergence`. */
  truncatedHighWatermark = 0;
  /** While this node leads as the sole replica: the offset up to which it has staged every batch. */
  soleEnd = 0;
  /** An unsealed epoch that is known to end at the high watermark; see `recoverSoleEpoch`. */
  soleEpoch: LeaderEpoch | null = null;
  /** The highest fence written to the store, and the log position after its frame. */
  storedFence = 0;
  fencePosition = 0;
  /** The highest epoch of a batch that was on disk when the partition opened. */
  storedEpoch = 0;
  /** The store has no batch of a later epoch, and no orphan of an earlier one. */
  tailEpoch = 0;
  /** The high watermark that was on disk then. */
  storedHighWatermark = 0;
  /** No stored batch ends above this. It never decreases, and is Infinity if corruption may hide one. */
  storedEnd = 0;
  /** Only while acknowledgments are merged: the index of this replica's last `stored`. */
  rangeIndex = -1;

  leader: Leader | undefined = undefined;
  /** Batches that wait for an open epoch or for space in the leader's window. Null if none does. */
  parked: ParkedBatch[] | null = null;
  /** Whether it is in the list of leaders that ticks visit. */
  isBusy = false;
  /** The highest epoch that this process has led, and recovered. Neither is repeated. */
  ledEpoch = 0;
  recoveredEpoch = 0;

  constructor(slot: Slot) {
    this.slot = slot;
  }

  raiseFence(epoch: number): void {
    if (epoch > this.fence) this.fence = epoch;
  }

  raiseStoredEnd(end: number): void {
    if (end > this.storedEnd) this.storedEnd = end;
  }

  raiseHighWatermark(highWatermark: number): void {
    if (highWatermark > this.highWatermark) this.highWatermark = highWatermark;
  }
}
