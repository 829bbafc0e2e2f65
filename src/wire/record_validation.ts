// The per-record rules of a topic. The broker applies them to an uncompressed batch; for a compressed
// one, the thread that decompressed it does. Error codes and precedence follow Kafka's LogValidator.

import { f64At, viewOf } from "../base/arrays.ts";
import {
  Attribute,
  type BatchRejection,
  Codec,
  BatchSummary,
  BatchError,
} from "../contracts/log/batch_summary.ts";
import { ErrorCode } from "../base/error_code.ts";
import { recordErrorsMax } from "../limits/limits.ts";
import { batchCodec, RecordCursor, stampBatch } from "./batch.ts";

/** The topic configs that apply to individual records. */
export interface RecordRules {
  readonly compacts: boolean;
  readonly logAppendTime: boolean;
  readonly timestampBeforeMaxMs: number;
  readonly timestampAfterMaxMs: number;
  readonly maxDecompressedBytes: number;
  /** A record that is older is rejected. Absent for the batches of Kafka's clients. */
  readonly expiresAfterMs?: number;
}

interface RuledTopic {
  readonly configs: RecordRules;
  readonly deletes: boolean;
  readonly retentionMs: number;
}

/** In the leader epoch of a produced batch, which every broker overwrites, as it does a mirror's mark. */
const ownRulesEpoch = -0x5059_5252;

/** Makes the leader apply `ownRulesOf` to a finished batch. */
export function requestOwnRules(batch: Uint8Array): void {
  stampBatch(viewOf(batch), 0, 0, ownRulesEpoch);
}

/** Unlike Kafka, our own interfaces reject a record that retention would delete at its next check. */
export function ownRulesOf({ configs, deletes, retentionMs }: RuledTopic): RecordRules {
  if (!deletes || retentionMs < 0) return configs;
  return {
    compacts: configs.compacts,
    logAppendTime: configs.logAppendTime,
    timestampBeforeMaxMs: configs.timestampBeforeMaxMs,
    timestampAfterMaxMs: configs.timestampAfterMaxMs,
    maxDecompressedBytes: configs.maxDecompressedBytes,
    expiresAfterMs: retentionMs,
  };
}

/** The rules for the produced batch whose summary is at `at`. */
export function batchRulesOf(topic: RuledTopic, summaries: Float64Array, at: number): RecordRules {
  const isOwn = summaries[at + BatchSummary.partitionLeaderEpoch] === ownRulesEpoch;
  return isOwn ? ownRulesOf(topic) : topic.configs;
}

export const unsafeInt64Message = "timestamps and producer ids must be between -2^53 and 2^53";

/** The `BatchError` bits that matter to a topic. LogAppendTime replaces a timestamp of any size. */
export function errorsOf(summaries: Float64Array, at: number, rules: RecordRules): number {
  const errors = f64At(summaries, at + BatchSummary.errors);
  return rules.logAppendTime && Number.isSafeInteger(summaries[at + BatchSummary.producerId])
    ? errors & ~BatchError.unsafeInt64
    : errors;
}

/**
 * Returns null if every record is valid. The summary at `at` decides that for a typical batch, and the
 * records are read only to list the invalid ones (KIP-467). `now` is in Unix ms. A compressed batch
 * is rejected unless its decompressed `records` are given.
 */
