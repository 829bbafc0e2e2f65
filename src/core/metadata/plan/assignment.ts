// Reassigns leaders and replicas when nodes join, fail or leave. A partition with a healthy leader
// and healthy replicas does not move.
//
// A fenced node stays in per-partition copysets that have enough other members, because it usually
// returns soon with its data. It is replaced once it is declared lost. Striped partitions write
// around it at once, which moves no data.
//
// Partitions with the same leader and placement are handled as a group and distributed round-robin
// over the group's new assignments. The record for a node failure therefore does not grow with the
// number of partitions.
//
// A draining node that leads more than a portion keeps those partitions here. The controller has it
// resign them a portion at a time (leadership_return.ts), and `DrainMoves` plans each of those moves.
//
// Invariants: a partition whose replicas are all offline or stopping keeps its leader; the replication
// factor never changes; a per-partition copyset keeps its healthy members.

import { assert } from "../../../base/assert.ts";
import { isOffline, type PartitionName } from "../../../contracts/host/commands.ts";
import { nodesetOf, type Placement } from "../../../contracts/log/copyset.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { metadataEntryBytesMax, reassignmentsPerRecordMax } from "../../../limits/limits.ts";
import { portionOf } from "../../../limits/portions.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import type { ClusterImage } from "../image/image.ts";
import type { AssignmentGroup } from "../image/metadata_view.ts";
import {
  canLead,
  fenceImpaired,
  isImpaired,
  isStopping,
  leaderPool,
  liveMembersMin,
  type PlacementNode,
  storageNodes,
} from "../placement/node_roles.ts";
import { stripesOf } from "../placement/placement.ts";
import { placementOf, PlacementListBuilder, tableKey } from "../placement/placement_table.ts";
import { leastCrowded, locationLookup, type LocationOf } from "../placement/failure_domains.ts";
import type { Stripes } from "../placement/stripes.ts";

interface Assignment {
  readonly leader: NodeId;
  readonly placement: Placement;
}

export interface Rebalance {
  readonly moves: readonly MetadataRecordOf<"moves">[];
  /** False if the moves did not fit in one record. Rebalance again after applying it. */
  readonly isComplete: boolean;
}

/** Leaves room for the last group, and for the other records of the entry. */
const recordBytesMax = 0.75 * metadataEntryBytesMax;
/** Encoded sizes, rounded up. That of a table excludes its nodes. */
const encodedBytes = { move: 12, placement: 12, table: 8, node: 4 };

/** `nodes` is the complete node list after the change. */
export function rebalance(image: ClusterImage, nodes: readonly PlacementNode[]): Rebalance {
  const groups = image.assignmentGroups();
  const assignmentsOf = assignerOf(image, nodes, groups);
  const deferred = findDeferred(image, nodes, groups);
  const list = new PlacementListBuilder();
  const moves: MetadataRecordOf<"moves">["moves"][number][] = [];
  const { tables, placements } = list.placementList;
  let assignments = 0;
  let tableBytes = 0;
  for (const group of groups) {
    const to = deferred.has(group) ? [] : assignmentsOf(group);
    if (to.length === 0) continue;
    assignments += to.length;
    // A client can give each partition a wide replica list of its own.
    const bytes =
      tableBytes +
      encodedBytes.placement * placements.length +
      encodedBytes.move * (moves.length + assignments - to.length);
    if (assignments > reassignmentsPerRecordMax || bytes > recordBytesMax) {
      return { moves: [{ kind: "moves", ...list.placementList, moves }], isComplete: false };
    }
    const tableCount = tables.length;
    moves.push({
      leader: group.leader,
      from: list.add(group.placement),
      to: to.map(({ leader, placement }) => ({ leader, placement: list.add(placement) })),
    });
    for (const { members, pinned } of tables.slice(tableCount))
      tableBytes += encodedBytes.table + encodedBytes.node * (members.length + pinned.length);
  }
  if (moves.length === 0) return { moves: [], isComplete: true };
  return { moves: [{ kind: "moves", ...list.placementList, moves }], isComplete: true };
}

type Assigner = (group: AssignmentGroup) => readonly Assignment[];

function assignerOf(
  image: ClusterImage,
  nodes: readonly PlacementNode[],
  groups: readonly AssignmentGroup[],
): Assigner {
  const stripes = stripesOf(image, nodes);
  const rebalancer = new Rebalancer(fenceImpaired(nodes), groups, stripes);
  // An impaired node still serves the partitions that have no healthy replica.
  const fallback = nodes.some(isImpaired) ? new Rebalancer(nodes, groups, stripes) : rebalancer;
  return (group) =>
    (rebalancer.hasActiveReplica(group) ? rebalancer : fallback).assignmentsOf(group);
}

