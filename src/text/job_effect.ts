// What a reset or a deletion does to the jobs of a queue, in words for the CLI and the console.

import { plural } from "./plural.ts";

/** The counts are of offsets, so they include transaction markers. */
export interface JobEffect {
  /** Finished jobs that run again, including those that became dead letters. */
  readonly repeated: number;
  /** Unfinished jobs that never run. */
  readonly skipped: number;
  /** The counts may be too high. */
  readonly isUpperBound: boolean;
  /** Jobs that a tracked queue has canceled, or dropped as duplicates, may be among the repeated ones. */
  readonly mayRunCanceled: boolean;
}

/** Such as "repeats 19 finished jobs and skips no unfinished job". */
export function formatJobEffect({
  repeated,
  skipped,
  isUpperBound,
  mayRunCanceled,
}: JobEffect): string {
  const jobs = (count: number, noun: string): string =>
    count === 0 ? `no ${noun}` : `${isUpperBound ? "up to " : ""}${plural(count, noun)}`;
  const canceled = mayRunCanceled ? ", which may include canceled jobs and duplicates," : "";
  return `repeats ${jobs(repeated, "finished job")}${canceled} and skips ${jobs(skipped, "unfinished job")}`;
}

export function formatDeletionEffect(effect: JobEffect): string {
  return `The queue loses its hold. If it is used again, it ${formatJobEffect(effect)}.`;
}
