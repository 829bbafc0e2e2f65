// Decides whether a change of placement makes a node compare a sealed epoch again.

import type { NodeId } from "../../base/ids.ts";
import {
  copysetCount,
  type Placement,
  positionOf,
  samePlacement,
} from "../../contracts/log/copyset.ts";

/** The placements for which an epoch has been repaired or queued. */
export interface Coverage {
  readonly source: Placement;
  readonly target: Placement;
  /** When an abandoned node returns, it may have batches that repair had given up on. */
  readonly abandonedCount: number;
}

/** A pending job covers only its exact placements; a finished one covers either in any role. */
export function isCovered(
  covered: Coverage,
  isPending: boolean,
  source: Placement,
  target: Placement,
  node: NodeId,
): boolean {
  if (isPending)
    return samePlacement(covered.source, source) && samePlacement(covered.target, target);
  const wasCompared = (each: Placement): boolean =>
    addsNoBatches(covered.source, each, node) || addsNoBatches(covered.target, each, node);
  return wasCompared(source) && wasCompared(target);
}

/**
 * Whether the node stores under `after` only batches that it stores under `before`. A drain changes few
 * members of a striped table, and the others must not read their whole log again for it.
 */
function addsNoBatches(before: Placement, after: Placement, node: NodeId): boolean {
  if (samePlacement(before, after)) return true;
  // With fewer replicas, each must verify its own before the others are freed.
  if (after.table.width < before.table.width) return false;
  if (!hasSameBlocks(before, after) || after.spares !== undefined) return false;
  for (let copyset = 0; copyset < copysetCount(after.table); copyset += 1)
    if (positionOf(after.table, copyset, node) >= 0 && positionOf(before.table, copyset, node) < 0)
      return false;
  return true;
}

/** Whether both placements are striped, and give each offset the same copyset index. */
export function hasSameBlocks(a: Placement, b: Placement): boolean {
  const count = copysetCount(a.table);
  return count > 1 && count === copysetCount(b.table) && a.shift === b.shift && a.salt === b.salt;
}
