// The share groups of one shard (KIP-932, ADR 91). They use the same IDs as its other groups.
//
//   share_membership.ts  heartbeats and session timeouts
//   queue_activity.ts  what the workers of a queue have done lately
//   target.ts       the assignment
//   stored_outcomes.ts  the memory of the outcomes of tracked queues
//   partitions.ts   the delivery state that partition leaders load and save, and its administration
//
// An operation applies each record as it emits it, so it must validate its request before it writes.
// A share group does not expire, as in Kafka.

import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { TopicId } from "../../../base/ids.ts";
import { groupEpochMax, groupRecordsPerStep } from "../../../limits/limits.ts";
import { hasArchiving } from "../../../contracts/log/share.ts";
import { withTopicNames } from "../consumer/cluster_view.ts";
import { Assignment } from "../consumer/assignment.ts";
import { groupBytes } from "../group/memory.ts";
import type { GroupEvent, Operation } from "../group/operation.ts";
import { canGrow, type ShardState } from "../group/state.ts";
import {
  type PartitionKey,
  type ShareRecord,
  type StoredPartition,
  withOwnKeys,
} from "./records.ts";
import { type SessionTimer, ShareGroup } from "./share_group.ts";
import { StoredOutcomes } from "./stored_outcomes.ts";

export class ShareGroups {
  readonly state: ShardState;
  readonly byId = new Map<string, ShareGroup>();
  /** Monotonic ms, or null during the first second after the load. */
  loadedAt: number | null = null;
  readonly timers = new Deadlines<SessionTimer>();
  readonly outcomes = new StoredOutcomes({
    write: (operation, record) => this.write(operation, record),
    execute: (plan) => this.state.settings.execute(plan, null),
  });
  /** The partitions whose stored state has unwritten dead letters, least recently taken first. */
  readonly #archiving = new Map<StoredPartition, PartitionKey>();

  constructor(state: ShardState) {
    this.state = state;
  }

  /** Compaction can leave a group's own record after those of its members and partitions. */
  apply(borrowed: ShareRecord): void {
    const record = withOwnKeys(borrowed);
    const known = this.byId.get(record.group);
    if (known === undefined && record.value === null) return;
    const before = known?.bytes ?? 0;
    const group = known ?? new ShareGroup(record.group);
    if (record.kind === "share-partition") {
      const { topicId, partition, value } = record;
      const previous = group.partitions.get(topicId)?.get(partition);
      if (previous !== undefined) this.#archiving.delete(previous);
      if (value !== null && hasArchiving(value))
        this.#archiving.set(value, { group: group.id, topicId, partition });
    }
    group.apply(record);
    if (record.kind === "share-backoffs") {
      const bytes = group.backoffs.get(record.topicId)?.get(record.partition)?.get(record.page);
      this.outcomes.onPage(record, record.page, bytes);
    }
    const isDeleted = record.kind === "share-group" && record.value === null;
    if (isDeleted) group.assignorRun?.cancel();
    if (isDeleted) this.byId.delete(group.id);
    else this.byId.set(group.id, group);
    this.state.settings.memory.resize(group.id, (isDeleted ? 0 : group.bytes) - before);
  }

  /** Returns partitions with unwritten dead letters. Successive calls go through all of them. */
  takeArchiving(countMax: number): (PartitionKey & { readonly stateId: string })[] {
    const taken = this.#archiving.entries().take(countMax).toArray();
    for (const [stored, key] of taken) {
      this.#archiving.delete(stored);
      this.#archiving.set(stored, key);
    }
    return taken.map(([{ stateId }, key]) => ({ ...key, stateId }));
  }

  isArchiving({ group, topicId, partition }: PartitionKey): boolean {
    const stored = this.byId.get(group)?.partitions.get(topicId)?.get(partition);
    return stored !== undefined && this.#archiving.has(stored);
  }

  get hasArchiving(): boolean {
    return this.#archiving.size > 0;
  }

  write(operation: Operation, record: ShareRecord): void {
    operation.records.push(record);
    this.apply(record);
  }

  /**
   * Returns the group if it may grow by `bytes`, and creates it if it is missing. Otherwise returns
   * GROUP_ID_NOT_FOUND for a group of another type, or COORDINATOR_NOT_AVAILABLE for lack of memory.
   */
  open(operation: Operation, id: string, bytes: number): ShareGroup | number {
    const { groups, pendingOffsets, settings } = this.state;
    const group = this.byId.get(id);
    if (group !== undefined) {
      if (!settings.memory.admit(operation.owner, id, bytes, false))
        return ErrorCode.COORDINATOR_NOT_AVAILABLE;
      group.writer = operation.owner ?? group.writer;
      return group;
    }
    if (groups.has(id) || pendingOffsets.hasGroup(id)) return ErrorCode.GROUP_ID_NOT_FOUND;
    const hasRoom = canGrow(this.state, operation, id, bytes + groupBytes(id));
    if (!hasRoom) return ErrorCode.COORDINATOR_NOT_AVAILABLE;
    const value = { epoch: 1, usedAt: 0, createdAt: Math.max(1, Math.floor(operation.wall)) };
    this.write(operation, { kind: "share-group", group: id, value });
    const created = this.open(operation, id, 0);
    if (typeof created !== "number") created.changedAt = operation.now;
    return created;
  }

