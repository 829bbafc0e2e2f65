// Reads the headers of the records in a delay topic (contracts/log/delays.ts).

import { hasBytesAt, u8At } from "../base/arrays.ts";
import { type Arming, DelayHeader, type ScheduleRule } from "../contracts/log/delays.ts";
import type { RecordCursor } from "./batch.ts";
import type { NewRecord, RecordHeader } from "./records.ts";
import { Varints } from "./varints.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const deliverAtName = encoder.encode(DelayHeader.deliverAt);
const everyMsName = encoder.encode(DelayHeader.everyMs);
const cronName = encoder.encode(DelayHeader.cron);
const keyName = encoder.encode(DelayHeader.key);
const orderName = encoder.encode(DelayHeader.order);
const reservedNames: ReadonlySet<string> = new Set(Object.values(DelayHeader));

/** NaN unless `bytes[start..end)` are 1 to 15 decimal digits. */
export function decimalAt(bytes: Uint8Array, start: number, end: number): number {
  if (end <= start || end - start > 15) return Number.NaN;
  let value = 0;
  for (let at = start; at < end; at += 1) {
    const digit = u8At(bytes, at) - 48;
    if (digit < 0 || digit > 9) return Number.NaN;
    value = value * 10 + digit;
  }
  return value;
}

/** What a scan needs of each record. It allocates nothing. */
export class Timing {
  /** Unix ms. NaN if the header is missing or malformed. */
  due = Number.NaN;
  offset = 0;
  /** The offset at which the record was sent. */
  order = 0;
  isSchedule = false;
  /** Where `records` has the key of the delivered record. The size is -1 without one. */
  keyStart = 0;
  keySize = -1;
  readonly #fields = new Varints();

  /** `cursor` is at a valid record of `records`. */
  read(cursor: RecordCursor, records: Uint8Array, offset: number): void {
    const fields = this.#fields;
    const { end } = cursor;
    this.due = Number.NaN;
    this.offset = this.order = offset;
    this.keySize = -1;
    this.isSchedule = false;
    fields.bytes = records;
    fields.position = cursor.valueEnd;
    for (let count = fields.int32(end); count > 0; count -= 1) {
      const nameSize = fields.int32(end);
      const name = fields.position;
      fields.position += nameSize;
      const size = fields.int32(end);
      const value = fields.position;
      fields.position += Math.max(0, size);
      if (hasBytesAt(records, name, nameSize, deliverAtName))
        this.due = decimalAt(records, value, value + size);
      else if (hasBytesAt(records, name, nameSize, keyName)) {
        this.keyStart = value;
        this.keySize = size;
      } else if (hasBytesAt(records, name, nameSize, orderName)) {
        const order = decimalAt(records, value, value + size);
        this.order = order < offset ? order : offset;
      } else
        this.isSchedule ||=
          hasBytesAt(records, name, nameSize, everyMsName) ||
          hasBytesAt(records, name, nameSize, cronName);
    }
  }
}

/** A record of a delay topic, as its sender gave it. A malformed number is NaN. */
export interface Unwrapped {
  readonly key: Uint8Array | null;
  /** The sender's own. */
  readonly headers: RecordHeader[];
  readonly deliverAt: number | null;
  readonly delayMs: number | null;
  readonly startAt: number | null;
  readonly partition: number | null;
  readonly schedule: ScheduleRule | null;
  /** Null unless a node has stored this schedule. */
  readonly arming: Arming | null;
}

export function unwrap(record: Pick<NewRecord, "headers">): Unwrapped {
  const headers: RecordHeader[] = [];
  let key: Uint8Array | null = null;
  let deliverAt: number | null = null;
  let delayMs: number | null = null;
  let startAt: number | null = null;
  let partition: number | null = null;
  let everyMs: number | null = null;
  let cron: string | null = null;
  let timeZone: string | null = null;
  let arming: Arming | null = null;
  for (const header of record.headers ?? []) {
    const { key: name, value } = header;
    if (!reservedNames.has(name)) headers.push(header);
    else if (name === DelayHeader.key) key = value;
    else if (name === DelayHeader.deliverAt) deliverAt = numberOf(value);
    else if (name === DelayHeader.partition) partition = numberOf(value);
    else if (name === DelayHeader.everyMs) everyMs = numberOf(value);
    else if (name === DelayHeader.cron) cron = textOf(value);
    else if (name === DelayHeader.timeZone) timeZone = textOf(value);
    else if (name === DelayHeader.armed) arming = armingOf(value);
    else if (name === DelayHeader.delayMs) delayMs = numberOf(value);
    else if (name === DelayHeader.startAt) startAt = numberOf(value);
  }
  if (cron !== null) timeZone ??= "UTC";
  const isSchedule = everyMs !== null || timeZone !== null;
  const schedule = isSchedule ? { everyMs, cron, timeZone } : null;
  return { key, headers, deliverAt, delayMs, startAt, partition, schedule, arming };
}

function armingOf(value: Uint8Array | null): Arming {
  const [, start, offset] = /^(\d{1,15})?,(-?\d{1,8})?$/.exec(textOf(value)) ?? [];
  return {
    startAt: start === undefined ? null : Number(start),
    utcOffsetMs: offset === undefined ? null : Number(offset),
  };
}

function numberOf(value: Uint8Array | null): number {
  return value === null ? Number.NaN : decimalAt(value, 0, value.length);
}

export function textOf(value: Uint8Array | null): string {
  return value === null ? "" : decoder.decode(value);
}

/** The value of `DelayHeader.after`, or an empty string. */
export function placeTextOf(headers: readonly RecordHeader[]): string {
  return textOf(headers.findLast(({ key }) => key === DelayHeader.after)?.value ?? null);
}

export function textHeader(key: string, value: string | number): RecordHeader {
  return { key, value: encoder.encode(String(value)) };
}

const timeNames: ReadonlySet<string> = new Set([
  DelayHeader.deliverAt,
  DelayHeader.delayMs,
  DelayHeader.startAt,
  DelayHeader.armed,
]);

/** Returns the headers with which a record that is due at `time` is stored. Only a schedule has `arming`. */
export function armedHeaders(
  headers: readonly RecordHeader[],
  time: number,
  arming: Arming | null,
): RecordHeader[] {
  const stored = headers.filter(({ key }) => !timeNames.has(key));
  stored.push(textHeader(DelayHeader.deliverAt, time));
  if (arming !== null)
    stored.push(textHeader(DelayHeader.armed, [arming.startAt, arming.utcOffsetMs].join()));
  return stored;
}
