// What a tracked queue needs to know of each job: its options (job_headers.ts), and their stored form.

import { elementAt } from "../../../../base/arrays.ts";
import { attemptLimitsOf } from "../../../../contracts/log/jobs.ts";
import { KeyHash } from "../../../../wire/key_hash.ts";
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
  /** It is compared with the delayed job of its ID (order rule 4). That needs feature level 11. */
  readonly isChecked: boolean;
  /** It is the copy of a dead job (rule 12). That needs feature level 11 too. */
  readonly isRedriven?: boolean;
}

export const none = -1;
export const noId: IdDigest = { id: none, idCheck: 0 };
/** The length of `packOptions`. */
export const packedOptionsLength = 5;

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
  const { id, idCheck, key, priority, attempts, backoffMs, isChecked } = job;
  const marks = priority + 8 * attempts + 256 * Number(isChecked) + (job.isRedriven ? 512 : 0);
  return [id + 1, idCheck >>> 0, key + 1, marks, backoffMs + 1];
}

export function unpackOptions(numbers: readonly number[], at = 0): JobOptions {
  const marks = elementAt(numbers, at + 3);
  return {
    id: elementAt(numbers, at) - 1,
    idCheck: elementAt(numbers, at + 1) | 0,
    key: elementAt(numbers, at + 2) - 1,
    priority: marks % 8,
    attempts: (marks >> 3) % 32,
    backoffMs: elementAt(numbers, at + 4) - 1,
    isChecked: (marks & 256) !== 0,
    isRedriven: (marks & 512) !== 0,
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
