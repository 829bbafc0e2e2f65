// Reads a page of records for an ordered group, and iterates over their keys.

import { freeBuffer, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { Callbacks } from "../../../base/callbacks.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import {
  batchBaseOffset,
  batchCodec,
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  RecordCursor,
} from "../../../wire/batch.ts";
import { digestOfKey, noKeyDigest } from "../../../wire/record_keys.ts";
import type { CachedRecord } from "./ordered_keys.ts";
import type { KeyPage } from "./ordered_partition.ts";
import { oversizedErrorCode, type StableRange } from "../../partition/partition.ts";
import { abortedByProducer, isDeliverable } from "../fetch/acquisition.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import type { ShareHost } from "../share_host.ts";

export interface ScanFailure {
  readonly offset: number;
  readonly code: number;
  readonly message: string;
}

/** Completed by the `page-read` input. */
export type PageReads = Callbacks<Uint8Array | null>;

interface PageBatch {
  /** Uncompressed. */
  readonly batch: Uint8Array;
  /** If set, `batch` has one record, and this is the compressed batch that it comes from. */
  readonly stored: Uint8Array | null;
}

/** A read returns this much, or one batch. */
const readBytes = 256 * 1024;
/** A page ends once its batches have decompressed to this size. */
const pageBytesTarget = 1024 * 1024;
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
  readonly #batches: readonly PageBatch[];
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

  constructor(from: number, to: number, batches: readonly PageBatch[]) {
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
      const [base, header] = [batchBaseOffset(viewOf(batch), 0), batch.slice(0, batchHeaderBytes)];
      this.#current = { cursor, base, header, records, stored };
      this.#keyLength = -1;
    }
  }

  /** A backlog often has one key many times in a row, and a comparison costs much less than a digest. */
  #hasSameKey(records: Uint8Array, start: number, end: number): boolean {
    if (end - start !== this.#keyLength) return false;
    for (let i = end - start - 1; i >= 0; i -= 1)
      if (records[start + i] !== records[this.#keyStart + i]) return false;
    return true;
  }

  /** The page must not be used afterward. Its copies stay valid. */
  free(): void {
    for (const { batch } of this.#batches) freeBuffer(batch);
  }

  copy(): CachedRecord {
    assert(this.#current !== null, "the page has a current record");
    const { cursor, base, header, records, stored } = this.#current;
    const bytes = stored ?? records.slice(this.#start, cursor.end);
    return { offset: this.offset, baseOffset: base, header, bytes, isWhole: stored !== null };
  }
}

/** Reads the records to deliver from offset `from` on. A page has at least one offset. */
export function* readKeyPage(
  host: ShareHost,
  pages: PageReads,
  { slot, owner, rules }: LoadedPartition,
  from: number,
  range: Pick<StableRange, "to" | "aborted">,
): Steps<RecordPage | ScanFailure> {
  const failure = (code: number, at: number, reason: string): ScanFailure => {
    return { offset: at, code, message: `offset ${at} cannot be read: ${reason}` };
  };
  const known = host.oversized.recall(slot, from);
  if (known !== null) return failure(oversizedErrorCode, from, known);
  const { status, records, nextOffset } = yield* host.partitions.reads.readOne({
    slot,
    offset: offset(from),
    limit: offset(range.to),
    bytesMax: readBytes,
    skipsAborted: rules.isReadCommitted,
  });
  if (status !== "ok" || nextOffset <= from) {
    const code = status === "corrupt" ? ErrorCode.CORRUPT_MESSAGE : ErrorCode.KAFKA_STORAGE_ERROR;
    return failure(code, from, 'check "pyralog health"');
  }
  const oversized = host.oversized.detect(slot, from, records);
  if (oversized !== null) return failure(oversizedErrorCode, from, oversized);
  const aborted = abortedByProducer(range.aborted);
  const batches: PageBatch[] = [];
  let expandedBytes = 0;
  for (const stored of batchesOf(new Uint8Array(records))) {
    const view = viewOf(stored);
    if (!isDeliverable(view, 0, aborted)) continue;
    const isCompressed = batchCodec(stored) !== Codec.none;
    const end = batchEndOffset(view, 0);
    for (let at = Math.max(from, batchBaseOffset(view, 0)); at < end;) {
      if (expandedBytes >= pageBytesTarget) return new RecordPage(from, at, batches);
      const batch = isCompressed ? yield* decompress(host, pages, stored, at, owner) : stored;
      const last = batch === null ? null : lastOffsetIn(batch);
      if (batch === null || last === null)
        return batches.length > 0
          ? new RecordPage(from, at, batches)
          : failure(
              ErrorCode.CORRUPT_MESSAGE,
              at,
              "its batch is malformed or too large to decompress",
            );
      batches.push({
        batch,
        stored: isCompressed && batch.length > expandedBytesMax ? stored.slice() : null,
      });
      expandedBytes += isCompressed ? batch.length : 0;
      at = isCompressed && last >= at ? last + 1 : end;
    }
  }
  return new RecordPage(from, nextOffset, batches);
}

/** Returns the batch's first records from offset `from` on, or null if that fails. */
function decompress(
  host: ShareHost,
  pages: PageReads,
  batch: Uint8Array,
  from: number,
  owner: string,
) {
  const bounds = { from, countMax: Infinity, bytesMax: pageBytesTarget, keepsHeaders: true };
  return waitFor<Uint8Array | null>((done) =>
    host.effects.readPage(pages.add(done), batch.slice(), bounds, owner),
  );
}

/** Returns -1 if the batch has no record, and null if one is malformed, as it can be in a mirrored batch. */
function lastOffsetIn(batch: Uint8Array): number | null {
  const cursor = new RecordCursor(batch, batch.subarray(batchHeaderBytes), { skipsHeaders: true });
  const view = viewOf(batch);
  let delta = -1;
  while (cursor.next()) {
    if (cursor.offsetDelta <= delta) return null;
    delta = cursor.offsetDelta;
  }
  const last = batchBaseOffset(view, 0) + delta;
  if (cursor.isMalformed || last >= batchEndOffset(view, 0)) return null;
  return delta < 0 ? -1 : last;
}
