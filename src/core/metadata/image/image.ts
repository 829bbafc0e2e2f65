// The metadata image: the state that results from applying all records up to `index`. `apply` makes
// no decisions, so the same records in the same order always build the same image.
//
// Some records carry a precondition, such as the expected leader epoch. A record whose precondition
// fails is skipped, which makes late and duplicate records harmless.

import type { NamedAddress } from "../../../base/address.ts";
import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import {
  type NodeState,
  nodeStates,
  noRebalance,
  type RebalanceStatus,
} from "../../../contracts/host/commands.ts";
import { isSoleMember, nodesetOf, type Placement } from "../../../contracts/log/copyset.ts";
import type { Reassignment, PartitionEpochs } from "../../../contracts/log/epochs.ts";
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
  type LogPosition,
  type TopicId,
} from "../../../base/ids.ts";
import type { Prefix } from "../../../contracts/log/prefix.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { MetadataRecord, MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { Authorizer } from "../access/authorizer.ts";
import { QuotaTable } from "../access/quota_table.ts";
import { ConfigResource, Configs } from "../configs/configs.ts";
import { Gaps } from "./gaps.ts";
import { Reassignments } from "./reassignments.ts";
import { partitionEpochs, renumberPlacements } from "./partition_epochs.ts";
import {
  type EpochEnd,
  type EpochStart,
  type PartitionState,
  PartitionTable,
} from "./partition_table.ts";
import {
  Placements,
  type PlacementList,
  PlacementListBuilder,
} from "../placement/placement_table.ts";
import { canCollide, collisionKey, isInternalTopic } from "./topic_names.ts";
import { Topic } from "./topics.ts";
import { Users } from "./users.ts";
import {
  applyRemoteChange,
  neverRestored,
  type RemoteChunk,
  type RemoteLog,
  type RestoreState,
} from "../../../contracts/log/remote_log.ts";
import type { RemoteObject } from "../../../contracts/host/remote_tasks.ts";

export interface Node {
  readonly node: NodeId;
  readonly host: string;
  readonly port: number;
  /** The Kafka listeners other than the default one. */
  readonly listeners: readonly NamedAddress[];
  /** The peer listeners: `peerPort` for the control thread, `dataPort` for the data thread. */
  readonly peerHost: string;
  readonly peerPort: number;
  readonly dataPort: number;
  readonly rack: string | null;
  readonly memberId: MemberId;
  /** The release of the executable, and the highest feature level that it supports. */
  readonly version: string;
  readonly featureLevelMax: number;
  readonly bootId: number;
  readonly bootCount: number;
  readonly logPosition: LogPosition;
  /**
   * The metadata index of the registration. Identifies one run of the node, like a broker epoch.
   */
  readonly incarnation: MetadataIndex;
  readonly state: NodeState;
  /** The node may have lost replicas and has not finished repairing them. */
  readonly isLimbo: boolean;
  /** In limbo, but synced data survived: only topics with durability "os" are affected. */
  readonly isSyncedDataIntact: boolean;
}

/** Notifies modules that keep their own state alongside the image of what a record changed. */
export type MetadataChange =
  | { readonly kind: "topic-deleted"; readonly topic: Topic; readonly slots: Int32Array }
  | { readonly kind: "configs-changed"; readonly topic: Topic; readonly slots: Int32Array }
  /** The partition is new, or the result of `epochsOf` or `prefixOf` changed. */
  | { readonly kind: "epochs-changed"; readonly slot: Slot }
  | { readonly kind: "isr-changed"; readonly slot: Slot }
  /** The node registered, changed state or was unregistered. */
  | { readonly kind: "node-changed"; readonly node: NodeId }
  | { readonly kind: "trimmed"; readonly slot: Slot; readonly offset: Offset };

/** The partitions that share one leader and one desired placement. */
export interface AssignmentGroup {
  readonly leader: NodeId;
  readonly placement: Placement;
  readonly count: number;
}

export type OnChange = (change: MetadataChange) => void;

export type ApplyResult =
  | "applied"
  /** The record's precondition failed. */
  | "skipped"
  /** The image already contains the record. */
  | "old"
  /** Earlier records are missing, so this one was not applied. */
  | "gap";

function ignore(): void {}

type Assignments = PlacementList & Pick<MetadataRecordOf<"topic">, "assignments">;

/** Assignments that are handed out round-robin, and how many have been handed out. */
interface RoundRobin {
  readonly to: Assignments["assignments"];
  count: number;
}