  /** Changes fields of the group's own record. */
  update(
    operation: Operation,
    { id, epoch, usedAt, createdAt }: ShareGroup,
    changes: Partial<Pick<ShareGroup, "epoch" | "usedAt" | "createdAt">>,
  ): void {
    const value = { epoch, usedAt, createdAt, ...changes };
    this.write(operation, { kind: "share-group", group: id, value });
  }

  /** Charges the group for state that has no record, or releases that. */
  resize(group: ShareGroup, bytes: number): void {
    group.bytes += bytes;
    this.state.settings.memory.resize(group.id, bytes);
  }

  /** Whether the group may grow by `bytes`. Logs the reason if not. */
  canGrow(operation: Operation, group: ShareGroup, bytes: number): boolean {
    return this.open(operation, group.id, bytes) === group;
  }

  bumpEpoch(operation: Operation, group: ShareGroup, reason: string): void {
    group.changedAt = operation.now;
    this.update(operation, group, { epoch: Math.min(group.epoch + 1, groupEpochMax) });
    this.log(operation, "group-rebalance", group, reason);
  }

  log(operation: Operation, event: GroupEvent["event"], group: ShareGroup, reason: string): void {
    const { id, epoch: generation, members } = group;
    operation.events.push({ event, group: id, generation, members: members.size, reason });
  }

  /** Returns null unless this is a share group. */
  describe(id: string) {
    const group = this.byId.get(id);
    if (group === undefined) return null;
    const { cluster } = this.state.settings;
    return {
      groupState: group.state,
      groupEpoch: group.epoch,
      assignmentEpoch: group.epoch,
      assignorName: "simple",
      members: Array.from(group.members, ([memberId, member]) => ({
        memberId,
        rackId: member.rackId,
        memberEpoch: member.epoch,
        clientId: member.clientId,
        clientHost: member.clientHost,
        subscribedTopicNames: member.subscribedTopicNames,
        assignment: { topicPartitions: withTopicNames(cluster, new Assignment(member.assignment)) },
      })),
    };
  }

  /** Returns NONE, GROUP_ID_NOT_FOUND or NON_EMPTY_GROUP. */
  checkEmpty(id: string): number {
    const group = this.byId.get(id);
    if (group === undefined) return ErrorCode.GROUP_ID_NOT_FOUND;
    return group.members.size === 0 ? ErrorCode.NONE : ErrorCode.NON_EMPTY_GROUP;
  }

  /** Deletes an empty group and its delivery state. Returns an error code, or null if some remains. */
  delete(operation: Operation, id: string, countMax: number): number | null {
    const code = this.checkEmpty(id);
    if (code !== ErrorCode.NONE) return code;
    for (const topicId of this.byId.get(id)?.topicIds ?? [])
      if (!this.deleteTopic(operation, id, topicId, countMax)) return null;
    this.write(operation, { kind: "share-group", group: id, value: null });
    return code;
  }

  hasTopic(group: string, topicId: TopicId): boolean {
    const found = this.byId.get(group);
    return found !== undefined && (found.partitions.has(topicId) || found.backoffs.has(topicId));
  }

  /**
   * Deletes the group's delivery state for a topic until the operation has `countMax` records. Returns
   * false if some remains.
   */
  deleteTopic(operation: Operation, group: string, topicId: TopicId, countMax: number): boolean {
    for (const partition of this.byId.get(group)?.partitions.get(topicId)?.keys() ?? []) {
      if (operation.records.length >= countMax) return false;
      this.write(operation, { kind: "share-partition", group, topicId, partition, value: null });
    }
    // The pages go last. Without them, a state that remains would take their records for finished.
    for (const [partition, pages] of this.byId.get(group)?.backoffs.get(topicId) ?? [])
      for (const page of pages.keys()) {
        if (operation.records.length >= countMax) return false;
        const key = { group, topicId, partition, page };
        this.write(operation, { kind: "share-backoffs", ...key, value: null });
      }
    return true;
  }

  /** Deletes the state of topics that no longer exist, and expired outcomes. Returns false if some remains. */
  sweep(operation: Operation): boolean {
    for (const { id, topicIds } of this.byId.values())
      for (const topicId of topicIds) {
        if (this.state.settings.cluster.topicById(topicId) !== undefined) continue;
        if (!this.deleteTopic(operation, id, topicId, groupRecordsPerStep)) return false;
      }
    return this.outcomes.sweep(operation);
  }
}
