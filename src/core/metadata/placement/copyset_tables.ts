// Generates copyset tables. This is the only place where the three strategies differ; all other
// code just looks up a copyset in a table.
//
// Invariants: each copyset has `width` distinct members and is spread (failure_domains.ts). As far
// as the machines and racks allow, every node of the nodeset is in the same number of copysets,
// except for the leader of a hybrid table, which is in all of them.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { CopysetStrategy, CopysetTable } from "../../../contracts/log/copyset.ts";
import type { NodeId } from "../../../base/ids.ts";
import { replicationFactorMax } from "../../../base/limits.ts";
import type { Random } from "../../../base/random.ts";
import { leastCrowded, type Location, locationLookup } from "./failure_domains.ts";

export interface Candidate extends Location {
  readonly node: NodeId;
}

export interface TableRequest {
  readonly strategy: CopysetStrategy;
  readonly width: number;
  readonly leader: NodeId;
  /** The nodes that can store replicas, in any order. The caller ensures at least `width`. */
  readonly candidates: readonly Candidate[];
  /** Selects among equivalent tables, so that adjacent partitions get different ones. */
  readonly variant: number;
}

/** Attempts to find permutations that split evenly into copysets. */
const shufflesMax = 64;

export function generateTable(request: TableRequest, random: Random): CopysetTable {
  const { strategy, width } = request;
  assert(width >= 1 && width <= replicationFactorMax, "a copyset fits in a 32-bit mask");
  assert(request.candidates.length >= width, "there are enough nodes for one copyset");
  const isUneven = isShared(request.candidates, "rack") || isShared(request.candidates, "machine");
  const generate =
    isUneven && strategy !== "per_partition" ? stripesAcrossDomains : generators[strategy];
  const members = Int32Array.from(generate(request, random));
  return { id: 0, strategy, width, members };
}

/** With one such domain, or one for each node, every copyset is spread over them. */
function isShared(candidates: readonly Candidate[], domain: keyof Location): boolean {
  const count = new Set(candidates.map((each) => each[domain])).size;
  return count > 1 && count < candidates.length;
}

const generators: Readonly<
  Record<CopysetStrategy, (request: TableRequest, random: Random) => readonly NodeId[]>
> = {
  per_partition: singleCopyset,
  per_record_hybrid: leaderWithRotatingFollowers,
  per_record_coordinator: nodesetWithoutLeader,
};

/**
 * One copyset that contains the leader. Followers come from the ring of nodes after the leader,
 * each from a machine and a rack that have the fewest members so far.
 */
function singleCopyset({ leader, candidates, width, variant }: TableRequest): readonly NodeId[] {
  const locationOf = locationLookup(candidates);
  const ring = interleaveRacks(candidates);
  const afterLeader = ring.indexOf(leader) + 1;
  const followers = ring
    .map((_, i) => ringAt(ring, afterLeader + i))
    .filter((node) => node !== leader);
  const remaining = followers.map((_, i) => ringAt(followers, variant + i));
  const copyset = ring.includes(leader) ? [leader] : [];
  while (copyset.length < width)
    copyset.push(elementAt(leastCrowded(copyset, remaining, locationOf), 0));
  return copyset;
}

/**
 * Fills each copyset with the least used nodes of its emptiest machines and racks. These come before
 * the strategy: a hybrid table may leave out the nodes next to the leader, and a coordinator table
 * includes a leader that its machine or rack cannot do without.
 */
