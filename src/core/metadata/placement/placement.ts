// Replica placement for new partitions. Leaders are assigned round-robin from a random node, so
// that small topics do not all land on the first one. Replicas follow the topic's copyset strategy.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { type CommandResult, isDrained } from "../../../contracts/host/commands.ts";
import type { Placement } from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, nodeId } from "../../../base/ids.ts";
import { blockShift, replicationFactorMax } from "../../../limits/limits.ts";
import type { Random } from "../../../base/random.ts";
import { scaleToLimit } from "../../../limits/memory_plan.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { type Candidate, generateTable } from "./copyset_tables.ts";
import type { ClusterImage } from "../image/image.ts";
import {
  candidatesFor,
  fenceImpaired,
  leaderPool,
  type PlacementNode,
  storageNodes,
} from "./node_roles.ts";
import { saltCount, Stripes } from "./stripes.ts";
import { placementOf, type PlacementList, PlacementListBuilder } from "./placement_table.ts";
import type { PlacementRules } from "../image/topics.ts";

export type Assignments = PlacementList & Pick<MetadataRecordOf<"topic">, "assignments">;

/** Assigns `count` new partitions. If the result is shorter, it is applied cyclically. */
export function assignRoundRobin(
  image: ClusterImage,
  rules: PlacementRules,
  count: number,
  random: Random,
): Assignments {
  const { leaders, placer } = roundRobinOf(image, rules);
  const from = leaders.length > 1 ? random.below(leaders.length) : 0;
  const isStriped = rules.strategy !== "per_partition";
  const firstSalt = isStriped ? random.below(saltCount) : 0;
  const rounds = isStriped ? Math.ceil(saltCount / leaders.length) : placer.followerCount;
  const list = new PlacementListBuilder();
  const assignments: Assignments["assignments"][number][] = [];
  for (let i = 0; i < Math.min(count, leaders.length * rounds); i += 1) {
    const leader = elementAt(leaders, (from + i) % leaders.length);
    const variant = isStriped ? firstSalt + i : Math.floor(i / leaders.length);
    assignments.push({ leader, placement: list.add(placer.at(leader, variant)) });
  }
  return { ...list.placementList, assignments };
}

interface RoundRobin {
  readonly leaders: readonly NodeId[];
  readonly placer: Placer;
}

function roundRobinOf(image: ClusterImage, rules: PlacementRules): RoundRobin {
  const cache = cacheOf(image);
  const key = `${rules.strategy} ${rules.width} ${rules.writeQuorum}`;
  let known = cache.roundRobins.get(key);
  if (known === undefined) {
    const nodes = fenceImpaired(cache.nodes);
    const pool = leaderPool(nodes, rules.strategy);
    const active = pool.filter(({ state }) => state === "active");
    const staying = active.filter(({ isStopping }) => !isStopping);
    const best = [staying, active].find(({ length }) => length > 0) ?? pool;
    const leaders = best.map(({ node }) => node);
    known = { leaders, placer: new Placer(image, rules, nodes, cache) };
    cache.roundRobins.set(key, known);
  }
  return known;
}

/** Generates the placements of one topic. */
export class Placer {
  readonly #rules: PlacementRules;
  readonly #candidates: readonly Candidate[];
  readonly #cache: PlacementCache;
  /** By leader and variant. */
  readonly #placements: Map<string, Placement>;
  readonly #shift: number;

  constructor(
    image: ClusterImage,
    rules: PlacementRules,
    nodes: readonly PlacementNode[] = [...image.nodes()],
    cache = cacheOf(image, nodes),
  ) {
    this.#rules = rules;
    this.#cache = cache;
    const { strategy, width, writeQuorum } = rules;
    const candidates = candidatesFor(nodes, rules);
    // Everything besides the leader and the variant that a placement depends on.
    const key = `${strategy} ${width} ${writeQuorum} ${candidates.map(({ node }) => node).join()}`;
    const shared = cache.byRules.get(key) ?? { candidates, placements: new Map() };
    cache.byRules.set(key, shared);
    this.#candidates = shared.candidates;
    this.#placements = shared.placements;
    this.#shift = image.settings.blockShift ?? blockShift;
  }

  /** The number of distinct per-partition copysets of one leader. */
  get followerCount(): number {
    return this.#rules.width === 1 ? 1 : this.#candidates.length - 1;
  }

  /** Consecutive variants spread their replicas evenly over the nodes. */
  at(leader: NodeId, variant: number): Placement {
    const followers =
      this.#candidates.length - Number(this.#candidates.some(({ node }) => node === leader));
    const period = this.#rules.strategy === "per_partition" ? Math.max(1, followers) : saltCount;
    const key = `${leader} ${variant % period}`;
    let placement = this.#placements.get(key);
    if (placement === undefined) {
      placement = this.#generate(leader, variant);
      this.#placements.set(key, placement);
      this.#cache.bytes += cachedPlacementBytes + placement.table.members.byteLength;
    }
    return placement;
  }