/** The groups that draining nodes lead and that can wait, because all their nodes work. */
function findDeferred(
  image: ClusterImage,
  nodes: readonly PlacementNode[],
  groups: readonly AssignmentGroup[],
): ReadonlySet<AssignmentGroup> {
  const working = nodes.filter(
    (each) => !isOffline(each.state) && !each.isLimbo && !isImpaired(each),
  );
  const states = new Map(working.map(({ node, state }) => [node, state]));
  const deferred = groups.filter(
    ({ leader, placement }) =>
      states.get(leader) === "draining" &&
      nodesetOf(placement.table).every((node) => states.has(node)),
  );
  const count = deferred.reduce((sum, group) => sum + group.count, 0);
  const hasPortions = count > portionOf(image.settings, "drainedLeaderships");
  return new Set(hasPortions && storageNodes(nodes).some(canLead) ? deferred : []);
}

/** Gives a partition that leaves a draining leader its next placement in the same epoch change. */
export class DrainMoves {
  /** The partitions whose sealed epochs must follow. */
  readonly moved: PartitionName[] = [];
  readonly #image: ClusterImage;
  /** Null until it is needed, because it visits every partition. */
  #assignmentsOf: Assigner | null = null;

  constructor(image: ClusterImage) {
    this.#image = image;
  }

  /**
   * Returns undefined unless the partition's leader is draining and its placement or leader can change.
   * Without a `successor`, it chooses one.
   */
  take(name: PartitionName, slot: Slot, successor?: NodeId): Assignment | undefined {
    const image = this.#image;
    const leader = image.leaderOf(slot);
    if (image.nodeOf(leader)?.state !== "draining") return undefined;
    this.#assignmentsOf ??= assignerOf(image, [...image.nodes()], image.assignmentGroups());
    const group = { leader: successor ?? leader, placement: image.placementOf(slot), count: 1 };
    const [assignment] = this.#assignmentsOf(group);
    if (assignment === undefined || assignment.leader === leader) return undefined;
    this.moved.push(name);
    return assignment;
  }
}

/** Load per node, in partitions. */
class Loads {
  readonly #loads = new Map<NodeId, number>();

  add(node: NodeId, load: number): void {
    this.#loads.set(node, (this.#loads.get(node) ?? 0) + load);
  }