function stripesAcrossDomains(request: TableRequest): readonly NodeId[] {
  const { strategy, leader, candidates, width } = request;
  const locationOf = locationLookup(candidates);
  const interleaved = interleaveRacks(candidates);
  const ring = interleaved.map((_, i) => ringAt(interleaved, interleaved.indexOf(leader) + 1 + i));
  const followers = ring.filter((node) => node !== leader);
  const domain = isShared(candidates, "machine") ? "machine" : "rack";
  const byDomain = [...Map.groupBy(followers, (node) => locationOf(node)[domain]).values()];
  const uses = new Map<NodeId, number>();
  const usesOf = (node: NodeId): number => (node === leader ? Infinity : (uses.get(node) ?? 0));
  const isEven = (): boolean => byDomain.every((nodes) => new Set(nodes.map(usesOf)).size === 1);
  const members: NodeId[] = [];
  for (let i = 0; i < followers.length * (isEven() ? 1 : 2); i += 1) {
    const copyset = strategy === "per_record_hybrid" && ring.includes(leader) ? [leader] : [];
    while (copyset.length < width) {
      const next = leastCrowded(copyset, ring, locationOf).reduce((a, b) =>
        usesOf(b) < usesOf(a) ? b : a,
      );
      uses.set(next, usesOf(next) + 1);
      copyset.push(next);
    }
    members.push(...copyset);
  }
  return new Set(members).size === width ? members.slice(0, width) : members;
}

/**
 * One copyset per follower, each with the leader and a window of the follower ring. The first window
 * depends on the leader, or evenly loaded partitions would all write to the same followers at once.
 */
function leaderWithRotatingFollowers({
  leader,
  candidates,
  width,
}: TableRequest): readonly NodeId[] {
  const isLeaderReplica = candidates.some(({ node }) => node === leader);
  const followers = interleaveRacks(candidates.filter(({ node }) => node !== leader));
  if (width === 1) return [isLeaderReplica ? leader : ringAt(followers, 0)];
  const copysets: NodeId[] = [];
  const first = Math.max(0, interleaveRacks(candidates).indexOf(leader));
  for (let from = first; from < first + followers.length; from += 1) {
    if (isLeaderReplica) copysets.push(leader);
    for (let i = 0; i < width - (isLeaderReplica ? 1 : 0); i += 1)
      copysets.push(ringAt(followers, from + i));
  }
  return copysets;
}

/**
 * Splits permutations of the nodeset into copysets (Cidon et al., "Copysets", USENIX ATC 2013). Two
 * permutations are used if they divide evenly, which keeps the number of copysets low, and `width`
 * otherwise. The leader is excluded if there are enough nodes, so that its failure loses no
 * replica.
 */
function nodesetWithoutLeader(request: TableRequest, random: Random): readonly NodeId[] {
  const { leader, candidates, width } = request;
  const withoutLeader = candidates.filter(({ node }) => node !== leader);
  const nodeset = interleaveRacks(withoutLeader.length >= width ? withoutLeader : candidates);
  const permutations = (nodeset.length * 2) % width === 0 ? 2 : width;
  if (nodeset.length === width) return nodeset;
  for (let i = 0; i < shufflesMax; i += 1) {
    const copysets = splitPermutations(nodeset, width, permutations, random);
    if (copysets !== null) return copysets;
  }
  return nodeset.flatMap((_, from) =>
    Array.from({ length: width }, (_each, i) => ringAt(nodeset, from + i)),
  );
}

/** Returns null if the last copyset would contain a node twice. */
function splitPermutations(
  nodeset: readonly NodeId[],
  width: number,
  permutations: number,
  random: Random,
): readonly NodeId[] | null {
  const copysets: NodeId[] = [];
  const pool: NodeId[] = [];
  let copyset: NodeId[] = [];
  let usedPermutations = 0;
  while (copysets.length + copyset.length < nodeset.length * permutations) {
    let at = pool.findIndex((node) => !copyset.includes(node));
    if (at < 0) {
      if (usedPermutations === permutations) return null;
      usedPermutations += 1;
      at = pool.length;
      pool.push(...shuffled(nodeset, random));
      at = pool.findIndex((node, i) => i >= at && !copyset.includes(node));
    }
    copyset.push(...pool.splice(at, 1));
    if (copyset.length < width) continue;
    copysets.push(...copyset);
    copyset = [];
  }
  return copysets;
}

function shuffled(nodes: readonly NodeId[], random: Random): NodeId[] {
  const remaining = [...nodes];
  const out: NodeId[] = [];
  while (remaining.length > 0) out.push(...remaining.splice(random.below(remaining.length), 1));
  return out;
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
