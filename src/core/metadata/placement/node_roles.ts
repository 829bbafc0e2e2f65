// Which nodes may lead a partition, and which may store its replicas.
//
// Inactive nodes are used only if there are too few active ones. A copyset is always complete, and
// an offline member catches up when it returns.

import type { CopysetStrategy } from "../../../contracts/log/copyset.ts";
import type { Node } from "../image/metadata_view.ts";
import type { PlacementRules } from "../image/topics.ts";
import type { Candidate } from "./copyset_tables.ts";

/** The node properties that placement depends on. */
export type PlacementNode = Pick<
  Node,
  | "node"
  | "rack"
  | "machine"
  | "state"
  | "isLimbo"
  | "isDiskImpaired"
  | "isIsolated"
  | "isStopping"
  | "isCoordinatorOnly"
  | "fullness"
>;

/** The nodes that are not dedicated coordinators. */
export function storageNodes<T extends PlacementNode>(nodes: Iterable<T>): readonly T[] {
  return [...nodes].filter(({ isCoordinatorOnly }) => !isCoordinatorOnly);
}

/**
 * The nodes that should lead partitions of this strategy. Dedicated coordinators lead all
 * `per_record_coordinator` partitions as long as one of them can, and no others.
 */
export function leaderPool<T extends PlacementNode>(
  nodes: readonly T[],
  strategy: CopysetStrategy,
): readonly T[] {
  const dedicated = nodes.filter(({ isCoordinatorOnly }) => isCoordinatorOnly);
  const isDedicated = strategy === "per_record_coordinator" && dedicated.some(canLead);
  return isDedicated ? dedicated : storageNodes(nodes);
}

/** Whether the node should serve only the partitions that no other node can. */
export function isImpaired(node: PlacementNode | undefined): boolean {
  return node !== undefined && (node.isDiskImpaired || node.isIsolated);
}

/** Whether the node may be given leaderships that another node could keep. */
export function canLead(node: PlacementNode | undefined): boolean {
  return node?.state === "active" && !node.isLimbo && !isImpaired(node) && !node.isStopping;
}

/** Even a partition without a working leader gains nothing from a node that has stopped serving clients. */
export function isStopping(node: PlacementNode | undefined): boolean {
  return node?.isStopping === true;
}

/** Placement treats an impaired node like a fenced one (ADR 66). */
export function fenceImpaired(nodes: readonly PlacementNode[]): readonly PlacementNode[] {
  if (!storageNodes(nodes).some((node) => node.state === "active" && !isImpaired(node)))
    return nodes;
  return nodes.map((node) =>
    isImpaired(node) && node.state === "active" ? { ...node, state: "fenced" } : node,
  );
}

/** A copyset waits for its fenced members only if both a write quorum and a majority are live. */
export function liveMembersMin(width: number, writeQuorum: number): number {
  return Math.max(writeQuorum, Math.floor(width / 2) + 1);
}

/**
 * Returns the active nodes, plus as many inactive ones as are needed to reach `width`. While a
 * machine restarts, its nodes are included too if the alternative is two replicas on one machine.
 */
export function candidatesFor(
  all: readonly PlacementNode[],
  { width, writeQuorum }: Pick<PlacementRules, "width" | "writeQuorum">,
): readonly Candidate[] {
  const nodes = storageNodes(all);
  const active = nodes.filter(({ state }) => state === "active");
  const inactive = nodes.filter(({ state }) => state !== "active");
  if (active.length < width) return [...active, ...inactive.slice(0, width - active.length)];
  const machines = new Set(active.map(({ machine }) => machine));
  if (machines.size >= width || machines.size < liveMembersMin(width, writeQuorum)) return active;
  const fenced = inactive.filter(
    ({ state, machine }) => state === "fenced" && !machines.has(machine),
  );
  const missing = [...Map.groupBy(fenced, ({ machine }) => machine).values()];
  if (machines.size + missing.length < width) return active;
  return [...active, ...missing.slice(0, width - machines.size).flat()];
}