  /** Picks the least loaded of `nodes` and adds `load` to it. */
  assignLeastLoaded(nodes: readonly NodeId[], load: number): NodeId {
    let least = nodes[0];
    for (const node of nodes)
      if ((this.#loads.get(node) ?? 0) < (this.#loads.get(least ?? node) ?? 0)) least = node;
    assert(least !== undefined, "there is a node to pick");
    this.add(least, load);
    return least;
  }
}

class Rebalancer {
  /** Active and not in limbo. */
  readonly #inSync = new Set<NodeId>();
  readonly #active = new Map<NodeId, PlacementNode>();
  /** Active or draining, so replicas can be copied from them. */
  readonly #online = new Set<NodeId>();
  readonly #fenced = new Set<NodeId>();
  readonly #locationOf: LocationOf;
  readonly #stripes: Stripes;
  readonly #leaderLoad = new Loads();
  readonly #replicaLoad = new Loads();

  constructor(
    nodes: readonly PlacementNode[],
    groups: readonly AssignmentGroup[],
    stripes: Stripes,
  ) {
    this.#locationOf = locationLookup(nodes);
    this.#stripes = stripes;
    // If no node is active, draining nodes keep serving: they are running and have the records.
    const usableState = storageNodes(nodes).some(({ state }) => state === "active")
      ? "active"
      : "draining";
    for (const node of nodes) {
      if (!isOffline(node.state)) this.#online.add(node.node);
      if (node.state === "fenced") this.#fenced.add(node.node);
      if (node.state !== usableState && node.state !== "active") continue;
      this.#active.set(node.node, node);
      if (!node.isLimbo) this.#inSync.add(node.node);
    }
    for (const { leader, placement, count } of groups) {
      this.#leaderLoad.add(leader, count);
      for (const node of nodesetOf(placement.table)) this.#replicaLoad.add(node, count);
    }
  }

  hasActiveReplica({ placement }: AssignmentGroup): boolean {
    return nodesetOf(placement.table).some((node) => this.#active.has(node));
  }

  /** Returns the new assignments for a group, or none if its partitions do not move. */
  assignmentsOf(group: AssignmentGroup): readonly Assignment[] {
    const { leader, placement } = group;
    const nodes = nodesetOf(placement.table);
    if (!nodes.some((node) => this.#online.has(node))) return [];
    if (placement.table.strategy !== "per_partition") return this.#stripedAssignments(group);
    const live = nodes.filter((node) => this.#active.has(node));
    const canWaitForFenced = live.length >= liveMembersMin(nodes.length, placement.writeQuorum);
    const retained = canWaitForFenced
      ? nodes.filter((node) => this.#active.has(node) || this.#fenced.has(node))
      : live;
    if (this.#active.has(leader) && retained.length === nodes.length) return [];
    return this.#copysetAssignments(group, nodes, live, retained);
  }

  #leadersAmong(nodes: readonly NodeId[]): readonly NodeId[] {
    const staying = nodes.filter((node) => !isStopping(this.#active.get(node)));
    const inSync = staying.filter((node) => this.#inSync.has(node));
    return inSync.length > 0 ? inSync : staying;
  }

  #copysetAssignments(
    group: AssignmentGroup,
    copyset: readonly NodeId[],
    live: readonly NodeId[],
    retained: readonly NodeId[],
  ): readonly Assignment[] {
    const { leader, placement, count } = group;
    const hasActiveLeader = this.#active.has(leader);
    const isComplete = retained.length === copyset.length;
    const spares = isComplete
      ? []
      : storageNodes(this.#active.values())
          .map(({ node }) => node)
          .filter((node) => !copyset.includes(node));
    if (spares.length === 0 && (hasActiveLeader || live.length === 0)) return [];
    const leaders = hasActiveLeader
      ? [leader]
      : this.#leadersAmong(live.length > 0 ? live : spares);
    const assignments: Assignment[] = [];
    const variants = Math.min(count, leaders.length * Math.max(1, spares.length));
    for (let i = 0; i < variants; i += 1) {
      const to = hasActiveLeader
        ? leader
        : this.#leaderLoad.assignLeastLoaded(leaders, count / variants);
      const next =
        spares.length === 0
          ? placement
          : this.#replaceMembers(group, to, copyset, retained, spares, variants);
      assignments.push({ leader: to, placement: next });
    }
    return assignments;
  }

  /**
   * Replaces leaving members with spares, keeping the copyset spread. A spare takes the position
   * of the node that it replaces, so it inherits that node's preferred leaderships.
   */
  #replaceMembers(
    { placement, count }: AssignmentGroup,
    leader: NodeId,
    copyset: readonly NodeId[],
    retained: readonly NodeId[],
    spares: readonly NodeId[],
    variants: number,
  ): Placement {
    // A dedicated coordinator is not a spare, so it does not join the copyset that it leads.
    const members = (retained.length > 0 ? retained : spares).includes(leader) ? [leader] : [];
    members.push(...retained.filter((node) => node !== leader));
    while (members.length < copyset.length) {
      const eligible = leastCrowded(members, spares, this.#locationOf);
      if (eligible.length === 0) break;
      members.push(this.#replicaLoad.assignLeastLoaded(eligible, count / variants));
    }
    const leaving = copyset.filter((node) => !retained.includes(node));
    members.push(...leaving.slice(0, copyset.length - members.length));
    const added = members.filter((node) => !copyset.includes(node));
    const ordered = copyset.map((node) =>
      members.includes(node) ? node : (added.shift() ?? node),
    );
    const table = { ...placement.table, members: Int32Array.from(ordered) };
    return placementOf(table, placement.salt, placement.shift, placement.writeQuorum);
  }

  /** A striped table is regenerated whenever the nodes change. */
  #stripedAssignments({ leader, placement, count }: AssignmentGroup): readonly Assignment[] {
    if (this.#active.has(leader)) {
      const next = this.#stripes.place(placement, leader);
      return tableKey(next.table) === tableKey(placement.table)
        ? []
        : [{ leader, placement: next }];
    }
    const pool = leaderPool([...this.#active.values()], placement.table.strategy);
    const leaders = this.#leadersAmong(pool.map(({ node }) => node));
    const variants = Math.min(count, leaders.length);
    return Array.from({ length: variants }, () => {
      const to = this.#leaderLoad.assignLeastLoaded(leaders, count / variants);
      return { leader: to, placement: this.#stripes.place(placement, to) };
    });
  }
}
