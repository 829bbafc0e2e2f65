// The contents of the metadata image, and the queries on them. Only `ClusterImage.apply` (image.ts)
// changes them.

import type { NamedAddress } from "../../../base/address.ts";
import { assert } from "../../../base/assert.ts";
import {
  type NodeState,
  noRebalance,
  type RebalanceStatus,
  type FileDefaults,
} from "../../../contracts/host/commands.ts";
import { isSoleMember, type Placement } from "../../../contracts/log/copyset.ts";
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
import type { KeyIndex } from "../../../contracts/log/key_index.ts";
import type { Prefix } from "../../../contracts/log/prefix.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { Authorizer } from "../access/authorizer.ts";
import { QuotaTable } from "../access/quota_table.ts";
import { Configs } from "../configs/configs.ts";
import { Gaps } from "./gaps.ts";
import { Reassignments } from "./reassignments.ts";
import { partitionEpochs, renumberPlacements, withAbandoned } from "./partition_epochs.ts";
import { type EpochEnd, type PartitionState, PartitionTable } from "./partition_table.ts";
import { Placements, PlacementListBuilder } from "../placement/placement_table.ts";
import { SortedNames } from "./sorted_names.ts";
import { canCollide, collisionKey } from "./topic_names.ts";
import type { Topic } from "./topics.ts";
import { Users } from "./users.ts";
import {
  neverRestored,
  type RemoteLog,
  type RestoreState,
} from "../../../contracts/log/remote_log.ts";
import { type BucketClaim, noClaim } from "../../../contracts/log/bucket_claim.ts";
import type { RemoteRange } from "../../../contracts/host/remote_tasks.ts";
import { noGaps, type OffsetGaps } from "../../../contracts/operations/offset_gaps.ts";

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
  /** The ID of the first node on this node's machine, which may be its own (ADR 94). */
  readonly machine: NodeId;
  readonly memberId: MemberId;
  /** The release of the executable, and the highest feature level that it supports. */
  readonly version: string;
  readonly featureLevelMax: number;
  /** Null if the node's last registration does not have them. */
  readonly fileDefaults: FileDefaults | null;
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
  /** The node has restarted, and is in sync only as a sole replica until it has compared the others. */
  readonly isUnproven: boolean;
  /** The disk is stalled, slow or full, unlike those of most other nodes (ADR 66). */
  readonly isDiskImpaired: boolean;
  /** A dedicated coordinator: it leads `per_record_coordinator` partitions and stores no replicas. */
  readonly isCoordinatorOnly: boolean;
  /** From 0 to 2 as the disk fills up. Each step halves the node's share of new blocks (ADR 97). */
  readonly fullness: number;
  /** The node sends heartbeats, but cannot reach most nodes on the replication port (ADR 66). */
  readonly isIsolated: boolean;
  /** The process has begun a clean shutdown, and gets no leadership until it registers again (ADR 191). */
  readonly isStopping: boolean;
  /** The stopping process no longer needs other nodes to acknowledge its batches. */
  readonly hasFinishedWrites: boolean;
}

/** What a registration resets. */
export const noMarks = {
  isDiskImpaired: false,
  isIsolated: false,
  fullness: 0,
  isStopping: false,
  hasFinishedWrites: false,
};

export type NodeMarks = Pick<Node, keyof typeof noMarks>;

export function marksOf(node: NodeMarks): NodeMarks {
  const { isDiskImpaired, isIsolated, fullness, isStopping, hasFinishedWrites } = node;
  return { isDiskImpaired, isIsolated, fullness, isStopping, hasFinishedWrites };
}

/** What remains of a partition's unclean elections (ADR 63). */
export interface UncleanElection {
  /** Epochs up to this one may have lost records. */
  readonly epoch: number;
  /** The replicas that were offline at the last election, and have not returned. */
  readonly abandoned: readonly NodeId[];
  /** A high watermark up to this one that a replica finds on its disk may be from lost records. */
  readonly divergedTo: number;
}

/** The partitions that share one leader and one desired placement. */
export interface AssignmentGroup {
  readonly leader: NodeId;
  readonly placement: Placement;
  readonly count: number;
}

/** The random key that signs links (ADR 170). */
export interface LinkKey {
  /** Counts the keys that the cluster has had. It is 0 until the first link is made. */
  readonly generation: number;
  readonly secret: string;
}

const noLinkKey: LinkKey = { generation: 0, secret: "" };

