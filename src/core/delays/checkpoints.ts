// Bounds the part of the log that a new leader must load (ADR 348).
//
// A checkpoint is a record that names the offset from which a load can start: nothing that was waiting, in
// the outbox or in an open transaction at that point is before it. One record that waits for a year would
// hold that offset back, so the leader first moves the oldest records, if the log after them is mostly
// obsolete. The results of cancels move too.

import { hasBytesAt, viewOf } from "../../base/arrays.ts";
import type { Steps } from "../../base/steps.ts";
import { batchesOf, batchHeaderBytes, batchRecordsCount } from "../../wire/batch.ts";
import { textOf } from "../../wire/delayed_records.ts";
import { buildBatch, readRecords, type RecordHeader } from "../../wire/records.ts";
import { isRejected } from "../../wire/rejection.ts";
import type { DelayLog } from "./delay_log.ts";
import type { DelayState } from "./delay_state.ts";
import { moveRecords } from "./moves.ts";
import type { Page } from "./pages.ts";

/** The keys start with 0, like those of the outbox, but have other sizes. */
const checkpointKey = Uint8Array.of(0, 1);
const checkpointBatchBytesMax = batchHeaderBytes + 32;
const resultsKeyBytes = 23;
/** A load may read this many times the size of what it finds, besides two intervals. */
const loadFactorMax = 8;
const retryMs = 2000;
/** A record that is due within this time leaves its page without being moved. */
const soonMs = 10_000;

/** Returns the offset from which to load a log that ends at `end`. It searches backward. */
export function* findLoadStart(log: DelayLog, end: number): Steps<number> {
  const { image } = log.host;
  for (let searchedFrom = end, count = 64; end - count > image.logStartOf(log.slot); count *= 8) {
    for (let at = end - count; at < searchedFrom;) {
      const read = yield* log.read(at, end);
      const starts = [...batchesOf(read.records)].flatMap((batch) => loadStartIn(batch) ?? []);
      if (starts.length > 0) return Math.max(...starts);
      at = read.nextOffset;
    }
    searchedFrom = end - count;
  }
  return 0;
}

function loadStartIn(batch: Uint8Array): number | null {
  if (batch.length > checkpointBatchBytesMax || batchRecordsCount(viewOf(batch), 0) !== 1)
    return null;
  const records = readRecords(batch, batch.subarray(batchHeaderBytes));
  const [record] = isRejected(records) ? [] : records;
  if (!record?.key || !hasBytesAt(record.key, 0, record.key.length, checkpointKey)) return null;
  const start = Number(textOf(record.value));
  return Number.isSafeInteger(start) && start <= record.offset ? start : null;
}

export class Checkpoints {
  readonly #log: DelayLog;
  readonly #state: DelayState;
  /** Positions in `Pages`: of the last checkpoint, and of the offset that it names. */
  #writtenAt = 0;
  #loadFrom = 0;
  /** Monotonic ms. */
  #retryAt = 0;

  constructor(log: DelayLog, state: DelayState) {
    this.#log = log;
    this.#state = state;
  }

  get isDue(): boolean {
    const { host, shared } = this.#log;
    const hasGrown = this.#state.pages.position - this.#writtenAt >= shared.limits.checkpointBytes;
    const isNeeded = hasGrown || this.#isTooOld(this.#loadFrom);
    return isNeeded && host.now >= this.#retryAt && this.#log.canRewrite;
  }

  #isTooOld(position: number): boolean {
    const { pages, ids, cancels } = this.#state;
    const neededBytes = ids.recordBytes + cancels.memoryBytes;
    const slackBytes = 2 * this.#log.shared.limits.checkpointBytes;
    return pages.position - position > loadFactorMax * neededBytes + slackBytes;
  }

  get #oldest(): Page | undefined {
    return this.#state.pages.from(0).next().value;
  }

  *write(): Steps {
    const log = this.#log;
    const { pages } = this.#state;
    const { end } = pages;
    for (let page = this.#oldest; page !== undefined && page.end <= end;) {
      if (!this.#isTooOld(page.position)) break;
      yield* this.#vacate(page);
      // The outbox, a transaction or a record that is due soon still needs it.
      if (page.useCount > 0) break;
      page = this.#oldest;
    }
    const { start, position } = this.#oldest ?? { start: pages.end, position: pages.position };
    const hasGrown = pages.position - this.#writtenAt >= log.shared.limits.checkpointBytes;
    const value = new TextEncoder().encode(String(start));
    const batch = buildBatch([{ key: checkpointKey, value, timestamp: log.host.wall }]);
    if ((hasGrown || position > this.#loadFrom) && log.tryAppend(batch))
      [this.#writtenAt, this.#loadFrom] = [pages.position, position];
    if (this.isDue) this.#retryAt = log.host.now + retryMs;
  }

  *#vacate(first: Page): Steps {
    const log = this.#log;
    const state = this.#state;
    const isTooOld = ({ position }: Page): boolean => this.#isTooOld(position);
    const pages = state.pages.takeRun(first, log.shared.limits.readBytes, isTooOld);
    const end = pages.at(-1)?.end ?? 0;
    const records = state.waitingIn(yield* log.readPages(pages));
    const horizon = log.host.wall + soonMs;
    yield* moveRecords(
      log,
      state,
      records.filter(({ due }) => due > horizon),
    );
    // One request has at most about a kilobyte of results.
    const countMax = Math.max(1, Math.floor(log.batchBytesMax / 1200));
    for (const headers = state.cancels.headersBefore(end); headers.length > 0;)
      if (!log.tryAppend(this.#resultsBatch(headers.splice(0, countMax)))) return;
  }

  /** A tombstone, which expires like the cancels. The first token makes its key unique. */
  #resultsBatch(headers: readonly RecordHeader[]): Uint8Array {
    const key = new Uint8Array(resultsKeyBytes);
    key.set(headers[0]?.value?.subarray(0, resultsKeyBytes - 1) ?? [], 1);
    return buildBatch([{ key, value: null, headers, timestamp: this.#log.host.wall }]);
  }
}
