// What a tracked queue needs to know of each job: its headers (contracts/log/jobs.ts), and their stored form.

import { elementAt, hasBytesAt } from "../../../../base/arrays.ts";
import {
  attemptLimitsOf,
  type IfExists,
  ifExistsValues,
  jobAttemptsMax,
  JobHeader,
  jobIdBytesMax,
  priorityDefault,
  priorityLast,
} from "../../../../contracts/log/jobs.ts";
import { retryDelayMsMax } from "../../../../contracts/log/share.ts";
import { decimalAt } from "../../../../wire/delayed_records.ts";
import { KeyHash } from "../../../../wire/key_hash.ts";
import { Varints } from "../../../../wire/varints.ts";
import type { DeliveryRules } from "../../attempt.ts";

/** 85 bits of a hash with a secret key. Two IDs with the same digest would drop a job. */
export interface IdDigest {
  /** Below 2^53, or `none`. */
  readonly id: number;
  /** An int32. */
  readonly idCheck: number;
}

export interface JobOptions extends IdDigest {
  /** The digest of its key, or `none`. */
  readonly key: number;
  readonly priority: number;
  /** 0 and `none` select the queue's setting. */
  readonly attempts: number;
  readonly backoffMs: number;
}

export const none = -1;
export const noId: IdDigest = { id: none, idCheck: 0 };
/** The length of `packOptions`. */
export const packedOptionsLength = 5;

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
  let [priority, attempts, backoffMs] = [priorityDefault, 0, none];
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

export class IdHash {
  readonly #hash: KeyHash;

  /** `secret` has four int32s. */
  constructor(secret: readonly number[]) {
    this.#hash = new KeyHash(Int32Array.from(secret));
  }

  digestOf(id: Uint8Array | null): IdDigest {
    if (id === null) return noId;
    const hash = this.#hash;
    hash.compute(id, 0, id.length);
    return { id: (hash.b >>> 11) * 2 ** 32 + (hash.a >>> 0), idCheck: hash.c };
  }
}

/** As numbers of at least 0. */
export function packOptions(job: JobOptions): number[] {
  const { id, idCheck, key, priority, attempts, backoffMs } = job;
  return [id + 1, idCheck >>> 0, key + 1, priority + 8 * attempts, backoffMs + 1];
}

export function unpackOptions(numbers: readonly number[], at = 0): JobOptions {
  const marks = elementAt(numbers, at + 3);
  return {
    id: elementAt(numbers, at) - 1,
    idCheck: elementAt(numbers, at + 1) | 0,
    key: elementAt(numbers, at + 2) - 1,
    priority: marks % 8,
    attempts: marks >> 3,
    backoffMs: elementAt(numbers, at + 4) - 1,
  };
}

/** The queue's rules, with the job's own attempts and backoff. */
export function rulesOf({ attempts, backoffMs }: JobOptions, rules: DeliveryRules): DeliveryRules {
  if (attempts === 0 && backoffMs === none) return rules;
  const backoffMsMax = Math.max(backoffMs, rules.backoffMsMax);
  return {
    ...rules,
    ...(attempts > 0 && attemptLimitsOf(attempts)),
    ...(backoffMs !== none && { backoffMs, backoffMsMax }),
  };
}
