// The coordinator for consumer groups: membership, assignments and committed offsets. A
// `Shard` is the state machine for the groups of one `__consumer_offsets` partition. It is pure:
// time comes with each operation, and randomness from a seed.
//
// An operation (`join`, `commit`, ...) changes only soft state (waiting requests, timers, a
// rebalance in progress) and emits records and responses. Only `apply` changes durable state: the
// committed offsets and each group's last metadata record. The runtime appends the records, applies
// them immediately, and releases the responses once they are committed. If an append fails, it
// discards the shard and reloads it from the log.
//
// group/ implements the classic protocol and offsets, consumer/ the protocol of KIP-848 and the leases
// of HTTP polls, and share/ the share groups of KIP-932.
//
// To load a shard, `apply` every record in the log and then call `finishLoading`. The loaded
// members start a new session timeout.
//
// Invariants, in addition to those in group/group.ts: replaying the log reproduces the durable
// state of the shard that wrote it, and a group without durable state, members or pending members
// is removed.

import { assert, assertNever } from "../../base/assert.ts";
import type { PartitionIndex, TopicId } from "../../base/ids.ts";
import { groupRecordsPerStep, retentionOffsetsPerTick } from "../../limits/limits.ts";
import type { Random } from "../../base/random.ts";
import type { Marker } from "../../wire/markers.ts";
import { Deadlines } from "../../base/deadlines.ts";
import {
  type GroupTimer,
  type Group,
  type JoinResult,
  Member,
  type SyncResult,
} from "./group/group.ts";
import {
  type DescribedGroup,
  describeGroup,
  type ListedGroup,
  listGroups,
  planDelete,
  removeGroup,
} from "./group/admin.ts";
import { awaitTopics } from "./group/awaited_topics.ts";
import { type JoinRequest, planJoin, validateJoin } from "./group/join.ts";
import {
  type HeartbeatRequest,
  type LeaveResult,
  type LeaveRequest,
  planHeartbeat,
  planLeave,
  planSync,
  type SyncRequest,
} from "./group/classic_membership.ts";
import {
  type CommitRequest,
  committedOf,
  expireOffsets,
  type OffsetDeleteResult,
  type OffsetDeleteRequest,
  planCommit,
  planOffsetDelete,
} from "./group/offsets.ts";
import {
  joinError,
  onTimer,
  startRebalance,
  updateSubscribed,
  resetSessionTimer,
} from "./group/rebalance.ts";
import {
  type CommittedOffset,
  type GroupMetadata,
  type GroupRecord,
  recordsPerStepOf,
  recordWeight,
} from "./group/records.ts";
import { DeletedTopics } from "./group/deleted_topics.ts";
import { PendingOffsets } from "./group/pending_offsets.ts";
import { metadataBytes, offsetBytes } from "./group/memory.ts";
import {
  createGroup,
  removeIfUnused,
  resize,
  type GroupSettings,
  logEvent,
  type ShardState,
  type SubscribedTopics,
} from "./group/state.ts";
import type { Operation, Waiter } from "./group/operation.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  heartbeatAsClassic,
  joinAsClassic,
  leaveAsClassic,
  syncAsClassic,
} from "./consumer/classic_members.ts";
import type { MemberTimer } from "./consumer/consumer_group.ts";
import { describeConsumerGroup } from "./consumer/describe.ts";
import { applyChange, GroupWriter } from "./consumer/group_writer.ts";
import {
  type ConsumerHeartbeat,
  heartbeatError,
  planConsumerHeartbeat,
} from "./consumer/heartbeat.ts";
import { expireMembers, resumeGroup } from "./consumer/consumer_membership.ts";
import { Leases } from "./consumer/leases.ts";
import { MemberConnections } from "./consumer/member_connections.ts";
import { validateConsumerFetch } from "./consumer/offset_fencing.ts";
import { RegexResolver } from "./consumer/regex_resolver.ts";
import { storeRegex } from "./consumer/target.ts";
import type { ConsumerRecord } from "./consumer/records.ts";
import { expireShareMembers, resumeShareMembers } from "./share/share_membership.ts";
import { ShareGroups } from "./share/share_groups.ts";

