// Gives leaderships back to a node that can lead again, as after a pause, a restart or a stalled disk
// (ADR 65). The node gets the partitions that prefer it, and an even share of the striped ones, which
// have no preferred leader. A periodic election adds the partitions that have left their preferred
// leader for any other reason.
//
// None of this is urgent, so a transfer waits until:
//
// - the node is stable and has caught up on all its replicas. Otherwise it would serve clients while
//   it repairs. The periodic election ends this wait, because one replica may never catch up;
// - the node has the partition's records, and the partition's epoch has settled (epoch_age.ts);
// - the node recovers less than a portion of the partitions that it got before.
//
// Each partition is offered once per return. A later transfer, resignation or controlled shutdown is
// therefore not undone.
//
// A draining node gives up its leaderships in portions of the same size, and without the first two waits.

import { elementAt } from "../../base/arrays.ts";
import type { Command, PartitionName, RebalanceStatus } from "../../contracts/host/commands.ts";
import { copysetStrategies, memberAt } from "../../contracts/log/copyset.ts";
import { type NodeId, type Slot, slot as slotOf } from "../../base/ids.ts";
import {
  leaderRebalanceIntervalMs,
  leaderRebalancePartitionsMax,
  leadershipReturnIntervalMs,
} from "../../limits/limits.ts";
import { isPortionFull } from "../../limits/portions.ts";
import {
  canLead,
  type ClusterImage,
  EpochAge,
  findLeaderTransfers,
  hasOnlineQuorum,
  hasRecords,
  isCaughtUp,
  leaderPool,
  type Node,
  storageNodes,
} from "../metadata/metadata.ts";

type Transfer = Extract<Command, { kind: "transfer" }>["partitions"][number];
type Resignation = Extract<Command, { kind: "resigns" }>["resigns"][number];

/** The leaderships that are moving back to one node. */
interface Return {
  /** The key only prevents duplicates, because slots change when the image is rebuilt. */
  readonly owed: Map<Slot, PartitionName & { readonly age: EpochAge }>;
  /** The rebalance status when the node's share of the striped partitions was chosen. */
  readonly rebalance: RebalanceStatus;
  isCatchingUp: boolean;
  /** Transfers whose epoch the node has yet to open. */
  inFlight: readonly Transfer[];
}

export class LeadershipReturn {
  /** The incarnation of each node while it can lead, otherwise null. */
  readonly #incarnations = new Map<NodeId, number | null>();
  /** Null until the node's partitions have been listed. */
  readonly #returns = new Map<NodeId, Return | null>();
  /** Null until this node first becomes the controller. */
  #nextElectionAt: number | null = null;
  #nextPollAt = -Infinity;
  #nextDrainAt = -Infinity;
  /** The partitions that have left a draining node, and whose next epoch may not be open yet. */
  #drained: readonly PartitionName[] = [];

  /** Every node tracks returns, because any voter may become the controller before they end. */
  onNodeChange(node: NodeId, record: Node | undefined): void {
    const before = this.#incarnations.get(node);
    const incarnation = canLead(record) ? (record?.incarnation ?? null) : null;
    if (record === undefined) this.#incarnations.delete(node);
    else this.#incarnations.set(node, incarnation);
    if (incarnation === null) this.#returns.delete(node);
    else if (before !== undefined && before !== incarnation) this.#returns.set(node, null);
  }

