// Proves that a node can use its bucket, with the requests that tiered storage makes (ADR 345).

import type { Steps } from "../../../base/steps.ts";
import type { BucketProblem } from "../../../contracts/host/remote_tasks.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { attempt, type Bucket, listAll, RequestFailure } from "./bucket.ts";

const inconsistent =
  "use a store whose reads and listings are strongly consistent, without a cache";

/** Stores `prefix + name`, and deletes it together with what earlier checks have left in `prefix`. */
export function* checkBucket(
  bucket: Bucket,
  prefix: string,
  name: string,
): Steps<BucketProblem | null> {
  const outcome = yield* attempt(findInconsistency(bucket, prefix, prefix + name));
  if (outcome instanceof RequestFailure) return outcome.problem;
  const message = outcome instanceof ChunkFailure ? outcome.message : outcome;
  return message === null ? null : { message, remedy: inconsistent };
}

function* findInconsistency(bucket: Bucket, prefix: string, key: string): Steps<string | null> {
  const bytes = Buffer.from(`Written by pyralog doctor as ${key}. It can be deleted.\n`);
  yield* bucket.put(key, bytes);
  // Not from the start, because remote reads need a server that honors ranges.
  if (!bytes.subarray(1).equals(yield* bucket.get(key, 1, bytes.length)))
    return `the bucket returned other bytes than were written to ${key}`;
  const listed = yield* listAll(bucket, prefix);
  if (!listed.some((object) => object.key === key && object.size === bytes.length))
    return `the bucket does not list ${key} as it was written`;
  yield* bucket.delete(listed.map((object) => object.key));
  const remaining = yield* listAll(bucket, prefix);
  return remaining.some((object) => object.key === key)
    ? `the bucket still lists ${key} after it was deleted`
    : null;
}