export abstract class MetadataView {
  readonly configs: Configs;
  readonly users = new Users();
  /** Only during `reportEpochs`. */
  #reportedSlot: Slot | null = null;
  #reportedEpochs: PartitionEpochs | null = null;
  protected readonly values = {
    index: metadataIndex(0),
    clusterId: "",
    featureLevel: 0,
    rebalance: noRebalance,
    partitionCount: 0,
    topicNamesWeight: 0,
    nextProducerId: 0,
    linkKey: noLinkKey,
    bucketMarker: "",
    bucketClaim: noClaim,
    restoreState: neverRestored,
  };
  protected readonly nodesById = new Map<NodeId, Node>();
  protected readonly topicsByName = new Map<string, Topic>();
  protected readonly topicsById = new Map<TopicId, Topic>();
  /** Indexed by `Topic.number`. A deleted topic leaves a hole. */
  protected readonly topicsByNumber: (Topic | undefined)[] = [];
  /** Topic names that contain "." or "_", by collision key. */
  protected readonly collisions = new Map<string, string>();
  protected readonly sortedNames = new SortedNames(this.topicsByName);
  protected readonly partitionTable = new PartitionTable();
  protected readonly placementTable = new Placements();
  protected readonly reassignmentTable = new Reassignments(
    this.partitionTable,
    this.placementTable,
  );
  protected readonly gapTable = new Gaps();
  protected readonly uncleanElections = new Map<Slot, UncleanElection>();
  readonly settings: Settings;
  readonly authorizer: Authorizer;
  readonly quotas = new QuotaTable();

  constructor(settings: Settings) {
    this.settings = settings;
    this.configs = new Configs(settings);
    this.authorizer = new Authorizer(
      settings,
      (topic) => this.topicsByName.get(topic)?.configs.deadLetterSources ?? "",
      (topic) => this.topicsByName.get(topic)?.configs.resultGroups ?? "",
    );
  }

  /** The nodes of a machine, in the order of their registration. */
  nodesOn(machine: NodeId): readonly Node[] {
    return [...this.nodesById.values()].filter((node) => node.machine === machine);
  }

  /** An unknown node is alone on its machine. */
  machineOf(node: NodeId): NodeId {
    return this.nodesById.get(node)?.machine ?? node;
  }

  /** The index of the last applied record, or 0. */
  get index(): MetadataIndex {
    return this.values.index;
  }
  /** Empty until the first node has registered. */
  get clusterId(): string {
    return this.values.clusterId;
  }
  get featureLevel(): number {
    return this.values.featureLevel;
  }
  get nextProducerId(): number {
    return this.values.nextProducerId;
  }
  get linkKey(): LinkKey {
    return this.values.linkKey;
  }
  /** The key of an object that only the cluster's bucket has. Empty until the first upload. */
  get bucketMarker(): string {
    return this.values.bucketMarker;
  }
  get bucketClaim(): BucketClaim {
    return this.values.bucketClaim;
  }
  get restoreState(): RestoreState {
    return this.values.restoreState;
  }
  /** How often the data has passed to a new cluster through the bucket. */
  get restoreCount(): number {
    return this.values.restoreState.ancestors.length;
  }
  get isRestoring(): boolean {
    return this.values.restoreState.step < this.values.restoreState.stepCount;
  }
  /** Whether a restore is about to delete the empty topics. No leader accepts records then. */
  get isReplacingTopics(): boolean {
    return this.isRestoring && this.values.restoreState.step === 1;
  }
  get topicCount(): number {
    return this.topicsById.size;
  }
  get partitionCount(): number {
    return this.values.partitionCount;
  }
  get chunksWeight(): number {
    return this.partitionTable.chunksWeight;
  }

  get rangesWeight(): number {
    return this.partitionTable.rangesWeight;
  }
  get epochsWeight(): number {
    return this.partitionTable.epochsWeight;
  }
  /** The sum of `textWeightOf` over the topic names. */
  get topicNamesWeight(): number {
    return this.values.topicNamesWeight;
  }
  /** The number of slots ever allocated, including those of deleted topics. */
  get slotCount(): number {
    return this.partitionTable.count;
  }
  /** The slots of deleted partitions that cannot be reused yet. It differs between nodes. */
  get deletedSlotCount(): number {
    return this.partitionTable.heldCount - this.partitionCount;
  }
  /** Memory used by the partition table. */
  get partitionBytes(): number {
    return this.partitionTable.bytes;
  }
  /** The number of distinct placements in memory. */
  get placementCount(): number {
    return this.placementTable.count;
  }

