// What the leader of a delay partition knows about it. The state is a function of the log up to its end,
// uncommitted batches included, and compaction does not change that function's result. A load and a new
// append therefore take the same path, and the leader changes the state only by appending.
//
// Invariant: a record is waiting if and only if it has a value and a due time, and is the last record of
// its ID that is not in an open or aborted transaction.

import { viewOf } from "../../base/arrays.ts";
import { Attribute, Codec } from "../../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchCodec,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchProducerId,
  RecordCursor,
} from "../../wire/batch.ts";
import { Timing } from "../../wire/delayed_records.ts";
import { readMarker } from "../../wire/markers.ts";
import { recordAt } from "../../wire/records.ts";
import { CancelResults } from "./cancel_results.ts";
import { type DueRecord, dueRecordOf, DueWindow } from "./due_window.ts";
import { countedSizeOf, IdTable, offsetLimit } from "./id_table.ts";
import { idText, OpenTransactions } from "./open_transactions.ts";
import { Outbox } from "./outbox.ts";
import { copyOf, isBefore, last, type Page, Pages } from "./pages.ts";
import { scheduleBytes, ScheduleTable } from "./schedule_table.ts";
import { scheduleOf } from "./schedules.ts";

type Filter = (timing: Timing, records: Uint8Array) => boolean;

export class DelayState {
  readonly ids: IdTable;
  readonly pages: Pages;
  readonly window: DueWindow;
  readonly outbox: Outbox;
  readonly transactions = new OpenTransactions();
  readonly cancels: CancelResults;
  readonly schedules = new ScheduleTable();
  readonly #timing = new Timing();

  constructor(secret: Int32Array, pageBytes: number) {
    this.ids = new IdTable(secret);
    this.pages = new Pages(pageBytes);
    this.window = new DueWindow(this.pages);
    this.outbox = new Outbox(this.pages);
    this.cancels = new CancelResults(this.pages);
  }

  get memoryBytes(): number {
    const { ids, pages, window, outbox, transactions, cancels } = this;
    let bytes = this.schedules.size * scheduleBytes;
    for (const part of [ids, pages, window, outbox, transactions, cancels])
      bytes += part.memoryBytes;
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
    this.pages.addBatch(base, end, batch.length);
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
    const ids: [string, number, boolean][] = [];
    for (const cursor = new RecordCursor(batch, records); cursor.next();)
      ids.push([
        idText(records, cursor.keyStart, cursor.keyEnd),
        base + cursor.offsetDelta,
        cursor.hasValue,
      ]);
    this.pages.retain(base);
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
      this.pages.release(base);
    });
    this.window.releaseHeld((id) => this.transactions.has(id));
  }

  #applyRecord(cursor: RecordCursor, records: Uint8Array, offset: number): void {
    const { keyStart, keyEnd, hasValue } = cursor;
    if (keyEnd === keyStart) return;
    if (!hasValue && cursor.headerCount > 0)
      this.cancels.apply(recordAt(cursor, records).headers, offset);
    if (records[keyStart] === 0) {
      const value = hasValue ? records.subarray(cursor.valueStart, cursor.valueEnd) : null;
      return this.outbox.apply(records.subarray(keyStart, keyEnd), value, offset);
    }
    if (!this.transactions.isEmpty)
      this.transactions.supersede(idText(records, keyStart, keyEnd), offset);
    const replaced = this.ids.select(records, keyStart, keyEnd);
    if (replaced >= 0) this.window.remove(replaced);
    const timing = this.#timing;
    timing.read(cursor, records, offset);
    const isWaiting = hasValue && !Number.isNaN(timing.due);
    if (isWaiting) {
      this.ids.set(offset, cursor.end - cursor.payloadStart);
      this.window.add(timing, cursor, records);
    } else if (replaced >= 0) this.ids.remove();
    const schedule = isWaiting && timing.isSchedule ? scheduleOf(recordAt(cursor, records)) : null;
    if (schedule !== null)
      this.schedules.set(offset, { ...schedule, armedAt: cursor.timestamp }, replaced);
    else if (replaced >= 0 && this.schedules.size > 0) this.schedules.delete(replaced);
  }

  /** What a client's valid batch would add to `ids.recordBytes`, and whether it needs more memory. */
  growthBy(batch: Uint8Array): { readonly bytes: number; readonly needsMemory: boolean } {
    const records = batch.subarray(batchHeaderBytes);
    const replaced = new Set<number>();
    const timing = this.#timing;
    let bytes = 0;
    let needsMemory = (batchAttributes(viewOf(batch), 0) & Attribute.transactional) !== 0;
    for (const cursor = new RecordCursor(batch, records); cursor.next();) {
      if (!cursor.hasValue) continue;
      const offset = this.ids.select(records, cursor.keyStart, cursor.keyEnd);
      timing.read(cursor, records, 0);
      needsMemory ||= offset < 0 || (timing.isSchedule && !this.schedules.get(offset));
      bytes += countedSizeOf(cursor.end - cursor.payloadStart);
      // A batch may have an ID several times. Its records then count too much, but never too little.
      if (offset >= 0 && !replaced.has(offset)) bytes -= this.ids.selectedSize;
      replaced.add(offset);
    }
    return { bytes, needsMemory };
  }

  /** Visits the waiting records of a stored batch that pass the filter, which is the cheaper check. */
  #scan(
    batch: Uint8Array,
    isWanted: Filter,
    visit: (timing: Timing, cursor: RecordCursor, records: Uint8Array) => void,
  ): void {
    if (batchCodec(batch) !== Codec.none) return;
    const timing = this.#timing;
    const base = batchBaseOffset(viewOf(batch), 0);
    const records = batch.subarray(batchHeaderBytes);
    for (const cursor = new RecordCursor(batch, records, { skipsHeaders: true }); cursor.next();) {
      if (!cursor.hasValue || cursor.headerCount === 0) continue;
      timing.read(cursor, records, base + cursor.offsetDelta);
      if (!isWanted(timing, records)) continue;
      if (this.ids.select(records, cursor.keyStart, cursor.keyEnd) === timing.offset)
        visit(timing, cursor, records);
    }
  }

  /** Copies the waiting records of stored batches. */
  waitingIn(batches: readonly Uint8Array[], isWanted: Filter = () => true): DueRecord[] {
    const found: DueRecord[] = [];
    for (const batch of batches)
      this.#scan(batch, isWanted, (...record) => found.push(dueRecordOf(...record)));
    return found;
  }

  /**
   * Moves the marks of adjacent pages up to the cutoff. `batches` are all that they have now. Returns the
   * size of the records that have entered the window.
   */
  fill(pages: readonly Page[], batches: readonly Uint8Array[]): number {
    const { window } = this;
    let loadedBytes = 0;
    let at = 0;
    for (const page of pages) {
      let mark = last;
      const isWanted: Filter = (timing) => !isBefore(timing, page.mark) && isBefore(timing, mark);
      for (let batch = batches[at]; batch !== undefined; batch = batches[(at += 1)]) {
        const base = batchBaseOffset(viewOf(batch), 0);
        if (base >= page.end) break;
        if (base < page.start) continue;
        this.#scan(batch, isWanted, (timing, cursor, records) => {
          if (!isBefore(timing, window.cutoff)) return void (mark = copyOf(timing));
          window.load(timing, cursor, records);
          loadedBytes += cursor.end - cursor.payloadStart;
        });
      }
      this.pages.setMark(page, mark);
    }
    return loadedBytes;
  }
}
