// Generates copyset tables. This is the only place where the three strategies differ; all other
// code just looks up a copyset in a table.
//
// Invariants: each copyset has `width` distinct members and is spread (failure_domains.ts). As far
// as the machines and racks allow, nodes of the same fullness are in the same number of copysets,
// except for the leader of a hybrid table, which is in all of them.

import { elementAt, f64At } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { CopysetStrategy, CopysetTable } from "../../../contracts/log/copyset.ts";
import type { NodeId, None } from "../../../base/ids.ts";
import { replicationFactorMax } from "../../../limits/limits.ts";
import { GroupBuilder, type Location } from "./failure_domains.ts";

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
  return { id: 0, strategy, width, members: new Int32Array(generate(request)) };
}

/**
 * One copyset that contains the leader. Followers come from the ring of nodes after the leader,
 * each from a machine and a rack that have the fewest members so far.
 */
function singleCopyset({ leader, candidates, width, variant }: TableRequest): readonly NodeId[] {
  const { ring, group } = ringOf(candidates);
  const afterLeader = ring.findIndex(({ node }) => node === leader) + 1;
  const followerCount = ring.length - Number(afterLeader > 0);
  const indexes = afterLeader > 0 ? [afterLeader - 1] : [];
  group.clear();
  for (const index of indexes) group.add(index);
  while (indexes.length < width)
    indexes.push(group.addNext(null, afterLeader + (variant % followerCount)));
  return indexes.map((index) => elementAt(ring, index).node);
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
  const { ring, group } = ringOf(candidates);
  // Otherwise, evenly loaded partitions would all write to the same followers at once.
  const afterLeader = ring.findIndex(({ node }) => node === leader) + 1;
  const followers = candidates.filter(({ node }) => node !== leader);
  const fullest = Math.max(...followers.map(({ fullness = 0 }) => fullness));
  const weights = new Float64Array(
    ring.map(({ node, fullness = 0 }) => (node === leader ? 0 : 2 ** (fullest - fullness))),
  );
  const uses = new Float64Array(ring.length);
  /** Lower for the node that should get the next block. Infinite for the leader. */
  const loads = weights.map((weight) => 1 / weight);
  const hasMachines = new Set(candidates.map(({ machine }) => machine)).size < candidates.length;
  const domainOf = (each: Candidate) => (hasMachines ? each.machine : each.rack);
  const isEven = (): boolean => {
    const shares = new Map<NodeId | string | null, number>();
    return ring.every((each, index) => {
      if (each.node === leader) return true;
      const share = f64At(uses, index) / f64At(weights, index);
      const expected = shares.get(domainOf(each)) ?? share;
      shares.set(domainOf(each), share);
      return share === expected;
    });
  };
  const count = Math.max(
    1,
    weights.reduce((sum, weight) => sum + weight, 0),
  );
  const startsWithLeader = strategy === "per_record_hybrid" && afterLeader > 0;
  const members: NodeId[] = [];
  for (let i = 0; i < count || (i < 2 * count && !isEven()); i += 1) {
    group.clear();
    if (startsWithLeader) {
      group.add(afterLeader - 1);
      members.push(elementAt(ring, afterLeader - 1).node);
    }
    while (members.length < (i + 1) * width) {
      const next = group.addNext(loads, afterLeader);
      uses[next] = f64At(uses, next) + 1;
      loads[next] = (f64At(uses, next) + 1) / f64At(weights, next);
      members.push(elementAt(ring, next).node);
    }
  }
  const first = members.slice(0, width);
  return members.every((node) => first.includes(node)) ? first : members;
}

interface Ring {
  readonly ring: readonly Candidate[];
  /** Its indexes are those of `ring`. */
  readonly group: GroupBuilder;
}

/** The per-partition copysets of a topic all have the same candidates, which can be every node. */
const rings = new WeakMap<readonly Candidate[], Ring>();

function ringOf(candidates: readonly Candidate[]): Ring {
  let known = rings.get(candidates);
  if (known === undefined) {
    const ring = interleaveRacks(candidates);
    known = { ring, group: new GroupBuilder(ring) };
    rings.set(candidates, known);
  }
  return known;
}

/** Orders nodes so that neighbors are in different racks where possible. */
function interleaveRacks(candidates: readonly Candidate[]): readonly Candidate[] {
  const sorted = candidates.toSorted((a, b) => a.node - b.node);
  const byRack = [...Map.groupBy(sorted, ({ rack }) => rack).values()];
  const out: Candidate[] = [];
  for (let i = 0; out.length < candidates.length; i += 1)
    for (const rackNodes of byRack) {
      const node = rackNodes[i];
      if (node !== undefined) out.push(node);
    }
  return out;
}
