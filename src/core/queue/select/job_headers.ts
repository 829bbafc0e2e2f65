// Reads the options of a job from the headers of its record (contracts/log/jobs.ts).

import { hasBytesAt } from "../../../base/arrays.ts";
import {
  type IfExists,
  ifExistsValues,
  jobAttemptsMax,
  JobHeader,
  jobIdBytesMax,
  priorityDefault,
  priorityLast,
} from "../../../contracts/log/jobs.ts";
import { retryDelayMsMax } from "../../../contracts/log/share.ts";
import { decimalAt } from "../../../wire/delayed_records.ts";
import { Varints } from "../../../wire/varints.ts";

/** The `backoffMs` of a job that has none of its own. */
const none = -1;

const encoder = new TextEncoder();
const names = {
  id: encoder.encode(JobHeader.id),
  ifExists: encoder.encode(JobHeader.ifExists),
  priority: encoder.encode(JobHeader.priority),
  attempts: encoder.encode(JobHeader.attempts),
  backoffMs: encoder.encode(JobHeader.backoffMs),
};
const ifExistsBytes = ifExistsValues.map((value) => encoder.encode(value));
const fields = new Varints();

/** `bytes` are a record's headers, from their count on. They may be malformed in a mirrored batch. */
export function readJobHeaders(bytes: Uint8Array) {
  const { length: end } = bytes;
  let id: Uint8Array | null = null;
  let ifExists: IfExists | undefined;
  let priority = priorityDefault;
  let attempts = 0;
  let backoffMs = none;
  fields.reset(bytes);
  for (let count = fields.int32(end); count > 0 && !fields.failed; count -= 1) {
    const nameSize = fields.int32(end);
    const name = fields.position;
    if (fields.failed || !fields.skip(nameSize, end, 0)) break;
    const size = fields.int32(end);
    const at = fields.position;
    if (fields.failed || !fields.skip(size, end, -1)) break;
    if (hasBytesAt(bytes, name, nameSize, names.id))
      id = size > 0 && size <= jobIdBytesMax ? bytes.subarray(at, at + size) : null;
    else if (hasBytesAt(bytes, name, nameSize, names.ifExists))
      ifExists =
        ifExistsValues[ifExistsBytes.findIndex((each) => hasBytesAt(bytes, at, size, each))];
    else if (hasBytesAt(bytes, name, nameSize, names.priority))
      priority = within(decimalAt(bytes, at, at + size), 1, priorityLast, priorityDefault);
    else if (hasBytesAt(bytes, name, nameSize, names.attempts))
      attempts = within(decimalAt(bytes, at, at + size), 1, jobAttemptsMax, 0);
    else if (hasBytesAt(bytes, name, nameSize, names.backoffMs))
      backoffMs = within(decimalAt(bytes, at, at + size), 0, retryDelayMsMax, none);
  }
  return { id, ifExists, priority, attempts, backoffMs };
}

function within(value: number, min: number, max: number, fallback: number): number {
  return min <= value && value <= max ? value : fallback;
}
