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
}

/** Such as "repeats 19 finished jobs and skips no unfinished job". */
export function formatJobEffect({ repeated, skipped, isUpperBound }: JobEffect): string {
  const jobs = (count: number, noun: string): string =>
    count === 0 ? `no ${noun}` : `${isUpperBound ? "up to " : ""}${plural(count, noun)}`;
  return `repeats ${jobs(repeated, "finished job")} and skips ${jobs(skipped, "unfinished job")}`;
}

export function formatDeletionEffect(effect: JobEffect): string {
  return `The queue loses its hold. If it is used again, it ${formatJobEffect(effect)}.`;
}
