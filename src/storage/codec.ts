// The stateless functions of the native library: batch checks, CRC-32C, JSON, LZ4 and Snappy. Any
// thread may call them once it has loaded the library.

import { assert } from "../base/assert.ts";
import { summaryStride } from "../contracts/log/batch_summary.ts";
import { layouts, Status } from "./abi.gen.ts";
import { library } from "./library.ts";
import { jsonDepthMax } from "../limits/limits.ts";

const byteCount = new Uint32Array(new ArrayBuffer(layouts.ByteCount.size));

/** Writes the summary of `batch`, which may be any bytes, to `summaries` starting at `at`. */
export function summarizeBatch(batch: Uint8Array, summaries: Float64Array, at: number): void {
  const status = library().pyralog_batch_check(
    batch,
    batch,
    summaries,
    summaries,
    at / summaryStride,
  );
  assert(status === Status.ok, "the summary fits in its array");
}

/** Completes the error-free `summary` of a compressed batch from its decompressed records. */
export function summarizeRecords(
  batch: Uint8Array,
  records: Uint8Array,
  summary: Float64Array,
): void {
  const status = library().pyralog_records_check(batch, batch, records, records, summary, summary);
  assert(status === Status.ok, "the batch has a header and a summary");
}

/** CRC-32C of `bytes[start..end)`, as an unsigned number. */
export function nativeCrc32c(bytes: Uint8Array, start: number, end: number): number {
  return library().pyralog_crc32c(0, bytes, bytes, start, end) >>> 0;
}

/**
 * Returns twice the position after the JSON value that follows `start`, plus one if the value has escapes.
 * Returns -1 if it is malformed or too deep.
 */
export function scanJson(bytes: Uint8Array, start: number, depthMax: number): number {
  return library().pyralog_json_skip(bytes, bytes, start, depthMax);
}

/**
 * - `embed` copies one JSON value in UTF-8, with spaces for its line breaks.
 * - `text` decodes the content of a JSON string, which must have no lone surrogate.
 * - `base64` then decodes that as base64, and `paddedBase64` also requires the padding.
 */
export const JsonConversion = { embed: 0, text: 1, base64: 2, paddedBase64: 3 } as const;

/**
 * Converts `source[start..end)` into `target`, which must have as many bytes from `at` on. Returns the
 * size of the result, or -1 for invalid input.
 */
export function convertJson(
  conversion: number,
  source: Uint8Array,
  start: number,
  end: number,
  target: Uint8Array,
  at: number,
): number {
  assert(at + end - start <= target.length, "the target has room");
  return library().pyralog_json_convert(
    conversion,
    jsonDepthMax,
    source,
    source,
    start,
    end,
    target,
    target,
    at,
  );
}

/**
 * Encodes the first `count` picked records of a table (zig/codec/record_table.zig) at `at`, where `target`
 * must have room for them. Returns the position after them.
 */
export function writeRecordTable(
  { source, side, rows }: { source: Uint8Array; side: Uint8Array; rows: Int32Array },
  picks: Float64Array,
  count: number,
  firstOffsetDelta: number,
  target: Uint8Array,
  at: number,
): number {
  const end = library().pyralog_record_table_write(
    source,
    source,
    side,
    side,
    rows,
    rows,
    picks,
    picks,
    count,
    firstOffsetDelta,
    target,
    target,
    at,
  );
  assert(end >= 0, "the records are in their buffers, and fit in the target");
  return end;
}

/** Decompresses LZ4 or Snappy and returns the filled prefix of `target`. */
export function nativeDecompress(
  codec: number,
  source: Uint8Array,
  target: Uint8Array,
): Uint8Array | "malformed" | "too-large" {
  const status = library().pyralog_decompress(codec, source, source, target, target, byteCount);
  if (status === Status.ok) return target.subarray(0, byteCount[0]);
  return status === Status.too_small ? "too-large" : "malformed";
}

/** Compresses with LZ4 (`level` 1 to 17) or Snappy (which has no levels). */
export function nativeCompress(codec: number, level: number, source: Uint8Array): Uint8Array {
  // Snappy's worst case, which exceeds LZ4's.
  const target = new Uint8Array(32 + Math.ceil((source.length * 7) / 6));
  const status = library().pyralog_compress(
    codec,
    level,
    source,
    source,
    target,
    target,
    byteCount,
  );
  assert(status === Status.ok, "the target holds the worst case");
  return target.subarray(0, byteCount[0]);
}
