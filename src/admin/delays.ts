// Delayed records and schedules. Sending one is an ordinary write to the topic's delay topic. The other
// operations go to that topic's leader, or to any node if the delay topic does not exist.

import { randomBytes, randomUUID } from "node:crypto";
import { topicId } from "../base/ids.ts";
import {
  DelayHeader,
  deliverAtMax,
  deliverAtMin,
  everyMsMin,
  type ScheduleRule,
  validateDelayId,
  delayIdBytesMax,
} from "../contracts/log/delays.ts";
import { textHeader, textOf, unwrap } from "../wire/delayed_records.ts";
import { type NewRecord, type RecordHeader, readPayload } from "../wire/records.ts";
import { checkResult, type Endpoint } from "./endpoint.ts";

export type { ScheduleRule };

export interface DelayOptions {
  /** Replaces the waiting record or schedule with this ID. A delayed record gets a UUID by default. */
  readonly id?: string | undefined;
  /** It counts from when the leader stores the record, by the cluster's time. */
  readonly delayMs?: number | undefined;
  /** Unix ms. A schedule is not due before this time or `delayMs`, and starts over if this time changes. */
  readonly deliverAt?: number | undefined;
  readonly everyMs?: number | undefined;
  readonly cron?: string | undefined;
  /** Of `cron`. Default UTC. */
  readonly timeZone?: string | undefined;
  /** Of the target. */
  readonly partition?: number | undefined;
}

export interface DelayedRecord {
  readonly id: string;
  /** To append to the delay topic. */
  readonly record: Required<NewRecord>;
}

/** What the leader of a delay topic reports about a record that it has stored. */
interface StoredTimes {
  /** Its append time. */
  readonly timestamp: number;
  /** The due time of a schedule, or of the record that `ifExists` has left waiting. */
  readonly scheduleTime?: number | undefined;
}

/** A record that has not been appended to its topic yet. */
export interface WaitingRecord {
  readonly id: string;
  /** Unix ms. */
  readonly deliverAt: number;
  readonly key: Uint8Array | null;
  readonly value: Uint8Array | null;
  readonly headers: readonly RecordHeader[];
  /** Null unless the sender has chosen one. */
  readonly partition: number | null;
  readonly schedule: ScheduleRule | null;
}

export interface Schedule extends ScheduleRule {
  readonly id: string;
  /** Its next time, in Unix ms. */
  readonly deliverAt: number;
}

export interface DelayCounts {
  /** The waiting records. A schedule counts as one. */
  readonly count: number;
  /** Their size, to within 3%. */
  readonly bytes: number;
  /** The topic's config `pyralog.delay.max.bytes`. */
  readonly bytesMax: number;
  readonly scheduleCount: number;
  /** Unix ms, or null if no record is waiting. */
  readonly nextDeliverAt: number | null;
  /** For how long the next record has been due. */
  readonly latenessMs: number;
  /** Why due records are not delivered, if the node knows a reason. */
  readonly problem: string | null;
}

const encoder = new TextEncoder();
/** Has room for one character more than the longest ID. */
const idBytes = new Uint8Array(delayIdBytesMax + 4);
const reservedNames: ReadonlySet<string> = new Set(Object.values(DelayHeader));

/** Returns why the text cannot be an ID, or null. */
export function validateId(id: string): string | null {
  if (!id.isWellFormed()) return "an ID must be valid Unicode";
  return validateDelayId(idBytes.subarray(0, encoder.encodeInto(id, idBytes).written));
}

function validateOptions(options: DelayOptions): string | null {
  const { id, delayMs, deliverAt, everyMs, cron, timeZone } = options;
  const isSchedule = everyMs !== undefined || cron !== undefined;
  if (delayMs !== undefined && deliverAt !== undefined)
    return "give delayMs or deliverAt, not both";
  if (everyMs !== undefined && cron !== undefined) return "give everyMs or cron, not both";
  if (timeZone !== undefined && cron === undefined) return "timeZone applies only to cron";
  if (isSchedule && id === undefined) return "a schedule needs an id, by which it can be canceled";
  if (!isSchedule && delayMs === undefined && deliverAt === undefined)
    return `${id === undefined ? "a delay" : "an id names a waiting record, so it"} needs delayMs or deliverAt`;
  if (delayMs !== undefined && !(delayMs >= 0)) return "delayMs must not be negative";
  if (everyMs !== undefined && !(Number.isSafeInteger(everyMs) && everyMs >= everyMsMin))
    return `everyMs must be a whole number of at least ${everyMsMin}`;
  if (deliverAt !== undefined && !(deliverAt >= deliverAtMin))
    return "deliverAt must be in milliseconds since 1970, not in seconds";
  return id === undefined ? null : validateId(id);
}

