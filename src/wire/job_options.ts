// The options of a job, which its record has as headers (contracts/log/jobs.ts): their values, and which of them
// a copy of the headers keeps. Only a job's first send sets its options (ADR 412).

import { hasBytesAt, noBytes } from "../base/arrays.ts";
import { DelayHeader } from "../contracts/log/delays.ts";
import {
  type IfExists,
  ifExistsValues,
  jobAttemptsMax,
  JobHeader,
  jobIdBytesMax,
  priorityLast,
  RedriveHeader,
} from "../contracts/log/jobs.ts";
import { retryDelayMsMax } from "../contracts/log/share.ts";
import { decimalAt, textOf } from "./delayed_records.ts";
import type { RecordHeader } from "./records.ts";

/** These say how one send relates to other jobs and queues, so they are wrong for any later write. */
const ofOneSend: readonly string[] = [
  JobHeader.ifExists,
  DelayHeader.after,
  ...Object.values(RedriveHeader),
];

/**
 * The headers that a copy must lack. An import, an upload, a redrive and a forward write the `sameJob` again,
 * which must not be dropped as a duplicate or replace a newer job. `anotherJob` has options of its own.
 */
export const headersDroppedFor = {
  sameJob: ofOneSend,
  anotherJob: [...new Set([...ofOneSend, ...Object.values(JobHeader)])],
} as const;

export function copyHeaders<Header extends { readonly key: string }>(
  headers: readonly Header[],
  copy: keyof typeof headersDroppedFor,
): Header[] {
  const dropped = headersDroppedFor[copy];
  return headers.filter(({ key }) => !dropped.includes(key));
}

const ifExistsBytes = ifExistsValues.map((value) => new TextEncoder().encode(value));

function within(bytes: Uint8Array, at: number, size: number, min: number, max: number) {
  const value = decimalAt(bytes, at, at + size);
  return min <= value && value <= max ? value : null;
}

/** Each parses the value that has `size` bytes from `at` on, and returns null if that is malformed. */
export const optionParsers = {
  id: (bytes, at, size) =>
    size > 0 && size <= jobIdBytesMax ? bytes.subarray(at, at + size) : null,
  ifExists: (bytes, at, size) =>
    ifExistsValues[ifExistsBytes.findIndex((each) => hasBytesAt(bytes, at, size, each))] ?? null,
  priority: (bytes, at, size) => within(bytes, at, size, 1, priorityLast),
  attempts: (bytes, at, size) => within(bytes, at, size, 1, jobAttemptsMax),
  backoffMs: (bytes, at, size) => within(bytes, at, size, 0, retryDelayMsMax),
} satisfies Record<
  keyof typeof JobHeader,
  (bytes: Uint8Array, at: number, size: number) => unknown
>;

/** What the first send of a job has set. An option that it has left out is null. */
export interface SentOptions {
  readonly id: string | null;
  /** Also null once the job was copied, as by a redrive. */
  readonly ifExists: IfExists | null;
  readonly priority: number | null;
  /** The attempts that the job may use. */
  readonly attempts: number | null;
  readonly backoffMs: number | null;
}

/** Reads the options as a queue's leader does. */
export function sentOptionsOf(headers: readonly RecordHeader[]): SentOptions {
  const parse = <T>(name: string, parser: (bytes: Uint8Array, at: number, size: number) => T) => {
    const value = headers.findLast(({ key }) => key === name)?.value ?? noBytes;
    return parser(value, 0, value.length);
  };
  const id = parse(JobHeader.id, optionParsers.id);
  return {
    id: id && textOf(id),
    ifExists: parse(JobHeader.ifExists, optionParsers.ifExists),
    priority: parse(JobHeader.priority, optionParsers.priority),
    attempts: parse(JobHeader.attempts, optionParsers.attempts),
    backoffMs: parse(JobHeader.backoffMs, optionParsers.backoffMs),
  };
}