export { LeaseAction } from "../../../proto/records/lease_partitions.ts";
export { assignorNames } from "./consumer/cluster_view.ts";
export { Epoch } from "./consumer/consumer_group.ts";
export { heartbeatError } from "./consumer/heartbeat.ts";
export { leaseError, type LeaseRequest, type LeaseResponse } from "./consumer/leases.ts";
export type { JoinResult, Protocol, SyncResult } from "./group/group.ts";
export type { DescribedGroup, ListedGroup } from "./group/admin.ts";
export type { JoinRequest } from "./group/join.ts";
export type {
  HeartbeatRequest,
  LeaveResult,
  LeaveRequest,
  LeavingMember,
  SyncRequest,
} from "./group/classic_membership.ts";
export type {
  CommitRequest,
  CommitTopic,
  OffsetDeleteResult,
  OffsetDeleteRequest,
} from "./group/offsets.ts";
export type {
  CommittedOffset,
  GroupMetadata,
  GroupRecord,
} from "./group/records.ts";
export { recordCost, recordWeight } from "./group/records.ts";
export type { GroupSettings, SubscribedTopics } from "./group/state.ts";
export { Operation, Waiter } from "./group/operation.ts";
export { planShareHeartbeat } from "./share/share_membership.ts";
export { decodeExportedState, encodeExportedState } from "./share/records.ts";
export { checksumOf, exportState, planImport, planReset, versionAt } from "./share/partitions.ts";
export { shardOf } from "./runtime/runtime.ts";

export class Shard {
  readonly shares: ShareGroups;
  readonly leases: Leases;
  readonly deletedTopics: DeletedTopics;
  readonly #state: ShardState;
  #isLoaded = false;
  /** The last consumer group record that the load has applied. */
  #lastLoaded: ConsumerRecord | null = null;
  /** When the next scan for expired offsets starts, in monotonic ms. */
  #nextSweep = Number.POSITIVE_INFINITY;
  /** The groups that the current scan has not visited yet. */
  #sweep: Iterator<Group, undefined> | null = null;
  /** The group at which the scan has stopped, and its memory before that step's tombstones. */
  #unswept: { readonly group: Group; readonly bytes: number } | null = null;

