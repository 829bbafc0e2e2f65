// The checks of a batch that a client sends to a delay topic. A record must be rejected now if its target
// would reject it, because its sender is long gone when it is due.

import { noBytes, viewOf } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { Effects } from "../../contracts/host/node_contract.ts";
import { Attribute, type BatchRejection, Codec } from "../../contracts/log/batch_summary.ts";
import {
  type Arming,
  DelayHeader,
  deliverAtMax,
  deliverAtMin,
  describeOversized,
  stepBytesOf,
  validateDelayId,
} from "../../contracts/log/delays.ts";
import {
  batchAttributes,
  batchBaseSequence,
  batchCodec,
  batchHeaderBytes,
  batchProducerEpoch,
  batchProducerId,
  RecordCursor,
} from "../../wire/batch.ts";
import { armedHeaders, textOf, type Unwrapped, unwrap } from "../../wire/delayed_records.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import {
  BatchBuilder,
  type NewRecord,
  type RecordHeader,
  readPayload,
  recordAt,
} from "../../wire/records.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { DelayState } from "./delay_state.ts";
import { type Kept, fillerOf, yieldsToWaiting } from "./kept_records.ts";
import { idText } from "./open_transactions.ts";
import { type DeclarationScope, declare, type Schedule } from "./schedules.ts";

interface Admitted {
  /** The client's batch, or a copy in which each record has its due time. */
  readonly batch: Uint8Array;
  /** The size of its records other than tombstones. */
  readonly addedBytes: number;
}

export interface AdmissionScope extends DeclarationScope {
  readonly effects: Effects;
  readonly state: DelayState;
  readonly target: Topic;
  /** The lower max.message.bytes of the two topics. */
  readonly batchBytesMax: number;
  /**
   * The due times may take a batch beyond `batchBytesMax`, up to this size. A producer cannot leave room
   * for them, and librdkafka does not split a rejected batch.
   */
  readonly storableBytes: number;
  /** Why `stamp` may be far ahead of the true time, or null. */
  readonly clockProblem: string | null;
  /** Whether `pyralog-if-exists` applies between two waiting records. It needs feature level 11. */
  readonly keepsWaiting: boolean;
  /** The header that each single record gets, if the target has a tracked queue. */
  readonly place: RecordHeader | null;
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
  const schedules = new BatchSchedules(scope.state);
  const waiting = new BatchWaiting(scope.state, batch);
  const stored: NewRecord[] = [];
  let isChanged = false;
  let addedBytes = 0;
  for (const cursor = new RecordCursor(batch, records); cursor.next();) {
    const { index, hasValue } = cursor;
    const id = records.subarray(cursor.keyStart, cursor.keyEnd);
    const sent = recordAt(cursor, records);
    const record = unwrap(sent);
    const error = validateDelayId(id) ?? validateRecord(scope.target, record, hasValue);
    if (error !== null) return rejection(ErrorCode.INVALID_RECORD, error, index);
    stored.push(sent);
    if (!hasValue) {
      if (schedules.get(id) !== null) schedules.set(id, null);
      continue;
    }
    const size = cursor.end - cursor.payloadStart;
    const { schedule } = record;
    if (stepBytesOf(size, id.length, schedule !== null) > scope.batchBytesMax) {
      const message = describeOversized(schedule !== null, scope.batchBytesMax);
      return rejection(ErrorCode.MESSAGE_TOO_LARGE, message, index);
    }
    // A schedule is corrected once the clocks agree, but a single record would stay late.
    if (scope.clockProblem !== null && record.delayMs !== null && schedule === null) {
      const message = `a delay cannot start while ${scope.clockProblem}; correct the clock, or start the machines that are down`;
      return { code: ErrorCode.NOT_ENOUGH_REPLICAS, message };
    }
    const timing = timingOf(scope, schedules, id, record);
    if (typeof timing === "string") return rejection(ErrorCode.INVALID_RECORD, timing, index);
    const yields = scope.keepsWaiting && schedule === null && yieldsToWaiting(record.headers);
    const kept = yields ? waiting.find(id, stored) : null;
    const place = schedule === null ? scope.place : null;
    stored[index] = kept === null ? withHeaders(sent, timing, place) : fillerOf(kept);
    if (kept === null) addedBytes += size;
    isChanged ||= stored[index] !== sent;
  }
  if (!isChanged) return { batch, addedBytes };
  const timed = rebuild(scope, batch, stored);
  if (timed.length <= scope.storableBytes) return { batch: timed, addedBytes };
  const message = `with their due times, the records exceed ${scope.storableBytes} bytes, the most that the node stores; send smaller batches`;
  return { code: ErrorCode.MESSAGE_TOO_LARGE, message };
}

