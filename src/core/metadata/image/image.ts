// The metadata image: the state that results from applying all records up to `index`. `apply` makes
// no decisions, so the same records in the same order always build the same image.
//
// Some records carry a precondition, such as the expected leader epoch. A record whose precondition
// fails is skipped, which makes late and duplicate records harmless.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { isOffline, type NodeState, nodeStates } from "../../../contracts/host/commands.ts";
import {
  metadataIndex,
  type NodeId,
  type Offset,
  type PartitionIndex,
  type Slot,
  type TopicId,
  none,
  type None,
} from "../../../base/ids.ts";
import type { MetadataRecord, MetadataRecordOf } from "../../../../proto/records/metadata.ts";
import { singleReplicaLevel } from "./single_replicas.ts";
import { epochRulesLevel, offlineEpochLevel } from "../plan/plan_features.ts";
import { ConfigResource } from "../configs/configs.ts";
import { textWeightOf } from "../metadata_weights.ts";
import { EpochMoves } from "./epoch_moves.ts";
import type { RecordedGap } from "../../../contracts/log/epochs.ts";
import { sparesOf, type PlacementList } from "../placement/placement_table.ts";
import { renumberPlacements } from "./partition_epochs.ts";
import { canCollide, collisionKey, isInternalTopic } from "./topic_names.ts";
import { Topic } from "./topics.ts";
import { UnreportedGaps } from "./unreported_gaps.ts";
import { applyRemoteChange } from "../../../contracts/log/remote_log.ts";
import { marksOf, MetadataView, type Node, type NodeMarks, noMarks } from "./metadata_view.ts";
import { withTruncation } from "../../../contracts/operations/offset_marks.ts";
import { release11Level } from "../../../contracts/operations/features.ts";

/** Notifies modules that keep their own state alongside the image of what a record changed. */
export type MetadataChange =
  | { readonly kind: "topic-deleted"; readonly topic: Topic; readonly slots: Int32Array }
  | { readonly kind: "configs-changed"; readonly topic: Topic; readonly slots: Int32Array }
  /** The partition is new, or the result of `epochsOf`, `prefixOf` or `keyIndexOf` changed. */
  | { readonly kind: "epochs-changed"; readonly slot: Slot }
  | { readonly kind: "isr-changed"; readonly slot: Slot }
  /** The node registered, changed state or was unregistered. */
  | { readonly kind: "node-changed"; readonly node: NodeId }
  | { readonly kind: "trimmed"; readonly slot: Slot; readonly offset: Offset };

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

export class ClusterImage extends MetadataView {
  /**
   * The partitions that records have created, deleted, reconfigured or moved without listing them,
   * once for each record. This work does not show in the size of the log.
   */
  visitCount = 0;
  readonly unreportedGaps = new UnreportedGaps();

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

  /** For the record that is being applied. Null until it is needed. */
  #epochMoves: EpochMoves | null = null;

  /** The numbers of deleted topics. No slot refers to them. */
  readonly #freeTopicNumbers: number[] = [];

  /** Lets a new partition have the slot of a deleted one. The caller must no longer refer to it. */
  releaseSlot(slot: Slot): void {
    this.partitionTable.release(slot);
  }

  /** An `OnChange` for an image whose user keeps no slots between records. */
  readonly releaseDeleted = (change: MetadataChange): void => {
    if (change.kind === "topic-deleted")
      for (const slot of change.topic.partitionSlots()) this.releaseSlot(slot);
  };