  constructor(settings: GroupSettings, random: Random, subscribedTopics: SubscribedTopics) {
    const memberTimers = new Deadlines<MemberTimer>();
    this.#state = {
      settings,
      random,
      subscribedTopics,
      timers: new Deadlines<GroupTimer>(),
      memberTimers,
      memberConnections: new MemberConnections(memberTimers),
      regexResolver: new RegexResolver(
        settings.cluster,
        (owner, job) => settings.work.deferJob(owner, settings.memory, job),
        (resolution, owner) =>
          settings.execute((operation) => storeRegex(this.#state, operation, resolution), owner),
      ),
      groups: new Map(),
      pendingOffsets: new PendingOffsets(settings.memory),
      bytes: 0,
    };
    this.shares = new ShareGroups(this.#state);
    this.leases = new Leases(this.#state, (...join) => this.consumerHeartbeat(...join));
    this.deletedTopics = new DeletedTopics(this.#state, this.shares);
  }

  /** Applies one record, in log order. Only the `apply` methods change durable state. */
  apply(record: GroupRecord): void {
    switch (record.kind) {
      case "offset-commit":
        this.#state.pendingOffsets.supersede(record);
        return this.#putOffset(record.group, record.topic, record.partition, record.value);
      case "offset-tombstone":
        this.#state.pendingOffsets.delete(record);
        return this.#deleteOffset(record.group, record.topic, record.partition);
      case "group-metadata": {
        const group = this.#getOrCreateGroup(record.group);
        resize(this.#state, group.id, metadataBytes(record.value) - metadataBytes(group.stored));
        group.stored = record.value;
        group.storing = false;
        return;
      }
      case "consumer": {
        // After the load, GroupWriter applies each record as it emits it.
        if (this.#isLoaded) return;
        this.#lastLoaded = record;
        const group = this.#getOrCreateGroup(record.group);
        applyChange(this.#state, group, record);
        return removeIfUnused(this.#state, group);
      }
      case "share-group":
      case "share-member":
      case "share-partition":
      case "share-backoffs":
        // After the load, `ShareGroups.write` has applied it.
        return this.#isLoaded ? undefined : this.shares.apply(record);
      case "group-tombstone": {
        const group = this.#state.groups.get(record.group);
        if (group === undefined) return;
        resize(this.#state, group.id, -metadataBytes(group.stored));
        group.stored = null;
        removeIfUnused(this.#state, group);
        return;
      }
      default:
        assertNever(record);
    }
  }

  applyPending(record: GroupRecord, producerId: number): void {
    assert(record.kind === "offset-commit", "only offset commits are transactional");
    this.#state.pendingOffsets.add(record, producerId);
  }

  applyMarker({ producerId, isCommit }: Marker): void {
    this.#state.pendingOffsets.complete(producerId, isCommit, (record) =>
      this.#putOffset(record.group, record.topic, record.partition, record.value),
    );
  }

  /** Whether an open transaction has committed an offset for the partition (KIP-447). */
  hasPendingOffset(group: string, topic: string, partition: PartitionIndex): boolean {
    return this.#state.pendingOffsets.has({ group, topic, partition });
  }

  /** Restores the groups' members after the whole log has been applied. */
  finishLoading(operation: Operation): void {
    assert(!this.#isLoaded, "a shard is loaded once");
    this.#isLoaded = true;
    this.#nextSweep = operation.now + this.#state.settings.retentionCheckMs;
    for (const group of this.#state.groups.values()) {
      if (group.consumer !== null) {
        const writer = new GroupWriter(this.#state, operation, group);
        resumeGroup(writer, this.#lastLoaded);
        this.leases.resume(writer);
      }
      if (group.stored !== null) this.#restore(operation, group, group.stored);
    }
    resumeShareMembers(this.shares, operation);
  }

  join(operation: Operation, waiter: Waiter<JoinResult>, request: JoinRequest): void {
    assert(this.#isLoaded, "shard must be loaded");
    const code = this.shares.byId.has(request.groupId)
      ? ErrorCode.INCONSISTENT_GROUP_PROTOCOL
      : validateJoin(this.#state, request);
    if (code !== ErrorCode.NONE) return operation.reply(waiter, joinError(code, request.memberId));
    const writer = GroupWriter.open(this.#state, operation, request.groupId);
    if (writer !== null) {
      if (writer.group.members.size > 0)
        return operation.reply(waiter, joinAsClassic(writer, request));
      if (request.memberId !== "")
        return operation.reply(waiter, joinError(ErrorCode.UNKNOWN_MEMBER_ID, request.memberId));
      // An empty group takes the protocol of its next member.
      writer.deleteGroup();
      removeIfUnused(this.#state, writer.entry);
    }
    planJoin(this.#state, operation, waiter, request);
  }

  sync(operation: Operation, waiter: Waiter<SyncResult>, request: SyncRequest): void {
    assert(this.#isLoaded, "shard must be loaded");
    const writer = GroupWriter.open(this.#state, operation, request.groupId);
    if (writer !== null) return operation.reply(waiter, syncAsClassic(writer, request));
    planSync(this.#state, operation, waiter, request);
  }

  heartbeat(operation: Operation, request: HeartbeatRequest): number {
    const writer = GroupWriter.open(this.#state, operation, request.groupId);
    if (writer !== null) return heartbeatAsClassic(writer, request);
    return planHeartbeat(this.#state, operation, request);
  }

  leave(operation: Operation, request: LeaveRequest): LeaveResult {
    const writer = GroupWriter.open(this.#state, operation, request.groupId);
    if (writer !== null) return leaveAsClassic(writer, request);
    return planLeave(this.#state, operation, request);
  }

  consumerHeartbeat(operation: Operation, request: ConsumerHeartbeat) {
    assert(this.#isLoaded, "shard must be loaded");
    if (this.shares.byId.has(request.groupId)) {
      const message = `Group ${request.groupId} is a share group; use another group ID.`;
      return heartbeatError(ErrorCode.GROUP_ID_NOT_FOUND, message);
    }
    return planConsumerHeartbeat(this.#state, operation, request);
  }

  onConnectionClosed(connection: number, now: number): void {
    this.#state.memberConnections.onClosed(connection, now);
  }

  /** Returns null if the group does not exist or is classic. */
  describeConsumerGroup(groupId: string) {
    const group = this.#state.groups.get(groupId)?.consumer;
    return group ? describeConsumerGroup(this.#state.settings.cluster, group) : null;
  }

  /** Checks the member of an OffsetFetch, which classic groups ignore. Returns an error code. */
  validateFetch(groupId: string, memberId: string | null, memberEpoch: number): number {
    const group = this.#state.groups.get(groupId)?.consumer;
    return group ? validateConsumerFetch(group, memberId, memberEpoch) : ErrorCode.NONE;
  }

  /** Makes the group read the topic from its start once it exists. Returns an error code. */
  awaitTopic(operation: Operation, groupId: string, topic: string): number {
    if (this.shares.byId.has(groupId)) return ErrorCode.NONE;
    return awaitTopics(this.#state, operation, groupId, [topic]);
  }

  /** Returns error codes by topic and partition, in request order. */
  commit(operation: Operation, request: CommitRequest): readonly (readonly number[])[] {
    assert(this.#isLoaded, "shard must be loaded");
    if (this.shares.byId.has(request.groupId))
      return request.topics.map(({ partitions }) =>
        partitions.map(() => ErrorCode.GROUP_ID_NOT_FOUND),
      );
    return planCommit(this.#state, operation, request);
  }

  /** Returns the committed offset for a partition of the topic with this id, or null. */
  committed(
    groupId: string,
    topic: string,
    topicId: TopicId,
    partition: PartitionIndex,
  ): CommittedOffset | null {
    return committedOf(this.#state, groupId, topic, topicId, partition);
  }

  /** Committed offsets by topic and partition. Empty if the group has none. */
  allCommitted(groupId: string): ReadonlyMap<string, ReadonlyMap<PartitionIndex, CommittedOffset>> {
    return this.#state.groups.get(groupId)?.offsets ?? new Map();
  }

  membershipOf(groupId: string) {
    const group = this.#state.groups.get(groupId);
    return {
      ...(group?.membership ?? { epoch: 0, memberCount: 0 }),
      isSubscribedTo: (topic: string) => group?.isSubscribedTo(topic) === true,
    };
  }

  ownerOf(groupId: string): string {
    return this.#state.settings.memory.ownerOf(groupId);
  }

  /** All groups but the share groups, by ID. */
  get byId(): ReadonlyMap<string, Pick<Group, "id" | "writer" | "offsets" | "membership">> {
    return this.#state.groups;
  }

  deleteOffsets(operation: Operation, request: OffsetDeleteRequest): OffsetDeleteResult {
    return planOffsetDelete(this.#state, operation, request);
  }

  list(states: ReadonlySet<string>): readonly ListedGroup[] {
    const shares = [...this.shares.byId.values()]
      .filter(({ state }) => states.size === 0 || states.has(state.toLowerCase()))
      .map(
        ({ id, state }) => ({ groupId: id, type: "share", protocolType: "share", state }) as const,
      );
    return [...listGroups(this.#state, states), ...shares];
  }

  /** The protocol, state and size of each group. */
  summaries() {
    const summarize = (type: string, group: { state: string; members: { size: number } }) => ({
      type,
      state: group.state,
      members: group.members.size,
    });
    return [
      ...Array.from(this.#state.groups.values(), (group) =>
        summarize(group.consumer === null ? "classic" : "consumer", group.consumer ?? group),
      ),
      ...Array.from(this.shares.byId.values(), (group) => summarize("share", group)),
    ];
  }

  describe(groupId: string): DescribedGroup | null {
    return describeGroup(this.#state, groupId);
  }

  /** Deletes an empty group. Returns an error code, or null if it needs over `countMax` records. */
  delete(
    operation: Operation,
    groupId: string,
    countMax = recordsPerStepOf(groupId),
  ): number | null {
    assert(this.#isLoaded, "shard must be loaded");
    if (this.shares.byId.has(groupId)) return this.shares.delete(operation, groupId, countMax);
    return planDelete(this.#state, operation, groupId, countMax);
  }

  get hasTimers(): boolean {
    const { timers, memberTimers } = this.#state;
    return timers.size + memberTimers.size + this.leases.timers.size + this.shares.timers.size > 0;
  }

  /** Fires the timers that are due. */
  tick(operation: Operation): void {
    assert(this.#isLoaded, "shard must be loaded");
    const { timers } = this.#state;
    timers.advance(operation.now, (timer) => onTimer(this.#state, operation, timer));
    this.leases.tick(operation);
    expireMembers(this.#state, operation);
    expireShareMembers(this.shares, operation);
  }

  /** Whether `sweep` has work to do. */
  sweepDue(now: number): boolean {
    return this.#sweep !== null || now >= this.#nextSweep;
  }

  /** Expires offsets in a bounded number of groups. The next call continues the scan. */
  sweep(operation: Operation): void {
    if (this.#sweep === null) {
      if (!this.shares.sweep(operation)) return;
      // A client could add groups as fast as the scan removes them, so that it would never end.
      const { groups } = this.#state;
      this.#sweep = groups.values().take(groups.size);
      this.#nextSweep = operation.now + this.#state.settings.retentionCheckMs;
    }
    this.#continueSweep(operation, this.#sweep);
  }

  /** Yields records that reproduce the committed state, for comparing two shards. */
  *liveRecords(): Generator<GroupRecord> {
    for (const group of this.#state.groups.values()) {
      if (group.stored !== null)
        yield { kind: "group-metadata", group: group.id, value: group.stored };
      for (const [topic, partitions] of group.offsets) {
        for (const [partition, value] of partitions) {
          yield { kind: "offset-commit", group: group.id, topic, partition, value };
        }
      }
    }
  }

  invariants(): void {
    let bytes = 0;
    for (const group of this.#state.groups.values()) {
      group.invariants();
      assert(!group.isUnused() || group.state !== "Empty", "an unused group must be removed");
      bytes += group.countBytes();
    }
    assert(bytes === this.#state.bytes, "the memory estimate must match the groups");
  }

  #getOrCreateGroup(id: string): Group {
    return this.#state.groups.get(id) ?? createGroup(this.#state, id);
  }

  #putOffset(
    groupId: string,
    topic: string,
    partition: PartitionIndex,
    value: CommittedOffset,
  ): void {
    const offsets = this.#getOrCreateGroup(groupId).offsets;
    const partitions = offsets.get(topic);
    resize(
      this.#state,
      groupId,
      offsetBytes(groupId, topic, value) - offsetBytes(groupId, topic, partitions?.get(partition)),
    );
    if (partitions === undefined) offsets.set(topic, new Map([[partition, value]]));
    else partitions.set(partition, value);
  }

  #deleteOffset(groupId: string, topic: string, partition: PartitionIndex): void {
    const group = this.#state.groups.get(groupId);
    const partitions = group?.offsets.get(topic);
    if (group === undefined || partitions === undefined) return;
    resize(this.#state, groupId, -offsetBytes(groupId, topic, partitions.get(partition)));
    partitions.delete(partition);
    if (partitions.size === 0) group.offsets.delete(topic);
    removeIfUnused(this.#state, group);
  }

  /** Restores a group's members from its metadata record and starts their session timers. */
  #restore(operation: Operation, group: Group, stored: GroupMetadata): void {
    group.generation = stored.generation;
    group.protocolType = stored.protocolType;
    group.protocol = stored.protocol;
    group.stateTimestamp = stored.stateTimestamp;
    for (const each of stored.members) {
      const member = new Member(group, {
        id: each.memberId,
        instanceId: each.instanceId,
        clientId: each.clientId,
        clientHost: each.clientHost,
        protocolType: stored.protocolType ?? "",
        rebalanceTimeoutMs: each.rebalanceTimeoutMs,
        sessionTimeoutMs: each.sessionTimeoutMs,
        protocols: [{ name: stored.protocol ?? "", metadata: each.subscription }],
        assignment: each.assignment,
      });
      group.add(member, null);
      resetSessionTimer(this.#state, operation, member);
    }
    if (group.members.size > 0) {
      group.state = "Stable";
      group.protocol ??= "";
    }
    if (stored.leader !== null && group.members.has(stored.leader)) group.leader = stored.leader;
    updateSubscribed(this.#state, group);
    logEvent(operation, "group-loaded", group, "");
    if (group.members.size > this.#state.settings.groupMembersMax) {
      // group.max.size was lowered. Rebalancing lets members commit before some are removed.
      startRebalance(this.#state, operation, group, "the group exceeds group.max.size");
    } else if (group.members.size > 0 && stored.leader === null) {
      startRebalance(this.#state, operation, group, "the group was downgraded");
    }
  }

  #continueSweep(operation: Operation, groups: Iterator<Group, undefined>): void {
    let visited = 0;
    let room = groupRecordsPerStep - operation.records.length;
    while (visited < retentionOffsetsPerTick && room > 0) {
      const group = this.#takeUnswept() ?? groups.next().value;
      if (group === undefined) {
        this.#sweep = null;
        return;
      }
      for (const partitions of group.offsets.values()) visited += partitions.size;
      visited += 1;
      const weight = recordWeight(group.id);
      const before = operation.records.length;
      const hasNoOffsets = expireOffsets(this.#state, operation, group, Math.ceil(room / weight));
      room -= weight * (operation.records.length - before);
      if (hasNoOffsets && group.isEmpty() && group.pending.size === 0)
        removeGroup(this.#state, operation, group);
      else if (room <= 0)
        this.#unswept = { group, bytes: this.#state.settings.memory.bytesOf(group.id) };
    }
  }

  /** A group that has not shrunk, as on a full disk, is left to the next scan. */
  #takeUnswept(): Group | null {
    if (this.#unswept === null) return null;
    const { group, bytes } = this.#unswept;
    this.#unswept = null;
    const hasShrunk = this.#state.settings.memory.bytesOf(group.id) < bytes;
    return hasShrunk && this.#state.groups.get(group.id) === group ? group : null;
  }
}