  nodes(): Iterable<Node> {
    return this.nodesById.values();
  }
  get nodeCount(): number {
    return this.nodesById.size;
  }
  nodeOf(node: NodeId): Node | undefined {
    return this.nodesById.get(node);
  }

  topicByName(name: string): Topic | undefined {
    return this.topicsByName.get(name);
  }
  topicById(id: TopicId): Topic | undefined {
    return this.topicsById.get(id);
  }
  /** In creation order. */
  topics(): Iterable<Topic> {
    return this.topicsById.values();
  }
  /** Sorted. The same array until a topic is created or deleted. */
  topicNames(): readonly string[] {
    return this.sortedNames.all();
  }
  get topicNamesVersion(): number {
    return this.sortedNames.version;
  }
  /** Up to `count` of them, from the first that is not below `from`. */
  topicNamesFrom(from: string, count: number): readonly string[] {
    return this.sortedNames.from(from, count);
  }
  /** Returns an existing topic whose name differs from `name` only in "." and "_". */
  collisionOf(name: string): string | undefined {
    const other = canCollide(name) ? this.collisions.get(collisionKey(name)) : undefined;
    return other === name ? undefined : other;
  }

  /** Returns undefined if the topic was deleted. */
  slotTopic(slot: Slot): Topic | undefined {
    const number = this.partitionTable.topicOf(slot);
    return number < 0 ? undefined : this.topicsByNumber[number];
  }
  slotPartition(slot: Slot): PartitionIndex {
    return this.partitionTable.indexOf(slot);
  }
  leaderOf(slot: Slot): NodeId {
    return this.partitionTable.leaderOf(slot);
  }
  /** False for a deleted partition. */
  isLedBy(slot: Slot, node: NodeId): boolean {
    return this.partitionTable.leaderAt(slot) === node;
  }
  /** Whether `node` is the leader and the only replica, in every retained and planned epoch. */
  isOnlyOn(slot: Slot, node: NodeId): boolean {
    if (!this.isLedBy(slot, node) || !isSoleMember(this.placementOf(slot).table, node))
      return false;
    return !this.partitionTable.needsReassignment(slot) && !this.isReassigning(slot);
  }
  epochOf(slot: Slot): LeaderEpoch {
    return this.partitionTable.epochOf(slot);
  }
  /** The first epoch of the leader's current tenure. Older epochs are fenced. */
  leaderSinceOf(slot: Slot): LeaderEpoch {
    return this.partitionTable.leaderSinceOf(slot);
  }
  epochStateOf(slot: Slot): "open" | "recovering" {
    return this.partitionTable.isOpen(slot) ? "open" : "recovering";
  }
  /** The start offset of the epoch that `targetOf` returns. */
  targetStartOf(slot: Slot): Offset {
    return this.partitionTable.targetStartOf(slot);
  }
  logStartOf(slot: Slot): Offset {
    return this.partitionTable.logStartOf(slot);
  }
  /** The base offset of the oldest batch that is neither deleted nor compacted. */
  tailStartOf(slot: Slot): Offset {
    return this.partitionTable.tailStartOf(slot);
  }
  /** Empty for a partition that was never compacted, or is deleted. */
  prefixOf(slot: Slot): Prefix {
    return this.partitionTable.prefixOf(slot);
  }
  /** Whether compaction may have removed records of the partition, here or in a mirror's source. */
  isCompacted(slot: Slot): boolean {
    const configs = this.slotTopic(slot)?.configs;
    return (
      configs?.compacts === true ||
      configs?.wasCompacted === true ||
      (this.prefixOf(slot).cleanedAt > 0 && configs?.isErasable !== true)
    );
  }
  /** Empty for a partition that was never indexed, or is deleted. */
  keyIndexOf(slot: Slot): KeyIndex {
    return this.partitionTable.keyIndexOf(slot);
  }
  /** Empty for a partition that was never uploaded, or is deleted. */
  remoteLogOf(slot: Slot): RemoteLog {
    return this.partitionTable.remoteLogOf(slot);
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
  isTiered(slot: Slot): boolean {
    const topic = this.slotTopic(slot);
    if (topic === undefined) return false;
    return topic.configs.isTiered || (topic.backup !== null && this.settings.remote !== undefined);
  }
  isUploading(slot: Slot): boolean {
    return this.isTiered(slot) && this.slotTopic(slot)?.configs.isRemoteCopyDisabled === false;
  }
  /** `chunks` are the partition's entries from offset `from` on. */
  remoteRangeOf(slot: Slot, from = 0, chunks = this.remoteLogOf(slot).chunks): RemoteRange {
    const topic = this.slotTopic(slot)?.id;
    assert(topic !== undefined, "the partition exists");
    return {
      clusters: [this.values.clusterId, ...this.values.restoreState.ancestors],
      topic,
      partition: this.slotPartition(slot),
      from: Math.max(from, this.logStartOf(slot)),
      chunks,
    };
  }
  /** Whether the partition may contain transactional batches. Never reverts while it exists. */
  isTransactional(slot: Slot): boolean {
    return this.partitionTable.transactional.has(slot);
  }
  /** See `Topic.offsetGapsOf`. */
  offsetGapsOf(slot: Slot): OffsetGaps {
    return this.slotTopic(slot)?.offsetGapsOf(this.slotPartition(slot)) ?? noGaps;
  }
  /** See `PartitionTable.epochEnd`. */
  epochEnd(slot: Slot, epoch: number, logEnd: Offset): EpochEnd {
    return this.partitionTable.epochEnd(slot, epoch, logEnd);
  }
  /** The unsealed epoch: the current one or the one that an epoch recovery is sealing. */
  targetOf(slot: Slot): LeaderEpoch {
    return this.partitionTable.targetOf(slot);
  }
  /** The placement of the epoch that `targetOf` returns. */
  targetPlacementOf(slot: Slot): Placement {
    return this.placementTable.at(this.partitionTable.targetPlacementOf(slot));
  }
  /** The desired placement, which the next epoch will use. */
  placementOf(slot: Slot): Placement {
    return this.placementTable.at(this.partitionTable.desiredOf(slot));
  }
  /** Whether the current epoch or a pending reassignment has yet to reach the desired placement. */
  isReassigning(slot: Slot): boolean {
    if (this.reassignmentTable.of(slot) !== null) return true;
    return this.partitionTable.placementOf(slot) !== this.partitionTable.desiredOf(slot);
  }
  /** The replicas that are known to lack committed records. */
  get gaps(): Pick<Gaps, "of" | "find" | "slots"> {
    return this.gapTable;
  }
  /** The distinct placements of the partition: the desired one, then those of its epochs. */
  placementsOf(slot: Slot): readonly Placement[] {
    const desired = this.placementOf(slot);
    if (!this.partitionTable.needsReassignment(slot)) return [desired];
    const stored = this.epochsOf(slot).ranges.map(({ placement }) => placement);
    return [...new Set([desired, ...stored.reverse()])];
  }
  get rebalance(): RebalanceStatus {
    return this.values.rebalance;
  }
  get reassignmentCount(): number {
    return this.reassignmentTable.count;
  }
  /** Groups all partitions by leader and desired placement. */
  assignmentGroups(): AssignmentGroup[] {
    const counts = new Map<number, Map<NodeId, number>>();
    for (const { slots } of this.topicsById.values())
      for (const each of slots) {
        const slot = each as Slot; // proof: the image stores only valid slots
        const desired = this.partitionTable.desiredOf(slot);
        const leader = this.partitionTable.leaderOf(slot);
        const byLeader = counts.get(desired) ?? new Map<NodeId, number>();
        counts.set(desired, byLeader.set(leader, (byLeader.get(leader) ?? 0) + 1));
      }
    return [...counts].flatMap(([number, byLeader]) => {
      const placement = this.placementTable.at(number);
      return [...byLeader].map(([leader, count]) => ({ leader, placement, count }));
    });
  }
  /** Nodes that appear in a current or former copyset. Some may no longer be registered. */
  nodesInCopysets(): readonly NodeId[] {
    return this.placementTable.nodes();
  }
  uncleanElectionOf(slot: Slot): UncleanElection | undefined {
    return this.uncleanElections.get(slot);
  }
  /** Returns the reassignment in progress, or null. */
  reassignmentOf(slot: Slot): Reassignment | null {
    return this.reassignmentTable.of(slot);
  }
  /**
   * The copysets that canceling a reassignment returns to. An epoch that differs from the desired
   * placement only in its write quorum or spares has moved already.
   */
  formerPlacementOf(slot: Slot): Pick<Placement, "table" | "salt" | "shift"> {
    // Only the next epoch is about to change. Older ones may be on nodes that were replaced long ago.
    if (this.reassignmentOf(slot) === null) return this.targetPlacementOf(slot);
    const desired = this.placementOf(slot);
    const isFormer = (number: number): boolean => {
      const { table, salt, shift } = this.placementTable.at(number);
      return table.id !== desired.table.id || salt !== desired.salt || shift !== desired.shift;
    };
    return this.placementTable.at(this.partitionTable.formerOf(slot, isFormer));
  }
  /** Partitions that have a replica on the node in any epoch, or in their desired placement. */
  slotsOn(node: NodeId): readonly Slot[] {
    const on = this.placementTable.on(node);
    const slots: Slot[] = [];
    if (on.size === 0) return slots;
    for (let at = 0; at < this.partitionTable.count; at += 1) {
      const slot = at as Slot; // proof: below the count
      if (this.partitionTable.topicOf(slot) < 0) continue;
      if (
        on.has(this.partitionTable.desiredOf(slot)) ||
        this.partitionTable.hasAnyPlacement(slot, on)
      )
        slots.push(slot);
    }
    return slots;
  }
  partitionStateOf(slot: Slot): PartitionState {
    return this.partitionTable.stateOf(slot);
  }

  /** Returns an immutable view of the partition's epochs, at a cost that follows its ranges. */
  epochsOf(slot: Slot): PartitionEpochs {
    if (slot !== this.#reportedSlot) return this.#buildEpochs(slot);
    return (this.#reportedEpochs ??= this.#buildEpochs(slot));
  }
  /** The image does not change during the call, so all that react to it share one `epochsOf`. */
  protected reportEpochs(
    slot: Slot,
    onChange: (change: { kind: "epochs-changed"; slot: Slot }) => void,
  ): void {
    assert(this.#reportedSlot === null, "no record is applied while a change is reported");
    this.#reportedSlot = slot;
    onChange({ kind: "epochs-changed", slot });
    this.#reportedSlot = null;
    this.#reportedEpochs = null;
  }
  #buildEpochs(slot: Slot): PartitionEpochs {
    const topic = this.slotTopic(slot);
    assert(topic !== undefined, "the partition exists");
    const place = this.partitionTable.unsealedStateOf(slot);
    const incarnation = this.nodesById.get(place.leader)?.incarnation ?? 0;
    const reassignment = this.reassignmentTable.of(slot);
    const epochs = partitionEpochs(
      place,
      this.partitionTable.sealedOf(slot),
      this.placementTable,
      incarnation,
      topic.durability,
      reassignment,
    );
    const election = this.uncleanElections.get(slot);
    if (election === undefined) return epochs;
    const { epoch, abandoned, divergedTo } = election;
    return { ...withAbandoned(epochs, epoch, abandoned), divergedTo };
  }
  asEpoch(epoch: number): LeaderEpoch {
    return leaderEpoch(epoch);
  }

  /** Builds the snapshot record for the partitions from `first` on, until it has `rowsMax` rows. */
  statesOf(
    topic: Topic,
    first: PartitionIndex,
    rowsMax: number,
  ): MetadataRecordOf<"partition-states"> {
    const list = new PlacementListBuilder();
    const indexOf = (number: number): number => list.add(this.placementTable.at(number));
    const partitions: PartitionState[] = [];
    let rows = 0;
    for (const slot of topic.slots.subarray(first)) {
      if (rows >= rowsMax) break;
      const state = this.partitionTable.stateOf(slot as Slot); // proof: from the table
      partitions.push(renumberPlacements(state, indexOf));
      rows += 1 + state.sealed.length + (state.prefix?.chunks.length ?? 0);
    }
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
    const list = new PlacementListBuilder();
    for (const [at, each] of topic.slots.entries()) {
      const reassignment = this.reassignmentTable.of(each as Slot); // proof: from the table
      if (reassignment === null) continue;
      const { since, caughtUp, moves = [] } = reassignment;
      const indexes = moves.map(({ from, to }) => ({ from: list.add(from), to: list.add(to) }));
      partitions.push({ partition: partitionIndex(at), since, caughtUp, moves: indexes });
    }
    return partitions.length === 0
      ? null
      : { kind: "reassignments", topicId: topic.id, partitions, ...list.placementList };
  }
}