  /** True between the first and the last record of a snapshot. */
  get isLoadingSnapshot(): boolean {
    return this.#snapshot !== null;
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
      if (position <= this.values.index) return "old";
      if (position > this.values.index + 1) return "gap";
      this.values.index = metadataIndex(position);
    } else {
      this.#snapshot.records += 1;
    }
    return this.#applyRecord(record, onChange) ? "applied" : "skipped";
  }

  #applyRecord(record: Exclude<MetadataRecord, { kind: "snapshot" }>, onChange: OnChange): boolean {
    if (this.placementTable.needsPruning) {
      const used = this.partitionTable.placementsUsed();
      for (const number of this.reassignmentTable.placementsUsed()) used.add(number);
      this.placementTable.prune(used);
    }
    this.#epochMoves = null;
    switch (record.kind) {
      case "cluster":
        this.values.clusterId = record.clusterId;
        return true;
      case "feature-level":
        this.values.featureLevel = record.level;
        return true;
      case "link-key":
        this.values.linkKey = { generation: record.generation, secret: record.secret };
        return true;
      case "register":
        return this.#register(record, onChange);
      case "node-state":
        return this.#changeNode(record, onChange);
      case "node-defaults": {
        const known = this.nodesById.get(record.node);
        if (known === undefined) return false;
        this.nodesById.set(record.node, { ...known, fileDefaults: record.fileDefaults });
        this.#updateDefaults(record.node, onChange);
        return true;
      }
      case "unregister":
        if (!this.nodesById.delete(record.node)) return false;
        this.#updateDefaults(record.node, onChange);
        for (const slot of this.gapTable.slots()) this.gapTable.remove(slot, record.node);
        this.unreportedGaps.setOffline(record.node, false);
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
        return this.#changeEpochs(record.topics, onChange, (slot, seal) => this.#seal(slot, seal));
      case "bumps":
        return this.#changeEpochs(record.topics, onChange, (slot, bump) => {
          const leader = this.nodesById.get(this.leaderOf(slot));
          if (leader?.incarnation !== bump.incarnation) return false;
          if (!this.partitionTable.bump(slot, bump.epoch, bump.end)) return false;
          if (bump.isTransactional) this.partitionTable.transactional.add(slot);
          return true;
        });
      case "assigns":
        return this.#assign(record, onChange);
      case "placements":
        return this.#place(record, onChange);
      case "start-reassignment":
        return this.#startReassignments(record, onChange);
      case "caught-up":
        if (this.nodesById.get(record.node)?.incarnation !== record.incarnation) return false;
        return this.#eachPartition(record.topics, onChange, (slot, { since }) =>
          this.reassignmentTable.markCaughtUp(slot, since, record.node),
        );
      case "rebalance":
        this.values.rebalance = record.status;
        return true;
      case "out-of-sync":
        return this.#changeIsr(record.topics, onChange, (slot, gap) =>
          this.#addGap(slot, gap, onChange),
        );
      case "unclean-elections":
        return this.#eachPartition(
          record.topics,
          this.isLoadingSnapshot ? ignore : onChange,
          (slot, { epoch, abandoned, divergedTo }) => {
            this.uncleanElections.set(slot, { epoch, abandoned, divergedTo });
            return true;
          },
        );
      case "in-sync":
        return this.#changeIsr(record.topics, onChange, (slot) =>
          this.gapTable.remove(slot, record.node),
        );
      case "trims":
        return this.#changeEpochs(record.topics, onChange, (slot, { offset, intoBatch }) => {
          if (!this.partitionTable.trim(slot, offset, intoBatch)) return false;
          onChange({ kind: "trimmed", slot, offset });
          return true;
        });
      case "prefix":
        return this.#changeEpochs([{ ...record, partitions: [record] }], onChange, (slot) => {
          this.partitionTable.setPrefix(slot, record.prefix);
          if (this.featureLevel >= epochRulesLevel) this.partitionTable.foldEpochs(slot);
          return true;
        });
      case "key-index":
        return this.#eachPartition([{ ...record, partitions: [record] }], onChange, (slot) => {
          this.partitionTable.setKeyIndex(slot, record.index);
          return true;
        });
      case "remote-log":
        return this.#eachPartition([{ ...record, partitions: [record] }], ignore, (slot) => {
          this.partitionTable.setRemoteLog(
            slot,
            applyRemoteChange(this.remoteLogOf(slot), record.change),
          );
          return true;
        });
      case "sizes":
        return true;
      case "bucket":
        this.values.bucketMarker = record.marker;
        return true;
      case "bucket-claim":
        this.values.bucketClaim = record.claim;
        return true;
      case "restore":
        this.values.restoreState = record.state;
        return true;
      case "node":
        this.#snapshot?.nodes.delete(record.node);
        this.nodesById.set(record.node, {
          ...fieldsOf(record),
          incarnation: metadataIndex(record.incarnation),
          state: stateOf(record.state),
          ...marksOf(record),
        });
        this.unreportedGaps.setOffline(record.node, isOffline(stateOf(record.state)));
        this.#updateDefaults(record.node, onChange);
        onChange({ kind: "node-changed", node: record.node });
        return true;
      case "partition-states":
        return this.#restorePartitions(record, onChange);
      case "reassignments":
        return this.#restoreReassignments(record, onChange);
      case "snapshot-end":
        return this.#endSnapshot(record, onChange);
    }
  }

  #register(record: MetadataRecordOf<"register">, onChange: OnChange): boolean {
    const { node } = record;
    // A drain survives a restart.
    const before = this.nodesById.get(node)?.state;
    const state = before === "draining" || before === "retired" ? "draining" : "active";
    this.nodesById.set(node, {
      ...fieldsOf(record),
      incarnation: this.values.index,
      state,
      ...noMarks,
    });
    this.unreportedGaps.setOffline(node, false);
    this.#updateDefaults(node, onChange);
    onChange({ kind: "node-changed", node });
    for (const slot of this.reassignmentTable.discardReports(node))
      this.reportEpochs(slot, onChange);
    this.#startEpochs(node, onChange);
    this.#readmit(node, onChange);
    return true;
  }

  /** Starts a recovering epoch in each partition that the node leads. */
  #startEpochs(node: NodeId, onChange: OnChange): void {
    for (const slot of this.partitionTable.slotsLedBy(node)) {
      this.partitionTable.assign(slot, node);
      this.visitCount += 1;
      this.reportEpochs(slot, onChange);
    }
  }

  #changeNode(record: MetadataRecordOf<"node-state">, onChange: OnChange): boolean {
    const known = this.nodesById.get(record.node);
    if (known?.incarnation !== record.incarnation) return false;
    const { isLimbo, isUnproven } = record;
    this.nodesById.set(record.node, {
      ...known,
      isLimbo,
      isUnproven,
      ...marksOf(record),
      state: stateOf(record.state),
    });
    this.unreportedGaps.setOffline(record.node, isOffline(stateOf(record.state)));
    onChange({ kind: "node-changed", node: record.node });
    if (!isOffline(stateOf(record.state))) this.#readmit(record.node, onChange);
    // No other node could take these partitions. Metadata responses now report the previous epoch,
    // and clients would ignore them if that were lower than the epoch that they know (ADR 68).
    else if (!isOffline(known.state) && this.featureLevel >= offlineEpochLevel)
      this.#startEpochs(record.node, onChange);
    return true;
  }

  /** Iterates by topic and partition, because slot order differs between images. */
  #move(record: MetadataRecordOf<"moves">, onChange: OnChange): boolean {
    const numbers = this.placementTable.numbersOf(record);
    const moves = new Map<number, Map<number, RoundRobin>>();
    for (const { leader, from, to } of record.moves) {
      const byPlacement = moves.get(leader) ?? new Map<number, RoundRobin>();
      moves.set(leader, byPlacement.set(elementAt(numbers, from), { to, count: 0 }));
    }
    let isApplied = false;
    for (const topic of this.topicsById.values())
      for (const each of topic.slots) {
        const slot = each as Slot; // proof: the image stores only valid slots
        const leader = this.partitionTable.leaderAt(slot);
        const move = moves.get(leader)?.get(this.partitionTable.desiredOf(slot));
        const assignment = move?.to[move.count % move.to.length];
        if (move === undefined || assignment === undefined) continue;
        move.count += 1;
        this.visitCount += 1;
        isApplied = true;
        this.#setDesiredPlacement(
          slot,
          elementAt(numbers, assignment.placement),
          assignment.leader,
        );
        if (assignment.leader !== leader) this.partitionTable.assign(slot, assignment.leader);
        this.reportEpochs(slot, onChange);
      }
    return isApplied;
  }

  #seal(
    slot: Slot,
    seal: MetadataRecordOf<"seals">["topics"][number]["partitions"][number],
  ): boolean {
    const { target, epoch, end, lossPossible } = seal;
    const { partitionTable, placementTable } = this;
    if (target !== this.targetOf(slot) || epoch !== this.epochOf(slot)) return false;
    const isUnclean = lossPossible && target <= (this.uncleanElections.get(slot)?.epoch ?? 0);
    // The batch that contains the log start offset may be among the lost ones.
    if (isUnclean) partitionTable.lowerLogStart(slot, end);
    let placement = partitionTable.targetPlacementOf(slot);
    // An unclean recovery keeps batches that have a single replica.
    const writeQuorum = isUnclean ? 1 : seal.writeQuorum;
    const hasNewPlacement = writeQuorum > 0 || seal.spares.length > 0;
    if (hasNewPlacement)
      placement = placementTable.numberOf({
        ...placementTable.at(placement),
        ...sparesOf(seal),
        ...(writeQuorum > 0 && { writeQuorum }),
      });
    if (!partitionTable.seal(slot, target, epoch, end, lossPossible, placement)) return false;
    this.unreportedGaps.onSeal(slot, target);
    const topic = this.slotTopic(slot);
    if (lossPossible && topic !== undefined && this.featureLevel >= release11Level) {
      const truncation = {
        partition: this.slotPartition(slot),
        epoch: target,
        end,
        index: this.values.index,
      };
      topic.truncations = withTruncation(topic, topic.slots.length, truncation);
    }
    // No move refers to the new placement yet.
    const hasNewSource = hasNewPlacement && this.reassignmentTable.movesOf(slot) !== null;
    if (isUnclean || hasNewSource) this.#reassign(slot);
    return true;
  }

  #addGap(slot: Slot, gap: RecordedGap, onChange: OnChange): void {
    this.gapTable.add(slot, gap);
    this.unreportedGaps.onReport(slot, gap);
    const election = this.uncleanElections.get(slot);
    if (election === undefined || gap.divergedTo <= election.divergedTo) return;
    this.uncleanElections.set(slot, { ...election, divergedTo: gap.divergedTo });
    this.reportEpochs(slot, onChange);
  }

  /** An abandoned node that has returned is a replica like any other again. */
  #readmit(node: NodeId, onChange: OnChange): void {
    for (const [slot, election] of this.uncleanElections) {
      if (!election.abandoned.includes(node)) continue;
      const abandoned = election.abandoned.filter((each) => each !== node);
      this.uncleanElections.set(slot, { ...election, abandoned });
      this.reportEpochs(slot, onChange);
    }
  }

  #assign(record: MetadataRecordOf<"assigns">, onChange: OnChange): boolean {
    const numbers = this.placementTable.numbersOf(record);
    return this.#eachPartition(record.topics, onChange, (slot, { epoch, leader, placement }) => {
      if (this.partitionTable.epochOf(slot) !== epoch) return false;
      this.#setDesiredPlacement(slot, elementAt(numbers, placement), leader);
      this.partitionTable.assign(slot, leader);
      return true;
    });
  }

  #place(record: MetadataRecordOf<"placements">, onChange: OnChange): boolean {
    const numbers = this.placementTable.numbersOf(record);
    return this.#eachPartition(record.topics, onChange, (slot, { placement }) => {
      this.#setDesiredPlacement(slot, elementAt(numbers, placement));
      return true;
    });
  }

  /** `leader` is the one that the same record assigns. */
  #setDesiredPlacement(slot: Slot, placement: number, leader = this.leaderOf(slot)): void {
    const isNew = this.partitionTable.desiredOf(slot) !== placement;
    if (isNew) {
      this.partitionTable.setDesired(slot, placement);
      this.#updateReplicationFactor(slot);
    }
    const isAffected = isNew || this.reassignmentTable.movesOf(slot) !== null;
    if (isAffected && this.reassignmentOf(slot) !== null) this.#reassign(slot, leader, isNew);
  }

  /** Begins or updates the partition's reassignment. Returns whether that changed anything. */
  #reassign(slot: Slot, leader = this.leaderOf(slot), hasNewDesired = false): boolean {
    const { index, featureLevel } = this.values;
    if (featureLevel < epochRulesLevel || this.placementOf(slot).table.strategy === "per_partition")
      return this.reassignmentTable.update(slot, index, null, hasNewDesired);
    this.#epochMoves ??= new EpochMoves(this);
    const moves = new Map<number, number>();
    for (const [from, to] of this.#epochMoves.of(slot, leader))
      moves.set(this.placementTable.numberOf(from), this.placementTable.numberOf(to));
    return this.reassignmentTable.update(slot, index, moves, hasNewDesired);
  }

  /**
   * Does not use `#eachPartition`, which ends a reassignment that has nothing to move. After a `moves`
   * record, the images that apply the log keep such a reassignment until the partition's next record.
   */
  #restoreReassignments(record: MetadataRecordOf<"reassignments">, onChange: OnChange): boolean {
    const numbers = this.placementTable.numbersOf(record);
    const topic = this.topicsById.get(record.topicId);
    for (const { partition, since, caughtUp, moves } of record.partitions) {
      const slot = topic?.slotOf(partition);
      if (slot === undefined) continue;
      const pairs = moves.map(
        ({ from, to }) => [elementAt(numbers, from), elementAt(numbers, to)] as const,
      );
      this.reassignmentTable.restore(
        slot,
        { since, caughtUp },
        moves.length === 0 ? null : new Map(pairs),
      );
      this.reportEpochs(slot, onChange);
    }
    return topic !== undefined;
  }

  #updateReplicationFactor(slot: Slot): void {
    const topic = this.slotTopic(slot);
    if (topic === undefined || this.slotPartition(slot) !== 0) return;
    const { width, strategy } = this.placementOf(slot).table;
    const isReduced = width === 1 && topic.replicationFactor > 1 && this.#snapshot === null;
    if (isReduced && this.featureLevel >= singleReplicaLevel) topic.singleReplica = "chosen";
    topic.replicationFactor = width;
    if (width > 1 || strategy !== "per_partition") topic.pendingReplicationFactor = 0;
  }

  #startReassignments(record: MetadataRecordOf<"start-reassignment">, onChange: OnChange): boolean {
    this.#epochMoves = new EpochMoves(this, record.nodes);
    let isApplied = this.#eachPartition(record.topics, onChange, (slot) => this.#reassign(slot));
    for (const node of record.nodes) {
      const on = this.placementTable.on(node);
      for (let at = 0; at < this.partitionTable.count && on.size > 0; at += 1) {
        const slot = at as Slot; // proof: below the count
        if (this.partitionTable.topicOf(slot) < 0 || on.has(this.partitionTable.desiredOf(slot)))
          continue;
        if (!this.partitionTable.hasAnyPlacement(slot, on)) continue;
        this.visitCount += 1;
        if (!this.#reassign(slot)) continue;
        isApplied = true;
        this.reportEpochs(slot, onChange);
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
      const topic = this.topicsById.get(topicId);
      for (const each of partitions) {
        const slot = topic?.slotOf(each.partition);
        if (slot === undefined || !update(slot, each)) continue;
        isApplied = true;
        this.reassignmentTable.endIfUnneeded(slot);
        this.reportEpochs(slot, onChange);
      }
    }
    return isApplied;
  }

  /** Like `#eachPartition`, for an update that can remove epochs. */
  #changeEpochs<P extends { readonly partition: PartitionIndex }>(
    topics: readonly { readonly topicId: TopicId; readonly partitions: readonly P[] }[],
    onChange: OnChange,
    update: (slot: Slot, of: P) => boolean,
  ): boolean {
    return this.#eachPartition(topics, onChange, (slot, of) => {
      if (!update(slot, of)) return false;
      this.reassignmentTable.pruneMoves(slot);
      return true;
    });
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
    if (this.topicsByName.has(name) || this.topicsById.has(topicId)) return false;
    this.configs.change(ConfigResource.topic, name, record.configs);
    const configs = this.configs.topicConfigs(this.configs.of(ConfigResource.topic, name));
    const number = this.#freeTopicNumbers.pop() ?? this.topicsByNumber.length;
    const topic = new Topic(
      topicId,
      name,
      isInternalTopic(name),
      record.replicationFactor,
      configs,
      number,
    );
    topic.setOrigin(record);
    topic.growths = record.growths;
    topic.wasAlwaysKeyed = !record.wasKeyedLater && topic.isKeyed && !topic.isMirrored;
    this.topicsByNumber[number] = topic;
    this.topicsByName.set(name, topic);
    this.values.topicNamesWeight += textWeightOf(name);
    this.topicsById.set(topicId, topic);
    if (canCollide(name)) this.collisions.set(collisionKey(name), name);
    this.sortedNames.onChange(name);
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
    const sameName = this.topicsByName.get(name);
    if (sameName !== undefined && sameName.id !== topicId) this.#deleteTopic(sameName.id, onChange);
    const topic = this.topicsById.get(topicId);
    if (topic === undefined) return false;
    stale.delete(topicId);
    topic.setOrigin(record);
    topic.growths = record.growths;
    topic.wasAlwaysKeyed = !record.wasKeyedLater;
    this.configs.change(ConfigResource.topic, name, record.configs);
    this.#reconfigure(topic, onChange);
    if (record.partitions > topic.slots.length)
      this.#extend(topic, record.partitions, record, onChange);
    return true;
  }

  #addPartitions(record: MetadataRecordOf<"partitions">, onChange: OnChange): boolean {
    const topic = this.topicsById.get(record.topicId);
    if (topic === undefined || record.count <= topic.slots.length) return false;
    if (record.wall !== 0)
      topic.growths = [...topic.growths, { fromCount: topic.slots.length, wall: record.wall }];
    this.#extend(topic, record.count, record, onChange);
    return true;
  }

  #extend(topic: Topic, count: number, record: Assignments, onChange: OnChange): void {
    const numbers = this.placementTable.numbersOf(record);
    const { assignments } = record;
    const from = topic.slots.length;
    const slots = new Int32Array(count);
    slots.set(topic.slots);
    for (let i = from; i < count; i += 1) {
      const assignment = assignments[(i - from) % assignments.length];
      assert(assignment !== undefined, "a partition has an assignment");
      const placement = numbers[assignment.placement];
      assert(placement !== undefined, "an assignment has a placement");
      slots[i] = this.partitionTable.add(topic.number, i, assignment.leader, placement);
    }
    topic.slots = slots;
    this.values.partitionCount += count - from;
    this.visitCount += count - from;
    // In a snapshot, the partition states follow and trigger the notifications.
    if (this.#snapshot !== null) return;
    for (const slot of slots.subarray(from))
      onChange({ kind: "epochs-changed", slot: slot as Slot }); // proof: from the table
  }

  #deleteTopic(id: TopicId, onChange: OnChange): boolean {
    const topic = this.topicsById.get(id);
    if (topic === undefined) return false;
    this.topicsById.delete(id);
    this.topicsByName.delete(topic.name);
    this.values.topicNamesWeight -= textWeightOf(topic.name);
    this.topicsByNumber[topic.number] = undefined;
    this.#freeTopicNumbers.push(topic.number);
    // A snapshot may add a colliding topic before this one is deleted.
    const key = collisionKey(topic.name);
    if (this.collisions.get(key) === topic.name) this.collisions.delete(key);
    this.sortedNames.onChange(topic.name);
    this.configs.drop(ConfigResource.topic, topic.name);
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: from the table
      this.partitionTable.remove(slot);
      this.uncleanElections.delete(slot);
      this.unreportedGaps.clear(slot);
      this.gapTable.clear(slot);
      this.reassignmentTable.restore(slot, null);
    }
    this.values.partitionCount -= topic.slots.length;
    this.visitCount += topic.slots.length;
    onChange({ kind: "topic-deleted", topic, slots: topic.slots });
    return true;
  }

  #changeConfigs(record: MetadataRecordOf<"configs">, onChange: OnChange): boolean {
    if (record.resource === ConfigResource.topic) {
      const topic = this.topicsByName.get(record.name);
      if (topic === undefined) return false;
      this.configs.change(record.resource, record.name, record.changes);
      this.#reconfigure(topic, onChange, record.changes);
      return true;
    }
    this.configs.change(record.resource, record.name, record.changes);
    // In a snapshot, the topic records follow and reconfigure every topic.
    if (record.resource === ConfigResource.broker && this.#snapshot === null) {
      for (const topic of this.topicsById.values()) this.#reconfigure(topic, onChange);
    }
    return true;
  }

  #updateDefaults(node: NodeId, onChange: OnChange): void {
    const hasChanged = this.configs.setNode(node, this.nodesById.get(node));
    if (hasChanged && this.#snapshot === null)
      for (const topic of this.topicsById.values()) this.#reconfigure(topic, onChange);
  }

  /** Without `changes`, any of the topic's configs or their defaults may have changed. */
  #reconfigure(topic: Topic, onChange: OnChange, changes?: readonly { name: string }[]): void {
    const { durability } = topic;
    const { deadLetterSources, resultGroups } = topic.configs;
    this.visitCount += topic.slots.length;
    const overrides = this.configs.of(ConfigResource.topic, topic.name);
    topic.configs =
      changes === undefined
        ? this.configs.topicConfigs(overrides)
        : this.configs.changedTopicConfigs(topic.configs, overrides, changes);
    if (topic.configs.deadLetterSources !== deadLetterSources) this.authorizer.version += 1;
    if (topic.configs.resultGroups !== resultGroups) this.authorizer.version += 1;
    topic.wasAlwaysKeyed &&= topic.isKeyed && !topic.isMirrored;
    onChange({ kind: "configs-changed", topic, slots: topic.slots });
    if (topic.durability === durability) return;
    for (const slot of topic.slots) onChange({ kind: "epochs-changed", slot: slot as Slot }); // proof: from the table
  }

  #allocateProducerIds(record: MetadataRecordOf<"producer-ids">): boolean {
    if (record.first < this.values.nextProducerId) return false;
    this.values.nextProducerId = record.first + record.count;
    return true;
  }

  #beginSnapshot(record: MetadataRecordOf<"snapshot">): ApplyResult {
    this.#isSkippingSnapshot = record.index <= this.values.index;
    if (this.#isSkippingSnapshot) return "old";
    assert(this.#snapshot === null, "a snapshot ends before the next one begins");
    this.authorizer.beginSnapshot();
    this.quotas.clear();
    const topics = new Set(this.topicsById.keys());
    this.#snapshot = { records: 0, topics, nodes: new Set(this.nodesById.keys()) };
    this.users.beginSnapshot();
    if (this.values.index > 0) this.#clearConfigs();
    this.values.index = metadataIndex(record.index);
    return "applied";
  }

  /**
   * Clears all configs before a snapshot restores them. Topics keep their parsed configs until then,
   * so that retention never sees the defaults.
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
    const topic = this.topicsById.get(record.topicId);
    // A restore skips a topic whose name is taken.
    if (topic === undefined && this.#snapshot === null) return false;
    assert(topic !== undefined, "a snapshot lists a topic before its partitions");
    const numbers = this.placementTable.numbersOf(record);
    const numberAt = (index: number): number => elementAt(numbers, index);
    for (const [i, place] of record.partitions.entries()) {
      const slot = topic.slotOf(record.first + i);
      assert(slot !== undefined, "a snapshot restores only existing partitions");
      const logStart = this.logStartOf(slot);
      this.partitionTable.restore(slot, renumberPlacements(place, numberAt));
      this.gapTable.clear(slot);
      this.#updateReplicationFactor(slot);
      this.reassignmentTable.restore(slot, null);
      this.reportEpochs(slot, onChange);
      if (place.logStart > logStart) onChange({ kind: "trimmed", slot, offset: place.logStart });
    }
    return true;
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
      this.nodesById.delete(node);
      this.unreportedGaps.setOffline(node, false);
      this.#updateDefaults(node, onChange);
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

type Registration = Omit<Node, "incarnation" | "state" | keyof NodeMarks>;

function fieldsOf(
  record: Omit<Registration, "machine"> & { readonly machine: NodeId | None },
): Registration {
  const { node, host, port, listeners, peerHost, peerPort, dataPort } = record;
  const { rack, memberId, bootId, bootCount, logPosition, isLimbo, isSyncedDataIntact } = record;
  return {
    node,
    host,
    port,
    listeners,
    peerHost,
    peerPort,
    dataPort,
    rack,
    memberId,
    bootId,
    bootCount,
    logPosition,
    isLimbo,
    isSyncedDataIntact,
    machine: record.machine === none ? node : record.machine,
    isCoordinatorOnly: record.isCoordinatorOnly,
    isUnproven: record.isUnproven,
    version: record.version,
    featureLevelMax: record.featureLevelMax,
    fileDefaults: record.fileDefaults,
  };
}
