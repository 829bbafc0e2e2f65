// Removes the offsets and the share state of deleted topics. One background scan of a shard's groups
// serves many topics. Until then, the topic ID of an offset keeps a new topic with the same name from
// using it. A group of our own consumers keeps a marker, so that it reads all of such a topic.
//
// The scan iterates over copies of the keys, because a paused Map iterator keeps the entries that are
// deleted meanwhile in memory.

import { noTopicId, type TopicId } from "../../../base/ids.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import type { Job } from "../../../limits/work_queue.ts";
import type { ShareGroups } from "../share/share_groups.ts";
import type { Operation } from "./operation.ts";
import {
  awaitedMarker,
  type GroupRecord,
  recordCost,
  recordsPerStepOf,
  recordWeight,
} from "./records.ts";
import type { ShardState } from "./state.ts";

/** The job cost of checking one entry. */
const visitCost = 4;

/** Finding a group compares its ID with about ten others, which may differ only at the end. */
function lookupCostOf(id: string): number {
  return Math.floor(id.length / 16);
}

/** All shards of a node share one, which does not change once they have it. */
export interface TopicSet {
  readonly names: ReadonlySet<string>;
  readonly ids: ReadonlySet<TopicId>;
}

export class DeletedTopics {
  isScanning = false;
  readonly #state: ShardState;
  readonly #shares: ShareGroups;

  constructor(state: ShardState, shares: ShareGroups) {
    this.#state = state;
    this.#shares = shares;
  }

  /** Not for use in an operation, because the scan may begin at once. */
  startScan(topics: TopicSet): void {
    this.isScanning = true;
    const { work, memory } = this.#state.settings;
    work.runJob(nodeOwner, memory, this.#scan(topics));
  }

  *#scan({ names, ids }: TopicSet): Job {
    const { groups, pendingOffsets } = this.#state;
    yield recordCost;
    // A transaction that commits during the scan moves its offsets to a group, so these come first.
    for (const group of [...pendingOffsets.groupIds()])
      yield* this.#remove(group, pendingOffsets.keysOf(group), (key) =>
        pendingOffsets.hasTopicIn(key, ids)
          ? { kind: "offset-tombstone", group, topic: key.topic, partition: key.partition }
          : null,
      );
    for (const id of [...groups.keys()]) {
      const topics = [...(groups.get(id)?.offsets.keys() ?? [])];
      for (const topic of topics) {
        if (!names.has(topic)) continue;
        const partitions = () => groups.get(id)?.offsets.get(topic);
        let isMarked = false;
        yield* this.#remove(id, [...(partitions()?.keys() ?? [])], (partition) => {
          const committed = partitions()?.get(partition);
          if (committed === undefined) return null;
          const { commitTimestamp, isOwnClient, topicId } = committed;
          if (topicId !== noTopicId && !ids.has(topicId)) return null;
          const key = { group: id, topic, partition };
          if (isMarked || !isOwnClient) return { kind: "offset-tombstone", ...key };
          isMarked = true;
          return { kind: "offset-commit", ...key, value: awaitedMarker(commitTimestamp) };
        });
      }
      yield visitCost * (1 + topics.length) + lookupCostOf(id);
    }
    const shares = this.#shares;
    for (const id of [...shares.byId.keys()]) {
      const topicIds = [...(shares.byId.get(id)?.topicIds ?? [])];
      for (const topicId of topicIds)
        while (ids.has(topicId) && shares.hasTopic(id, topicId))
          yield this.#execute(id, (operation) =>
            shares.deleteTopic(operation, id, topicId, recordsPerStepOf(id)),
          );
      yield visitCost * (1 + topicIds.length);
    }
    this.isScanning = false;
  }

  /** Writes the records that `select` returns, each in the step that has selected it. */
  *#remove<T>(group: string, entries: readonly T[], select: (entry: T) => GroupRecord | null): Job {
    const records: GroupRecord[] = [];
    const countMax = recordsPerStepOf(group);
    for (const entry of entries) {
      const record = select(entry);
      if (record === null) continue;
      records.push(record);
      if (records.length === countMax) yield this.#write(group, records.splice(0));
    }
    yield visitCost * entries.length + lookupCostOf(group) + this.#write(group, records);
  }

  #write(group: string, records: readonly GroupRecord[]): number {
    if (records.length === 0) return 0;
    return this.#execute(group, (operation) => {
      for (const record of records) operation.records.push(record);
    });
  }

  /** Returns the cost. */
  #execute(group: string, plan: (operation: Operation) => void): number {
    let count = 0;
    this.#state.settings.execute((operation) => {
      plan(operation);
      count = operation.records.length;
    }, null);
    // An operation appends a batch, which costs as much as several records.
    return recordCost * (count * recordWeight(group) + 10);
  }
}
