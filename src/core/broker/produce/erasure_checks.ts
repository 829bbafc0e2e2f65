// What Produce adds for a batch of erasure markers (ADR 415): its checks, and its line in the audit log.

import { f64At } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Action } from "../../../contracts/access/acls.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { Attribute, BatchSummary } from "../../../contracts/log/batch_summary.ts";
import { describeUnerasable } from "../../../contracts/operations/keys.ts";
import { validateErasureBatch } from "../../../wire/erasure_markers.ts";
import { isMirroredBatch } from "../../../wire/mirrored_batches.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Broker } from "../broker.ts";
import { fail } from "./batch_checks.ts";
import type { PartitionResult } from "./pending_produce.ts";

export function hasErasureBit(summaries: Float64Array, at: number): boolean {
  return (f64At(summaries, at + BatchSummary.attributes) & Attribute.erases) !== 0;
}

/** For a batch with the bit that has passed the other checks. A mirror has shown ClusterAction instead of Delete. */
export function validateErasure(
  { access }: Broker,
  call: Call,
  topic: Topic,
  result: PartitionResult,
  batch: Uint8Array,
  summaries: Float64Array,
  at: number,
): boolean {
  const action: Action = ["Delete", "Topic", topic.name];
  if (!isMirroredBatch(summaries, at) && !access.isAllowed(call, action)) {
    const denial = access.deny(call, action);
    return fail(result, denial.code, denial.message);
  }
  if (!topic.configs.isErasable)
    return fail(result, ErrorCode.POLICY_VIOLATION, describeUnerasable(topic.name));
  const invalid = validateErasureBatch(batch, f64At(summaries, at + BatchSummary.attributes));
  if (invalid !== null) return fail(result, ErrorCode.INVALID_RECORD, invalid);
  const backlog = access.checkAuditBacklog(call);
  return backlog === null || fail(result, backlog.code, backlog.message);
}

/** Call at the append, because the markers may commit even if the request fails. The offsets stand for the keys. */
export function auditErasure(
  { effects }: Broker,
  call: Call,
  topic: Topic,
  { index, baseOffset }: PartitionResult,
  keyCount: number,
): void {
  const change = { topic: topic.name, partition: index, offset: baseOffset, keyCount };
  effects.recordAudit("admin-change", call, {
    api: "EraseKeys",
    result: "OK",
    request: JSON.stringify([change]),
  });
}