export function validateRecords(
  batch: Uint8Array,
  summaries: Float64Array,
  at: number,
  rules: RecordRules,
  now: number,
  records?: Uint8Array,
): BatchRejection | null {
  const errors = errorsOf(summaries, at, rules);
  if ((errors & BatchError.records) !== 0) {
    const batchIndex = Math.max(0, f64At(summaries, at + BatchSummary.firstBadRecord));
    const message =
      "a record is malformed, or the record count or offset deltas do not match the batch header";
    return { code: ErrorCode.INVALID_RECORD, message, recordErrors: [{ batchIndex, message }] };
  }
  if ((f64At(summaries, at + BatchSummary.attributes) & Attribute.logAppendTime) !== 0) {
    const message = "a producer must not set the timestamp type to LogAppendTime";
    return { code: ErrorCode.INVALID_TIMESTAMP, message };
  }
  if ((errors & BatchError.unsafeInt64) !== 0)
    return { code: ErrorCode.INVALID_TIMESTAMP, message: unsafeInt64Message };
  const isCompressed = batchCodec(batch) !== Codec.none;
  if (isCompressed && records === undefined) {
    return { code: ErrorCode.INVALID_RECORD, message: "the records could not be decompressed" };
  }
  const recordBytesMax = isCompressed ? rules.maxDecompressedBytes : Number.POSITIVE_INFINITY;
  const isValid =
    (!rules.compacts || summaries[at + BatchSummary.firstWithoutKey] === -1) &&
    timestampErrorOf(f64At(summaries, at + BatchSummary.lowestTimestamp), rules, now) === null &&
    timestampErrorOf(f64At(summaries, at + BatchSummary.highestTimestamp), rules, now) === null &&
    (records === undefined || records.length <= recordBytesMax);
  if (isValid) return null;
  const errorsMax = recordErrorsMaxOf(batch);
  return listRecordErrors(new RecordCursor(batch, records), rules, now, recordBytesMax, errorsMax);
}

/** A small request must not cause a large response, however well its records compress. */
export function recordErrorsMaxOf(batch: Uint8Array): number {
  return Math.min(recordErrorsMax, Math.floor(batch.length / recordBytesMin));
}

/** The batches of a request share `recordErrorsMax`. Beyond it, each lists only its first error. */
export function limitRecordErrors(
  rejection: BatchRejection,
  request: { recordErrorCount: number },
): BatchRejection {
  const countMax = Math.max(1, recordErrorsMax - request.recordErrorCount);
  const recordErrors = rejection.recordErrors?.slice(0, countMax) ?? [];
  request.recordErrorCount += recordErrors.length;
  return { ...rejection, recordErrors };
}

export const recordBytesMin = 7;
const missingKey: BatchRejection = {
  code: ErrorCode.INVALID_RECORD,
  message: "a compacted topic requires a key in every record",
};
const outOfRange: BatchRejection = {
  code: ErrorCode.INVALID_TIMESTAMP,
  message:
    "the timestamp is outside message.timestamp.before.max.ms or message.timestamp.after.max.ms",
};
const expired: BatchRejection = {
  code: ErrorCode.INVALID_TIMESTAMP,
  message:
    "the record has already expired: its timestamp, in milliseconds since 1970, is older than the topic's retention.ms",
};

function timestampErrorOf(timestamp: number, rules: RecordRules, now: number) {
  if (timestamp === -1 || rules.logAppendTime) return null;
  const ageMs = Math.min(now - timestamp, Number.MAX_SAFE_INTEGER);
  if (ageMs > rules.timestampBeforeMaxMs || -ageMs > rules.timestampAfterMaxMs) return outOfRange;
  return ageMs > (rules.expiresAfterMs ?? Infinity) ? expired : null;
}

/** Returns null for a valid record. Equal errors are one object. */
export function recordErrorOf(
  hasKey: boolean,
  timestamp: number,
  rules: RecordRules,
  now: number,
): BatchRejection | null {
  return rules.compacts && !hasKey ? missingKey : timestampErrorOf(timestamp, rules, now);
}

function listRecordErrors(
  cursor: RecordCursor,
  rules: RecordRules,
  now: number,
  recordBytesMax: number,
  errorsMax: number,
): BatchRejection | null {
  const recordErrors: { batchIndex: number; message: string }[] = [];
  let rejection: BatchRejection | null = null;
  while (recordErrors.length < errorsMax && cursor.next()) {
    const batchIndex = cursor.index;
    if (cursor.end - cursor.bodyStart > recordBytesMax) {
      const message = `record ${batchIndex} is larger than max.decompressed.message.bytes (${recordBytesMax})`;
      return { code: ErrorCode.INVALID_RECORD, message };
    }
    const error = recordErrorOf(cursor.hasKey, cursor.createTime, rules, now);
    if (error === null) continue;
    recordErrors.push({ batchIndex, message: error.message });
    // The code of an invalid timestamp takes precedence.
    if (rejection === null || rejection === missingKey) rejection = error;
  }
  return rejection && { ...rejection, recordErrors };
}
