// Builds producer state from batch headers.

import { elementAt, viewOf } from "../../../base/arrays.ts";
import { keyedProducerIdMin } from "../../../base/ids.ts";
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

/**
 * Takes pages from several replicas, in any order and with duplicates. A header is buffered until
 * `advanceTo` passes it, and is then in the backlog until `apply` has time for it.
 */
export class HeaderReplay {
  /** The state after all batches below `replayedTo`, once there is no backlog. */
  readonly table: ProducerTable;
  replayedTo: number;
  /** The initial state and the received headers cover every retained offset below this one. */
  contiguousTo: number;
  /** Batches below this offset were deleted or lost before the replay saw them. 0 if none were. */
  skippedTo = 0;
  /** The offsets of received headers that `contiguousTo` has not reached. New ranges may overlap. */
  #ranges: { readonly base: number; end: number }[] = [];
  /** Headers with a producer id at or above `replayedTo`, by base offset. */
  readonly #buffered = new Map<number, DataView>();
  /** In offset order. `table` has the first `#appliedCount`. */
  #backlog: (DataView | "trimmed")[] = [];
  #appliedCount = 0;

  /** `table` is the state after all batches below `at`. */
  constructor(table: ProducerTable, at: number) {
    this.table = table;
    this.replayedTo = at;
    this.contiguousTo = at;
  }

  get hasBacklog(): boolean {
    return this.#backlog.length > 0;
  }

  addPage(page: Uint8Array, epochs: PartitionEpochs): void {
    const { buffer } = new Uint8Array(page);
    for (let at = 0; at + batchHeaderBytes <= buffer.byteLength; ) {
      const header = new DataView(buffer, at);
      at += headerBytesAt(header, 0);
      const base = batchBaseOffset(header, 0);
      if (base < this.replayedTo || isOrphan(epochs, header, 0)) continue;
      if (batchProducerId(header, 0) >= 0) this.#buffered.set(base, header);
      const last = this.#ranges.at(-1);
      const end = batchEndOffset(header, 0);
      if (last?.end === base) last.end = end;
      else this.#ranges.push({ base, end });
    }
  }

  /** Advances to the first offset in [tailStart, limit) for which no replica has sent a header. */
  advanceToGap(tailStart: number, limit: number): void {
    if (Math.min(tailStart, limit) > this.contiguousTo)
      this.skippedTo = Math.max(this.skippedTo, Math.min(tailStart, limit));
    let next = Math.max(this.contiguousTo, tailStart);
    const merged: { base: number; end: number }[] = [];
    for (const { base, end } of this.#ranges.toSorted((a, b) => a.base - b.base)) {
      if (base <= next) next = Math.max(next, end);
      if (end <= Math.max(next, this.replayedTo)) continue;
      const last = merged.at(-1);
      if (last !== undefined && base <= last.end) last.end = Math.max(last.end, end);
      else merged.push({ base, end });
    }
    this.#ranges = merged;
    this.contiguousTo = Math.min(next, limit);
    this.advanceTo(this.contiguousTo);
  }

  /** Declares that no further header below `to` is awaited. */
  advanceTo(to: number): void {
    if (to <= this.replayedTo) return;
    if (to > this.contiguousTo) this.skippedTo = to;
    const ready: [number, DataView][] = [];
    this.#buffered.forEach((header, base) => base < to && ready.push([base, header]));
    for (const [base, header] of ready.sort(([a], [b]) => a - b)) {
      this.#buffered.delete(base);
      this.#backlog.push(header);
    }
    this.replayedTo = to;
  }

  /**
   * Retention may have removed the marker of a transaction that the table has as open, which would then
   * never end. The replay finds the open transactions that still have records.
   */
  skipTrimmed(tailStart: number): void {
    this.advanceTo(tailStart);
    this.#backlog.push("trimmed");
  }

  /**
   * Returns the replay that continues from a chunk's state at `end`, which is null if it is lost. That
   * state was built from the log, so it may lack the batches below `logStart`.
   */
  continueFrom(table: ProducerTable | null, end: number, logStart: number): HeaderReplay {
    const next = new HeaderReplay(table ?? new ProducerTable(), end);
    next.table.inheritDeleted(this.table, logStart);
    const isComplete = this.skippedTo === 0 && this.replayedTo >= logStart && !this.hasBacklog;
    if (table === null) next.skippedTo = end;
    else if (!isComplete) next.skippedTo = logStart;
    return next;
  }

  /** Applies the backlog with the work of at most `headersMax` headers, and returns what is left of it. */
  apply(headersMax: number, wall: number): number {
    let left = headersMax;
    for (; this.#appliedCount < this.#backlog.length; this.#appliedCount += 1) {
      if (left <= 0) return left;
      const header = elementAt(this.#backlog, this.#appliedCount);
      if (header === "trimmed") this.table.transactions.open.clear();
      else left -= replayCounted(this.table, header, wall);
    }
    this.#backlog = [];
    this.#appliedCount = 0;
    return left;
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
    for (let at = 0; at < byteLength; ) {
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
