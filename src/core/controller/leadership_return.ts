// Gives leaderships back to a node that can lead again, as after a pause, a restart or a stalled disk
// (ADR 65). The node gets the partitions that prefer it, and an even share of the striped ones, which
// have no preferred leader.
//
// Each partition is offered once per return, as soon as the node has its records. A later transfer,
// resignation or controlled shutdown is therefore not undone.

import { elementAt } from "../../base/arrays.ts";
import type { Command, PartitionName } from "../../contracts/host/commands.ts";
import { copysetStrategies, memberAt } from "../../contracts/log/copyset.ts";
import { type NodeId, type Slot, slot as slotOf } from "../../base/ids.ts";
import { leadershipReturnIntervalMs, leadershipReturnsMax } from "../../limits/limits.ts";
import {
  canLead,
  type ClusterImage,
  hasOnlineQuorum,
  hasRecords,
  isCaughtUp,
  leaderPool,
  type Node,
} from "../metadata/metadata.ts";

type Transfer = Extract<Command, { kind: "transfer" }>["partitions"][number];

export class LeadershipReturn {
  /** The incarnation of each node while it can lead, otherwise null. */
  readonly #incarnations = new Map<NodeId, number | null>();
  /** The partitions that each returned node is still owed. Null until they have been listed. */
  readonly #owed = new Map<NodeId, readonly PartitionName[] | null>();
  #nextPollAt = -Infinity;

  /** Every node tracks returns, because any voter may become the controller before they end. */
  onNodeChange(node: NodeId, record: Node | undefined): void {
    const before = this.#incarnations.get(node);
    const incarnation = canLead(record) ? (record?.incarnation ?? null) : null;
    if (record === undefined) this.#incarnations.delete(node);
    else this.#incarnations.set(node, incarnation);
    if (incarnation === null) this.#owed.delete(node);
    else if (before !== undefined && before !== incarnation) this.#owed.set(node, null);
  }

  /** On the controller: returns the transfers to propose now. */
  poll(image: ClusterImage, now: number, isStable: (node: NodeId) => boolean): readonly Transfer[] {
    if (now < this.#nextPollAt) return [];
    // The previous controller may have just handed over its partitions in order to stop.
    const isNewController = now >= this.#nextPollAt + leadershipReturnIntervalMs;
    this.#nextPollAt = now + leadershipReturnIntervalMs;
    if (isNewController) return [];
    for (const [node, owed] of this.#owed)
      if (owed === null && isStable(node)) this.#owed.set(node, this.#listOwed(image, node));
    const transfers: Transfer[] = [];
    for (const [node, owed] of this.#owed) {
      if (owed === null || !isStable(node)) continue;
      const remaining = owed.filter((name) => {
        const slot = image.topicById(name.topic)?.slotOf(name.partition);
        if (slot === undefined || image.isLedBy(slot, node)) return false;
        const preferred = preferredLeaderOf(image, slot);
        if (preferred === null ? !canMoveStripes(image, slot) : preferred !== node) return false;
        if (transfers.length === leadershipReturnsMax || !isReady(image, slot, node)) return true;
        transfers.push({ ...name, leader: node });
        return false;
      });
      if (remaining.length === 0) this.#owed.delete(node);
      else this.#owed.set(node, remaining);
    }
    return transfers;
  }

  #listOwed(image: ClusterImage, node: NodeId): readonly PartitionName[] {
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
    for (const [other, names] of this.#owed)
      for (const { topic, partition } of names ?? []) {
        const slot = image.topicById(topic)?.slotOf(partition);
        if (slot !== undefined && leaders.has(slot)) leaders.set(slot, other);
      }
    return [...owed, ...evenShare(image, leaders, node)].flatMap((slot) => {
      const topic = image.slotTopic(slot)?.id;
      return topic === undefined ? [] : [{ topic, partition: image.slotPartition(slot) }];
    });
  }
}

function preferredLeaderOf(image: ClusterImage, slot: Slot): NodeId | null {
  const { table } = image.placementOf(slot);
  return table.strategy === "per_partition" ? memberAt(table, 0, 0) : null;
}

/** A new leader gets a new table, which would restart a move of the partition's records. */
function canMoveStripes(image: ClusterImage, slot: Slot): boolean {
  return image.reassignmentOf(slot) === null && image.rebalance.moving.length === 0;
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
