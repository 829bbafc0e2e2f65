// Turns the surviving batches of one partition into a log that replication and consumers can use.
// Lost offsets become batches without records, which consumers skip as they do after compaction.
//
// A gap may have contained a transaction marker:
//
//   1. A producer writes offset 10 and aborts at 11. Offset 11 is lost.
//   2. It writes offset 12 and commits at 13. That marker would now commit offset 10 too.
//
// So a transaction that is open at a gap ends in that gap. If the gap has too few offsets for that,
// the producer's next marker becomes an abort.

import { viewOf } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { Attribute } from "../../contracts/log/batch_summary.ts";
import {
  type EpochRecord,
  epochContaining,
  type PartitionEpochs,
} from "../../contracts/log/epochs.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchLeaderEpoch,
  batchProducerEpoch,
  batchProducerId,
  batchRecordsCount,
  stampBatch,
  stampProducer,
} from "../../wire/batch.ts";
import { buildMarker, readMarker } from "../../wire/markers.ts";
import { buildEmptyBatch } from "../../wire/records.ts";
import { ProducerTable } from "../partition/partition.ts";
import type { CommittedTransactions } from "./internal_logs.ts";

interface LogReport {
  bytes: number;
  lostOffsets: number;
  /** The first `lostRangesMax` ranges of lost offsets, both ends inclusive. */
  readonly lostRanges: [first: number, last: number][];
  abortedTransactions: number;
}

const attributesPosition = 21;
const lostRangesMax = 100;
const offsetsPerBatchMax = 2 ** 30;

export class LogRebuilder {
  readonly report: LogReport = { bytes: 0, lostOffsets: 0, lostRanges: [], abortedTransactions: 0 };
  /** The offset of the next batch. */
  end: number;
  readonly #epochs: PartitionEpochs;
  readonly #committed: CommittedTransactions;
  readonly #wall: number;
  /** By producer ID. */
  readonly #open = new Map<number, { readonly epoch: number; mustAbort: boolean }>();
  #output: Uint8Array[] = [];
  #highestEpoch = 0;

  /** `wall` (Unix ms) is the timestamp of new markers. */
  constructor(
    epochs: PartitionEpochs,
    start: number,
    committed: CommittedTransactions,
    wall: number,
  ) {
    this.#epochs = epochs;
    this.end = start;
    this.#committed = committed;
    this.#wall = wall;
  }

  /** Adopts the open transactions of the producer snapshot that the last chunk ends with. */
  resume(producers: Uint8Array): void {
    const table = ProducerTable.fromSnapshot(producers, this.end);
    if (table === null) return;
    for (const id of table.transactions.open.keys())
      this.#open.set(id, { epoch: table.epochOf(id), mustAbort: false });
  }

  /**
   * Adds a batch from a replica's log, unless it is a duplicate or beyond the end of its epoch. Call in
   * offset order, and for one offset with the highest epoch first. Takes ownership of `batch`.
   */
  add(batch: Uint8Array): void {
    const view = viewOf(batch);
    const base = batchBaseOffset(view, 0);
    const epoch = batchLeaderEpoch(view, 0);
    const assignedEpoch = epochContaining(this.#epochs, base)?.epoch ?? 0;
    if (base < this.end || epoch < Math.max(this.#highestEpoch, assignedEpoch)) return;
    this.#highestEpoch = epoch;
    this.skipLost(base);
    const id = batchProducerId(view, 0);
    const marker = readMarker(batch, 0);
    if (marker === null) {
      if ((batchAttributes(view, 0) & Attribute.transactional) !== 0 && !this.#open.has(id))
        this.#open.set(id, { epoch: batchProducerEpoch(view, 0), mustAbort: false });
      return this.append(batch);
    }
    if (this.#open.get(id)?.mustAbort === true)
      return this.#endTransaction(id, marker.producerEpoch, false);
    this.#open.delete(id);
    this.append(batch);
  }

  /** Like `add`, for a batch from a chunk. Its records are committed, but its marker may be gone. */
  addCompacted(batch: Uint8Array): void {
    const view = viewOf(batch);
    const attributes = batchAttributes(view, 0);
    if ((attributes & Attribute.control) !== 0) {
      if (batchRecordsCount(view, 0) === 0) return;
    } else if ((attributes & Attribute.transactional) !== 0) {
      view.setUint16(attributesPosition, attributes & ~Attribute.transactional);
      stampProducer(batch, -1, -1, -1);
    }
    this.add(batch);
  }

  /** Fills the offsets below `to`, and reports them as lost. */
  skipLost(to: number): void {
    if (to <= this.end) return;
    this.report.lostOffsets += to - this.end;
    if (this.report.lostRanges.length < lostRangesMax)
      this.report.lostRanges.push([this.end, to - 1]);
    this.skip(to);
  }

  /** Fills the offsets below `to`. */
  skip(to: number): void {
    if (to <= this.end) return;
    this.endTransactions(to);
    while (this.end < to) {
      const epochEnd = this.#epochContaining(this.end).end;
      const end = Math.min(to, this.end + offsetsPerBatchMax, epochEnd < 0 ? to : epochEnd);
      this.append(buildEmptyBatch(0, 0, end - this.end));
    }
  }

  /** Appends a marker for each open transaction, at offsets below `limit`. */
  endTransactions(limit = Infinity): void {
    for (const [id, open] of this.#open) {
      if (this.end >= limit) open.mustAbort = true;
      else
        this.#endTransaction(
          id,
          open.epoch,
          !open.mustAbort && this.#committed.has(id, open.epoch),
        );
    }
  }

  #endTransaction(producerId: number, producerEpoch: number, isCommit: boolean): void {
    this.#open.delete(producerId);
    if (!isCommit) this.report.abortedTransactions += 1;
    this.append(
      buildMarker({ producerId, producerEpoch, coordinatorEpoch: 0, isCommit }, this.#wall),
    );
  }

  /** Gives the batch the next offsets. */
  append(batch: Uint8Array): void {
    const view = viewOf(batch);
    stampBatch(view, 0, this.end, this.#epochContaining(this.end).epoch);
    this.end = batchEndOffset(view, 0);
    this.report.bytes += batch.byteLength;
    this.#output.push(batch);
  }

  /** Returns the batches of the new log since the last call. */
  take(): readonly Uint8Array[] {
    const output = this.#output;
    this.#output = [];
    return output;
  }

  /** The epochs of compacted offsets may be gone. The oldest remaining one adopts them. */
  #epochContaining(at: number): EpochRecord {
    const containing = epochContaining(
      this.#epochs,
      Math.max(at, this.#epochs.ranges[0]?.start ?? 0),
    );
    assert(containing !== undefined, "a retained offset belongs to an epoch");
    return containing;
  }
}
