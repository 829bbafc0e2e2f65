// Where partitions go: leaders in turn over the nodes, from a random one on, so that small topics do
// not all meet on the first node, and copies as the strategy of the topic spreads them.
//
// Nodes that are active come first. Others are taken only where there are too few of those: a row
// always has its width, and a node that is silent now gets what it missed when it returns.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { Verdict } from "../../../base/commands.ts";
import { type CopysetTable, type Placement, rowsOf } from "../../../base/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, nodeId } from "../../../base/ids.ts";
import { blockShift, replicationFactorMax } from "../../../base/limits.ts";
import type { Random } from "../../../base/random.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { type Candidate, generateTable } from "./copyset_tables.ts";
import type { ClusterImage, Node } from "../image/image.ts";
import { placementOf, type Placing, PlacingList } from "./placement_table.ts";
import type { PlacementRules } from "../image/topics.ts";

export type Homes = Placing & Pick<MetadataRecordOf<"topic">, "homes">;

/** What placing looks at. */
export type SettledNode = Pick<Node, "node" | "rack" | "state" | "isLimbo">;

/** Nodes that may keep copies, at least `width` where there are so many. */
export function candidatesFor(nodes: readonly SettledNode[], width: number): readonly Candidate[] {
  const active = nodes.filter(({ state }) => state === "active");
  const others = nodes.filter(({ state }) => state !== "active");
  const taken = [...active, ...others.slice(0, Math.max(0, width - active.length))];
  return taken.map(({ node, rack }) => ({ node, rack: rack ?? "" }));
}

/** Homes of new partitions, one after the other; fewer than `count` repeat. */
export function spreadHomes(
  image: ClusterImage,
  rules: PlacementRules,
  count: number,
  random: Random,
): Homes {
  const nodes = [...image.nodes()];
  const candidates = candidatesFor(nodes, rules.width);
  const active = nodes.filter(({ state }) => state === "active");
  const leaders = (active.length > 0 ? active : nodes).map(({ node }) => node);
  const from = leaders.length > 1 ? random.below(leaders.length) : 0;
  const placed = leaders.map(
    (leader) => new Placer(rules, leader, candidates, random, image.settings.blockShift),
  );
  const list = new PlacingList();
  const homes: Homes["homes"][number][] = [];
  const turns = placed[0]?.turns ?? 0;
  for (let i = 0; i < Math.min(count, leaders.length * turns); i += 1) {
    const placer = placed[(from + i) % leaders.length];
    assert(placer !== undefined, "there are nodes");
    const placement = list.add(placer.at(Math.floor(i / leaders.length)));
    homes.push({ leader: placer.leader, placement });
  }
  return { ...list.placing, homes };
}

/** The placements that one leader's partitions take by turns. */
export class Placer {
  readonly leader: NodeId;
  /** How many differ. */
  readonly turns: number;
  readonly #tableAt: (turn: number) => CopysetTable;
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
      this.turns = width === 1 ? 1 : candidates.length - 1;
      this.#tableAt = (turn) => generateTable({ ...request, turn }, random);
    } else {
      // One table for all of them, entered at another row.
      const table = generateTable({ ...request, turn: 0 }, random);
      this.turns = rowsOf(table);
      this.#tableAt = () => table;
    }
  }

  static of(image: ClusterImage, rules: PlacementRules, leader: NodeId, random: Random): Placer {
    const candidates = candidatesFor([...image.nodes()], rules.width);
    return new Placer(rules, leader, candidates, random, image.settings.blockShift);
  }

  at(turn: number): Placement {
    return placementOf(this.#tableAt(turn), turn, this.#shift, this.#writeQuorum);
  }
}

/** The striped table of another leader. */
export function tableUnder(
  table: CopysetTable,
  leader: NodeId,
  nodes: readonly SettledNode[],
  random: Random,
): CopysetTable {
  const { strategy, width } = table;
  // Rows keep their width: while the cluster has fewer nodes they stay as they are.
  if (nodes.length < width) return table;
  const candidates = candidatesFor(nodes, width);
  const request = { strategy, width, leader, candidates, turn: 0 };
  return generateTable(request, random);
}

/** The placement that a partition has under another leader: its own row stays, stripes follow. */
export function placedUnder(
  image: ClusterImage,
  placement: Placement,
  leader: NodeId,
  random: Random,
): Placement {
  const { table, salt, shift, writeQuorum } = placement;
  if (table.strategy === "per_partition") return placement;
  const next = tableUnder(table, leader, [...image.nodes()], random);
  return placementOf(next, salt, shift, writeQuorum);
}

/** Homes on nodes that somebody named: one row each, whose first node leads. */
export function namedHomes(
  assignments: readonly (readonly number[])[],
  writeQuorum: number,
): Homes {
  const list = new PlacingList();
  const byNodes = new Map<string, Homes["homes"][number]>();
  const homes: Homes["homes"][number][] = [];
  for (const nodes of assignments) {
    const text = nodes.join();
    let home = byNodes.get(text);
    if (home === undefined) {
      home = {
        leader: nodeId(elementAt(nodes, 0)),
        placement: list.add(rowOn(nodes, writeQuorum)),
      };
      byNodes.set(text, home);
    }
    homes.push(home);
  }
  return { ...list.placing, homes };
}

/** All copies on these nodes, the preferred leader first. */
export function rowOn(nodes: readonly number[], writeQuorum: number): Placement {
  const width = nodes.length;
  const members = Int32Array.from(nodes);
  const table = { id: 0, strategy: "per_partition", width, members } as const;
  return placementOf(table, 0, blockShift, Math.min(writeQuorum, width));
}

/** Null: there are enough nodes for this many copies. */
export function tooFewNodes(image: ClusterImage, replicationFactor: number): Verdict | null {
  if (replicationFactor > replicationFactorMax) {
    const message = `a record has at most ${replicationFactorMax} copies, not ${replicationFactor}`;
    return { code: ErrorCode.INVALID_REPLICATION_FACTOR, message };
  }
  if (replicationFactor <= image.nodeCount) return null;
  const message = `${replicationFactor} copies need as many nodes; there are ${image.nodeCount}`;
  return { code: ErrorCode.INVALID_REPLICATION_FACTOR, message };
}

/**
 * Judges one explicitly assigned list of nodes. `expected` is the replication factor that it must
 * have; -1 = any.
 */
export function assignmentProblem(
  image: ClusterImage,
  nodes: readonly number[],
  expected: number,
): Verdict | null {
  const seen = new Set<number>();
  for (const node of nodes) {
    if (seen.has(node)) return bad(`the assignment names node ${node} twice`);
    seen.add(node);
    if (node < 0 || image.nodeOf(nodeId(node)) === undefined) {
      return bad(`the assignment names node ${node}, which is not registered`);
    }
  }
  if (nodes.length === 0) return bad("the assignment of a partition names no node");
  if (nodes.length > replicationFactorMax)
    return bad(`the assignment names ${nodes.length} nodes; ${replicationFactorMax} are the most`);
  if (expected >= 0 && nodes.length !== expected) {
    return bad(`a partition is assigned ${nodes.length} nodes where others have ${expected}`);
  }
  return null;
}

export function bad(message: string): Verdict {
  return { code: ErrorCode.INVALID_REPLICA_ASSIGNMENT, message };
}
