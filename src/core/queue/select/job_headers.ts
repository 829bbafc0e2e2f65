// Reads the options of a job from the headers of its record (contracts/log/jobs.ts).

import { hasBytesAt } from "../../../base/arrays.ts";
import { type IfExists, JobHeader, priorityDefault } from "../../../contracts/log/jobs.ts";
import { optionParsers } from "../../../wire/job_options.ts";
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
const fields = new Varints();

/**
 * `bytes` are a record's headers, from their count on. They may be malformed in a mirrored batch. `malformed`
 * names a header whose value is ignored.
 */
export function readJobHeaders(bytes: Uint8Array) {
  const { length: end } = bytes;
  let id: Uint8Array | null = null;
  let ifExists: IfExists | undefined;
  let priority = priorityDefault;
  let attempts = 0;
  let backoffMs = none;
  let malformed: string | null = null;
  fields.reset(bytes);
  for (let count = fields.int32(end); count > 0 && !fields.failed; count -= 1) {
    const nameSize = fields.int32(end);
    const name = fields.position;
    if (fields.failed || !fields.skip(nameSize, end, 0)) break;
    const size = fields.int32(end);
    const at = fields.position;
    if (fields.failed || !fields.skip(size, end, -1)) break;
    if (hasBytesAt(bytes, name, nameSize, names.id)) {
      id = optionParsers.id(bytes, at, size);
      if (id === null) malformed = JobHeader.id;
    } else if (hasBytesAt(bytes, name, nameSize, names.ifExists)) {
      ifExists = optionParsers.ifExists(bytes, at, size) ?? undefined;
      if (ifExists === undefined) malformed = JobHeader.ifExists;
    } else if (hasBytesAt(bytes, name, nameSize, names.priority)) {
      priority = optionParsers.priority(bytes, at, size) ?? 0;
      if (priority === 0) malformed = JobHeader.priority;
    } else if (hasBytesAt(bytes, name, nameSize, names.attempts)) {
      attempts = optionParsers.attempts(bytes, at, size) ?? 0;
      if (attempts === 0) malformed = JobHeader.attempts;
    } else if (hasBytesAt(bytes, name, nameSize, names.backoffMs)) {
      backoffMs = optionParsers.backoffMs(bytes, at, size) ?? none;
      if (backoffMs === none) malformed = JobHeader.backoffMs;
    }
  }
  if (id === null && ifExists !== undefined) malformed ??= JobHeader.ifExists;
  return { id, ifExists, priority: priority || priorityDefault, attempts, backoffMs, malformed };
}
