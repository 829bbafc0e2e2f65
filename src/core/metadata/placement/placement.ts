// Replica placement for new partitions. Leaders are assigned round-robin from a random node, so
// that small topics do not all land on the first one. Replicas follow the topic's copyset strategy.
//
// Inactive nodes are used only if there are too few active ones. A copyset is always complete, and
// an offline member catches up when it returns.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { type CopysetTable, type Placement, copysetCount } from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, nodeId } from "../../../base/ids.ts";
import { blockShift, replicationFactorMax } from "../../../base/limits.ts";
import type { Random } from "../../../base/random.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { type Candidate, generateTable } from "./copyset_tables.ts";
import type { ClusterImage } from "../image/image.ts";
import type { Node } from "../image/metadata_view.ts";
import { placementOf, type PlacementList, PlacementListBuilder } from "./placement_table.ts";
import type { PlacementRules } from "../image/topics.ts";

export type Assignments = PlacementList & Pick<MetadataRecordOf<"topic">, "assignments">;

/** The node properties that placement depends on. */
export type PlacementNode = Pick<
  Node,
  "node" | "rack" | "machine" | "state" | "isLimbo" | "isDiskImpaired"
>;

/** Whether the node may be given leaderships that another node could keep. */
export function canLead(node: PlacementNode | undefined): boolean {
  return node?.state === "active" && !node.isLimbo && !node.isDiskImpaired;
}