  /** On the controller: returns the transfers to propose now. */
  poll(image: ClusterImage, now: number, isStable: (node: NodeId) => boolean): readonly Transfer[] {
    if (now < this.#nextPollAt) return [];
    this.#nextPollAt = now + leadershipReturnIntervalMs;
    for (const [node, pending] of this.#returns)
      if (pending === null && isStable(node))
        this.#add(image, node, this.#listOwed(image, node), now);
    this.#nextElectionAt ??= now + leaderRebalanceIntervalMs;
    if (now >= this.#nextElectionAt) this.#electPreferred(image, now, isStable);
    const transfers: Transfer[] = [];
    for (const [node, pending] of this.#returns) {
      if (pending === null || !isStable(node)) continue;
      pending.isCatchingUp &&= isCatchingUp(image, node);
      if (!pending.isCatchingUp) transfers.push(...takePortion(image, node, pending, now));
      if (pending.owed.size === 0) this.#returns.delete(node);
    }
    return transfers;
  }

  /** On the controller: returns the leaderships that draining nodes resign now. */
  pollDrains(image: ClusterImage, now: number): readonly Resignation[] {
    if (now < this.#nextDrainAt) return [];
    this.#nextDrainAt = now + leadershipReturnIntervalMs;
    const nodes = [...image.nodes()];
    const draining = new Set(
      nodes.flatMap(({ node, state }) => (state === "draining" ? node : [])),
    );
    if (draining.size === 0 || !storageNodes(nodes).some(canLead)) return [];
    const inFlight = this.#drained.filter((name) => isRecovering(image, findSlot(image, name)));
    const portion: Resignation[] = [];
    for (const each of leadershipsOf(image, draining)) {
      if (isPortionFull(image.settings, "drainedLeaderships", inFlight.length + portion.length))
        break;
      portion.push(each);
    }
    this.#drained = [...inFlight, ...portion];
    return portion;
  }

  #electPreferred(image: ClusterImage, now: number, isStable: (node: NodeId) => boolean): void {
    this.#nextElectionAt = now + leaderRebalanceIntervalMs;
    const found = findLeaderTransfers(image, leaderRebalancePartitionsMax, isStable);
    for (const [node, names] of Map.groupBy(found, ({ leader }) => leader)) {
      const slots = names.flatMap((name) => findSlot(image, name) ?? []);
      this.#add(image, node, slots, now);
    }
    for (const pending of this.#returns.values())
      if (pending !== null) pending.isCatchingUp = false;
  }

  #add(image: ClusterImage, node: NodeId, slots: readonly Slot[], now: number): void {
    const { rebalance } = image;
    const pending: Return = this.#returns.get(node) ?? {
      owed: new Map(),
      rebalance,
      isCatchingUp: true,
      inFlight: [],
    };
    this.#returns.set(node, pending);
    for (const slot of slots) {
      const topic = image.slotTopic(slot)?.id;
      const partition = image.slotPartition(slot);
      if (topic !== undefined)
        pending.owed.set(slot, { topic, partition, age: new EpochAge(image, slot, now) });
    }
  }

  #listOwed(image: ClusterImage, node: NodeId): readonly Slot[] {
    const owed: Slot[] = [];
    const striped: Slot[] = [];
    const nodes = [...image.nodes()];
    const strategies = copysetStrategies.filter((strategy) =>
      leaderPool(nodes, strategy).some((each) => each.node === node),
    );
    for (const { slots } of image.topics())
      for (const slot of Array.from(slots, slotOf)) {
        const preferred = preferredLeaderOf(image, slot);
        if (preferred === node) owed.push(slot);
        else if (preferred === null && strategies.includes(image.placementOf(slot).table.strategy))
          striped.push(slot);
      }
    // Nodes that return together, such as a rack, must not claim the same partitions.
    const leaders = new Map(striped.map((slot) => [slot, image.leaderOf(slot)]));
    for (const [other, pending] of this.#returns)
      for (const name of pending?.owed.values() ?? []) {
        const slot = findSlot(image, name);
        if (slot !== undefined && leaders.has(slot)) leaders.set(slot, other);
      }
    return [...owed, ...evenShare(image, leaders, node)].filter(
      (slot) => !image.isLedBy(slot, node),
    );
  }
}

/** Removes and returns the partitions that can move now, and drops those that are no longer owed. */
function takePortion(image: ClusterImage, node: NodeId, pending: Return, now: number): Transfer[] {
  const inFlight = pending.inFlight.filter((name) => {
    const slot = findSlot(image, name);
    return slot !== undefined && image.isLedBy(slot, node) && isRecovering(image, slot);
  });
  const isOwed = (slot: Slot): boolean => {
    if (image.isLedBy(slot, node)) return false;
    const preferred = preferredLeaderOf(image, slot);
    return preferred === null ? canMoveStripes(image, slot, pending.rebalance) : preferred === node;
  };
  const portion: Transfer[] = [];
  for (const [key, each] of pending.owed) {
    if (isPortionFull(image.settings, "leadershipReturns", inFlight.length + portion.length)) break;
    const slot = findSlot(image, each);
    if (slot !== undefined && isOwed(slot)) {
      if (!each.age.pollSettled(image, slot, now) || !isReady(image, slot, node)) continue;
      portion.push({ topic: each.topic, partition: each.partition, leader: node });
    }
    pending.owed.delete(key);
  }
  pending.inFlight = [...inFlight, ...portion];
  return portion;
}

/** Without an online quorum a recovery takes no resources, and could hold up the others forever. */
function isRecovering(image: ClusterImage, slot: Slot | undefined): boolean {
  return slot !== undefined && image.epochStateOf(slot) !== "open" && hasOnlineQuorum(image, slot);
}

function* leadershipsOf(image: ClusterImage, nodes: ReadonlySet<NodeId>): Generator<Resignation> {
  for (const topic of image.topics())
    for (const slot of topic.partitionSlots())
      if (nodes.has(image.leaderOf(slot)) && hasOnlineQuorum(image, slot))
        yield { topic: topic.id, partition: image.slotPartition(slot), epoch: image.epochOf(slot) };
}

function findSlot(image: ClusterImage, { topic, partition }: PartitionName): Slot | undefined {
  return image.topicById(topic)?.slotOf(partition);
}

/** A gap cannot close while its partition recovers, which may need another node to return. */
function isCatchingUp(image: ClusterImage, node: NodeId): boolean {
  if (image.nodeOf(node)?.isUnproven === true) return true;
  return image.gaps
    .slots()
    .some(
      (slot) => image.gaps.find(slot, node) !== undefined && image.epochStateOf(slot) === "open",
    );
}

function preferredLeaderOf(image: ClusterImage, slot: Slot): NodeId | null {
  const { table } = image.placementOf(slot);
  return table.strategy === "per_partition" ? memberAt(table, 0, 0) : null;
}

/**
 * A new leader gets a new table, which would restart a move of the partition's records. A rebalance
 * that has made moves since `before` evens out the leaders by itself.
 */
function canMoveStripes(image: ClusterImage, slot: Slot, before: RebalanceStatus): boolean {
  const { id, moving, movesDone } = image.rebalance;
  const hasRebalanced = moving.length > 0 || movesDone > (id === before.id ? before.movesDone : 0);
  return image.reassignmentOf(slot) === null && !hasRebalanced;
}

function isReady(image: ClusterImage, slot: Slot, node: NodeId): boolean {
  if (image.epochStateOf(slot) !== "open" || !hasOnlineQuorum(image, slot)) return false;
  if (preferredLeaderOf(image, slot) !== null) return hasRecords(image, slot, node);
  return isCaughtUp(image, slot, node);
}

/** Takes partitions from the nodes that lead more than the mean, spread over the topics. */
function evenShare(image: ClusterImage, leaders: ReadonlyMap<Slot, NodeId>, node: NodeId): Slot[] {
  const role = image.nodeOf(node)?.isCoordinatorOnly;
  const peers = [...image.nodes()].filter(
    (each) => canLead(each) && each.isCoordinatorOnly === role,
  );
  const mean = leaders.size / peers.length;
  const byLeader = Map.groupBy(leaders.keys(), (slot) => leaders.get(slot));
  const missing = Math.floor(mean) - (byLeader.get(node)?.length ?? 0);
  const counts = new Map(byLeader.values().map((slots) => [slots, 0]));
  const rest = (slots: Slot[]): number => slots.length - (counts.get(slots) ?? 0);
  for (let i = 0; i < missing; i += 1) {
    const busiest = counts.keys().reduce((a, b) => (rest(b) > rest(a) ? b : a));
    counts.set(busiest, (counts.get(busiest) ?? 0) + 1);
  }
  return [...counts].flatMap(([slots, count]) =>
    Array.from({ length: count }, (_, i) =>
      elementAt(slots, Math.floor((i * slots.length) / count)),
    ),
  );
}
