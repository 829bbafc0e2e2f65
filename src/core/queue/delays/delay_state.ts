// What the leader of a delay partition knows about it. The state is a function of the log up to its end,
// uncommitted batches included, and compaction does not change that function's result. A load and a new
// append therefore take the same path, and the leader changes the state only by appending.
//
// Invariant: a record is waiting if and only if it has a value and a due time, and is the last record of
// its ID that is not in an open or aborted transaction.

import { viewOf } from "../../../base/arrays.ts";
import { Attribute, Codec } from "../../../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchCodec,
  batchesOf,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchProducerId,
  RecordCursor,
} from "../../../wire/batch.ts";
import { Timing } from "../../../wire/delayed_records.ts";
import { readMarker } from "../../../wire/markers.ts";
import { recordAt } from "../../../wire/records.ts";
import { CancelResults } from "./cancel_results.ts";
import { DueWindow, isBefore, last, type Page } from "./due_window.ts";
import { IdTable, offsetLimit } from "./id_table.ts";
import { idText, OpenTransactions } from "./open_transactions.ts";
import { Outbox } from "./outbox.ts";
import { type Schedule, scheduleOf } from "./schedules.ts";

const scheduleBytes = 512;

export class DelayState {
  readonly ids: IdTable;
  readonly window: DueWindow;
  readonly outbox = new Outbox();
  readonly transactions = new OpenTransactions();
  readonly cancels = new CancelResults();
  /** The waiting records that repeat, by offset. */
  readonly schedules = new Map<number, Schedule>();
  /** A due record was skipped, because an open transaction has written its ID. */
  hasHeldRecords = false;
  readonly #timing = new Timing();

  constructor(secret: Int32Array, pageBytes: number) {
    this.ids = new IdTable(secret);
    this.window = new DueWindow(pageBytes);
  }

  get memoryBytes(): number {
    const { ids, window, outbox, transactions, cancels } = this;
    let bytes = this.schedules.size * scheduleBytes;
    for (const part of [ids, window, outbox, transactions, cancels]) bytes += part.memoryBytes;
    return bytes;
  }

  /**
   * Applies the next batch of the log, which starts at offset `base`. A batch that `isCompacted` belongs
   * to no open or aborted transaction, and its marker may be gone.
   */
  apply(batch: Uint8Array, base: number, isCompacted = false): void {
    const view = viewOf(batch);
    const attributes = batchAttributes(view, 0);
    const end = base + batchLastOffsetDelta(view, 0) + 1;
    this.window.addBatch(base, end, batch.length);
    if ((attributes & Attribute.control) !== 0) return this.#applyMarker(batch);
    // Produce lets neither happen. A mirror is not validated.
    if (batchCodec(batch) !== Codec.none || end > offsetLimit) return;
    if ((attributes & Attribute.transactional) !== 0 && !isCompacted)
      return this.#addOpen(new Uint8Array(batch), base);
    const records = batch.subarray(batchHeaderBytes);
    const cursor = new RecordCursor(batch, records);
    for (let previous = base - 1; cursor.next();) {
      const offset = base + cursor.offsetDelta;
      if (offset <= previous || offset >= end) return;
      previous = offset;
      this.#applyRecord(cursor, records, offset);
    }
  }

  #addOpen(batch: Uint8Array, base: number): void {
    const records = batch.subarray(batchHeaderBytes);
    const ids: [string, number][] = [];
    for (const cursor = new RecordCursor(batch, records); cursor.next();)
      ids.push([idText(records, cursor.keyStart, cursor.keyEnd), base + cursor.offsetDelta]);
    this.window.retain(base);
    this.transactions.add(batchProducerId(viewOf(batch), 0), { base, batch, ids });
  }

  #applyMarker(markerBatch: Uint8Array): void {
    const marker = readMarker(markerBatch, 0);
    if (marker === null) return;
    this.transactions.end(marker.producerId, ({ base, batch }) => {
      const records = batch.subarray(batchHeaderBytes);
      for (const cursor = new RecordCursor(batch, records); marker.isCommit && cursor.next();) {
        const offset = base + cursor.offsetDelta;
        if (this.transactions.isCurrent(idText(records, cursor.keyStart, cursor.keyEnd), offset))
          this.#applyRecord(cursor, records, offset);
      }
      this.window.release(base);
    });
    this.#releaseHeld();
  }

  #releaseHeld(): void {
    if (this.hasHeldRecords) this.window.reorder();
    this.hasHeldRecords = false;
  }

  #applyRecord(cursor: RecordCursor, records: Uint8Array, offset: number): void {
    const { keyStart, keyEnd, hasValue } = cursor;
    if (keyEnd === keyStart) return;
    if (records[keyStart] === 0) {
      const value = hasValue ? records.subarray(cursor.valueStart, cursor.valueEnd) : null;
      return this.outbox.apply(records.subarray(keyStart, keyEnd), value, offset);
    }
    if (!this.transactions.isEmpty)
      this.transactions.supersede(idText(records, keyStart, keyEnd), offset);
    const replaced = this.ids.select(records, keyStart, keyEnd);
    if (replaced >= 0) {
      this.window.remove(replaced);
      if (this.schedules.size > 0) this.schedules.delete(replaced);
    }
    const timing = this.#timing;
    timing.read(cursor, records);
    const due = timing.deliverAt;
    if (!hasValue || Number.isNaN(due)) {
      if (replaced >= 0) this.ids.remove();
      if (cursor.headerCount > 0) this.cancels.apply(recordAt(cursor, records).headers);
      return;
    }
    this.ids.set(offset, cursor.end - cursor.bodyStart);
    this.window.add(due, offset, cursor, records);
    if (!timing.isSchedule) return;
    const schedule = scheduleOf(recordAt(cursor, records));
    if (schedule !== null) this.schedules.set(offset, schedule);
  }

  /** Moves the page's mark up to the cutoff. `runs` are all of its batches, as they are stored now. */
  fill(page: Page, runs: readonly Uint8Array[]): void {
    const { window, ids } = this;
    const timing = this.#timing;
    let mark = last;
    for (const batch of runs.flatMap((run) => [...batchesOf(run)])) {
      if (batchCodec(batch) !== Codec.none) continue;
      const base = batchBaseOffset(viewOf(batch), 0);
      if (base < page.start || base >= page.end) continue;
      const records = batch.subarray(batchHeaderBytes);
      for (
        const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
        cursor.next();
      ) {
        if (!cursor.hasValue || cursor.headerCount === 0) continue;
        timing.read(cursor, records);
        const due = timing.deliverAt;
        const offset = base + cursor.offsetDelta;
        if (isBefore(due, offset, page.mark) || !isBefore(due, offset, mark)) continue;
        if (ids.select(records, cursor.keyStart, cursor.keyEnd) !== offset) continue;
        if (isBefore(due, offset, window.cutoff)) window.load(due, offset, cursor, records);
        else mark = { due, offset };
      }
    }
    window.setMark(page, mark);
  }
}
