// Lets a test fill the cluster's metadata with a few entries.

import { countLeading } from "../../src/base/arrays.ts";
import { type MemoryPlan, planMemory } from "../../src/limits/memory_plan.ts";
import { metadataWeightMaxOf } from "../../src/core/metadata/metadata.ts";

/** A plan with ordinary pools, whose limit lets the metadata weigh `bytes` without a bucket. */
export function planForMetadata(bytes: number): MemoryPlan {
  const plan = planMemory(2 ** 30);
  const isTooLow = (limit: number) => metadataWeightMaxOf({ memory: { ...plan, limit } }) < bytes;
  return { ...plan, limit: countLeading(plan.limit, isTooLow) };
}
