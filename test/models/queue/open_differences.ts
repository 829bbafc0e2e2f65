// The open differences between the product and the model of a queue. Each is a fault of the product. The
// change that fixes one deletes its entry. A matcher names the circumstances of its fault, and nothing more.

import type { OpenDifference } from "../harness/subject.ts";
import type { State } from "./step.ts";

export const openDifferences: readonly OpenDifference<State>[] = [];
