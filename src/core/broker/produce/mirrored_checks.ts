// The checks of a batch from `pyralog mirror`, and of any other batch for a mirrored topic (ADR 89).
// The source has already applied its topic configs, so the records are trusted like those from a
// leader: they are not validated, and may have sparse offsets or an append time.

import { f64At } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { batchRecordsMax, mirroredEndMax } from "../../../limits/limits.ts";
import { type Action, clusterResource } from "../../../contracts/access/acls.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  Attribute,
  BatchError,
  BatchSummary,
  Codec,
} from "../../../contracts/log/batch_summary.ts";
import { markerBatchBytes } from "../../../wire/markers.ts";
import { isMirroredBatch } from "../../../wire/mirrored_batches.ts";
import { errorsOf } from "../../../wire/record_validation.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Broker } from "../broker.ts";
import { fail, failTooLarge, notMirroredMessage } from "./batch_checks.ts";
import type { PartitionResult, PendingProduce } from "./pending_produce.ts";

/** The records are not validated, so permissions on the topic are not enough. */
function checkMirrorAccess(access: Broker["access"], call: Call) {
  const replicate: Action = ["ClusterAction", "Cluster", clusterResource];
  return access.isAllowed(call, replicate) ? null : access.deny(call, replicate);
}

export function validateMirroredBatch(
  broker: Broker,
  { call, validationResults }: PendingProduce,
  topic: Topic,
  result: PartitionResult,
  summaries: Float64Array,
  at: number,
): boolean {
  const field = (index: number): number => f64At(summaries, at + index);
  if (!isMirroredBatch(summaries, at)) {
    const message = `the topic is a read-only mirror; produce to its source, or run "pyralog mirror promote"`;
    return fail(result, ErrorCode.POLICY_VIOLATION, message);
  }
  if (!topic.isMirrored) return fail(result, ErrorCode.POLICY_VIOLATION, notMirroredMessage);
  const denial = checkMirrorAccess(broker.access, call);
  if (denial !== null) return fail(result, denial.code, denial.message);
  const rejection = validationResults?.get(at);
  if (rejection) return fail(result, rejection.code, rejection.message);
  if (field(BatchSummary.bytes) > topic.maxMessageBytes)
    return failTooLarge(broker, topic, result, field(BatchSummary.bytes));
  if ((field(BatchSummary.errors) & BatchError.crc) !== 0)
    return fail(result, ErrorCode.CORRUPT_MESSAGE, "the record batch failed its CRC-32C check");
  const attributes = field(BatchSummary.attributes);
  const count = field(BatchSummary.recordsCount);
  const offsets = field(BatchSummary.lastOffsetDelta) + 1;
  if (field(BatchSummary.baseOffset) + offsets > mirroredEndMax)
    return fail(result, ErrorCode.INVALID_RECORD, "offsets from 2^52 on cannot be mirrored");
  const isMarker =
    attributes === Attribute.control &&
    field(BatchSummary.bytes) === markerBatchBytes &&
    offsets === 1;
  const isValid =
    (errorsOf(summaries, at, topic.configs) & ~BatchError.records) === 0 &&
    Number.isSafeInteger(field(BatchSummary.maxTimestamp)) &&
    (attributes & Attribute.codecMask) <= Codec.zstd &&
    (isMarker || (attributes & (Attribute.transactional | Attribute.control)) === 0) &&
    field(BatchSummary.producerId) === -1 &&
    field(BatchSummary.baseOffset) >= 0 &&
    count >= 0 &&
    count <= batchRecordsMax &&
    Math.max(1, count) <= offsets &&
    offsets < 2 ** 31;
  return (
    isValid || fail(result, ErrorCode.INVALID_RECORD, "the mirrored batch has an invalid header")
  );
}