/** Placement treats a node with an impaired disk like a fenced one (ADR 66). */
export function fenceImpaired(nodes: readonly PlacementNode[]): readonly PlacementNode[] {
  if (!nodes.some(({ state, isDiskImpaired }) => state === "active" && !isDiskImpaired))
    return nodes;
  return nodes.map((node) =>
    node.isDiskImpaired && node.state === "active" ? { ...node, state: "fenced" } : node,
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
function candidatesFor(
  nodes: readonly PlacementNode[],
  { width, writeQuorum }: Pick<PlacementRules, "width" | "writeQuorum">,
): readonly Candidate[] {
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

/** Assigns `count` new partitions. If the result is shorter, it is applied cyclically. */
export function assignRoundRobin(
  image: ClusterImage,
  rules: PlacementRules,
  count: number,
  random: Random,
): Assignments {
  const nodes = fenceImpaired([...image.nodes()]);
  const candidates = candidatesFor(nodes, rules);
  const active = nodes.filter(({ state }) => state === "active");
  const leaders = (active.length > 0 ? active : nodes).map(({ node }) => node);
  const from = leaders.length > 1 ? random.below(leaders.length) : 0;
  const placers = leaders.map(
    (leader) => new Placer(rules, leader, candidates, random, image.settings.blockShift),
  );
  const list = new PlacementListBuilder();
  const assignments: Assignments["assignments"][number][] = [];
  const variantCount = placers[0]?.variantCount ?? 0;
  for (let i = 0; i < Math.min(count, leaders.length * variantCount); i += 1) {
    const placer = placers[(from + i) % leaders.length];
    assert(placer !== undefined, "there are nodes");
    const placement = list.add(placer.at(Math.floor(i / leaders.length)));
    assignments.push({ leader: placer.leader, placement });
  }
  return { ...list.placementList, assignments };
}

/** Generates the placements that the partitions of one leader rotate through. */
export class Placer {
  readonly leader: NodeId;
  /** The number of distinct placements. */
  readonly variantCount: number;
  readonly #tableAt: (variant: number) => CopysetTable;
  readonly #writeQuorum: number;
  readonly #shift: number;

  constructor(
    rules: PlacementRules,
    leader: NodeId,
    candidates: readonly Candidate[],
    random: Random,
    shift = blockShift,
  ) {
    const { strategy, width, writeQuorum } = rules;
    const request = { strategy, width, leader, candidates };
    this.leader = leader;
    this.#writeQuorum = writeQuorum;
    this.#shift = shift;
    if (strategy === "per_partition") {
      this.variantCount = width === 1 ? 1 : candidates.length - 1;
      this.#tableAt = (variant) => generateTable({ ...request, variant }, random);
    } else {
      // All partitions share one table and start at different copysets.
      const table = generateTable({ ...request, variant: 0 }, random);
      this.variantCount = copysetCount(table);
      this.#tableAt = () => table;
    }
  }

  static of(image: ClusterImage, rules: PlacementRules, leader: NodeId, random: Random): Placer {
    const candidates = candidatesFor([...image.nodes()], rules);
    return new Placer(rules, leader, candidates, random, image.settings.blockShift);
  }

  at(variant: number): Placement {
    return placementOf(this.#tableAt(variant), variant, this.#shift, this.#writeQuorum);
  }
}

/** Regenerates a striped table for a new leader. */
export function tableForLeader(
  { table, writeQuorum }: Placement,
  leader: NodeId,
  nodes: readonly PlacementNode[],
  random: Random,
): CopysetTable {
  const { strategy, width } = table;
  // Never reduce the replication factor.
  if (nodes.length < width) return table;
  const candidates = candidatesFor(nodes, { width, writeQuorum });
  const request = { strategy, width, leader, candidates, variant: 0 };
  return generateTable(request, random);
}

/** Returns the placement under a new leader. Only striped placements depend on the leader. */
export function placementForLeader(
  image: ClusterImage,
  placement: Placement,
  leader: NodeId,
  random: Random,
): Placement {
  const { table, salt, shift, writeQuorum } = placement;
  if (table.strategy === "per_partition") return placement;
  const next = tableForLeader(placement, leader, fenceImpaired([...image.nodes()]), random);
  return placementOf(next, salt, shift, writeQuorum);
}

/** Converts a manual replica assignment. The first node of each list is the leader. */
export function assignManually(
  replicaLists: readonly (readonly number[])[],
  writeQuorum: number,
): Assignments {
  const list = new PlacementListBuilder();
  const byNodes = new Map<string, Assignments["assignments"][number]>();
  const assignments: Assignments["assignments"][number][] = [];
  for (const nodes of replicaLists) {
    const text = nodes.join();
    let assignment = byNodes.get(text);
    if (assignment === undefined) {
      assignment = {
        leader: nodeId(elementAt(nodes, 0)),
        placement: list.add(placementOn(nodes, writeQuorum)),
      };
      byNodes.set(text, assignment);
    }
    assignments.push(assignment);
  }
  return { ...list.placementList, assignments };
}

/** Returns a placement with one copyset, preferred leader first. */
export function placementOn(nodes: readonly number[], writeQuorum: number): Placement {
  const width = nodes.length;
  const members = Int32Array.from(nodes);
  const table = { id: 0, strategy: "per_partition", width, members } as const;
  return placementOf(table, 0, blockShift, Math.min(writeQuorum, width));
}

/** Returns an error if the cluster cannot satisfy the replication factor, otherwise null. */
export function validateReplicationFactor(
  image: ClusterImage,
  replicationFactor: number,
): CommandResult | null {
  if (replicationFactor > replicationFactorMax) {
    const message = `Replication factor ${replicationFactor} exceeds the maximum of ${replicationFactorMax}`;
    return { code: ErrorCode.INVALID_REPLICATION_FACTOR, message };
  }
  if (replicationFactor <= image.nodeCount) return null;
  const message = `Replication factor ${replicationFactor} is larger than the number of nodes (${image.nodeCount})`;
  return { code: ErrorCode.INVALID_REPLICATION_FACTOR, message };
}

/**
 * Validates the replica list of one partition. `expected` is the required length, or -1 for any.
 */
export function validateReplicaList(
  image: ClusterImage,
  nodes: readonly number[],
  expected: number,
): CommandResult | null {
  const seen = new Set<number>();
  for (const node of nodes) {
    if (seen.has(node)) return invalidAssignment(`The assignment lists node ${node} twice`);
    seen.add(node);
    if (node < 0 || image.nodeOf(nodeId(node)) === undefined) {
      return invalidAssignment(`The assignment lists node ${node}, which is not registered`);
    }
  }
  if (nodes.length === 0) return invalidAssignment("The assignment has an empty replica list");
  if (nodes.length > replicationFactorMax)
    return invalidAssignment(
      `The assignment has ${nodes.length} replicas; the maximum is ${replicationFactorMax}`,
    );
  if (expected >= 0 && nodes.length !== expected) {
    return invalidAssignment(
      `A partition is assigned ${nodes.length} replicas, but the others have ${expected}`,
    );
  }
  return null;
}

export function invalidAssignment(message: string): CommandResult {
  return { code: ErrorCode.INVALID_REPLICA_ASSIGNMENT, message };
}
