// Small portions, so that a run with a dozen partitions reaches the limits that are meant for thousands.

import { type LimitName, type Portions, portionSizes } from "../../src/limits/portions.ts";
import { SimRandom } from "./random.ts";
import type { Overrides } from "./simulators.ts";

/** Every limit that the seeds of the long tier must reach. */
export const limitNames = [...Object.keys(portionSizes), "restartWait"] as readonly LimitName[];

/** These divide their places between two kinds of work. */
const halved: readonly string[] = ["repairTasks", "producerLoads"];

function smallSizesOf(name: string): readonly number[] {
  // Each run is a commit in the metadata, which every node applies.
  if (name === "offsetsPerRun") return [3, 4, 8, 16];
  return halved.includes(name) ? [2, 2, 4] : [1, 1, 2, 4];
}

/** Uses its own random stream, so that a seed with `portions=full` has the same other parameters. */
export function drawPortions(
  seed: number,
  portions: Overrides[string] | undefined,
): Portions["sizes"] {
  if (portions !== undefined && portions !== "small" && portions !== "full")
    throw new Error("portions must be one of small, full");
  const random = new SimRandom((seed ^ 0x5a5a5a5a) >>> 0);
  const isSmall = random.chance(750);
  if (portions === "full" || (!isSmall && portions === undefined)) return portionSizes;
  const sizes = Object.entries(portionSizes).map(([name, full]) => [
    name,
    random.pick([...smallSizesOf(name), full]),
  ]);
  return Object.fromEntries(sizes);
}
