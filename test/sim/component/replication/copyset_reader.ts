// Reads one committed offset directly from its copyset, as a placement-aware client does.
//
// W members store the offset, so one of the first width - W + 1 responses has it. A timeout or an
// "unknown" response proves nothing. If every member reports it absent, that is data loss and never
// the end of the log.

import type { ReplicaBatch } from "../../../../src/contracts/log/replica_batch.ts";
import { assert } from "../../../../src/base/assert.ts";
import { memberAt, copysetIndex } from "../../../../src/contracts/log/copyset.ts";
import {
  type EpochRecord,
  epochContaining,
  type PartitionEpochs,
} from "../../../../src/contracts/log/epochs.ts";
import type { NodeId, Offset } from "../../../../src/base/ids.ts";
import type { ReadResult } from "../../../../src/core/replication/messages.ts";

export type ReadConclusion =
  | { readonly kind: "present"; readonly replica: ReplicaBatch }
  | { readonly kind: "trimmed"; readonly logStart: Offset }
  /** Every member of the copyset reports the batch absent. */
  | { readonly kind: "lost" }
  /** Inconclusive; the reader's metadata may be stale. */
  | { readonly kind: "retry" };

export class CopysetReader {
  private readonly owner: EpochRecord;
  private readonly copyset: number;
  private readonly first: number;
  private tried = 0;
  private absent = 0;

  /** `first` is the copyset position to try first, which spreads the load. */
  constructor(owner: EpochRecord, at: Offset, first: number) {
    this.owner = owner;
    this.copyset = copysetIndex(owner.placement, at);
    this.first = first;
  }

  /** Returns null once every member has been tried. */
  next(): NodeId | null {
    const { table } = this.owner.placement;
    if (this.tried === table.width) return null;
    const position = (this.first + this.tried) % table.width;
    this.tried += 1;
    return memberAt(table, this.copyset, position);
  }

  /** Returns null if the next member should be tried. */
  onResponse(result: ReadResult): ReadConclusion | null {
    if (result.kind === "trimmed") return result;
    if (result.kind === "present") {
      // A batch from another epoch means that one side has stale metadata.
      const isOwned = result.epoch === this.owner.epoch;
      return isOwned ? { kind: "present", replica: result.replica } : { kind: "retry" };
    }
    if (result.kind === "absent") this.absent += 1;
    const { width } = this.owner.placement.table;
    assert(this.absent <= width, "each member responds once");
    if (this.absent === width) return { kind: "lost" };
    return this.tried === width ? { kind: "retry" } : null;
  }
}

/** Returns null if no known epoch owns the offset. */
export function copysetReader(
  epochs: PartitionEpochs,
  at: Offset,
  first: number,
): CopysetReader | null {
  const owner = epochContaining(epochs, at);
  return owner === undefined ? null : new CopysetReader(owner, at, first);
}
