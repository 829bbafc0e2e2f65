// Shrinks a failing run to fewer faults, a more reliable network and a shorter duration, as long as
// it violates the same invariant.

import type { CopysetStrategy } from "../../../../src/contracts/log/copyset.ts";
import type { Fault } from "./faults.ts";

export interface SavedRun {
  /** The invariant that the run violated when it was saved. */
  readonly invariant: string;
  readonly seed: number;
  readonly strategy: CopysetStrategy | null;
  readonly knobs: Readonly<Record<string, number>>;
  readonly lengthMs: number;
  readonly faults: readonly Fault[];
}

/** The mildest value of each rate that is not a scheduled fault. */
const mildest = {
  drop: 0,
  duplicate: 0,
  delay: 1,
  slowSync: 0,
  declareLost: 0,
  metadataDelay: 1,
  survive: 0,
};

/** Calls `stillFails` on at most `triesMax` candidates and returns the smallest that fails. */
export function shrink(
  run: SavedRun,
  stillFails: (run: SavedRun) => boolean,
  triesMax: number,
): SavedRun {
  let smallest = run;
  let tries = 0;
  const attempt = (change: Partial<SavedRun>): boolean => {
    if (tries >= triesMax) return false;
    tries += 1;
    const next = { ...smallest, ...change };
    if (!stillFails(next)) return false;
    smallest = next;
    return true;
  };
  // Remove chunks of halving size, as in Zeller's delta debugging.
  for (let part = smallest.faults.length; part >= 1; part = Math.floor(part / 2))
    for (let from = smallest.faults.length - part; from >= 0; from -= part)
      attempt({ faults: smallest.faults.toSpliced(from, part) });
  for (const [name, value] of Object.entries(mildest))
    attempt({ knobs: { ...smallest.knobs, [name]: value } });
  for (let lengthMs = smallest.lengthMs / 2; lengthMs >= 100; lengthMs /= 2)
    if (!attempt({ lengthMs: Math.round(lengthMs) })) break;
  // A milder run may need fewer faults.
  const hasShrunk = !Bun.deepEquals(smallest, run);
  return hasShrunk ? shrink(smallest, stillFails, triesMax - tries) : smallest;
}
