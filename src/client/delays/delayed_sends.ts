// The delayed records and schedules of a topic or queue with typed values.

import {
  type DelayOptions,
  type Schedule,
  storedTimeOf,
  toDelayedRecord,
  type WaitingRecord,
} from "../../admin/admin.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import { textOf } from "../../wire/delayed_records.ts";
import { integerFrom, numberFrom, type Rule, text } from "../arguments/arguments.ts";
import { KafkaError, UsageError } from "../errors.ts";
import { type Delivered, newRecord, type OutgoingRecord } from "../records/records.ts";
import type { ValueCodec } from "../records/values.ts";

type RecordOptions = Pick<OutgoingRecord, "key" | "headers" | "partition">;
type DueTime =
  | { readonly delayMs: number; readonly deliverAt?: undefined }
  | { readonly deliverAt: number | Date; readonly delayMs?: undefined };

/** `delayMs` counts from when the cluster stores the record. `deliverAt` is a Date or Unix ms. */
export type DelayedSendOptions = RecordOptions &
  DueTime & {
    /** For `cancel` and `lookUp`. The record replaces a waiting one with this ID. Default: a UUID. */
    readonly id?: string | undefined;
  };

/**
 * The first time is one interval from now, or the next match of `cron`. With `delayMs` or `deliverAt`, the
 * schedule is not due before that time, and an interval counts from it.
 */
export type ScheduleOptions = RecordOptions &
  Partial<DueTime> & { readonly id: string } & (
    | { readonly everyMs: number }
    | {
        /** Minute, hour, day of the month, month and day of the week, such as "0 9 * * MON-FRI". Seconds may come first. */
        readonly cron: string;
        /** An IANA name, such as "Europe/Berlin". Default UTC. */
        readonly timeZone?: string | undefined;
      }
  );

/** A record that the cluster has stored to deliver it later. */
export interface Delayed {
  readonly id: string;
  /** Unix ms. */
  readonly deliverAt: number;
}

/** A schedule that the cluster has stored. */
export interface Scheduled {
  readonly id: string;
  /** Its next time in Unix ms. Null if the node has not reported it. */
  readonly deliverAt: number | null;
}

/** A delayed record or a schedule that is waiting for its time. */
export interface Waiting<T> extends Delayed {
  readonly value: T;
  readonly key: string | null;
  readonly headers: Readonly<Record<string, string>>;
  /** Null for a record that is delivered once. */
  readonly schedule: Omit<Schedule, "id" | "deliverAt"> | null;
}

export interface WaitingPage<T> {
  readonly records: readonly Waiting<T>[];
  /** The `after` of the next page, or null if this is the last one. */
  readonly next: string | null;
}

export type AnyDelayOptions = Omit<DelayOptions, "deliverAt" | "partition"> & {
  readonly deliverAt?: number | Date | undefined;
};

const time: Rule = [
  "a Date or milliseconds since 1970",
  (value) => Number.isFinite(value instanceof Date ? value.getTime() : value),
];
export const delayRules = { id: text, delayMs: numberFrom(0), deliverAt: time };
export const scheduleRules = { ...delayRules, everyMs: integerFrom(1), cron: text, timeZone: text };

/** Returns the record for the delay topic that makes `record` wait, or what is wrong. */
export function toDelayed(record: OutgoingRecord, options: DelayOptions) {
  const { topic, partition } = record;
  const delayed = toDelayedRecord(newRecord(record), { ...options, partition }, Date.now());
  if (typeof delayed === "string") return delayed;
  return { ...delayed, record: { topic: delayTopicOf(topic), partition: 0, ...delayed.record } };
}

/** `given` has the fields of a record and the options. Calls `send` at once, so that sends keep their order. */
export async function sendDelayed(
  call: "send" | "schedule",
  given: OutgoingRecord & AnyDelayOptions,
  send: (record: OutgoingRecord) => Promise<Delivered>,
): Promise<Scheduled> {
  const { id, delayMs, deliverAt: at, everyMs, cron, timeZone, ...fields } = given;
  if (fields.timestamp !== undefined)
    throw new UsageError(`${call}: a delayed record gets its timestamp when it is delivered`);
  if (call === "schedule" && everyMs === undefined && cron === undefined)
    throw new UsageError("schedule: give everyMs or cron");
  const deliverAt = at instanceof Date ? at.getTime() : at;
  const options = { id, delayMs, deliverAt, everyMs, cron, timeZone };
  const delayed = toDelayed(fields, options);
  if (typeof delayed === "string") throw new UsageError(`${call}: ${delayed}`);
  const { topic } = delayed.record;
  try {
    return { id: delayed.id, deliverAt: storedTimeOf(options, await send(delayed.record)) };
  } catch (error) {
    throw error instanceof KafkaError && error.subject === `topic ${topic}`
      ? explainCreation(error, fields.topic)
      : error;
  }
}

/** A Metadata response has only the code of a failed creation. */
function explainCreation(error: KafkaError, topic: string): KafkaError {
  const reasons: Readonly<Record<number, string>> = {
    [ErrorCode.POLICY_VIOLATION]:
      "cannot have delayed records; check that the cluster has room for another partition",
    [ErrorCode.INVALID_TOPIC_EXCEPTION]:
      "needs a name of at most 239 characters for delayed records",
  };
  const reason = reasons[error.code];
  return reason === undefined ? error : new KafkaError(error.code, `topic ${topic}`, reason, false);
}

export async function decodeWaiting<T>(
  record: WaitingRecord,
  codec: ValueCodec,
): Promise<Waiting<T>> {
  const { id, deliverAt, key, schedule } = record;
  const value = (await codec.decode(record)) as T; // proof: as for a handler, only a schema checks it
  const headers = Object.fromEntries(record.headers.map((each) => [each.key, textOf(each.value)]));
  return { id, deliverAt, value, key: key === null ? null : textOf(key), headers, schedule };
}
