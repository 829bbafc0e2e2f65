// Plans a change of a topic's replication factor, as one reassignment per partition. Leaders and as
// many replicas as possible stay where they are.

import type { Command, CommandResult, PartitionName } from "../../../contracts/host/commands.ts";
import { nodesetOf } from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, type Slot, slot as slotOf } from "../../../base/ids.ts";
import { NameMap } from "../../../base/name_map.ts";
import type { ClusterImage } from "../image/image.ts";
import { hasRecords } from "../image/replica_states.ts";
import { rulesOf, type Topic } from "../image/topics.ts";
import { storageNodes } from "../placement/node_roles.ts";
import { placementOn, stripesOf, validateReplicationFactor } from "../placement/placement.ts";
import { crowding, type LocationOf } from "../placement/failure_domains.ts";
import { PartitionChanges, startReassignments, validateEpochsLeft } from "./plan_partitions.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

export function planReplicationFactor(
  image: ClusterImage,
  { kind, topic: id, replicationFactor }: Extract<Command, { kind: "set-replication-factor" }>,
): Plan {
  const topic = image.topicById(id);
  if (topic === undefined) {
    const result = errorResult(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The topic does not exist");
    return { records: [], outcome: { kind, result } };
  }
  const active = storageNodes(image.nodes())
    .filter(({ state }) => state === "active")
    .map(({ node }) => node);
  const result = validate(image, topic, replicationFactor, active.length);
  if (result !== null) return { records: [], outcome: { kind, result } };

  const rules = rulesOf({ configs: topic.configs, internal: topic.internal, replicationFactor });
  const slots = Array.from(topic.slots, slotOf).filter(
    (slot) => image.placementOf(slot).table.width !== replicationFactor,
  );
  const loads = new NameMap(active.map((node) => [node, 0]));
  for (const slot of slots) addLoad(loads, nodesetOf(image.placementOf(slot).table), 1);
  const stripes = stripesOf(image);
  const changes = new PartitionChanges();
  const names = slots.map((slot): PartitionName => {
    const name = { topic: id, partition: image.slotPartition(slot) };
    const leader = image.leaderOf(slot);
    if (image.placementOf(slot).table.strategy === "per_partition")
      changes.place(
        name,
        placementOn(resize(image, slot, replicationFactor, loads), rules.writeQuorum),
      );
    else {
      const before = image.placementOf(slot);
      const table = { ...before.table, width: replicationFactor };
      changes.place(
        name,
        stripes.place({ ...before, table, writeQuorum: rules.writeQuorum }, leader),
      );
    }
    return name;
  });
  return {
    records: [...changes.records(), ...startReassignments(names)],
    outcome: { kind, result: success },
  };
}

function validate(
  image: ClusterImage,
  topic: Topic,
  factor: number,
  activeCount: number,
): CommandResult | null {
  const invalid = (reason: string): CommandResult =>
    errorResult(ErrorCode.INVALID_REPLICATION_FACTOR, `Replication factor ${factor} ${reason}`);
  if (factor < 1) return invalid("is not positive");
  if (factor > activeCount)
    return invalid(`is larger than the number of active nodes (${activeCount})`);
  const minIsr = topic.minInsyncReplicas(factor);
  if (factor < minIsr)
    return invalid(`is below the topic's min.insync.replicas (${minIsr}); lower that first`);
  return validateReplicationFactor(image, factor) ?? validateEpochsLeft(image, topic, topic.slots);
}

/** `loads` counts the topic's replicas on each active node. */
function resize(
  image: ClusterImage,
  slot: Slot,
  width: number,
  loads: Map<NodeId, number>,
): readonly NodeId[] {
  const before = nodesetOf(image.placementOf(slot).table);
  addLoad(loads, before, -1);
  const locationOf: LocationOf = (node) => image.nodeOf(node) ?? { rack: null, machine: node };
  const isGrowing = width > before.length;
  const chosen = before.filter((node) => isGrowing || node === image.leaderOf(slot));
  while (chosen.length < width) {
    const penalty = (node: NodeId): number => {
      if (!isGrowing && !(loads.has(node) && hasRecords(image, slot, node)))
        return Number.MAX_SAFE_INTEGER;
      return crowding(node, chosen, locationOf);
    };
    const compare = (a: NodeId, b: NodeId): number =>
      penalty(a) - penalty(b) || (loads.get(a) ?? 0) - (loads.get(b) ?? 0);
    const candidates = (isGrowing ? [...loads.keys()] : before).filter(
      (node) => !chosen.includes(node),
    );
    chosen.push(candidates.reduce((a, b) => (compare(a, b) <= 0 ? a : b)));
  }
  addLoad(loads, chosen, 1);
  return chosen;
}

function addLoad(loads: Map<NodeId, number>, nodes: readonly NodeId[], delta: number): void {
  for (const node of nodes) {
    const load = loads.get(node);
    if (load !== undefined) loads.set(node, load + delta);
  }
}
