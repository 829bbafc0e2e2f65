// Plans a change of a topic's replication factor, as one reassignment per partition. Leaders and as
// many replicas as possible stay where they are.

import { elementAt, f64At } from "../../../base/arrays.ts";
import type { Command, CommandResult, PartitionName } from "../../../contracts/host/commands.ts";
import { nodesetOf } from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, type Slot, slot as slotOf } from "../../../base/ids.ts";
import type { ClusterImage } from "../image/image.ts";
import { hasRecords } from "../image/replica_states.ts";
import { rulesOf, type Topic } from "../image/topics.ts";
import { storageNodes } from "../placement/node_roles.ts";
import { placementOn, stripesOf, validateReplicationFactor } from "../placement/placement.ts";
import { GroupBuilder, type Location } from "../placement/failure_domains.ts";
import { PartitionChanges, startReassignments, validateEpochsLeft } from "./plan_partitions.ts";
import { errorResult, type Plan, success, tooLarge } from "./plan_result.ts";
import { companionsOf } from "../../../contracts/log/internal_topics.ts";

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
  const resizer = new Resizer(image, active, slots);
  const stripes = stripesOf(image);
  const changes = new PartitionChanges();
  const names: PartitionName[] = [];
  for (const slot of slots) {
    const name = { topic: id, partition: image.slotPartition(slot) };
    const leader = image.leaderOf(slot);
    if (image.placementOf(slot).table.strategy === "per_partition")
      changes.place(name, placementOn(resizer.resize(slot, replicationFactor), rules.writeQuorum));
    else {
      const before = image.placementOf(slot);
      const table = { ...before.table, width: replicationFactor };
      changes.place(
        name,
        stripes.place({ ...before, table, writeQuorum: rules.writeQuorum }, leader),
      );
    }
    if (changes.size.isTooLarge) {
      const message = `The new replicas of ${topic.name} do not fit in one metadata log entry; choose a lower replication factor, or reassign the partitions in several requests`;
      return { records: [], outcome: { kind, result: errorResult(tooLarge.result.code, message) } };
    }
    names.push(name);
  }
  const inherited = companionsOf(topic.name)
    .flatMap((name) => image.topicByName(name) ?? [])
    .flatMap(
      ({ id }) => planReplicationFactor(image, { kind, topic: id, replicationFactor }).records,
    );
  return {
    records: [...changes.records(), ...startReassignments(names), ...inherited],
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

/** Chooses the copysets of one topic's partitions. */
class Resizer {
  readonly #image: ClusterImage;
  readonly #active: readonly NodeId[];
  readonly #indexes: ReadonlyMap<NodeId, number>;
  /** The topic's replicas on each of `#active`. */
  readonly #loads: Float64Array;
  readonly #group: GroupBuilder;

  constructor(image: ClusterImage, active: readonly NodeId[], slots: readonly Slot[]) {
    this.#image = image;
    this.#active = active;
    this.#indexes = new Map<NodeId, number>(active.map((node, index) => [node, index]));
    this.#loads = new Float64Array(active.length);
    this.#group = new GroupBuilder(active.map((node) => this.#locationOf(node)));
    for (const slot of slots) this.#addLoad(nodesetOf(image.placementOf(slot).table), 1);
  }

  resize(slot: Slot, width: number): readonly NodeId[] {
    const before = nodesetOf(this.#image.placementOf(slot).table);
    this.#addLoad(before, -1);
    const after =
      width > before.length ? this.#grow(before, width) : this.#shrink(slot, before, width);
    this.#addLoad(after, 1);
    return after;
  }

  #grow(before: readonly NodeId[], width: number): readonly NodeId[] {
    const group = this.#group;
    group.clear();
    for (const node of before) {
      const index = this.#indexes.get(node);
      if (index === undefined) group.addOutsider(this.#locationOf(node));
      else group.add(index);
    }
    const chosen = [...before];
    while (chosen.length < width) chosen.push(elementAt(this.#active, group.addNext(this.#loads)));
    return chosen;
  }

  /** Keeps the leader, and then the active replicas that have the records. */
  #shrink(slot: Slot, before: readonly NodeId[], width: number): readonly NodeId[] {
    const chosen = before.filter((node) => node === this.#image.leaderOf(slot));
    const followers = before.filter((node) => !chosen.includes(node));
    const inSync = followers.filter(
      (node) => this.#indexes.has(node) && hasRecords(this.#image, slot, node),
    );
    const group = new GroupBuilder(inSync.map((node) => this.#locationOf(node)));
    const loads = new Float64Array(inSync.map((node) => this.#loadOf(node)));
    for (const node of chosen) group.addOutsider(this.#locationOf(node));
    for (let i = 0; i < inSync.length && chosen.length < width; i += 1)
      chosen.push(elementAt(inSync, group.addNext(loads)));
    const lagging = followers
      .filter((node) => !inSync.includes(node))
      .sort((a, b) => this.#loadOf(a) - this.#loadOf(b));
    return [...chosen, ...lagging].slice(0, width);
  }

  #locationOf(node: NodeId): Location {
    return this.#image.nodeOf(node) ?? { rack: null, machine: node };
  }

  #loadOf(node: NodeId): number {
    const index = this.#indexes.get(node);
    return index === undefined ? 0 : f64At(this.#loads, index);
  }

  #addLoad(nodes: readonly NodeId[], delta: number): void {
    for (const node of nodes) {
      const index = this.#indexes.get(node);
      if (index !== undefined) this.#loads[index] = f64At(this.#loads, index) + delta;
    }
  }
}
