// The checks of a produced batch that do not depend on the partition's log, in Kafka's order
// (ProduceRequest, LogValidator).

import { f64At } from "../../../base/arrays.ts";
import {
  Attribute,
  Codec,
  BatchSummary,
  BatchError,
} from "../../../contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { batchRecordsMax } from "../../../limits/limits.ts";
import { describeBatchLimit } from "../../../contracts/operations/batch_limits.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { isMirroredBatch } from "../../../wire/mirrored_batches.ts";
import { placementOf, validateKeyPlacement } from "../../../wire/record_keys.ts";
import {
  batchRulesOf,
  errorsOf,
  limitRecordErrors,
  unsafeInt64Message,
  validateRecords,
} from "../../../wire/record_validation.ts";
import type { Broker } from "../broker.ts";
import { type PartitionResult, type PendingProduce, reject } from "./pending_produce.ts";
import { keyedProducerIdMin, reservedProducerIdMessage } from "../../../base/ids.ts";

/** The first version that allows zstd (KIP-110). */
const zstdSince = 7;
export const noRecordErrors: PartitionResult["recordErrors"] = [];

export function isTransactional(summaries: Float64Array, at: number): boolean {
  return (f64At(summaries, at + BatchSummary.attributes) & Attribute.transactional) !== 0;
}

/** Rejects and returns false, for use in the validators. */
export function fail(result: PartitionResult, code: number, message: string | null): false {
  reject(result, code, message);
  return false;
}

export function failTooLarge(
  { settings }: Broker,
  topic: Topic,
  result: PartitionResult,
  bytes: number,
): false {
  const limit = describeBatchLimit(settings, topic.maxMessageBytes, bytes);
  return fail(result, ErrorCode.MESSAGE_TOO_LARGE, `the record batch is larger than ${limit}`);
}

/** Request-level checks. On failure, sets the error in `result` and returns false. */
export function validateRequest(
  pending: PendingProduce,
  topic: Topic,
  replicationFactor: number,
  result: PartitionResult,
  records: Uint8Array | null,
  summaries: Float64Array,
  at: number,
): boolean {
  const { request, version } = pending;
  if (records === null || records.byteLength === 0) {
    return fail(
      result,
      ErrorCode.INVALID_RECORD,
      "a produce request needs exactly one record batch per partition",
    );
  }
  const errors = f64At(summaries, at + BatchSummary.errors);
  const attributes = f64At(summaries, at + BatchSummary.attributes);
  if ((errors & BatchError.magic) !== 0) {
    return fail(result, ErrorCode.INVALID_RECORD, "only record batches of magic 2 are accepted");
  }
  if ((attributes & Attribute.codecMask) === Codec.zstd && version < zstdSince) {
    return fail(result, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, "zstd needs Produce v7 or newer");
  }
  if ((errors & BatchError.severalBatches) !== 0) {
    return fail(
      result,
      ErrorCode.INVALID_RECORD,
      "a produce request needs exactly one record batch per partition",
    );
  }
  if (isTransactional(summaries, at) && request.transactionalId === null) {
    return fail(
      result,
      ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
      "a transactional batch needs a transactional.id",
    );
  }
  if (request.acks !== -1 && request.acks !== 0 && request.acks !== 1) {
    return fail(result, ErrorCode.INVALID_REQUIRED_ACKS, null);
  }
  if (topic.internal) {
    return fail(result, ErrorCode.INVALID_TOPIC_EXCEPTION, "cannot produce to an internal topic");
  }
  if (request.acks === -1 && topic.minInsyncReplicas(replicationFactor) > replicationFactor) {
    return fail(
      result,
      ErrorCode.NOT_ENOUGH_REPLICAS,
      "min.insync.replicas exceeds the replication factor",
    );
  }
  return true;
}

export const notMirroredMessage = "the topic is not mirrored, or was promoted";

/**
 * The topic can change while a validated batch waits for a worker, the partition or a coordinator.
 * This repeats the checks that must hold at the append. The others may use the earlier configs,
 * because a log can hold batches from before a change anyway.
 */
export function revalidateBatch(
  topic: Topic,
  result: PartitionResult,
  summaries: Float64Array,
  at: number,
): boolean {
  if (!topic.isMirrored && isMirroredBatch(summaries, at))
    return fail(result, ErrorCode.POLICY_VIOLATION, notMirroredMessage);
  return (
    (errorsOf(summaries, at, topic.configs) & BatchError.unsafeInt64) === 0 ||
    fail(result, ErrorCode.INVALID_TIMESTAMP, unsafeInt64Message)
  );
}

/** Checks the batch's format, and the batch against the topic's configs. */
export function validateBatch(
  broker: Broker,
  pending: PendingProduce,
  topic: Topic,
  result: PartitionResult,
  batch: Uint8Array,
  summaries: Float64Array,
  at: number,
): boolean {
  const errors = f64At(summaries, at + BatchSummary.errors);
  const bytes = f64At(summaries, at + BatchSummary.bytes);
  const attributes = f64At(summaries, at + BatchSummary.attributes);
  const count = f64At(summaries, at + BatchSummary.recordsCount);
  const invalid = ErrorCode.INVALID_RECORD;
  if ((errors & BatchError.size) !== 0) {
    return fail(result, ErrorCode.CORRUPT_MESSAGE, "the record batch has an invalid length");
  }
  if (f64At(summaries, at + BatchSummary.baseOffset) !== 0) {
    return fail(result, invalid, "the base offset of a produced batch must be 0");
  }
  if (bytes > topic.maxMessageBytes) return failTooLarge(broker, topic, result, bytes);
  if ((errors & BatchError.crc) !== 0) {
    return fail(result, ErrorCode.CORRUPT_MESSAGE, "the record batch failed its CRC-32C check");
  }
  if ((attributes & Attribute.codecMask) > Codec.zstd) {
    return fail(result, invalid, "unknown compression codec");
  }
  if (count <= 0 || f64At(summaries, at + BatchSummary.lastOffsetDelta) !== count - 1) {
    return fail(result, invalid, "record count and last offset delta disagree");
  }
  if (count > batchRecordsMax) {
    const message = `the batch has more than ${batchRecordsMax} records; send smaller batches`;
    return fail(result, invalid, message);
  }
  if ((attributes & Attribute.control) !== 0) {
    return fail(result, invalid, "clients may not write control batches");
  }
  if (
    f64At(summaries, at + BatchSummary.producerId) >= 0 &&
    f64At(summaries, at + BatchSummary.baseSequence) < 0
  ) {
    return fail(result, invalid, "a batch with a producer id needs a base sequence");
  }
  const isKeyed = f64At(summaries, at + BatchSummary.producerId) >= keyedProducerIdMin;
  if (isKeyed && !pending.allowsKeyedProducers)
    return fail(result, invalid, reservedProducerIdMessage);
  const outcome = pending.validationResults?.get(at);
  const rejection =
    outcome === undefined
      ? (validateRecords(batch, summaries, at, batchRulesOf(topic, summaries, at), broker.wall) ??
        validateKeyPlacement(placementOf(topic, result.index, summaries, at), batch))
      : outcome;
  if (rejection !== null) {
    if (rejection.isMisplaced === true)
      broker.partitions.keyPlacement.onRejected(topic, pending.call);
    result.recordErrors = limitRecordErrors(rejection, pending).recordErrors ?? noRecordErrors;
    return fail(result, rejection.code, rejection.message);
  }
  if (bytes > topic.segmentBytes) {
    return fail(
      result,
      ErrorCode.RECORD_LIST_TOO_LARGE,
      "the record batch is larger than segment.bytes",
    );
  }
  return true;
}
