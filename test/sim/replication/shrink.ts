// A run that breaks a promise, as a file tells it, and how to make it small: fewer strikes, a kinder
// network, an earlier end, as long as the same promise breaks.

import type { CopysetStrategy } from "../../../src/base/copyset.ts";
import type { Strike } from "./strikes.ts";

export interface KeptRun {
  /** What broke when it was kept: the code of an invariant. */
  readonly broke: string;
  readonly seed: number;
  readonly strategy: CopysetStrategy | null;
  readonly knobs: Readonly<Record<string, number>>;
  readonly lengthMs: number;
  readonly strikes: readonly Strike[];
}

/** Rates that are not strikes, and their kindest values. */
const kindest = {
  drop: 0,
  double: 0,
  delay: 1,
  slowSync: 0,
  giveUp: 0,
  metadataDelay: 1,
  survive: 0,
};

/** `breaks` runs it and says whether it breaks the same; it is asked `triesMax` times at most. */
export function shrink(run: KeptRun, breaks: (run: KeptRun) => boolean, triesMax: number): KeptRun {
  let least = run;
  let tries = 0;
  const attempt = (change: Partial<KeptRun>): boolean => {
    if (tries >= triesMax) return false;
    tries += 1;
    const next = { ...least, ...change };
    if (!breaks(next)) return false;
    least = next;
    return true;
  };
  // Parts of half the length each time, as in Zeller's delta debugging.
  for (let part = least.strikes.length; part >= 1; part = Math.floor(part / 2))
    for (let from = least.strikes.length - part; from >= 0; from -= part)
      attempt({ strikes: least.strikes.toSpliced(from, part) });
  for (const [name, value] of Object.entries(kindest))
    attempt({ knobs: { ...least.knobs, [name]: value } });
  for (let lengthMs = least.lengthMs / 2; lengthMs >= 100; lengthMs /= 2)
    if (!attempt({ lengthMs: Math.round(lengthMs) })) break;
  return least;
}
