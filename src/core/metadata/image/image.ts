// The image of the metadata: what all records up to `index` add up to. `apply` takes one record,
// decides nothing, and costs what it changes; equal records in equal order build equal images.
//
// A record that carries a guard is skipped where the guard does not hold, so that a late or
// repeated one changes nothing. `apply` says what became of it.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { type NodeState, nodeStates } from "../../../base/commands.ts";
import { isSoleMember, nodesetOf, type Placement } from "../../../base/copyset.ts";
import type { Gathering, PartitionEpochs } from "../../../base/epochs.ts";
import {
  type LeaderEpoch,
  leaderEpoch,
  type MemberId,
  type MetadataIndex,
  metadataIndex,
  type NodeId,
  type Offset,
  type PartitionIndex,
  partitionIndex,
  type Slot,
  type Ticket,
  type TopicId,
} from "../../../base/ids.ts";
import type { Settings } from "../../../base/settings.ts";
import type { MetadataRecord, MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { ConfigResource, Configs } from "../configs/configs.ts";
import { Gatherings } from "./reassignments.ts";
import { partitionEpochs, renumbered } from "./partition_epochs.ts";
import {
  type EpochEnd,
  type EpochStart,
  type PartitionPlace,
  PartitionTable,
} from "./partition_table.ts";
import { Placements, type Placing, PlacingList } from "../placement/placement_table.ts";
import { canCollide, collisionKey, isInternalTopic } from "./topic_names.ts";
import { Topic } from "./topics.ts";

export interface Node {
  readonly node: NodeId;
  readonly host: string;
  readonly port: number;
  /** Where other nodes find its control thread, and on the same host its data thread. */
  readonly peerHost: string;
  readonly peerPort: number;
  readonly dataPort: number;
  readonly rack: string | null;
  readonly memberId: MemberId;
  readonly life: number;
  readonly starts: number;
  readonly ticket: Ticket;
  /** Index of the registration: one life of the node's process. */
  readonly incarnation: MetadataIndex;
  readonly state: NodeState;
  /** It may have lost copies and has not pulled them again. */
  readonly isLimbo: boolean;
  /** In limbo: only copies of topics at durability "os" may be lost. */
  readonly keptSynced: boolean;
}

/** What a record changed, for those who hold state of their own beside the image. */
export type MetadataChange =
  | { readonly kind: "topic-deleted"; readonly topic: Topic; readonly slots: Int32Array }
  | { readonly kind: "configs-changed"; readonly topic: Topic; readonly slots: Int32Array }
  /** `epochsOf` says something else, or something for the first time. */
  | { readonly kind: "epochs-changed"; readonly slot: Slot }
  /** The node registered, or its record changed, or it is gone. */
  | { readonly kind: "node-changed"; readonly node: NodeId }
  | { readonly kind: "trimmed"; readonly slot: Slot; readonly offset: Offset };

/** Partitions that are alike in who leads them and where their copies are to lie. */
export interface HomeKind {
  readonly leader: NodeId;
  readonly placement: Placement;
  /** How many there are. */
  readonly count: number;
}

export type OnChange = (change: MetadataChange) => void;

export type Applied =
  | "applied"
  /** Its guard did not hold: nothing changed. */
  | "skipped"
  /** It lies at or below the index of the image: nothing changed. */
  | "old"
  /** Records before it are missing: nothing changed. */
  | "gap";

function ignore(): void {}

type Homed = Placing & Pick<MetadataRecordOf<"topic">, "homes">;

/** Homes that partitions are dealt out over, and how many were. */
interface Dealt {
  readonly to: Homed["homes"];
  count: number;
}

export class ClusterImage {
  readonly configs: Configs;
  #index = metadataIndex(0);
  #clusterId = "";
  #featureLevel = 0;
  readonly #nodes = new Map<NodeId, Node>();
  readonly #byName = new Map<string, Topic>();
  readonly #byId = new Map<TopicId, Topic>();
  /** By the number of the topic; a deleted topic leaves a hole. */
  readonly #byNumber: (Topic | undefined)[] = [];
  /** Only names that can collide. */
  readonly #collisions = new Map<string, string>();
  #sortedNames: readonly string[] | null = null;
  readonly #partitions = new PartitionTable();
  readonly #placements = new Placements();
  readonly #gatherings = new Gatherings(this.#partitions);
  #partitionCount = 0;
  #nextProducerId = 0;
  /**
   * The snapshot that is being read: its records so far, and what was there before and is not in it
   * so far. Null outside of one.
   */
  #snapshot: {
    records: number;
    readonly topics: Set<TopicId>;
    readonly nodes: Set<NodeId>;
  } | null = null;
  /** The snapshot that is being read says nothing new. */
  #passesSnapshot = false;
  readonly settings: Settings;

  constructor(settings: Settings) {
    this.settings = settings;
    this.configs = new Configs(settings);
  }

  /** Index of the last record that was applied; 0 = none. */
  get index(): MetadataIndex {
    return this.#index;
  }
  /** Empty until the first node has registered. */
  get clusterId(): string {
    return this.#clusterId;
  }
  get featureLevel(): number {
    return this.#featureLevel;
  }
  get nextProducerId(): number {
    return this.#nextProducerId;
  }
  /** Topics that exist. */
  get topicCount(): number {
    return this.#byId.size;
  }
  /** Partitions that exist. */
  get partitionCount(): number {
    return this.#partitionCount;
  }
  /** Slots given so far, those of deleted topics included. */
  get slotCount(): number {
    return this.#partitions.count;
  }
  /** Bytes of the columns that grow with partitions. */
  get partitionBytes(): number {
    return this.#partitions.bytes;
  }
  /** Different placements that are kept in memory. */
  get placementCount(): number {
    return this.#placements.count;
  }
  /** True between the first and the last record of a snapshot. */
  get readsSnapshot(): boolean {
    return this.#snapshot !== null;
  }

  nodes(): Iterable<Node> {
    return this.#nodes.values();
  }
  get nodeCount(): number {
    return this.#nodes.size;
  }
  nodeOf(node: NodeId): Node | undefined {
    return this.#nodes.get(node);
  }

  topicByName(name: string): Topic | undefined {
    return this.#byName.get(name);
  }
  topicById(id: TopicId): Topic | undefined {
    return this.#byId.get(id);
  }
  /** In the order of their creation. */
  topics(): Iterable<Topic> {
    return this.#byId.values();
  }
  /** Sorted; the same array until a topic comes or goes. */
  topicNames(): readonly string[] {
    this.#sortedNames ??= [...this.#byName.keys()].sort();
    return this.#sortedNames;
  }
  /** An existing topic whose name collides with this one but is another. */
  collisionOf(name: string): string | undefined {
    const other = canCollide(name) ? this.#collisions.get(collisionKey(name)) : undefined;
    return other === name ? undefined : other;
  }

  /** Undefined: the topic was deleted. */
  slotTopic(slot: Slot): Topic | undefined {
    const number = this.#partitions.topicOf(slot);
    return number < 0 ? undefined : this.#byNumber[number];
  }
  slotPartition(slot: Slot): PartitionIndex {
    return this.#partitions.indexOf(slot);
  }
  leaderOf(slot: Slot): NodeId {
    return this.#partitions.leaderOf(slot);
  }
  /** False for a deleted partition. */
  isLedBy(slot: Slot, node: NodeId): boolean {
    return this.#partitions.leaderAt(slot) === node;
  }
  /** Whether `node` is the leader and the only replica, in every retained and planned epoch. */
  isOnlyOn(slot: Slot, node: NodeId): boolean {
    if (!this.isLedBy(slot, node) || !isSoleMember(this.placementOf(slot).table, node))
      return false;
    return !this.#partitions.isScattered(slot) && !this.isMoving(slot);
  }
  epochOf(slot: Slot): LeaderEpoch {
    return this.#partitions.epochOf(slot);
  }
  /** First epoch of the present incarnation of the leader: older ones are fenced. */
  sinceOf(slot: Slot): LeaderEpoch {
    return this.#partitions.sinceOf(slot);
  }
  epochStateOf(slot: Slot): "open" | "recovering" {
    return this.#partitions.isOpen(slot) ? "open" : "recovering";
  }
  /** First offset of the open epoch, or of the one whose end recovery looks for. */
  targetStartOf(slot: Slot): Offset {
    return this.#partitions.targetStartOf(slot);
  }
  logStartOf(slot: Slot): Offset {
    return this.#partitions.logStartOf(slot);
  }
  /** Where the batch begins that holds the log start: batches are kept whole. */
  copiesStartOf(slot: Slot): Offset {
    return this.#partitions.copiesStartOf(slot);
  }
  chainOf(slot: Slot): EpochStart[] {
    return this.#partitions.chainOf(slot);
  }
  /** Highest epoch not above `asked`, and its end; see PartitionTable. */
  epochEnd(slot: Slot, asked: number, logEnd: Offset): EpochEnd {
    return this.#partitions.epochEnd(slot, asked, logEnd);
  }
  /** The epoch whose end is not known; the current one unless that is recovering. */
  targetOf(slot: Slot): LeaderEpoch {
    return this.#partitions.targetOf(slot);
  }
  /** What the next epoch of the partition is opened with. */
  placementOf(slot: Slot): Placement {
    return this.#placements.at(this.#partitions.wantedOf(slot));
  }
  /**
   * True until the leader has opened an epoch with the placement that the partition is to have, and
   * what was to be gathered lies there as well.
   */
  isMoving(slot: Slot): boolean {
    if (this.#gatherings.of(slot) !== null) return true;
    return this.#partitions.placementOf(slot) !== this.#partitions.wantedOf(slot);
  }
  /** Every pair of leader and placement that partitions have. */
  homeKinds(): HomeKind[] {
    const counts = new Map<number, Map<NodeId, number>>();
    for (const { slots } of this.#byId.values())
      for (const each of slots) {
        const slot = each as Slot; // proof: slots of the image
        const wanted = this.#partitions.wantedOf(slot);
        const leader = this.#partitions.leaderOf(slot);
        const byLeader = counts.get(wanted) ?? new Map<NodeId, number>();
        counts.set(wanted, byLeader.set(leader, (byLeader.get(leader) ?? 0) + 1));
      }
    return [...counts].flatMap(([number, byLeader]) => {
      const placement = this.#placements.at(number);
      return [...byLeader].map(([leader, count]) => ({ leader, placement, count }));
    });
  }
  /** Nodes that rows name, or have named; some may not be registered any more. */
  nodesInRows(): readonly NodeId[] {
    return this.#placements.nodes();
  }
  /** Null: no sealed epoch is on its way to where the next one is to lie. */
  gatheringOf(slot: Slot): Gathering | null {
    return this.#gatherings.of(slot);
  }
  /** Where the partition lay before it was to lie where it is to now. */
  formerPlacementOf(slot: Slot): Placement {
    return this.#placements.at(this.#partitions.formerOf(slot));
  }
  /** Partitions that have copies on the node, in whatever epoch, or are to have some there. */
  slotsOn(node: NodeId): readonly Slot[] {
    const on = this.#placements.on(node);
    const slots: Slot[] = [];
    if (on.size === 0) return slots;
    for (let at = 0; at < this.#partitions.count; at += 1) {
      const slot = at as Slot; // proof: below the count
      if (this.#partitions.topicOf(slot) < 0) continue;
      if (on.has(this.#partitions.wantedOf(slot)) || this.#partitions.isPlacedBy(slot, on))
        slots.push(slot);
    }
    return slots;
  }
  placeOf(slot: Slot): PartitionPlace {
    return this.#partitions.placeOf(slot);
  }

  /** All that replication needs to know of a partition; a value of its own. */
  epochsOf(slot: Slot): PartitionEpochs {
    const topic = this.slotTopic(slot);
    assert(topic !== undefined, "a partition that exists has epochs");
    const place = this.#partitions.placeOf(slot);
    const incarnation = this.#nodes.get(place.leader)?.incarnation ?? 0;
    const gathering = this.#gatherings.of(slot);
    return partitionEpochs(place, this.#placements, incarnation, topic.durability, gathering);
  }
  asEpoch(epoch: number): LeaderEpoch {
    return leaderEpoch(epoch);
  }

  /**
   * Applies the record at `position` of the metadata log. The records of a snapshot all count as
   * standing at its index. An image that is not empty becomes what a newer one says: a node that was
   * away for long catches up while it runs, and is told what changes.
   */
  apply(record: MetadataRecord, position: number, changed: OnChange = ignore): Applied {
    if (record.kind === "snapshot") return this.#beginSnapshot(record);
    if (this.#passesSnapshot) {
      this.#passesSnapshot = record.kind !== "snapshot-end";
      return "old";
    }
    if (this.#snapshot === null) {
      if (position <= this.#index) return "old";
      if (position > this.#index + 1) return "gap";
      this.#index = metadataIndex(position);
    } else {
      this.#snapshot.records += 1;
    }
    return this.#take(record, changed) ? "applied" : "skipped";
  }

  #take(record: Exclude<MetadataRecord, { kind: "snapshot" }>, changed: OnChange): boolean {
    if (this.#placements.isDue) this.#placements.keep(this.#partitions.placementsUsed());
    switch (record.kind) {
      case "cluster":
        this.#clusterId = record.clusterId;
        return true;
      case "feature-level":
        this.#featureLevel = record.level;
        return true;
      case "register":
        return this.#register(record, changed);
      case "node-state":
        return this.#changeNode(record, changed);
      case "unregister":
        if (!this.#nodes.delete(record.node)) return false;
        changed({ kind: "node-changed", node: record.node });
        return true;
      case "moves":
        return this.#move(record, changed);
      case "topic":
        return this.#addTopic(record, changed);
      case "partitions":
        return this.#addPartitions(record, changed);
      case "delete-topic":
        return this.#deleteTopic(record.topicId, changed);
      case "configs":
        return this.#changeConfigs(record, changed);
      case "producer-ids":
        return this.#takeProducerIds(record);
      case "seals":
        return this.#eachPartition(record.topics, changed, (slot, seal) =>
          this.#partitions.seal(slot, seal.target, seal.epoch, seal.end, seal.lossPossible),
        );
      case "bumps":
        return this.#eachPartition(record.topics, changed, (slot, bump) => {
          const leader = this.#nodes.get(this.leaderOf(slot));
          if (leader?.incarnation !== bump.incarnation) return false;
          return this.#partitions.bump(slot, bump.epoch, bump.end);
        });
      case "assigns":
        return this.#assign(record, changed);
      case "places":
        return this.#place(record, changed);
      case "gather":
        return this.#gather(record, changed);
      case "gathered":
        if (this.#nodes.get(record.node)?.incarnation !== record.incarnation) return false;
        return this.#eachPartition(record.topics, changed, (slot, { since }) => {
          const { table } = this.placementOf(slot);
          return this.#gatherings.hold(slot, since, record.node, nodesetOf(table));
        });
      case "trims":
        return this.#eachPartition(record.topics, changed, (slot, { offset, intoBatch }) => {
          if (!this.#partitions.trim(slot, offset, intoBatch)) return false;
          changed({ kind: "trimmed", slot, offset });
          return true;
        });
      case "node":
        this.#snapshot?.nodes.delete(record.node);
        this.#nodes.set(record.node, {
          ...fieldsOf(record),
          incarnation: metadataIndex(record.incarnation),
          state: stateOf(record.state),
        });
        changed({ kind: "node-changed", node: record.node });
        return true;
      case "partition-states":
        return this.#placePartitions(record, changed);
      case "gatherings":
        return this.#eachPartition([record], changed, (slot, { since, held }) => {
          this.#gatherings.place(slot, { since, held });
          return true;
        });
      case "snapshot-end":
        return this.#endSnapshot(record, changed);
    }
  }

  #register(record: MetadataRecordOf<"register">, changed: OnChange): boolean {
    const { node } = record;
    // What an operator wants of a node outlives its process.
    const before = this.#nodes.get(node)?.state;
    const state = before === "draining" || before === "retired" ? "draining" : "active";
    this.#nodes.set(node, { ...fieldsOf(record), incarnation: this.#index, state });
    changed({ kind: "node-changed", node });
    for (const slot of this.#gatherings.forget(node)) changed({ kind: "epochs-changed", slot });
    for (let at = 0; at < this.#partitions.count; at += 1) {
      const slot = at as Slot; // proof: below the count
      if (this.#partitions.leaderAt(slot) !== node) continue;
      this.#partitions.assign(slot, node);
      changed({ kind: "epochs-changed", slot });
    }
    return true;
  }

  #changeNode(record: MetadataRecordOf<"node-state">, changed: OnChange): boolean {
    const known = this.#nodes.get(record.node);
    if (known?.incarnation !== record.incarnation) return false;
    const { isLimbo } = record;
    this.#nodes.set(record.node, { ...known, isLimbo, state: stateOf(record.state) });
    changed({ kind: "node-changed", node: record.node });
    return true;
  }

  /** Deals in the order of topics and partitions: the order of slots differs from image to image. */
  #move(record: MetadataRecordOf<"moves">, changed: OnChange): boolean {
    const numbers = this.#placements.numbersOf(record);
    const moves = new Map<number, Map<NodeId, Dealt>>();
    for (const { leader, from, to } of record.moves) {
      const number = elementAt(numbers, from);
      const byLeader = moves.get(number) ?? new Map<NodeId, Dealt>();
      moves.set(number, byLeader.set(leader, { to, count: 0 }));
    }
    let took = false;
    for (const topic of this.#byId.values())
      for (const each of topic.slots) {
        const slot = each as Slot; // proof: slots of the image
        const leader = this.#partitions.leaderOf(slot);
        const move = moves.get(this.#partitions.wantedOf(slot))?.get(leader);
        const home = move?.to[move.count % move.to.length];
        if (move === undefined || home === undefined) continue;
        move.count += 1;
        took = true;
        this.#want(slot, elementAt(numbers, home.placement));
        if (home.leader !== leader) this.#partitions.assign(slot, home.leader);
        changed({ kind: "epochs-changed", slot });
      }
    return took;
  }

  #assign(record: MetadataRecordOf<"assigns">, changed: OnChange): boolean {
    const numbers = this.#placements.numbersOf(record);
    return this.#eachPartition(record.topics, changed, (slot, { epoch, leader, placement }) => {
      if (this.#partitions.epochOf(slot) !== epoch) return false;
      this.#want(slot, elementAt(numbers, placement));
      this.#partitions.assign(slot, leader);
      return true;
    });
  }

  #place(record: MetadataRecordOf<"places">, changed: OnChange): boolean {
    const numbers = this.#placements.numbersOf(record);
    return this.#eachPartition(record.topics, changed, (slot, { placement }) => {
      this.#want(slot, elementAt(numbers, placement));
      return true;
    });
  }

  #want(slot: Slot, placement: number): void {
    if (this.#partitions.wantedOf(slot) === placement) return;
    this.#partitions.want(slot, placement);
    this.#countCopies(slot);
    this.#gatherings.redirect(slot, this.#index);
    this.#gatherings.check(slot);
  }

  #countCopies(slot: Slot): void {
    const topic = this.slotTopic(slot);
    if (topic !== undefined && this.slotPartition(slot) === 0)
      topic.replicationFactor = this.placementOf(slot).table.width;
  }

  #gather(record: MetadataRecordOf<"gather">, changed: OnChange): boolean {
    let took = this.#eachPartition(record.topics, changed, (slot) =>
      this.#gatherings.begin(slot, this.#index),
    );
    for (const node of record.nodes) {
      const on = this.#placements.on(node);
      for (let at = 0; at < this.#partitions.count && on.size > 0; at += 1) {
        const slot = at as Slot; // proof: below the count
        if (this.#partitions.topicOf(slot) < 0 || on.has(this.#partitions.wantedOf(slot))) continue;
        if (!this.#partitions.isPlacedBy(slot, on)) continue;
        if (!this.#gatherings.begin(slot, this.#index)) continue;
        took = true;
        changed({ kind: "epochs-changed", slot });
      }
    }
    return took;
  }

  /** `take` changes one partition, or says that the guard does not hold. */
  #eachPartition<P extends { readonly partition: PartitionIndex }>(
    topics: readonly { readonly topicId: TopicId; readonly partitions: readonly P[] }[],
    changed: OnChange,
    take: (slot: Slot, of: P) => boolean,
  ): boolean {
    let took = false;
    for (const { topicId, partitions } of topics) {
      const topic = this.#byId.get(topicId);
      for (const each of partitions) {
        const slot = topic?.slotOf(each.partition);
        if (slot === undefined || !take(slot, each)) continue;
        took = true;
        this.#gatherings.check(slot);
        changed({ kind: "epochs-changed", slot });
      }
    }
    return took;
  }

  #addTopic(record: MetadataRecordOf<"topic">, changed: OnChange): boolean {
    const { topicId, name } = record;
    if (this.#snapshot !== null && this.#renewTopic(this.#snapshot.topics, record, changed))
      return true;
    if (this.#byName.has(name) || this.#byId.has(topicId)) return false;
    this.configs.change(ConfigResource.topic, name, record.configs);
    const configs = this.configs.topicConfigs(this.configs.of(ConfigResource.topic, name));
    const number = this.#byNumber.length;
    const topic = new Topic(
      topicId,
      name,
      isInternalTopic(name),
      record.replicationFactor,
      configs,
      number,
    );
    this.#byNumber.push(topic);
    this.#byName.set(name, topic);
    this.#byId.set(topicId, topic);
    if (canCollide(name)) this.#collisions.set(collisionKey(name), name);
    this.#sortedNames = null;
    this.#extend(topic, record.partitions, record, changed);
    return true;
  }

  /** A snapshot names a topic: one of that id stays and changes, another of that name goes first. */
  #renewTopic(stale: Set<TopicId>, record: MetadataRecordOf<"topic">, changed: OnChange): boolean {
    const { topicId, name } = record;
    const named = this.#byName.get(name);
    if (named !== undefined && named.id !== topicId) this.#deleteTopic(named.id, changed);
    const topic = this.#byId.get(topicId);
    if (topic === undefined) return false;
    stale.delete(topicId);
    this.configs.change(ConfigResource.topic, name, record.configs);
    this.#reconfigure(topic, changed);
    if (record.partitions > topic.slots.length)
      this.#extend(topic, record.partitions, record, changed);
    return true;
  }

  #addPartitions(record: MetadataRecordOf<"partitions">, changed: OnChange): boolean {
    const topic = this.#byId.get(record.topicId);
    if (topic === undefined || record.count <= topic.slots.length) return false;
    this.#extend(topic, record.count, record, changed);
    return true;
  }

  #extend(topic: Topic, count: number, homed: Homed, changed: OnChange): void {
    const numbers = this.#placements.numbersOf(homed);
    const { homes } = homed;
    const from = topic.slots.length;
    const slots = new Int32Array(count);
    slots.set(topic.slots);
    for (let i = from; i < count; i += 1) {
      const home = homes[(i - from) % homes.length];
      assert(home !== undefined, "a partition has a home");
      const placement = numbers[home.placement];
      assert(placement !== undefined, "a home has a placement");
      slots[i] = this.#partitions.add(topic.number, i, home.leader, placement);
    }
    topic.slots = slots;
    this.#partitionCount += count - from;
    // A snapshot says next where its partitions stand.
    if (this.#snapshot !== null) return;
    for (const slot of slots.subarray(from))
      changed({ kind: "epochs-changed", slot: slot as Slot }); // proof: from the table
  }

  #deleteTopic(id: TopicId, changed: OnChange): boolean {
    const topic = this.#byId.get(id);
    if (topic === undefined) return false;
    this.#byId.delete(id);
    this.#byName.delete(topic.name);
    this.#byNumber[topic.number] = undefined;
    // A snapshot brings the topic that took its place before this one goes.
    const key = collisionKey(topic.name);
    if (this.#collisions.get(key) === topic.name) this.#collisions.delete(key);
    this.#sortedNames = null;
    this.configs.drop(ConfigResource.topic, topic.name);
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: from the table
      this.#partitions.remove(slot);
      this.#gatherings.place(slot, null);
    }
    this.#partitionCount -= topic.slots.length;
    changed({ kind: "topic-deleted", topic, slots: topic.slots });
    return true;
  }

  #changeConfigs(record: MetadataRecordOf<"configs">, changed: OnChange): boolean {
    if (record.resource === ConfigResource.topic) {
      const topic = this.#byName.get(record.name);
      if (topic === undefined) return false;
      this.configs.change(record.resource, record.name, record.changes);
      this.#reconfigure(topic, changed);
      return true;
    }
    this.configs.change(record.resource, record.name, record.changes);
    // A snapshot goes on with all topics, and with what is set for each.
    if (record.resource === ConfigResource.broker && this.#snapshot === null) {
      for (const topic of this.#byId.values()) this.#reconfigure(topic, changed);
    }
    return true;
  }

  #reconfigure(topic: Topic, changed: OnChange): void {
    const { durability } = topic;
    topic.configs = this.configs.topicConfigs(this.configs.of(ConfigResource.topic, topic.name));
    changed({ kind: "configs-changed", topic, slots: topic.slots });
    if (topic.durability === durability) return;
    for (const slot of topic.slots) changed({ kind: "epochs-changed", slot: slot as Slot }); // proof: from the table
  }

  #takeProducerIds(record: MetadataRecordOf<"producer-ids">): boolean {
    if (record.first < this.#nextProducerId) return false;
    this.#nextProducerId = record.first + record.count;
    return true;
  }

  #beginSnapshot(record: MetadataRecordOf<"snapshot">): Applied {
    this.#passesSnapshot = record.index <= this.#index;
    if (this.#passesSnapshot) return "old";
    assert(this.#snapshot === null, "a snapshot ends before the next one begins");
    const topics = new Set(this.#byId.keys());
    this.#snapshot = { records: 0, topics, nodes: new Set(this.#nodes.keys()) };
    if (this.#index > 0) this.#forgetConfigs();
    this.#index = metadataIndex(record.index);
    return "applied";
  }

  /**
   * The snapshot says all that are set. Nobody is told in between: a store that hears of the default
   * retention deletes by it.
   */
  #forgetConfigs(): void {
    for (const resource of Object.values(ConfigResource))
      for (const name of this.configs.names(resource)) {
        const set = [...this.configs.of(resource, name).keys()];
        const changes = set.map((each) => ({ name: each, value: null }));
        this.configs.change(resource, name, changes);
      }
  }

  #placePartitions(record: MetadataRecordOf<"partition-states">, changed: OnChange): boolean {
    const topic = this.#byId.get(record.topicId);
    assert(topic !== undefined, "a snapshot names a topic before its partitions");
    const numbers = this.#placements.numbersOf(record);
    const numberAt = (index: number): number => elementAt(numbers, index);
    for (const [i, place] of record.partitions.entries()) {
      const slot = topic.slotOf(record.first + i);
      assert(slot !== undefined, "a snapshot places partitions that exist");
      const logStart = this.logStartOf(slot);
      this.#partitions.place(slot, renumbered(place, numberAt));
      this.#countCopies(slot);
      this.#gatherings.place(slot, null);
      changed({ kind: "epochs-changed", slot });
      if (place.logStart > logStart) changed({ kind: "trimmed", slot, offset: place.logStart });
    }
    return true;
  }

  /** In a snapshot: where the partitions of a topic stand, from `first` on. */
  statesOf(
    topic: Topic,
    first: PartitionIndex,
    count: number,
  ): MetadataRecordOf<"partition-states"> {
    const list = new PlacingList();
    const indexOf = (number: number): number => list.add(this.#placements.at(number));
    const partitions: PartitionPlace[] = [];
    for (const slot of topic.slots.subarray(first, first + count))
      partitions.push(renumbered(this.#partitions.placeOf(slot as Slot), indexOf)); // proof: from the table
    return { kind: "partition-states", topicId: topic.id, first, ...list.placing, partitions };
  }

  /** In a snapshot: partitions of a topic that are gathered; null = none is. */
  gatheringsOf(topic: Topic): MetadataRecordOf<"gatherings"> | null {
    const partitions = [];
    for (const [at, each] of topic.slots.entries()) {
      const gathering = this.#gatherings.of(each as Slot); // proof: from the table
      if (gathering === null) continue;
      partitions.push({ partition: partitionIndex(at), ...gathering });
    }
    return partitions.length === 0 ? null : { kind: "gatherings", topicId: topic.id, partitions };
  }

  #endSnapshot(record: MetadataRecordOf<"snapshot-end">, changed: OnChange): boolean {
    assert(this.#snapshot !== null, "the end of a snapshot follows its beginning");
    assert(
      this.#snapshot.records === record.records + 1,
      "a snapshot holds as many records as it says",
    );
    const { topics, nodes } = this.#snapshot;
    this.#snapshot = null;
    for (const id of topics) this.#deleteTopic(id, changed);
    for (const node of nodes) {
      this.#nodes.delete(node);
      changed({ kind: "node-changed", node });
    }
    return true;
  }
}

function stateOf(number: number): NodeState {
  const state = nodeStates[number];
  assert(state !== undefined, "a record names a state that this version knows");
  return state;
}

function fieldsOf(
  record: Omit<Node, "incarnation" | "state">,
): Omit<Node, "incarnation" | "state"> {
  const { node, host, port, peerHost, peerPort, dataPort } = record;
  const { rack, memberId, life, starts, ticket, isLimbo, keptSynced } = record;
  return {
    ...{ node, host, port, peerHost, peerPort, dataPort },
    ...{ rack, memberId, life, starts, ticket, isLimbo, keptSynced },
  };
}
