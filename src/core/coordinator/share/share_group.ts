// One share group: its members, and the stored delivery state of its partitions.

import type { PartitionIndex, TopicId } from "../../../base/ids.ts";
import type { ClusterView } from "../consumer/cluster_view.ts";
import { sizeOf } from "../consumer/records.ts";
import { groupBytes } from "../group/memory.ts";
import { assign } from "./assignor.ts";
import type { ShareMember, ShareRecord, StoredPartition } from "./records.ts";

/** A member's session timeout, identified by reference. */
export interface SessionTimer {
  readonly group: ShareGroup;
  readonly memberId: string;
}

export class ShareGroup {
  readonly id: string;
  /** Raised when the members, their subscriptions or the subscribed topics change. */
  epoch = 0;
  readonly members = new Map<string, ShareMember>();
  /** No topic is empty. */
  readonly partitions = new Map<TopicId, Map<PartitionIndex, StoredPartition>>();
  /** The estimated memory of the above. */
  bytes: number;
  readonly timers = new Map<string, SessionTimer>();
  /** The assignment that members adopt with their next heartbeat. It is computed again after a load. */
  target: ReadonlyMap<string, ShareMember["assignment"]> = new Map();
  /** What `target` was computed from, and the metadata index at which that was last compared. */
  #inputs = { topics: "", epoch: -1, index: -1 };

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
        return;
      case "share-member":
        this.bytes += put(this.members, record.memberId, record.value, shareMemberBytes);
        return;
      case "share-partition": {
        const topic =
          this.partitions.get(record.topicId) ?? new Map<PartitionIndex, StoredPartition>();
        this.bytes += put(topic, record.partition, record.value, partitionBytes);
        if (topic.size === 0) this.partitions.delete(record.topicId);
        else this.partitions.set(record.topicId, topic);
      }
    }
  }

  /** Brings `target` up to date. Returns true if that needs a new epoch, which the caller must write. */
  updateTarget(cluster: ClusterView): boolean {
    const before = this.#inputs;
    if (before.epoch === this.epoch && before.index === cluster.index) return false;
    const subscriptions = [...this.members].flatMap(([id, { subscribedTopicNames }]) =>
      subscribedTopicNames.map((name) => ({ id, name })),
    );
    const byName = [...Map.groupBy(subscriptions, ({ name }) => name)];
    const topics = byName
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .flatMap(([name, members]) => {
        const topic = cluster.topicByName(name);
        if (topic === undefined) return [];
        const subscribers = members.map(({ id }) => id);
        return { topicId: topic.id, partitionCount: topic.slots.length, subscribers };
      });
    const summary = topics.map(({ topicId, partitionCount }) => topicId + partitionCount).join();
    const needsEpoch = before.epoch === this.epoch && before.topics !== summary;
    if (needsEpoch || before.epoch !== this.epoch) this.target = assign(this.members, topics);
    const epoch = needsEpoch ? this.epoch + 1 : this.epoch;
    this.#inputs = { topics: summary, epoch, index: cluster.index };
    return needsEpoch;
  }
}

/** Includes the member's part of the target assignment. */
export function shareMemberBytes(member: ShareMember | undefined): number {
  return member === undefined ? 0 : 512 + sizeOf(member) + sizeOf(member.assignment);
}

export function partitionBytes(stored: Pick<StoredPartition, "runs"> | undefined): number {
  return stored === undefined ? 0 : 384 + 48 * stored.runs.length;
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
