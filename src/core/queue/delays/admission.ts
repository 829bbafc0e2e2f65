// The checks of a batch that a client sends to a delay topic. A record must be rejected now if its target
// would reject it, because its sender is long gone when it is due.

import { viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Effects } from "../../../contracts/host/node_contract.ts";
import { Attribute, type BatchRejection, Codec } from "../../../contracts/log/batch_summary.ts";
import {
  DelayHeader,
  deliverAtMax,
  deliverAtMin,
  type ScheduleRule,
  validateDelayId,
} from "../../../contracts/log/delays.ts";
import {
  batchAttributes,
  batchBaseSequence,
  batchCodec,
  batchHeaderBytes,
  batchProducerEpoch,
  batchProducerId,
  RecordCursor,
} from "../../../wire/batch.ts";
import { type Unwrapped, unwrap, armedHeaders } from "../../../wire/delayed_records.ts";
import { partitionOfKey } from "../../../wire/murmur2.ts";
import { buildBatch, readRecords, recordAt } from "../../../wire/records.ts";
import { isRejected } from "../../../wire/rejection.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { DelayState } from "./delay_state.ts";
import { isSameRule, nextTimeOf } from "./schedules.ts";
import { stepBytesOf } from "./step.ts";

interface Admitted {
  /** The client's batch, or a copy in which each schedule has its due time. */
  readonly batch: Uint8Array;
  /** The size of its records other than tombstones. */
  readonly addedBytes: number;
}

export interface AdmissionScope {
  readonly effects: Effects;
  readonly state: DelayState;
  readonly target: Topic;
  /** The lower max.message.bytes of the two topics. */
  readonly batchBytesMax: number;
  /** Unix ms: the two ends of the cluster's time. A delay starts at `stamp`. */
  readonly time: number;
  readonly stamp: number;
}

function rejection(code: number, message: string, batchIndex: number): BatchRejection {
  return { code, message, recordErrors: [{ batchIndex, message }] };
}

/** `batch` has passed the checks of an ordinary topic. */
export function admitBatch(scope: AdmissionScope, batch: Uint8Array): Admitted | BatchRejection {
  if (batchCodec(batch) !== Codec.none)
    return rejection(
      ErrorCode.INVALID_RECORD,
      "a delay topic needs compression.type=uncompressed",
      0,
    );
  const records = batch.subarray(batchHeaderBytes);
  /** By the index of the record. */
  const scheduleTimes = new Map<number, number>();
  let addedBytes = 0;
  for (const cursor = new RecordCursor(batch, records); cursor.next();) {
    const { index } = cursor;
    const id = records.subarray(cursor.keyStart, cursor.keyEnd);
    const record = unwrap(recordAt(cursor, records));
    const error = validateDelayId(id) ?? validateRecord(scope.target, record, cursor.hasValue);
    if (error !== null) return rejection(ErrorCode.INVALID_RECORD, error, index);
    if (!cursor.hasValue) continue;
    const size = cursor.end - cursor.payloadStart;
    addedBytes += size;
    const { schedule } = record;
    if (stepBytesOf(size, id.length, schedule !== null) > scope.batchBytesMax) {
      const part = schedule === null ? "a delayed record" : "twice the record of a schedule";
      const message = `${part} must be about 500 bytes smaller than max.message.bytes (${scope.batchBytesMax})`;
      return rejection(ErrorCode.MESSAGE_TOO_LARGE, message, index);
    }
    const time = schedule === null ? null : firstTimeOf(scope, id, schedule, record);
    if (typeof time === "string") return rejection(ErrorCode.INVALID_RECORD, time, index);
    if (time !== null) scheduleTimes.set(index, time);
  }
  if (scheduleTimes.size === 0) return { batch, addedBytes };
  const timed = withTimes(batch, scheduleTimes);
  if (timed.length <= scope.batchBytesMax) return { batch: timed, addedBytes };
  const message =
    "with their due times, the schedules exceed max.message.bytes; send smaller batches";
  return { code: ErrorCode.MESSAGE_TOO_LARGE, message };
}

function validateRecord(target: Topic, record: Unwrapped, hasValue: boolean): string | null {
  const { key, partition, deliverAt, schedule } = record;
  if (!hasValue)
    return deliverAt === null && schedule === null
      ? null
      : "a delayed record needs a value, because a null value cancels its ID";
  if (deliverAt === null ? schedule === null : !(deliverAt <= deliverAtMax))
    return `the header ${DelayHeader.deliverAt} must have the due time as decimal text, in milliseconds since 1970`;
  if (deliverAt !== null && deliverAt < deliverAtMin)
    return `the header ${DelayHeader.deliverAt} must be in milliseconds since 1970, not in seconds`;
  if (key === null && target.compacts)
    return `topic ${target.name} is compacted, so a record needs a key, in the header ${DelayHeader.key}`;
  if (partition === null) return null;
  const count = target.slots.length;
  if (!(partition < count)) return `topic ${target.name} has partitions 0 to ${count - 1}`;
  if (key !== null && target.isKeyed && partition !== partitionOfKey(key, count))
    return `topic ${target.name} keeps this key in partition ${partitionOfKey(key, count)}; leave out the partition`;
  return null;
}

/**
 * Declaring a schedule again keeps its due time. Otherwise a service that declares it at every start
 * would postpone an interval, and skip a time that is due but not delivered yet.
 */
function firstTimeOf(
  { effects, state, time }: AdmissionScope,
  id: Uint8Array,
  rule: ScheduleRule,
  { deliverAt, isArmed }: Unwrapped,
): number | string {
  const existing = state.schedules.get(state.ids.select(id));
  if (existing !== undefined && !isArmed && isSameRule(existing.rule, rule)) return existing.due;
  const isPast = deliverAt !== null && deliverAt <= time;
  const next = nextTimeOf(effects, rule, isPast ? deliverAt : time, time);
  return typeof next === "string" ? next : (deliverAt ?? next);
}

function withTimes(batch: Uint8Array, times: ReadonlyMap<number, number>): Uint8Array {
  const view = viewOf(batch);
  const decoded = readRecords(batch, batch.subarray(batchHeaderBytes));
  const records = (isRejected(decoded) ? [] : decoded).map((record, index) => {
    const time = times.get(index);
    const timestamp = Math.max(-1, record.timestamp);
    const headers = time === undefined ? record.headers : armedHeaders(record.headers, time);
    return { ...record, timestamp, headers };
  });
  return buildBatch(records, {
    producerId: batchProducerId(view, 0),
    producerEpoch: batchProducerEpoch(view, 0),
    baseSequence: batchBaseSequence(view, 0),
    attributes: batchAttributes(view, 0) & Attribute.transactional,
  });
}
