// Reads one committed offset directly from its copyset, as a placement-aware client does.
//
// W members store the offset, so one of the first width - W + 1 responses has it. A timeout or an
// "unknown" response proves nothing. If every member reports it absent, that is data loss and never
// the end of the log.

import type { BatchCopy } from "../../base/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import { memberAt, rowOf } from "../../base/copyset.ts";
import { type EpochRecord, ownerOf, type PartitionEpochs } from "../../base/epochs.ts";
import type { NodeId, Offset } from "../../base/ids.ts";
import type { ReadAnswer } from "./messages.ts";

export type ReadVerdict =
  | { readonly kind: "present"; readonly copy: BatchCopy }
  | { readonly kind: "trimmed"; readonly logStart: Offset }
  /** Every member of the copyset reports the batch absent. */
  | { readonly kind: "lost" }
  /** Inconclusive; the reader's metadata may be stale. */
  | { readonly kind: "retry" };

export class RowReader {
  private readonly owner: EpochRecord;
  private readonly row: number;
  private readonly first: number;
  private asked = 0;
  private absent = 0;

  /** `first` is the copyset position to try first, which spreads the load. */
  constructor(owner: EpochRecord, at: Offset, first: number) {
    this.owner = owner;
    this.row = rowOf(owner.placement, at);
    this.first = first;
  }

  /** Returns null once every member has been tried. */
  next(): NodeId | null {
    const { table } = this.owner.placement;
    if (this.asked === table.width) return null;
    const position = (this.first + this.asked) % table.width;
    this.asked += 1;
    return memberAt(table, this.row, position);
  }

  /** Returns null if the next member should be tried. */
  take(answer: ReadAnswer): ReadVerdict | null {
    if (answer.kind === "trimmed") return answer;
    if (answer.kind === "present") {
      // A batch from another epoch means that one side has stale metadata.
      const isOwned = answer.epoch === this.owner.epoch;
      return isOwned ? { kind: "present", copy: answer.copy } : { kind: "retry" };
    }
    if (answer.kind === "absent") this.absent += 1;
    const { width } = this.owner.placement.table;
    assert(this.absent <= width, "each member responds once");
    if (this.absent === width) return { kind: "lost" };
    return this.asked === width ? { kind: "retry" } : null;
  }
}

/** Returns null if no known epoch owns the offset. */
export function rowReader(epochs: PartitionEpochs, at: Offset, first: number): RowReader | null {
  const owner = ownerOf(epochs, at);
  return owner === undefined ? null : new RowReader(owner, at, first);
}
