// The last checks before a leader has records deleted or replaced on every replica. Each verifies a
// decision from other evidence than the decision used. They are not assertions, because a restart would
// find the same data: the job fails, the records stay, and other partitions go on.

import { viewOf } from "../../base/arrays.ts";
import type { Slot } from "../../base/ids.ts";
import { compareIds, type Prefix } from "../../contracts/log/prefix.ts";
import { batchBaseOffset, batchEndOffset, batchesOf } from "../../wire/batch.ts";
import { isOrphan } from "./coverage.ts";
import { type Environment, isSynced, logPartition } from "./environment.ts";
import type { JobError } from "./scheduler.ts";

const leaderRemedy =
  "the records are kept; stop this node so that another one leads, copy its data directory, and report a bug";

/** Logs a failed check, and returns `because`. */
export function rejectDeletion(
  env: Environment,
  slot: Slot,
  because: string,
  remedy = leaderRemedy,
): string {
  logPartition(env, slot, "error", "deletion-rejected", { because, remedy });
  return because;
}

/**
 * Checks that `runs` are the committed log from `from` to `nextOffset`. In a chunk, a hole would pass for
 * compacted records, and an orphan for a committed batch.
 */
export function checkTailRead(
  env: Environment,
  slot: Slot,
  from: number,
  runs: readonly Uint8Array[],
  nextOffset: number,
): JobError {
  const { image } = env;
  if (from < image.tailStartOf(slot)) return null;
  // Such a read skips the records that every replica has lost, and logs that itself.
  const mayStartLater = !isSynced(env, slot) || image.uncleanElectionOf(slot) !== undefined;
  const epochs = image.epochsOf(slot);
  let next = from;
  const reject = (problem: string): string =>
    rejectDeletion(env, slot, `a read at offset ${next} ${problem}`);
  for (const run of runs)
    for (const batch of batchesOf(run)) {
      const header = viewOf(batch);
      const base = batchBaseOffset(header, 0);
      // The log may start inside the first batch.
      if (next === from ? base > from && !mayStartLater : base !== next)
        return reject(`returned offset ${base}`);
      if (isOrphan(epochs, header, 0)) return reject("returned a batch of the wrong leader epoch");
      next = batchEndOffset(header, 0);
    }
  return next === nextOffset ? null : reject(`continued at offset ${nextOffset}`);
}

/** Checks `draft` before its commit, after which every replica trims its log up to `draft.end`. */
export function checkPrefix(
  env: Environment,
  slot: Slot,
  draft: Prefix,
  highWatermark: number,
): JobError {
  const { version, end } = env.image.prefixOf(slot);
  // The controller skips a stale one.
  if (compareIds(draft.version, version) !== 0 || draft.end === end) return null;
  const chunksEnd = draft.chunks.at(-1)?.end ?? 0;
  if (end < draft.end && draft.end <= highWatermark && chunksEnd === draft.end) return null;
  return rejectDeletion(
    env,
    slot,
    `the prefix would move from offset ${end} to ${draft.end}, with chunks up to ${chunksEnd} and a high watermark of ${highWatermark}`,
  );
}
