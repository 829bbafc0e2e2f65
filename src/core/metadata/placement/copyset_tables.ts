// Generates copyset tables. This is the only place where the three strategies differ; all other
// code just looks up a copyset in a table.
//
// Invariants: each copyset has `width` distinct members and is spread (failure_domains.ts). As far
// as the machines and racks allow, nodes of the same fullness are in the same number of copysets,
// except for the leader of a hybrid table, which is in all of them.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { CopysetStrategy, CopysetTable } from "../../../contracts/log/copyset.ts";
import type { NodeId, None } from "../../../base/ids.ts";
import { replicationFactorMax } from "../../../base/limits.ts";
import { leastCrowded, type Location, locationLookup } from "./failure_domains.ts";

export interface Candidate extends Location {
  readonly node: NodeId;
  /** Each step halves the node's share of a striped table. Defaults to 0. */
  readonly fullness?: number;
}

export interface TableRequest {
  readonly strategy: CopysetStrategy;
  readonly width: number;
  readonly leader: NodeId | None;
  /** The nodes that can store replicas, in any order. The caller ensures at least `width`. */
  readonly candidates: readonly Candidate[];
  /** Selects among equivalent per-partition copysets, so that adjacent partitions differ. */
  readonly variant: number;
}

export function generateTable(request: TableRequest): CopysetTable {
  const { strategy, width } = request;
  assert(width >= 1 && width <= replicationFactorMax, "a copyset fits in a 32-bit mask");
  assert(request.candidates.length >= width, "there are enough nodes for one copyset");
  const generate = strategy === "per_partition" ? singleCopyset : stripedCopysets;
  return { id: 0, strategy, width, members: Int32Array.from(generate(request)) };
}

/**
 * One copyset that contains the leader. Followers come from the ring of nodes after the leader,
 * each from a machine and a rack that have the fewest members so far.
 */
function singleCopyset({ leader, candidates, width, variant }: TableRequest): readonly NodeId[] {
  const locationOf = locationLookup(candidates);
  const ring = interleaveRacks(candidates);
  const afterLeader = ring.findIndex((node) => node === leader) + 1;
  const followers = ring
    .map((_, i) => ringAt(ring, afterLeader + i))
    .filter((node) => node !== leader);
  const remaining = followers.map((_, i) => ringAt(followers, variant + i));
  const copyset = ring.filter((node) => node === leader);
  while (copyset.length < width)
    copyset.push(elementAt(leastCrowded(copyset, remaining, locationOf), 0));
  return copyset;
}

/**
 * Fills each copyset with the least used nodes of its emptiest machines and racks. Consecutive copysets
 * therefore overlap as little as possible, and few are distinct, which makes it unlikely that
 * simultaneous failures take a whole one (Cidon et al., "Copysets", USENIX ATC 2013).
 *
 * Machines and racks come before the strategy: a hybrid table may leave out the nodes next to the
 * leader, and a coordinator table includes a leader that its machine or rack cannot do without.
 */
function stripedCopysets({ strategy, leader, candidates, width }: TableRequest): readonly NodeId[] {
  const locationOf = locationLookup(candidates);
  const interleaved = interleaveRacks(candidates);
  // Otherwise, evenly loaded partitions would all write to the same followers at once.
  const afterLeader = interleaved.findIndex((node) => node === leader) + 1;
  const ring = interleaved.map((_, i) => ringAt(interleaved, afterLeader + i));
  const followers = candidates.filter(({ node }) => node !== leader);
  const fullest = Math.max(...followers.map(({ fullness = 0 }) => fullness));
  const weights = new Map(
    followers.map(({ node, fullness = 0 }) => [node, 2 ** (fullest - fullness)]),
  );
  const uses = new Map<NodeId, number>();
  /** Lower for the node that should get the next block. Infinite for the leader. */
  const loadOf = (node: NodeId): number => ((uses.get(node) ?? 0) + 1) / (weights.get(node) ?? 0);
  const hasMachines = new Set(candidates.map(({ machine }) => machine)).size < candidates.length;
  const domains = [
    ...Map.groupBy(followers, (each) => (hasMachines ? each.machine : each.rack)).values(),
  ];
  const isEven = (): boolean =>
    domains.every(
      (nodes) =>
        new Set(nodes.map(({ node }) => (uses.get(node) ?? 0) / (weights.get(node) ?? 1))).size ===
        1,
    );
  const count = Math.max(
    1,
    weights.values().reduce((sum, weight) => sum + weight, 0),
  );
  const members: NodeId[] = [];
  for (let i = 0; i < count || (i < 2 * count && !isEven()); i += 1) {
    const copyset = ring.filter((node) => strategy === "per_record_hybrid" && node === leader);
    while (copyset.length < width) {
      const next = leastCrowded(copyset, ring, locationOf).reduce((a, b) =>
        loadOf(b) < loadOf(a) ? b : a,
      );
      uses.set(next, (uses.get(next) ?? 0) + 1);
      copyset.push(next);
    }
    members.push(...copyset);
  }
  return new Set(members).size === width ? members.slice(0, width) : members;
}

/** Orders nodes so that neighbors are in different racks where possible. */
function interleaveRacks(candidates: readonly Candidate[]): readonly NodeId[] {
  const racks = new Map<string | null, NodeId[]>();
  for (const { node, rack } of candidates.toSorted((a, b) => a.node - b.node)) {
    const sameRack = racks.get(rack);
    if (sameRack === undefined) racks.set(rack, [node]);
    else sameRack.push(node);
  }
  const byRack = [...racks.values()];
  const out: NodeId[] = [];
  for (let i = 0; out.length < candidates.length; i += 1)
    for (const rackNodes of byRack) {
      const node = rackNodes[i];
      if (node !== undefined) out.push(node);
    }
  return out;
}

function ringAt(nodes: readonly NodeId[], at: number): NodeId {
  const node = nodes[at % nodes.length];
  assert(node !== undefined, "the ring is not empty");
  return node;
}