  #generate(leader: NodeId, variant: number): Placement {
    const { strategy, width, writeQuorum } = this.#rules;
    const shift = this.#shift;
    if (strategy === "per_partition") {
      const request = { strategy, width, leader, candidates: this.#candidates, variant };
      return placementOf(generateTable(request), 0, shift, writeQuorum);
    }
    assert(this.#candidates.length >= width, "there are enough nodes for one copyset");
    const table = { id: 0, strategy, width, members: new Int32Array(0) };
    return this.#cache.stripes.place(
      { table, salt: variant % saltCount, shift, writeQuorum },
      leader,
    );
  }
}

/** Valid for one list of nodes. */
interface PlacementCache {
  readonly nodes: readonly PlacementNode[];
  readonly nodesetSize: number;
  readonly stripes: Stripes;
  readonly byRules: Map<
    string,
    { readonly candidates: readonly Candidate[]; readonly placements: Map<string, Placement> }
  >;
  readonly roundRobins: Map<string, RoundRobin>;
  bytes: number;
}

/** A request can need one placement per partition, and its topics often need the same ones. */
const caches = new WeakMap<ClusterImage, PlacementCache>();
const cacheBytesMax = 16 * 1024 * 1024;
/** An estimate, without the members of the table. */
const cachedPlacementBytes = 512;

function cacheOf(
  image: ClusterImage,
  nodes: readonly PlacementNode[] = [...image.nodes()],
): PlacementCache {
  const nodesetSize = image.configs.brokerNumber("pyralog.copyset.nodeset.size");
  const known = caches.get(image);
  if (
    known?.nodesetSize === nodesetSize &&
    known.bytes <= scaleToLimit(cacheBytesMax, image.settings.memory) &&
    known.nodes.length === nodes.length &&
    known.nodes.every((node, i) => node === nodes[i])
  )
    return known;
  const cache = {
    nodes,
    nodesetSize,
    stripes: stripesOf(image, nodes),
    byRules: new Map(),
    roundRobins: new Map(),
    bytes: 0,
  };
  caches.set(image, cache);
  return cache;
}

/** `nodes` is the complete node list, by default that of the image. */
export function stripesOf(
  image: ClusterImage,
  nodes: readonly PlacementNode[] = [...image.nodes()],
): Stripes {
  const nodesetSize = image.configs.brokerNumber("pyralog.copyset.nodeset.size");
  return new Stripes(fenceImpaired(nodes), nodesetSize);
}

/** Converts a manual replica assignment. By default, the first node of each list is the leader. */
export function assignManually(
  replicaLists: readonly (readonly number[])[],
  writeQuorum: number,
  leaderOf = (nodes: readonly NodeId[]): NodeId => elementAt(nodes, 0),
): Assignments {
  const list = new PlacementListBuilder();
  const byNodes = new Map<string, Assignments["assignments"][number]>();
  const assignments: Assignments["assignments"][number][] = [];
  for (const nodes of replicaLists) {
    const text = nodes.join();
    let assignment = byNodes.get(text);
    if (assignment === undefined) {
      assignment = {
        leader: leaderOf(nodes.map(nodeId)),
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
  const { length } = storageNodes(image.nodes());
  if (replicationFactor <= length) return null;
  const nodes = length < image.nodeCount ? "nodes that store records" : "nodes";
  const message = `Replication factor ${replicationFactor} is larger than the number of ${nodes} (${length})`;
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
    if (image.nodeOf(nodeId(node))?.isCoordinatorOnly === true)
      return invalidAssignment(`The assignment lists node ${node}, which stores no records`);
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

/** Returns an error if the list has a drained node, as Kafka does for a cordoned one (KIP-1066). */
export function validateNotDrained(
  image: ClusterImage,
  nodes: readonly number[],
): CommandResult | null {
  const drained = findDrained(image, nodes);
  if (drained === undefined) return null;
  return invalidAssignment(
    `The assignment lists node ${drained}, which is being drained; choose another node, or run "pyralog cluster undrain ${drained}"`,
  );
}

export function findDrained(image: ClusterImage, nodes: readonly number[]): number | undefined {
  return nodes.find((node) => isDrained(image.nodeOf(nodeId(node))?.state ?? "lost"));
}

export function invalidAssignment(message: string): CommandResult {
  return { code: ErrorCode.INVALID_REPLICA_ASSIGNMENT, message };
}