export class ClusterImage {
  readonly configs: Configs;
  readonly users = new Users();
  #index = metadataIndex(0);
  #clusterId = "";
  #featureLevel = 0;
  readonly #nodes = new Map<NodeId, Node>();
  readonly #byName = new Map<string, Topic>();
  readonly #byId = new Map<TopicId, Topic>();
  /** Indexed by `Topic.number`. A deleted topic leaves a hole. */
  readonly #byNumber: (Topic | undefined)[] = [];
  /** Topic names that contain "." or "_", by collision key. */
  readonly #collisions = new Map<string, string>();
  #sortedNames: readonly string[] | null = null;
  readonly #partitions = new PartitionTable();
  readonly #placements = new Placements();
  readonly #reassignments = new Reassignments(this.#partitions);
  readonly #gaps = new Gaps();
  #rebalance = noRebalance;
  #partitionCount = 0;
  #nextProducerId = 0;
  #bucketMarker = "";
  #restoreState = neverRestored;
  /**
   * While a snapshot is loading: the number of records applied, and the existing topics and nodes
   * that it has not mentioned yet. Those are removed when the snapshot ends.
   */
  #snapshot: {
    records: number;
    readonly topics: Set<TopicId>;
    readonly nodes: Set<NodeId>;
  } | null = null;
  /** The snapshot being read is not newer than this image. */
  #isSkippingSnapshot = false;
  readonly settings: Settings;
  readonly authorizer: Authorizer;
  readonly quotas = new QuotaTable();

  constructor(settings: Settings) {
    this.settings = settings;
    this.configs = new Configs(settings);
    this.authorizer = new Authorizer(settings);
  }

  /** The index of the last applied record, or 0. */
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
  /** The key of an object that only the cluster's bucket has. Empty until the first upload. */
  get bucketMarker(): string {
    return this.#bucketMarker;
  }
  get restoreState(): RestoreState {
    return this.#restoreState;
  }
  /** How often the data has passed to a new cluster through the bucket. */
  get restoreCount(): number {
    return this.#restoreState.ancestors.length;
  }
  get isRestoring(): boolean {
    return this.#restoreState.step < this.#restoreState.stepCount;
  }
  get topicCount(): number {
    return this.#byId.size;
  }
  get partitionCount(): number {
    return this.#partitionCount;
  }
  /** The number of slots ever allocated, including those of deleted topics. */
  get slotCount(): number {
    return this.#partitions.count;
  }
  /** Memory used by the partition table. */
  get partitionBytes(): number {
    return this.#partitions.bytes;
  }
  /** The number of distinct placements in memory. */
  get placementCount(): number {
    return this.#placements.count;
  }
  /** True between the first and the last record of a snapshot. */
  get isLoadingSnapshot(): boolean {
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
  /** In creation order. */
  topics(): Iterable<Topic> {
    return this.#byId.values();
  }
  /** Sorted. Cached until a topic is created or deleted. */
  topicNames(): readonly string[] {
    this.#sortedNames ??= [...this.#byName.keys()].sort();
    return this.#sortedNames;
  }
  /** Returns an existing topic whose name differs from `name` only in "." and "_". */
  collisionOf(name: string): string | undefined {
    const other = canCollide(name) ? this.#collisions.get(collisionKey(name)) : undefined;
    return other === name ? undefined : other;
  }

  /** Returns undefined if the topic was deleted. */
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
    return !this.#partitions.needsReassignment(slot) && !this.isReassigning(slot);
  }
  epochOf(slot: Slot): LeaderEpoch {
    return this.#partitions.epochOf(slot);
  }
  /** The first epoch of the leader's current tenure. Older epochs are fenced. */
  leaderSinceOf(slot: Slot): LeaderEpoch {
    return this.#partitions.leaderSinceOf(slot);
  }
  epochStateOf(slot: Slot): "open" | "recovering" {
    return this.#partitions.isOpen(slot) ? "open" : "recovering";
  }
  /** The start offset of the epoch that `targetOf` returns. */
  targetStartOf(slot: Slot): Offset {
    return this.#partitions.targetStartOf(slot);
  }
  logStartOf(slot: Slot): Offset {
    return this.#partitions.logStartOf(slot);
  }
  /** The base offset of the oldest batch that is neither deleted nor compacted. */
  tailStartOf(slot: Slot): Offset {
    return this.#partitions.tailStartOf(slot);
  }
  /** Empty for a partition that was never compacted, or is deleted. */
  prefixOf(slot: Slot): Prefix {
    return this.#partitions.prefixOf(slot);
  }
  /** Empty for a partition that was never uploaded, or is deleted. */
  remoteLogOf(slot: Slot): RemoteLog {
    return this.#partitions.remoteLogOf(slot);
  }
  /** The first retained offset that is not in the bucket. */
  remoteEndOf(slot: Slot): number {
    return this.remoteLogOf(slot).chunks.at(-1)?.end ?? this.logStartOf(slot);
  }
  /** The first retained offset that the nodes store. */
  localStartOf(slot: Slot): number {
    const { isRemote, end } = this.prefixOf(slot);
    return Math.max(this.logStartOf(slot), isRemote ? end : 0);
  }
  /** Group offsets and schemas are tiered whenever there is a bucket, because a restore needs them. */
  isTiered(slot: Slot): boolean {
    const topic = this.slotTopic(slot);
    if (topic?.configs.isTiered === true) return true;
    return (
      this.settings.remote !== undefined &&
      (topic?.name === "__consumer_offsets" || topic?.name === "_schemas")
    );
  }
  isUploading(slot: Slot): boolean {
    return this.isTiered(slot) && this.slotTopic(slot)?.configs.isRemoteCopyDisabled === false;
  }
  objectOf(slot: Slot, chunk: Omit<RemoteChunk, "maxTimestamp" | "uploadedAt">): RemoteObject {
    const topic = this.slotTopic(slot)?.id;
    assert(topic !== undefined, "the partition exists");
    const { origin, epoch, sequence, bytes } = chunk;
    const cluster =
      origin === 0 ? this.#clusterId : elementAt(this.#restoreState.ancestors, origin - 1);
    return {
      cluster,
      topic,
      partition: this.slotPartition(slot),
      epoch,
      sequence,
      metadataIndex: chunk.metadataIndex,
      bytes,
    };
  }
  /** Whether the partition may contain transactional batches. Never reverts while it exists. */
  isTransactional(slot: Slot): boolean {
    return this.#partitions.transactional.has(slot);
  }
  chainOf(slot: Slot): EpochStart[] {
    return this.#partitions.chainOf(slot);
  }
  /** See `PartitionTable.epochEnd`. */
  epochEnd(slot: Slot, epoch: number, logEnd: Offset): EpochEnd {
    return this.#partitions.epochEnd(slot, epoch, logEnd);
  }
  /** The unsealed epoch: the current one or, during recovery, the one being recovered. */
  targetOf(slot: Slot): LeaderEpoch {
    return this.#partitions.targetOf(slot);
  }
  /** The desired placement, which the next epoch will use. */
  placementOf(slot: Slot): Placement {
    return this.#placements.at(this.#partitions.desiredOf(slot));
  }
  /** Whether the current epoch or a pending reassignment has yet to reach the desired placement. */
  isReassigning(slot: Slot): boolean {
    if (this.#reassignments.of(slot) !== null) return true;
    return this.#partitions.placementOf(slot) !== this.#partitions.desiredOf(slot);
  }
  /** The replicas that are known to lack committed records. */
  get gaps(): Pick<Gaps, "of" | "find" | "slots"> {
    return this.#gaps;
  }
  /** The distinct placements of the partition: the desired one, then those of its epochs. */
  placementsOf(slot: Slot): readonly Placement[] {
    const desired = this.placementOf(slot);
    if (!this.#partitions.needsReassignment(slot)) return [desired];
    const stored = this.epochsOf(slot).epochs.map(({ placement }) => placement);
    return [...new Set([desired, ...stored.reverse()])];
  }
  get rebalance(): RebalanceStatus {
    return this.#rebalance;
  }
  get reassignmentCount(): number {
    return this.#reassignments.count;
  }
  /** Groups all partitions by leader and desired placement. */
  assignmentGroups(): AssignmentGroup[] {
    const counts = new Map<number, Map<NodeId, number>>();
    for (const { slots } of this.#byId.values())
      for (const each of slots) {
        const slot = each as Slot; // proof: the image stores only valid slots
        const desired = this.#partitions.desiredOf(slot);
        const leader = this.#partitions.leaderOf(slot);
        const byLeader = counts.get(desired) ?? new Map<NodeId, number>();
        counts.set(desired, byLeader.set(leader, (byLeader.get(leader) ?? 0) + 1));
      }
    return [...counts].flatMap(([number, byLeader]) => {
      const placement = this.#placements.at(number);
      return [...byLeader].map(([leader, count]) => ({ leader, placement, count }));
    });
  }
  /** Nodes that appear in a current or former copyset. Some may no longer be registered. */
  nodesInCopysets(): readonly NodeId[] {
    return this.#placements.nodes();
  }
  /** Returns the reassignment in progress, or null. */
  reassignmentOf(slot: Slot): Reassignment | null {
    return this.#reassignments.of(slot);
  }
  /** The placement that canceling a reassignment returns to. */
  formerPlacementOf(slot: Slot): Placement {
    return this.#placements.at(this.#partitions.formerOf(slot));
  }
  /** Partitions that have a replica on the node in any epoch, or in their desired placement. */
  slotsOn(node: NodeId): readonly Slot[] {
    const on = this.#placements.on(node);
    const slots: Slot[] = [];
    if (on.size === 0) return slots;
    for (let at = 0; at < this.#partitions.count; at += 1) {
      const slot = at as Slot; // proof: below the count
      if (this.#partitions.topicOf(slot) < 0) continue;
      if (on.has(this.#partitions.desiredOf(slot)) || this.#partitions.hasAnyPlacement(slot, on))
        slots.push(slot);
    }
    return slots;
  }
  partitionStateOf(slot: Slot): PartitionState {
    return this.#partitions.stateOf(slot);
  }

  /** Returns a copy of the partition's epoch history, for replication. */
  epochsOf(slot: Slot): PartitionEpochs {
    const topic = this.slotTopic(slot);
    assert(topic !== undefined, "the partition exists");
    const place = this.#partitions.stateOf(slot);
    const incarnation = this.#nodes.get(place.leader)?.incarnation ?? 0;
    const reassignment = this.#reassignments.of(slot);
    return partitionEpochs(place, this.#placements, incarnation, topic.durability, reassignment);
  }
  asEpoch(epoch: number): LeaderEpoch {
    return leaderEpoch(epoch);
  }

  /**
   * Applies the record at `position` of the metadata log. The records of a snapshot all share the
   * snapshot's index. A newer snapshot can be applied to a non-empty image, so that a lagging node
   * catches up without a restart; `onChange` is then called for everything that may differ.
   */
  apply(record: MetadataRecord, position: number, onChange: OnChange = ignore): ApplyResult {
    if (record.kind === "snapshot") return this.#beginSnapshot(record);
    if (this.#isSkippingSnapshot) {
      this.#isSkippingSnapshot = record.kind !== "snapshot-end";
      return "old";
    }
    if (this.#snapshot === null) {
      if (position <= this.#index) return "old";
      if (position > this.#index + 1) return "gap";
      this.#index = metadataIndex(position);
    } else {
      this.#snapshot.records += 1;
    }
    return this.#applyRecord(record, onChange) ? "applied" : "skipped";
  }

  #applyRecord(record: Exclude<MetadataRecord, { kind: "snapshot" }>, onChange: OnChange): boolean {
    if (this.#placements.needsPruning) this.#placements.prune(this.#partitions.placementsUsed());
    switch (record.kind) {
      case "cluster":
        this.#clusterId = record.clusterId;
        return true;
      case "feature-level":
        this.#featureLevel = record.level;
        return true;
      case "register":
        return this.#register(record, onChange);
      case "node-state":
        return this.#changeNode(record, onChange);
      case "unregister":
        if (!this.#nodes.delete(record.node)) return false;
        for (const slot of this.#gaps.slots()) this.#gaps.remove(slot, record.node);
        onChange({ kind: "node-changed", node: record.node });
        return true;
      case "moves":
        return this.#move(record, onChange);
      case "topic":
        return this.#addTopic(record, onChange);
      case "partitions":
        return this.#addPartitions(record, onChange);
      case "delete-topic":
        return this.#deleteTopic(record.topicId, onChange);
      case "configs":
        return this.#changeConfigs(record, onChange);
      case "user":
        this.users.set(record);
        return true;
      case "producer-ids":
        return this.#allocateProducerIds(record);
      case "acls":
        this.authorizer.apply(record.added, record.removed);
        return true;
      case "quotas":
        for (const change of record.changes) this.quotas.apply(change);
        return true;
      case "seals":
        return this.#eachPartition(record.topics, onChange, (slot, seal) =>
          this.#partitions.seal(slot, seal.target, seal.epoch, seal.end, seal.lossPossible),
        );
      case "bumps":
        return this.#eachPartition(record.topics, onChange, (slot, bump) => {
          const leader = this.#nodes.get(this.leaderOf(slot));
          if (leader?.incarnation !== bump.incarnation) return false;
          if (!this.#partitions.bump(slot, bump.epoch, bump.end)) return false;
          if (bump.isTransactional) this.#partitions.transactional.add(slot);
          return true;
        });
      case "assigns":
        return this.#assign(record, onChange);
      case "placements":
        return this.#place(record, onChange);
      case "start-reassignment":
        return this.#startReassignments(record, onChange);
      case "caught-up":
        if (this.#nodes.get(record.node)?.incarnation !== record.incarnation) return false;
        return this.#eachPartition(record.topics, onChange, (slot, { since }) => {
          const { table } = this.placementOf(slot);
          return this.#reassignments.markCaughtUp(slot, since, record.node, nodesetOf(table));
        });
      case "rebalance":
        this.#rebalance = record.status;
        return true;
      case "out-of-sync":
        return this.#changeIsr(record.topics, onChange, (slot, gap) => this.#gaps.add(slot, gap));
      case "in-sync":
        return this.#changeIsr(record.topics, onChange, (slot) =>
          this.#gaps.remove(slot, record.node),
        );
      case "trims":
        return this.#eachPartition(record.topics, onChange, (slot, { offset, intoBatch }) => {
          if (!this.#partitions.trim(slot, offset, intoBatch)) return false;
          onChange({ kind: "trimmed", slot, offset });
          return true;
        });
      case "prefix":
        return this.#eachPartition([{ ...record, partitions: [record] }], onChange, (slot) => {
          this.#partitions.setPrefix(slot, record.prefix);
          return true;
        });
      case "remote-log":
        return this.#eachPartition([{ ...record, partitions: [record] }], ignore, (slot) => {
          this.#partitions.setRemoteLog(
            slot,
            applyRemoteChange(this.remoteLogOf(slot), record.change),
          );
          return true;
        });
      case "bucket":
        this.#bucketMarker = record.marker;
        return true;
      case "restore":
        this.#restoreState = record.state;
        return true;
      case "node":
        this.#snapshot?.nodes.delete(record.node);
        this.#nodes.set(record.node, {
          ...fieldsOf(record),
          incarnation: metadataIndex(record.incarnation),
          state: stateOf(record.state),
        });
        onChange({ kind: "node-changed", node: record.node });
        return true;
      case "partition-states":
        return this.#restorePartitions(record, onChange);
      case "reassignments":
        return this.#eachPartition([record], onChange, (slot, { since, caughtUp }) => {
          this.#reassignments.restore(slot, { since, caughtUp });
          return true;
        });
      case "snapshot-end":
        return this.#endSnapshot(record, onChange);
    }
  }

  #register(record: MetadataRecordOf<"register">, onChange: OnChange): boolean {
    const { node } = record;
    // A drain survives a restart.
    const before = this.#nodes.get(node)?.state;
    const state = before === "draining" || before === "retired" ? "draining" : "active";
    this.#nodes.set(node, { ...fieldsOf(record), incarnation: this.#index, state });
    onChange({ kind: "node-changed", node });
    for (const slot of this.#reassignments.discardReports(node))
      onChange({ kind: "epochs-changed", slot });
    for (let at = 0; at < this.#partitions.count; at += 1) {
      const slot = at as Slot; // proof: below the count
      if (this.#partitions.leaderAt(slot) !== node) continue;
      this.#partitions.assign(slot, node);
      onChange({ kind: "epochs-changed", slot });
    }
    return true;
  }

  #changeNode(record: MetadataRecordOf<"node-state">, onChange: OnChange): boolean {
    const known = this.#nodes.get(record.node);
    if (known?.incarnation !== record.incarnation) return false;
    const { isLimbo } = record;
    this.#nodes.set(record.node, { ...known, isLimbo, state: stateOf(record.state) });
    onChange({ kind: "node-changed", node: record.node });
    return true;
  }

  /** Iterates by topic and partition, because slot order differs between images. */
  #move(record: MetadataRecordOf<"moves">, onChange: OnChange): boolean {
    const numbers = this.#placements.numbersOf(record);
    const moves = new Map<number, Map<NodeId, RoundRobin>>();
    for (const { leader, from, to } of record.moves) {
      const number = elementAt(numbers, from);
      const byLeader = moves.get(number) ?? new Map<NodeId, RoundRobin>();
      moves.set(number, byLeader.set(leader, { to, count: 0 }));
    }
    let isApplied = false;
    for (const topic of this.#byId.values())
      for (const each of topic.slots) {
        const slot = each as Slot; // proof: the image stores only valid slots
        const leader = this.#partitions.leaderOf(slot);
        const move = moves.get(this.#partitions.desiredOf(slot))?.get(leader);
        const assignment = move?.to[move.count % move.to.length];
        if (move === undefined || assignment === undefined) continue;
        move.count += 1;
        isApplied = true;
        this.#setDesiredPlacement(slot, elementAt(numbers, assignment.placement));
        if (assignment.leader !== leader) this.#partitions.assign(slot, assignment.leader);
        onChange({ kind: "epochs-changed", slot });
      }
    return isApplied;
  }

  #assign(record: MetadataRecordOf<"assigns">, onChange: OnChange): boolean {
    const numbers = this.#placements.numbersOf(record);
    return this.#eachPartition(record.topics, onChange, (slot, { epoch, leader, placement }) => {
      if (this.#partitions.epochOf(slot) !== epoch) return false;
      this.#setDesiredPlacement(slot, elementAt(numbers, placement));
      this.#partitions.assign(slot, leader);
      return true;
    });
  }

  #place(record: MetadataRecordOf<"placements">, onChange: OnChange): boolean {
    const numbers = this.#placements.numbersOf(record);
    return this.#eachPartition(record.topics, onChange, (slot, { placement }) => {
      this.#setDesiredPlacement(slot, elementAt(numbers, placement));
      return true;
    });
  }

  #setDesiredPlacement(slot: Slot, placement: number): void {
    if (this.#partitions.desiredOf(slot) === placement) return;
    this.#partitions.setDesired(slot, placement);
    this.#updateReplicationFactor(slot);
    this.#reassignments.restart(slot, this.#index);
    this.#reassignments.endIfUnneeded(slot);
  }

  #updateReplicationFactor(slot: Slot): void {
    const topic = this.slotTopic(slot);
    if (topic === undefined || this.slotPartition(slot) !== 0) return;
    const { width, strategy } = this.placementOf(slot).table;
    topic.replicationFactor = width;
    if (width > 1 || strategy !== "per_partition") topic.pendingReplicationFactor = 0;
  }

  #startReassignments(record: MetadataRecordOf<"start-reassignment">, onChange: OnChange): boolean {
    let isApplied = this.#eachPartition(record.topics, onChange, (slot) =>
      this.#reassignments.begin(slot, this.#index),
    );
    for (const node of record.nodes) {
      const on = this.#placements.on(node);
      for (let at = 0; at < this.#partitions.count && on.size > 0; at += 1) {
        const slot = at as Slot; // proof: below the count
        if (this.#partitions.topicOf(slot) < 0 || on.has(this.#partitions.desiredOf(slot)))
          continue;
        if (!this.#partitions.hasAnyPlacement(slot, on)) continue;
        if (!this.#reassignments.begin(slot, this.#index)) continue;
        isApplied = true;
        onChange({ kind: "epochs-changed", slot });
      }
    }
    return isApplied;
  }

  /** `update` changes one partition, or returns false if the precondition fails. */
  #eachPartition<P extends { readonly partition: PartitionIndex }>(
    topics: readonly { readonly topicId: TopicId; readonly partitions: readonly P[] }[],
    onChange: OnChange,
    update: (slot: Slot, of: P) => boolean,
  ): boolean {
    let isApplied = false;
    for (const { topicId, partitions } of topics) {
      const topic = this.#byId.get(topicId);
      for (const each of partitions) {
        const slot = topic?.slotOf(each.partition);
        if (slot === undefined || !update(slot, each)) continue;
        isApplied = true;
        this.#reassignments.endIfUnneeded(slot);
        onChange({ kind: "epochs-changed", slot });
      }
    }
    return isApplied;
  }

  #changeIsr<P extends { readonly partition: PartitionIndex }>(
    topics: readonly { readonly topicId: TopicId; readonly partitions: readonly P[] }[],
    onChange: OnChange,
    update: (slot: Slot, of: P) => void,
  ): boolean {
    return this.#eachPartition(topics, ignore, (slot, of) => {
      update(slot, of);
      onChange({ kind: "isr-changed", slot });
      return true;
    });
  }

  #addTopic(record: MetadataRecordOf<"topic">, onChange: OnChange): boolean {
    const { topicId, name } = record;
    if (this.#snapshot !== null && this.#restoreTopic(this.#snapshot.topics, record, onChange))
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
    topic.pendingReplicationFactor = record.pendingReplicationFactor;
    this.#byNumber.push(topic);
    this.#byName.set(name, topic);
    this.#byId.set(topicId, topic);
    if (canCollide(name)) this.#collisions.set(collisionKey(name), name);
    this.#sortedNames = null;
    this.#extend(topic, record.partitions, record, onChange);
    return true;
  }

  /** Updates an existing topic from a snapshot, or deletes an older topic of the same name. */
  #restoreTopic(
    stale: Set<TopicId>,
    record: MetadataRecordOf<"topic">,
    onChange: OnChange,
  ): boolean {
    const { topicId, name } = record;
    const sameName = this.#byName.get(name);
    if (sameName !== undefined && sameName.id !== topicId) this.#deleteTopic(sameName.id, onChange);
    const topic = this.#byId.get(topicId);
    if (topic === undefined) return false;
    stale.delete(topicId);
    topic.pendingReplicationFactor = record.pendingReplicationFactor;
    this.configs.change(ConfigResource.topic, name, record.configs);
    this.#reconfigure(topic, onChange);
    if (record.partitions > topic.slots.length)
      this.#extend(topic, record.partitions, record, onChange);
    return true;
  }

  #addPartitions(record: MetadataRecordOf<"partitions">, onChange: OnChange): boolean {
    const topic = this.#byId.get(record.topicId);
    if (topic === undefined || record.count <= topic.slots.length) return false;
    this.#extend(topic, record.count, record, onChange);
    return true;
  }

  #extend(topic: Topic, count: number, record: Assignments, onChange: OnChange): void {
    const numbers = this.#placements.numbersOf(record);
    const { assignments } = record;
    const from = topic.slots.length;
    const slots = new Int32Array(count);
    slots.set(topic.slots);
    for (let i = from; i < count; i += 1) {
      const assignment = assignments[(i - from) % assignments.length];
      assert(assignment !== undefined, "a partition has an assignment");
      const placement = numbers[assignment.placement];
      assert(placement !== undefined, "an assignment has a placement");
      slots[i] = this.#partitions.add(topic.number, i, assignment.leader, placement);
    }
    topic.slots = slots;
    this.#partitionCount += count - from;
    // In a snapshot, the partition states follow and trigger the notifications.
    if (this.#snapshot !== null) return;
    for (const slot of slots.subarray(from))
      onChange({ kind: "epochs-changed", slot: slot as Slot }); // proof: from the table
  }

  #deleteTopic(id: TopicId, onChange: OnChange): boolean {
    const topic = this.#byId.get(id);
    if (topic === undefined) return false;
    this.#byId.delete(id);
    this.#byName.delete(topic.name);
    this.#byNumber[topic.number] = undefined;
    // A snapshot may add a colliding topic before this one is deleted.
    const key = collisionKey(topic.name);
    if (this.#collisions.get(key) === topic.name) this.#collisions.delete(key);
    this.#sortedNames = null;
    this.configs.drop(ConfigResource.topic, topic.name);
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: from the table
      this.#partitions.remove(slot);
      this.#gaps.clear(slot);
      this.#reassignments.restore(slot, null);
    }
    this.#partitionCount -= topic.slots.length;
    onChange({ kind: "topic-deleted", topic, slots: topic.slots });
    return true;
  }

  #changeConfigs(record: MetadataRecordOf<"configs">, onChange: OnChange): boolean {
    if (record.resource === ConfigResource.topic) {
      const topic = this.#byName.get(record.name);
      if (topic === undefined) return false;
      this.configs.change(record.resource, record.name, record.changes);
      this.#reconfigure(topic, onChange);
      return true;
    }
    this.configs.change(record.resource, record.name, record.changes);
    // In a snapshot, the topic records follow and reconfigure every topic.
    if (record.resource === ConfigResource.broker && this.#snapshot === null) {
      for (const topic of this.#byId.values()) this.#reconfigure(topic, onChange);
    }
    return true;
  }

  #reconfigure(topic: Topic, onChange: OnChange): void {
    const { durability } = topic;
    topic.configs = this.configs.topicConfigs(this.configs.of(ConfigResource.topic, topic.name));
    onChange({ kind: "configs-changed", topic, slots: topic.slots });
    if (topic.durability === durability) return;
    for (const slot of topic.slots) onChange({ kind: "epochs-changed", slot: slot as Slot }); // proof: from the table
  }

  #allocateProducerIds(record: MetadataRecordOf<"producer-ids">): boolean {
    if (record.first < this.#nextProducerId) return false;
    this.#nextProducerId = record.first + record.count;
    return true;
  }

  #beginSnapshot(record: MetadataRecordOf<"snapshot">): ApplyResult {
    this.#isSkippingSnapshot = record.index <= this.#index;
    if (this.#isSkippingSnapshot) return "old";
    assert(this.#snapshot === null, "a snapshot ends before the next one begins");
    this.authorizer.beginSnapshot();
    this.quotas.entries.clear();
    const topics = new Set(this.#byId.keys());
    this.#snapshot = { records: 0, topics, nodes: new Set(this.#nodes.keys()) };
    this.users.beginSnapshot();
    if (this.#index > 0) this.#clearConfigs();
    this.#index = metadataIndex(record.index);
    return "applied";
  }

  /**
   * Clears all configs before a snapshot restores them. Listeners are not notified: a store that
   * briefly saw the default retention would delete records because of it.
   */
  #clearConfigs(): void {
    for (const resource of Object.values(ConfigResource))
      for (const name of this.configs.names(resource)) {
        const set = [...this.configs.of(resource, name).keys()];
        const changes = set.map((each) => ({ name: each, value: null }));
        this.configs.change(resource, name, changes);
      }
  }

  #restorePartitions(record: MetadataRecordOf<"partition-states">, onChange: OnChange): boolean {
    const topic = this.#byId.get(record.topicId);
    // A restore skips a topic whose name is taken.
    if (topic === undefined && this.#snapshot === null) return false;
    assert(topic !== undefined, "a snapshot lists a topic before its partitions");
    const numbers = this.#placements.numbersOf(record);
    const numberAt = (index: number): number => elementAt(numbers, index);
    for (const [i, place] of record.partitions.entries()) {
      const slot = topic.slotOf(record.first + i);
      assert(slot !== undefined, "a snapshot restores only existing partitions");
      const logStart = this.logStartOf(slot);
      this.#partitions.restore(slot, renumberPlacements(place, numberAt));
      this.#gaps.clear(slot);
      this.#updateReplicationFactor(slot);
      this.#reassignments.restore(slot, null);
      onChange({ kind: "epochs-changed", slot });
      if (place.logStart > logStart) onChange({ kind: "trimmed", slot, offset: place.logStart });
    }
    return true;
  }

  /** Builds the snapshot record for `count` partitions starting at `first`. */
  statesOf(
    topic: Topic,
    first: PartitionIndex,
    count: number,
  ): MetadataRecordOf<"partition-states"> {
    const list = new PlacementListBuilder();
    const indexOf = (number: number): number => list.add(this.#placements.at(number));
    const partitions: PartitionState[] = [];
    for (const slot of topic.slots.subarray(first, first + count))
      partitions.push(renumberPlacements(this.#partitions.stateOf(slot as Slot), indexOf)); // proof: from the table
    return {
      kind: "partition-states",
      topicId: topic.id,
      first,
      ...list.placementList,
      partitions,
    };
  }

  /** Builds the snapshot record for a topic's reassignments, or returns null if it has none. */
  reassignmentsOf(topic: Topic): MetadataRecordOf<"reassignments"> | null {
    const partitions = [];
    for (const [at, each] of topic.slots.entries()) {
      const reassignment = this.#reassignments.of(each as Slot); // proof: from the table
      if (reassignment === null) continue;
      partitions.push({ partition: partitionIndex(at), ...reassignment });
    }
    return partitions.length === 0
      ? null
      : { kind: "reassignments", topicId: topic.id, partitions };
  }

  #endSnapshot(record: MetadataRecordOf<"snapshot-end">, onChange: OnChange): boolean {
    assert(this.#snapshot !== null, "the end of a snapshot follows its beginning");
    assert(this.#snapshot.records === record.records + 1, "the snapshot's record count matches");
    const { topics, nodes } = this.#snapshot;
    this.#snapshot = null;
    this.authorizer.endSnapshot();
    this.users.endSnapshot();
    for (const id of topics) this.#deleteTopic(id, onChange);
    for (const node of nodes) {
      this.#nodes.delete(node);
      onChange({ kind: "node-changed", node });
    }
    return true;
  }
}

function stateOf(number: number): NodeState {
  const state = nodeStates[number];
  assert(state !== undefined, "the node state is known to this version");
  return state;
}

function fieldsOf(
  record: Omit<Node, "incarnation" | "state">,
): Omit<Node, "incarnation" | "state"> {
  const { node, host, port, listeners, peerHost, peerPort, dataPort } = record;
  const { rack, memberId, bootId, bootCount, logPosition, isLimbo, isSyncedDataIntact } = record;
  return {
    ...{ node, host, port, listeners, peerHost, peerPort, dataPort },
    ...{ rack, memberId, bootId, bootCount, logPosition, isLimbo, isSyncedDataIntact },
    version: record.version,
    featureLevelMax: record.featureLevelMax,
  };
}