type Timed = { readonly due: number; readonly arming: Arming | null };

/** Returns `sent` if it needs no change. A sender's own place could be that of another record. */
function withHeaders(
  sent: Required<NewRecord>,
  timing: Timed | null,
  place: RecordHeader | null,
): NewRecord {
  const isPlace = ({ key }: RecordHeader): boolean => key === DelayHeader.after;
  const own = sent.headers.some(isPlace) ? sent.headers.filter((h) => !isPlace(h)) : sent.headers;
  const timed = timing === null ? own : armedHeaders(own, timing.due, timing.arming);
  const headers = place === null ? timed : [...timed, place];
  return headers === sent.headers ? sent : { ...sent, headers };
}

/** The waiting records as they are after the earlier records of a batch, and of its transaction. */
class BatchWaiting {
  readonly #state: DelayState;
  readonly #producerId: number;
  /** By `idText`, the last of the batch's first `#indexedCount` records. */
  readonly #earlier = new Map<string, NewRecord>();
  #indexedCount = 0;

  constructor(state: DelayState, batch: Uint8Array) {
    this.#state = state;
    this.#producerId = batchProducerId(viewOf(batch), 0);
  }

  /** `stored` ends with the record that has this ID. */
  find(id: Uint8Array, stored: readonly NewRecord[]): Kept | null {
    const { ids, window, transactions } = this.#state;
    for (const record of stored.slice(this.#indexedCount, -1))
      this.#earlier.set(idText(record.key ?? noBytes), record);
    this.#indexedCount = stored.length - 1;
    const text = idText(id);
    const own = this.#earlier.get(text) ?? transactions.lastOf(this.#producerId, text);
    if (own !== undefined) return own.value === null ? null : { due: dueOf(own) };
    const offset = ids.select(id);
    if (offset < 0) return null;
    const payload = window.payloadAt(offset);
    return payload === undefined ? { offset } : { due: dueOf(readPayload(payload)) };
  }
}

function dueOf(record: Pick<NewRecord, "headers">): number {
  return unwrap(record).deliverAt ?? -1;
}

type Declared = Omit<Schedule, "id">;

/** The schedules as they are after the earlier records of a batch. */
class BatchSchedules {
  readonly #state: DelayState;
  readonly #changes = new Map<string, Declared | null>();

  constructor(state: DelayState) {
    this.#state = state;
  }

  get(id: Uint8Array): Declared | null {
    const changed = this.#changes.size === 0 ? undefined : this.#changes.get(idText(id));
    return changed === undefined ? storedScheduleOf(this.#state, id) : changed;
  }

  set(id: Uint8Array, schedule: Declared | null): void {
    this.#changes.set(idText(id), schedule);
  }
}

function storedScheduleOf({ schedules, ids }: DelayState, id: Uint8Array): Schedule | null {
  return schedules.size === 0 ? null : (schedules.get(ids.select(id)) ?? null);
}

/** Returns the times to store with a valid record, null if it has them already, or why it is rejected. */
function timingOf(
  scope: AdmissionScope,
  schedules: BatchSchedules,
  id: Uint8Array,
  record: Unwrapped,
): Timed | null | string {
  const { schedule: rule, delayMs } = record;
  const existing = schedules.get(id);
  if (delayMs !== null && scope.stamp + delayMs > deliverAtMax)
    return "the due time is after the year 9999";
  if (rule === null && existing !== null)
    return `the ID "${textOf(id)}" belongs to a schedule, which a single record cannot replace; use another ID, or cancel the schedule first`;
  if (rule === null) return delayMs === null ? null : { due: scope.stamp + delayMs, arming: null };
  const declared = declare(scope, rule, record, existing);
  if (typeof declared !== "string") schedules.set(id, declared);
  return declared;
}

function validateRecord(target: Topic, record: Unwrapped, hasValue: boolean): string | null {
  const { key, partition, deliverAt, delayMs, startAt, schedule } = record;
  const isTimed = (deliverAt ?? delayMs ?? schedule) !== null;
  if (!hasValue)
    return isTimed ? "a delayed record needs a value, because a null value cancels its ID" : null;
  if (!isTimed)
    return `a delayed record needs the header ${DelayHeader.deliverAt} or ${DelayHeader.delayMs}`;
  if (Number.isNaN(delayMs))
    return `the header ${DelayHeader.delayMs} must have a number of milliseconds as decimal text`;
  if (startAt !== null && (schedule === null || delayMs !== null))
    return `the header ${DelayHeader.startAt} applies only to a schedule without ${DelayHeader.delayMs}`;
  // The sender's clock does not matter to a delay, however wrong it is.
  const timeError =
    validateTime(DelayHeader.startAt, startAt) ??
    validateTime(DelayHeader.deliverAt, delayMs === null ? deliverAt : null);
  if (timeError !== null) return timeError;
  if (key === null && target.compacts)
    return `topic ${target.name} is compacted, so a record needs a key, in the header ${DelayHeader.key}`;
  if (partition === null) return null;
  const count = target.slots.length;
  if (!(partition < count)) return `topic ${target.name} has partitions 0 to ${count - 1}`;
  if (key !== null && target.isKeyed && partition !== partitionOfKey(key, count))
    return `topic ${target.name} keeps this key in partition ${partitionOfKey(key, count)}; leave out the partition`;
  return null;
}

function validateTime(header: string, time: number | null): string | null {
  if (time === null || (time >= deliverAtMin && time <= deliverAtMax)) return null;
  return time < deliverAtMin
    ? `the header ${header} must be in milliseconds since 1970, not in seconds`
    : `the header ${header} must have a time as decimal text, in milliseconds since 1970`;
}

function rebuild(
  { effects, stamp }: AdmissionScope,
  batch: Uint8Array,
  records: readonly NewRecord[],
): Uint8Array {
  const view = viewOf(batch);
  const builder = new BatchBuilder();
  for (const { key, value, headers = [] } of records)
    builder.add({ key, value, headers, timestamp: stamp });
  const options = {
    producerId: batchProducerId(view, 0),
    producerEpoch: batchProducerEpoch(view, 0),
    baseSequence: batchBaseSequence(view, 0),
    attributes: batchAttributes(view, 0) & Attribute.transactional,
  };
  return builder.finish(options, effects.crc32c.bind(effects));
}

/** For each record of a stored batch, the due time of its ID's schedule, or -1. Null if none has one. */
export function scheduleTimesOf(state: DelayState, batch: Uint8Array): number[] | null {
  if (state.schedules.size === 0 || batchCodec(batch) !== Codec.none) return null;
  const records = batch.subarray(batchHeaderBytes);
  const times: number[] = [];
  for (const cursor = new RecordCursor(batch, records); cursor.next();)
    times.push(
      storedScheduleOf(state, records.subarray(cursor.keyStart, cursor.keyEnd))?.due ?? -1,
    );
  return times.some((time) => time >= 0) ? times : null;
}
