// The faults of keyed topics that the sequences can find, and that are not fixed yet.

import type { OpenDifference } from "../harness/subject.ts";
import type { State } from "./model.ts";

export const openDifferences: readonly OpenDifference<State>[] = [];
