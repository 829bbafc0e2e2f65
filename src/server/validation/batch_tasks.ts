// The operations that need the decompressed records of a batch. Tasks and results are plain data, so
// the same code runs on the data thread and on a worker, and each returns only what its caller needs.

import {
  type BatchRejection,
  type KeyHashKind,
  Codec,
  BatchSummary,
} from "../../contracts/log/batch_summary.ts";
import {
  batchBytesMax,
  decodedBytesMax,
  decodedHeadersMax,
  jsonHeadersMax,
} from "../../limits/limits.ts";
import type { LookupBy, PageBounds } from "../../contracts/host/node_contract.ts";
import { nativeCrc32c, summarizeRecords } from "../../storage/storage.ts";
import { batchCodec, batchHeaderBytes, RecordCursor, replaceRecords } from "../../wire/batch.ts";
import { packHeaders } from "../../wire/packed_headers.ts";
import {
  type KeyDigests,
  keyDigestsOf,
  type KeyPlacement,
  validateKeyPlacement,
} from "../../wire/record_keys.ts";
import { type RecordRules, validateRecords } from "../../wire/record_validation.ts";
import { findRecord } from "../../wire/records.ts";
import { isRejected } from "../../wire/rejection.ts";
import { collectSchemaIds, type SchemaIds } from "../../wire/schema_ids.ts";
import {
  convertRecords,
  type DecompressError,
  decompressRecords,
  freeOutput,
} from "./compression.ts";

/** Validates a produced batch and converts it to `codec`. */
export interface ValidateTask {
  readonly kind: "validate";
  readonly batch: Uint8Array;
  /** From `summarizeBatch`, without errors. */
  readonly summary: Float64Array;
  readonly rules: RecordRules;
  /** Unix ms. */
  readonly now: number;
  readonly codec: number;
  readonly level: number;
  /** Size limit of the converted batch. */
  readonly bytesMax: number;
  readonly collectsSchemaIds?: boolean;
  /** The batch is for a delay topic. */
  readonly isDelayed?: boolean;
  readonly collectsKeys?: boolean;
  /** Set if a key has one partition in the topic. */
  readonly placement?: KeyPlacement | null;
  /** Only its decompressed size is checked, and `summary` may have errors. */
  readonly isMirrored?: boolean;
}

/** Reduces a stored batch to its header and the offset and timestamp that `findRecord` selects. */
export interface LookupTask {
  readonly kind: "lookup";
  readonly batch: Uint8Array;
  readonly by: LookupBy;
  readonly value: number;
  readonly from: number;
}

/** Reduces a stored batch to a page of its records. */
export interface PageTask extends PageBounds {
  readonly kind: "page";
  readonly batch: Uint8Array;
  /** Skips the records that have another key. */
  readonly key?: Uint8Array | undefined;
}

/** Reduces a stored batch to the digests of its keys. */
interface KeysTask {
  readonly kind: "keys";
  readonly by: KeyHashKind;
  readonly batch: Uint8Array;
}

export type BatchTask = ValidateTask | LookupTask | PageTask | KeysTask;

interface Outputs {
  readonly validate: {
    readonly summary: Float64Array;
    readonly rejection: BatchRejection | null;
    /** Null if the batch is stored as it was sent, and "too-large" if it would exceed `bytesMax`. */
    readonly converted: Uint8Array | "too-large" | null;
    readonly schemaIds: SchemaIds | null;
    readonly keyDigests: Float64Array | null;
  };
  readonly keys: KeyDigests;
  readonly lookup: { readonly batch: Uint8Array };
  readonly page: {
    readonly batch: Uint8Array;
    readonly count: number;
    readonly headerCount: number;
    /** The offset after the page's last record, or null if the page reaches the end of the batch. */
    readonly next: number | null;
  };
}

export type TaskResult<T extends BatchTask = BatchTask> =
  (Outputs[T["kind"]] & { readonly decompressedBytes: number }) | DecompressError;

/** Runs a task on the calling thread, unless its records exceed `bytesMax` when decompressed. */
export function executeTask<T extends BatchTask>(task: T, bytesMax: number): TaskResult<T>;
export function executeTask(task: BatchTask, bytesMax: number): TaskResult {
  const records = decompressRecords(task.batch, bytesMax);
  if (typeof records === "string") return records;
  const result = resultOf(task, records);
  freeOutput(records, task.batch);
  return result;
}

/** The result shares no memory with `records`. */
function resultOf(task: BatchTask, records: Uint8Array): TaskResult {
  switch (task.kind) {
    case "validate":
      return validate(task, records);
    case "lookup":
      return lookUp(task, records);
    case "page":
      return readPage(task, records);
    case "keys": {
      const keys = keyDigestsOf(task.batch, records, task.by);
      return keys === null ? "malformed" : { ...keys, decompressedBytes: records.length };
    }
  }
}

