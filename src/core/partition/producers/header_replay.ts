// Builds producer state from batch headers.

import { elementAt, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { keyedProducerIdMin, type NodeId } from "../../../base/ids.ts";
import type { Signal, Steps } from "../../../base/steps.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import type { PartitionEpochs } from "../../../contracts/log/epochs.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBaseSequence,
  batchBytes,
  batchEndOffset,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchMaxTimestamp,
  batchProducerEpoch,
  batchProducerId,
  hasProducer,
} from "../../../wire/batch.ts";
import { readMarker } from "../../../wire/markers.ts";
import type { Evidence } from "../../replication/replication.ts";
import { isOrphan } from "../coverage.ts";
import { ProducerTable } from "./producers.ts";

/** The headers that one step applies, for all loads. A page has about half as many. */
export const headersPerStepMax = 32_768;
/** Moving this many entries of a table's index takes about as long as applying a header. */
const movesPerHeader = 2048;

/** The size of the entry at position `at` of a page of headers, where a marker is whole. */
export function headerBytesAt(view: DataView, at: number): number {
  const isMarker = (batchAttributes(view, at) & Attribute.control) !== 0;
  return Math.max(batchHeaderBytes, isMarker ? batchBytes(view, at) : 0);
}

/** The headers that one replica stores from a requested offset on, in offset order. */
export class HeaderPage {
  /** The replica has no other batch that starts below this offset. */
  readonly end: number;
  /** What that absence is worth. A page that has "failed" with an I/O error says nothing. */
  readonly evidence: Evidence | "failed";
  /** Monotonic ms. */
  readonly readAt: number;
  readonly #view: DataView;
  #position = 0;

  /** Keeps `headers`. */
  constructor(headers: Uint8Array, end: number, evidence: Evidence | "failed", readAt: number) {
    this.#view = viewOf(headers);
    this.end = end;
    this.evidence = evidence;
    this.readAt = readAt;
  }

