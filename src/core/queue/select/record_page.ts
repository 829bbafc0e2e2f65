// Turns a read into a page of records for an ordered or tracked queue, and iterates over their keys.

import { freeBuffer, noBytes, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { keyedProducerIdMin, outboxProducerIdMin } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import {
  batchBaseOffset,
  batchCodec,
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  batchProducerId,
  RecordCursor,
} from "../../../wire/batch.ts";
import { digestOfKey, noKeyDigest } from "../../../wire/record_keys.ts";
import { isForOtherQueue, isRedrivenBatch } from "../../../wire/redriven_jobs.ts";
import type { StableRange } from "../../partition/partition.ts";
import {
  abortedByProducer,
  expand,
  expandedBytesTarget,
  isDeliverable,
  lastOffsetIn,
} from "./batches.ts";
import type { CachedRecord, KeyPage } from "./cached_records.ts";
import {
  type Failure,
  oversized,
  type SuppliedPartition,
  type Supplies,
  unreadable,
} from "./supplier.ts";

interface PageBatch {
  /** Uncompressed. */
  readonly batch: Uint8Array;
  /** If set, `batch` has one record, and this is the compressed batch that it comes from. */
  readonly stored: Uint8Array | null;
}

type Range = { readonly from: number; readonly to: number };

/** A record that decompresses to more than this is delivered in its batch, and may not fit otherwise. */
const expandedBytesMax = 8 * 1024 * 1024;

export class RecordPage implements KeyPage {
  readonly from: number;
  readonly to: number;
  /** The memory of its batches. */
  readonly bytes: number;
  offset = 0;
  digest = 0;
  size = 0;
  isDue = false;
  isRedriven = false;
  readonly #batches: readonly PageBatch[];
  readonly #ignored: readonly Range[];
  #batchIndex = 0;
  /** Null before the first record and after the last. */
  #current: {
    readonly cursor: RecordCursor;
    readonly base: number;
    readonly header: Uint8Array;
    readonly records: Uint8Array;
    readonly stored: Uint8Array | null;
  } | null = null;
  /** The position of the current record in its batch's records. */
  #start = 0;
  /** Where the previous record of the batch has its key. The length is -1 if there is none. */
  #keyStart = 0;
  #keyLength = -1;

  constructor(from: number, to: number, batches: readonly PageBatch[], ignored: readonly Range[]) {
    this.#ignored = ignored;
    this.from = from;
    this.to = to;
    this.bytes = batches.reduce((sum, { batch }) => sum + batch.length, 0);
    this.#batches = batches;
    this.next();
  }

  next(): void {
    for (;;) {
      const current = this.#current;
      this.#start = current?.cursor.end ?? 0;
      if (current?.cursor.next()) {
        const { cursor, base, records, stored } = current;
        this.offset = base + cursor.offsetDelta;
        if (this.offset < this.from) continue;
        const { hasKey, keyStart, keyEnd } = cursor;
        if (!hasKey || !this.#hasSameKey(records, keyStart, keyEnd))
          this.digest = hasKey ? digestOfKey(records, keyStart, keyEnd) : noKeyDigest;
        this.#keyStart = keyStart;
        this.#keyLength = hasKey ? keyEnd - keyStart : -1;
        this.size = stored?.length ?? cursor.end - this.#start;
        return;
      }
      const value = this.#batches[this.#batchIndex++];
      if (value === undefined) return void ([this.#current, this.offset] = [null, this.to]);
      const { batch, stored } = value;
      const records = batch.subarray(batchHeaderBytes);
      const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
      cursor.skipBelow(this.from);
      const base = batchBaseOffset(viewOf(batch), 0);
      const header = batch.slice(0, batchHeaderBytes);
      this.#current = { cursor, base, header, records, stored };
      this.#keyLength = -1;
      const producerId = batchProducerId(viewOf(header), 0);
      this.isDue = outboxProducerIdMin <= producerId && producerId < keyedProducerIdMin;
      this.isRedriven = isRedrivenBatch(viewOf(header), 0);
    }
  }

  /** Another pass over the same records. It needs no `free`. */
  fromStart(): RecordPage {
    return new RecordPage(this.from, this.to, this.#batches, this.#ignored);
  }

  /** A backlog often has one key many times in a row, and a comparison costs much less than a digest. */
  #hasSameKey(records: Uint8Array, start: number, end: number): boolean {
    if (end - start !== this.#keyLength) return false;
    for (let i = end - start - 1; i >= 0; i -= 1)
      if (records[start + i] !== records[this.#keyStart + i]) return false;
    return true;
  }

  countIgnored(from: number, to: number): number {
    return this.#ignored.reduce(
      (sum, each) => sum + Math.max(0, Math.min(to, each.to) - Math.max(from, each.from)),
      0,
    );
  }

  /** The page must not be used afterward. Its copies stay valid. */
  free(): void {
    for (const { batch } of this.#batches) freeBuffer(batch);
  }

  get #record() {
    assert(this.#current !== null, "the page has a current record");
    return this.#current;
  }

  /** Unix ms, or -1 if it has none or is out of range. */
  get timestamp(): number {
    const { timestamp } = this.#record.cursor;
    return Number.isSafeInteger(timestamp) ? timestamp : -1;
  }

  key(): Uint8Array | null {
    const { cursor, records } = this.#record;
    return cursor.hasKey ? records.subarray(cursor.keyStart, cursor.keyEnd) : null;
  }

  headers(): Uint8Array {
    const { cursor, records } = this.#record;
    return cursor.headerCount === 0 ? noBytes : records.subarray(cursor.valueEnd, cursor.end);
  }

  /** The key, value and headers. */
  payload(): Uint8Array {
    const { cursor, records } = this.#record;
    return records.subarray(cursor.payloadStart, cursor.end);
  }

  copy(): CachedRecord {
    const { cursor, base, header, records, stored } = this.#record;
    const bytes = stored ?? records.slice(this.#start, cursor.end);
    return { offset: this.offset, baseOffset: base, header, bytes, isWhole: stored !== null };
  }
}

/**
 * Returns the records to deliver of a read from offset `from`. A page has at least one offset. `isScanned`
 * spares it the validation of every record, because a scan has passed the one at `from`.
 */
export function* pageOf(
  supplies: Supplies,
  { group, slot, owner }: SuppliedPartition,
  { status, records, nextOffset }: ReadOutcome,
  from: number,
  range: StableRange,
  isScanned = false,
): Steps<RecordPage | Failure> {
  if (status !== "ok" || nextOffset <= from) {
    const code = status === "corrupt" ? ErrorCode.CORRUPT_MESSAGE : ErrorCode.KAFKA_STORAGE_ERROR;
    return unreadable(code, from, 'check "pyralog health"');
  }
  const tooLarge = oversized(from, supplies.host.oversized.detect(slot, from, records));
  if (tooLarge !== null) return tooLarge;
  const aborted = abortedByProducer(range.aborted);
  const batches: PageBatch[] = [];
  const ignored: Range[] = [];
  let expandedBytes = 0;
  const endAt = (at: number): RecordPage | Failure =>
    batches.length > 0 || expandedBytes > 0
      ? new RecordPage(from, at, batches, ignored)
      : unreadable(
          ErrorCode.CORRUPT_MESSAGE,
          at,
          "its batch is malformed or too large to decompress",
        );
  for (const stored of batchesOf(new Uint8Array(records))) {
    const view = viewOf(stored);
    /** `batch` is not compressed. */
    const isForOthers = (batch: Uint8Array): boolean =>
      isRedrivenBatch(view, 0) && isForOtherQueue(batch, group);
    const ignore = () =>
      ignored.push({ from: batchBaseOffset(view, 0), to: batchEndOffset(view, 0) });
    if (!isDeliverable(view, 0, aborted)) {
      ignore();
      continue;
    }
    let at = Math.max(from, batchBaseOffset(view, 0));
    if (batchCodec(stored) === Codec.none) {
      if (!isScanned && lastOffsetIn(stored) === null) return endAt(at);
      if (isForOthers(stored)) ignore();
      else batches.push({ batch: stored, stored: null });
      continue;
    }
    while (at < batchEndOffset(view, 0)) {
      const part =
        expandedBytes < expandedBytesTarget ? yield* expand(supplies, stored, at, owner) : null;
      if (part === null) return endAt(at);
      const { batch, to } = part;
      if (isForOthers(batch)) ignore();
      else batches.push({ batch, stored: batch.length > expandedBytesMax ? stored.slice() : null });
      expandedBytes += batch.length;
      at = to;
    }
  }
  return new RecordPage(from, nextOffset, batches, ignored);
}