function validate(task: ValidateTask, records: Uint8Array): TaskResult<ValidateTask> {
  const { batch, summary, codec, level, bytesMax } = task;
  if (!task.isMirrored) summarizeRecords(batch, records, summary);
  const rejection = task.isMirrored
    ? null
    : (validateRecords(batch, summary, 0, task.rules, task.now, records) ??
      validateKeyPlacement(task.placement ?? null, batch, records));
  const schemaIds =
    task.collectsSchemaIds && rejection === null
      ? collectSchemaIds(batch, records, task.isDelayed)
      : null;
  const result = {
    summary,
    rejection,
    schemaIds,
    keyDigests:
      task.collectsKeys && rejection === null
        ? (keyDigestsOf(batch, records)?.digests ?? null)
        : null,
    converted: null,
    decompressedBytes: records.length,
  };
  if (rejection !== null || codec === batchCodec(batch)) return result;
  const section = convertRecords(records, codec, { level, bytesMax: bytesMax - batchHeaderBytes });
  if (section === null) return { ...result, converted: "too-large" };
  summary[BatchSummary.bytes] = batchHeaderBytes + section.length;
  const converted = replaceRecords(batch, section, codec, { checksum: nativeCrc32c });
  freeOutput(section, records);
  return { ...result, converted };
}

/** A null key, a null value and no headers, as varints. */
const emptyPayload = [1, 1, 0];

function lookUp(
  { batch, by, value, from }: LookupTask,
  records: Uint8Array,
): TaskResult<LookupTask> {
  const found = findRecord(batch, by, value, from, records);
  if (isRejected(found)) return "malformed";
  const decompressedBytes = records.length;
  const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
  while (found !== null && cursor.next()) {
    if (cursor.offset !== found.offset) continue;
    const body = [...records.subarray(cursor.bodyStart, cursor.payloadStart), ...emptyPayload];
    // The body is at most 19 bytes, so its length is a one-byte zigzag varint.
    const record = Uint8Array.of(body.length * 2, ...body);
    return { batch: uncompressedBatch(batch, record, 1), decompressedBytes };
  }
  return { batch: uncompressedBatch(batch, new Uint8Array(0), 0), decompressedBytes };
}

function readPage(task: PageTask, records: Uint8Array): TaskResult<PageTask> {
  const cut = cutPage(task, records);
  if (cut === "malformed") return cut;
  const { records: section, ...page } = cut;
  if (!task.compresses) return { ...page, batch: uncompressedBatch(cut.batch, section, cut.count) };
  const packed = convertRecords(section, Codec.zstd, { level: 9, bytesMax: batchBytesMax });
  if (packed === null) return "too-large";
  const options = { count: cut.count, checksum: nativeCrc32c };
  return { ...page, batch: replaceRecords(cut.batch, packed, Codec.zstd, options) };
}

/**
 * Like the task, without a copy. `batch` in the result has only a valid header, and `records` is usually
 * a view of the uncompressed `records` of the task's batch.
 */
export function cutPage(
  task: PageTask,
  records: Uint8Array,
): (Exclude<TaskResult<PageTask>, string> & { readonly records: Uint8Array }) | "malformed" {
  const cursor = new RecordCursor(task.batch, records);
  cursor.skipBelow(task.from);
  let start = cursor.end;
  let end = cursor.end;
  let count = 0;
  let headerCount = 0;
  let next = task.from;
  /** The page's records before the last record that was skipped, and their size. */
  const runs: Uint8Array[] = [];
  let runBytes = 0;
  while (count < task.countMax && runBytes + end - start < task.bytesMax && cursor.next()) {
    if (!cursor.hasSafeIntegers) return "malformed";
    if (cursor.offset < task.from || (task.key !== undefined && !cursor.isKey(task.key))) {
      if (end > start) runs.push(records.subarray(start, end));
      runBytes += end - start;
      start = cursor.end;
    } else if (count > 0 && cursor.end - end > decodedBytesMax) {
      // The caller may reject a page of a large record, and must not lose others with it.
      break;
    } else if (!task.keepsHeaders && headerCount + cursor.headerCount > decodedHeadersMax) {
      if (count > 0) break;
      const batch = packHeaders(task.batch, records, cursor, nativeCrc32c);
      return {
        batch,
        records: batch.subarray(batchHeaderBytes),
        count: 1,
        headerCount: jsonHeadersMax,
        next: cursor.end < records.length ? cursor.offset + 1 : null,
        decompressedBytes: records.length,
      };
    } else {
      headerCount += cursor.headerCount;
      count += 1;
      next = cursor.offset + 1;
    }
    end = cursor.end;
  }
  if (cursor.isMalformed) return "malformed";
  const last = records.subarray(start, end);
  return {
    batch: task.batch,
    records: runs.length === 0 ? last : Buffer.concat([...runs, last]),
    count,
    headerCount,
    next: end < records.length ? next : null,
    decompressedBytes: records.length,
  };
}

function uncompressedBatch(header: Uint8Array, records: Uint8Array, count: number): Uint8Array {
  return replaceRecords(header, records, Codec.none, { count, checksum: nativeCrc32c });
}