/** Returns the record that makes `record` wait, or what is wrong. `now` is Unix ms. */
export function toDelayedRecord(
  record: NewRecord,
  options: DelayOptions,
  now: number,
): DelayedRecord | string {
  const error = validateOptions(options);
  if (error !== null) return error;
  if (record.value === null) return "a delayed record needs a value, which cannot be null";
  const { id = randomUUID(), delayMs, everyMs, cron, timeZone, partition } = options;
  const time = delayMs === undefined ? options.deliverAt : now + delayMs;
  const deliverAt = time === undefined ? null : Math.ceil(time);
  if (deliverAt !== null && deliverAt > deliverAtMax) return "the due time is after the year 9999";
  // A handler may send on the headers of a record that was delayed before.
  const headers = (record.headers ?? []).filter(({ key }) => !reservedNames.has(key));
  if (record.key !== null) headers.push({ key: DelayHeader.key, value: record.key });
  if (delayMs !== undefined) headers.push(textHeader(DelayHeader.delayMs, Math.ceil(delayMs)));
  else if (deliverAt !== null) {
    headers.push(textHeader(DelayHeader.deliverAt, deliverAt));
    if ((everyMs ?? cron) !== undefined) headers.push(textHeader(DelayHeader.startAt, deliverAt));
  }
  if (partition !== undefined) headers.push(textHeader(DelayHeader.partition, partition));
  if (everyMs !== undefined) headers.push(textHeader(DelayHeader.everyMs, everyMs));
  if (cron !== undefined) headers.push(textHeader(DelayHeader.cron, cron));
  if (timeZone !== undefined) headers.push(textHeader(DelayHeader.timeZone, timeZone));
  const key = encoder.encode(id);
  return { id, record: { key, value: record.value, headers, timestamp: now } };
}

/** Returns the due time in Unix ms, or null if the leader has not reported that of a schedule. */
export function storedTimeOf(options: DelayOptions, stored: StoredTimes): number | null {
  const { delayMs = 0, deliverAt, everyMs, cron } = options;
  if ((everyMs ?? cron) !== undefined) return stored.scheduleTime ?? null;
  return stored.scheduleTime ?? Math.ceil(deliverAt ?? stored.timestamp + delayMs);
}

/**
 * Returns null if no record with this ID is waiting. With `awaitsDeliveries`, the topic then has every
 * record that has left its delay topic.
 */
export async function lookUpDelayed(
  leader: Endpoint,
  topic: string,
  id: string,
  awaitsDeliveries = false,
): Promise<WaitingRecord | null> {
  const request = { topic, id: encoder.encode(id), awaitsDeliveries };
  const response = await leader.call("LookUpDelayed", request);
  const { payload } = checkResult(leader, response, `topic ${topic}`);
  return payload === null ? null : waitingRecordOf(payload);
}

/** Decodes a record as its leader returns it. */
export function waitingRecordOf(payload: Uint8Array): WaitingRecord {
  const stored = readPayload(payload);
  const { deliverAt, key, headers, partition, schedule } = unwrap(stored);
  const id = textOf(stored.key);
  const value = stored.value;
  return { id, deliverAt: deliverAt ?? 0, key, value, headers, partition, schedule };
}

export function newCancelToken(): string {
  return randomBytes(16).toString("base64url");
}

/**
 * Cancels up to `cancelsPerRequestMax` records or schedules. Returns for each ID whether a record was
 * waiting, which will then never be delivered. A retry must have the `token` of the first attempt.
 */
export async function cancelDelayed(
  leader: Endpoint,
  topic: string,
  ids: readonly string[],
  token = newCancelToken(),
): Promise<boolean[]> {
  const records = ids.map((id) => ({ id: encoder.encode(id) }));
  const response = await leader.call("CancelDelayed", { topic, token: topicId(token), records });
  return checkResult(leader, response, `topic ${topic}`).records.map((each) => each.wasWaiting);
}

/** Returns one page of schedules by ID. Unless `next` is null, pass it as `after` for the next page. */
export async function listSchedules(
  leader: Endpoint,
  topic: string,
  after = "",
): Promise<{ readonly schedules: readonly Schedule[]; readonly next: string | null }> {
  const response = await leader.call("ListSchedules", { topic, after });
  const { schedules, hasMore } = checkResult(leader, response, `topic ${topic}`);
  return {
    schedules: schedules.map((each) => ({
      ...each,
      everyMs: each.everyMs < 0 ? null : each.everyMs,
    })),
    next: hasMore ? (schedules.at(-1)?.id ?? null) : null,
  };
}

export async function describeDelays(leader: Endpoint, topic: string): Promise<DelayCounts> {
  const response = await leader.call("DescribeDelays", { topic });
  const found = checkResult(leader, response, `topic ${topic}`);
  const { count, bytes, bytesMax, scheduleCount, latenessMs } = found;
  const nextDeliverAt = found.nextDeliverAt < 0 ? null : found.nextDeliverAt;
  const problem = found.problem || null;
  return { count, bytes, bytesMax, scheduleCount, nextDeliverAt, latenessMs, problem };
}
