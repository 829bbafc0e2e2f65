// Adapts the copysets of a sealed epoch with as few copies as possible (ADR 97). A member is replaced
// only if it must leave or its copyset can be spread further, so a drain copies only what the drained
// node stored.
//
// Every node runs this while it applies a record. A change of its results needs a feature level.

import { elementAt } from "../../../base/arrays.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { CopysetTable } from "../../../contracts/log/copyset.ts";
import { copysetsOf, GroupBuilder, type LocationOf } from "./failure_domains.ts";

export interface RefitRules {
  /** The new replication factor. */
  readonly width: number;
  /** The nodes that may receive batches: at least `width`, all of which can stay. */
  readonly receivers: readonly NodeId[];
  readonly locationOf: LocationOf;
  canStay(node: NodeId): boolean;
  fullnessOf(node: NodeId): number;
}

/** Above any real load, so that a member stays unless another node is less crowded. */
const newMemberLoad = 2 ** 32;

/** Returns `table` itself if it needs no change. Otherwise, block by block, its replacement. */
export function refitTable(table: CopysetTable, rules: RefitRules): CopysetTable {
  const { width, receivers, locationOf } = rules;
  const copysets = copysetsOf(table);
  const uses = new Map<NodeId, number>();
  const count = (node: NodeId, delta: number) => uses.set(node, (uses.get(node) ?? 0) + delta);
  const loadOf = (node: NodeId): number =>
    ((uses.get(node) ?? 0) + 1) * 2 ** rules.fullnessOf(node);
  for (const node of copysets.flat()) count(node, 1);
  let isChanged = width !== table.width;
  const members = copysets.flatMap((before) => {
    const staying = before.filter((node) => rules.canStay(node));
    for (const node of before) count(node, -1);
    const candidates = [...new Set([...staying, ...receivers])];
    const group = new GroupBuilder(candidates.map(locationOf));
    const loads = new Float64Array(
      candidates.map((node, i) => loadOf(node) + (i < staying.length ? 0 : newMemberLoad)),
    );
    const after: NodeId[] = [];
    while (after.length < width) {
      const next = group.addNext(loads);
      isChanged ||= next >= staying.length;
      after.push(elementAt(candidates, next));
    }
    for (const node of after) count(node, 1);
    return after;
  });
  if (!isChanged) return table;
  return { id: 0, strategy: table.strategy, width, members: Int32Array.from(members) };
}