  /** Returns the base offset of the first committed batch from `from` on, or else `end`. */
  seek(from: number, epochs: PartitionEpochs): number {
    const view = this.#view;
    while (this.#position + batchHeaderBytes <= view.byteLength) {
      const base = batchBaseOffset(view, this.#position);
      if (base >= from && !isOrphan(epochs, view, this.#position)) return base;
      this.#position += headerBytesAt(view, this.#position);
    }
    return this.end;
  }

  /** The header that `seek` has found. */
  get header(): DataView {
    const { buffer, byteOffset, byteLength } = this.#view;
    return new DataView(buffer, byteOffset + this.#position, byteLength - this.#position);
  }
}

/** A cursor that applies the header of each batch from any replica's page. */
export class HeaderReplay {
  /** The state after all batches below `at`. */
  table: ProducerTable;
  at: number;
  /** Batches below this offset were deleted or lost before the replay saw them. 0 if none were. */
  skippedTo = 0;
  /** The last page of each replica. None starts above `at`. */
  readonly pages = new Map<NodeId, HeaderPage>();

  constructor(table: ProducerTable, at: number) {
    this.table = table;
    this.at = at;
  }

  /** The replica's page, if it says whether the replica has the batch at the cursor. */
  pageOf(node: NodeId): HeaderPage | undefined {
    const page = this.pages.get(node);
    return page !== undefined && page.end > this.at ? page : undefined;
  }

  canApply(epochs: PartitionEpochs): boolean {
    return this.#nextHeader(epochs) !== null;
  }

  #nextHeader(epochs: PartitionEpochs): DataView | null {
    for (const page of this.pages.values())
      if (page.end > this.at && page.seek(this.at, epochs) === this.at) return page.header;
    return null;
  }

  /** Applies consecutive headers with the work of at most `headersMax`, and returns what is left of it. */
  apply(epochs: PartitionEpochs, headersMax: number, wall: number): number {
    let left = headersMax;
    while (left > 0) {
      const header = this.#nextHeader(epochs);
      if (header === null) break;
      left -= batchProducerId(header, 0) >= 0 ? replayCounted(this.table, header, wall) : 1;
      assert(batchEndOffset(header, 0) > this.at, "a batch has an offset");
      this.at = batchEndOffset(header, 0);
    }
    return left;
  }

  /** Passes the offsets that all current pages lack, up to `to`. */
  skipHole(epochs: PartitionEpochs, to: number): void {
    const pages = this.pages.values().filter((page) => page.end > this.at);
    const known = pages.filter(({ evidence }) => evidence !== "failed");
    this.#skipTo(Math.min(to, ...known.map((page) => page.seek(this.at, epochs))));
  }

  /**
   * Retention may have removed the marker of a transaction that the table has as open, which would then
   * never end. The replay finds the open transactions that still have records.
   */
  skipTrimmed(tailStart: number): void {
    this.#skipTo(tailStart);
    this.table.forgetOpenTransactions();
  }

  #skipTo(to: number): void {
    assert(to > this.at, "a cursor advances");
    [this.at, this.skippedTo] = [to, to];
  }

  /**
   * Continues from a chunk's state at `end`, which is null if it is lost. That state was built from the
   * log, so it may lack the batches below `logStart`.
   */
  continueFrom(table: ProducerTable | null, end: number, logStart: number): void {
    assert(end > this.at, "the prefix ends above the cursor");
    const older = this.table;
    if (table === null) this.skippedTo = end;
    else if (this.skippedTo > 0 || this.at < logStart) this.skippedTo = logStart;
    [this.table, this.at] = [table ?? new ProducerTable(), end];
    this.table.inheritDeleted(older, logStart);
  }

  /** Returns the state after all batches below `limit`. */
  finish(limit: number, wall: number): ProducerTable {
    assert(this.at >= limit, "the replay has passed every offset");
    this.table.markSkipped(this.skippedTo, wall);
    return this.table;
  }
}

/** Returns the work that it took, in headers. */
function replayCounted(table: ProducerTable, header: DataView, wall: number): number {
  const { movedCount } = table;
  replayHeader(table, header, wall);
  return 1 + (table.movedCount - movedCount) / movesPerHeader;
}

/**
 * A producer that expires too early may write a duplicate. Only LogAppendTime shows when the producer
 * was last active; a CreateTime may be years old, so such a batch counts as written now.
 */
export function replayHeader(
  table: ProducerTable,
  header: DataView,
  wall: number,
  base = batchBaseOffset(header, 0),
  owner?: string,
): void {
  const timestamp = batchMaxTimestamp(header, 0);
  if ((batchAttributes(header, 0) & Attribute.transactional) !== 0) {
    const marker = readMarker(
      new Uint8Array(header.buffer, header.byteOffset, header.byteLength),
      0,
    );
    if (marker !== null) return table.recordMarker(marker, base, timestamp, wall);
    table.transactions.recordBatch(batchProducerId(header, 0), base, wall);
  }
  const isAppendTime = (batchAttributes(header, 0) & Attribute.logAppendTime) !== 0;
  const producerId = batchProducerId(header, 0);
  if (producerId >= keyedProducerIdMin) table.prepareReplayedKey(producerId);
  table.recordBatch(
    producerId,
    batchProducerEpoch(header, 0),
    batchBaseSequence(header, 0),
    batchLastOffsetDelta(header, 0) + 1,
    base,
    timestamp,
    isAppendTime ? Math.min(timestamp, wall) : wall,
    owner,
  );
}

/**
 * Replays runs of whole batches, and waits for a tick whenever it has done as much as a load does in
 * one step. Returns `runs`, or copies if it has waited, because a read is valid only until then.
 */
export function* replayRuns(
  table: ProducerTable,
  runs: readonly Uint8Array[],
  wall: number,
  ticked: Signal,
): Steps<readonly Uint8Array[]> {
  let valid = runs;
  let headersLeft = headersPerStepMax;
  for (const [index, { byteLength }] of runs.entries()) {
    for (let at = 0; at < byteLength;) {
      if (headersLeft <= 0) {
        if (valid === runs) valid = runs.map((records) => new Uint8Array(records));
        yield* ticked.wait();
        headersLeft = headersPerStepMax;
      }
      const rest = elementAt(valid, index).subarray(at);
      const header = viewOf(rest);
      at += batchBytes(header, 0);
      if (hasProducer(rest)) headersLeft -= replayCounted(table, header, wall);
    }
  }
  return valid;
}
