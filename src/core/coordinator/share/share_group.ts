// One share group: its members, and the stored delivery state of its partitions.

import type { PartitionIndex, TopicId } from "../../../base/ids.ts";
import { isOutcomesPage } from "../../../contracts/log/outcome_pages.ts";
import { sizeOf } from "../consumer/records.ts";
import { groupBytes } from "../group/memory.ts";
import { QueueActivity } from "./queue_activity.ts";
import type { ShareMember, ShareRecord, StoredPartition } from "./records.ts";

/** A member's session timeout, identified by reference. */
export interface SessionTimer {
  readonly group: ShareGroup;
  readonly memberId: string;
}

export interface Target {
  /** The group epoch and the metadata index when the assignor started. */
  readonly epoch: number;
  readonly index: number;
  /** The IDs and partition counts of the subscribed topics. */
  readonly summary: string;
  readonly assignments: ReadonlyMap<string, ShareMember["assignment"]>;
  /** The estimated memory of `assignments`. */
  readonly bytes: number;
}

export class ShareGroup {
  readonly id: string;
  /** Raised when the members, their subscriptions or the subscribed topics change. */
  epoch = 0;
  /** See the group's record for these two. */
  usedAt = 0;
  createdAt = 0;
  /** When it was created, or its members last changed, in monotonic ms. Not stored. */
  changedAt = -Infinity;
  /** For the topics in `partitions` that a leader has used since the load. */
  readonly activities = new Map<TopicId, QueueActivity>();
  readonly members = new Map<string, ShareMember>();
  /** No topic is empty. */
  readonly partitions = new Map<TopicId, Map<PartitionIndex, StoredPartition>>();
  /** The pages of backoffs, by topic, partition and page ID. No map is empty. */
  readonly backoffs = new Map<TopicId, Map<PartitionIndex, Map<number, Uint8Array>>>();
  /** The estimated memory of the above, the target and the assignor. */
  bytes: number;
  /** The last client that was admitted since the load. */
  writer: string | null = null;
  readonly timers = new Map<string, SessionTimer>();
  /** Members adopt it with their next heartbeat. It is computed again after a load. */
  target: Target = { epoch: 0, index: -1, summary: "", assignments: new Map(), bytes: 0 };
  /** The job that is computing the next target, and its estimated memory. */
  assignorRun: { readonly bytes: number; cancel(): void } | null = null;

  constructor(id: string) {
    this.id = id;
    this.bytes = groupBytes(id);
  }

  get state(): "Empty" | "Stable" {
    return this.members.size === 0 ? "Empty" : "Stable";
  }

  apply(record: ShareRecord): void {
    switch (record.kind) {
      case "share-group":
        this.epoch = record.value?.epoch ?? 0;
        this.usedAt = record.value?.usedAt ?? 0;
        this.createdAt = record.value?.createdAt ?? 0;
        return;
      case "share-member":
        this.bytes += put(this.members, record.memberId, record.value, (member) =>
          shareMemberBytes(record.memberId, member),
        );
        return;
      case "share-partition": {
        const topic =
          this.partitions.get(record.topicId) ?? new Map<PartitionIndex, StoredPartition>();
        this.bytes += put(topic, record.partition, record.value, partitionBytes);
        if (topic.size > 0) return void this.partitions.set(record.topicId, topic);
        this.partitions.delete(record.topicId);
        this.activities.delete(record.topicId);
        return;
      }
      case "share-backoffs": {
        const { topicId, partition, page, value } = record;
        const topic =
          this.backoffs.get(topicId) ?? new Map<PartitionIndex, Map<number, Uint8Array>>();
        const pages = topic.get(partition) ?? new Map<number, Uint8Array>();
        // The record's bytes are a view of a message or of a read.
        this.bytes += put(pages, page, value && new Uint8Array(value.bytes), pageBytes);
        if (pages.size === 0) topic.delete(partition);
        else topic.set(partition, pages);
        if (topic.size === 0) this.backoffs.delete(topicId);
        else this.backoffs.set(topicId, topic);
      }
    }
  }

  /** Undefined if the group has no state for the topic. */
  activityOf(topicId: TopicId): QueueActivity | undefined {
    const states = this.partitions.get(topicId);
    return states && this.activities.getOrInsertComputed(topicId, () => new QueueActivity(states));
  }

  /** The topics that have any delivery state. */
  get topicIds(): ReadonlySet<TopicId> {
    return new Set([...this.partitions.keys(), ...this.backoffs.keys()]);
  }
}

export function shareMemberBytes(id: string, member: ShareMember | undefined): number {
  return member === undefined ? 0 : 512 + sizeOf(id) + sizeOf(member);
}

export function partitionBytes(
  stored: Pick<StoredPartition, "runs" | "packedRuns" | "locks" | "errors" | "ordered"> | undefined,
): number {
  if (stored === undefined) return 0;
  const { runs, packedRuns, locks, errors, ordered } = stored;
  const keysBytes = ordered === null ? 0 : 256 + ordered.keys.length + 96 * ordered.holders.length;
  const errorBytes = errors.reduce(
    (sum, { text, offsets }) => sum + 96 + 2 * text.length + 8 * offsets.length,
    0,
  );
  return (
    384 + 48 * runs.length + 8 * packedRuns.length + 128 * locks.length + keysBytes + errorBytes
  );
}

/** `StoredOutcomes` counts the pages of outcomes. */
export function pageBytes(page: Uint8Array | undefined): number {
  const isFree = page === undefined || page.byteLength === 0 || isOutcomesPage(page);
  return isFree ? 0 : 160 + page.byteLength;
}

/** Sets or deletes an entry, and returns the change in memory. */
function put<K, V>(
  map: Map<K, V>,
  key: K,
  value: V | null,
  bytesOf: (value: V | undefined) => number,
): number {
  const growth = bytesOf(value ?? undefined) - bytesOf(map.get(key));
  if (value === null) map.delete(key);
  else map.set(key, value);
  return growth;
}
