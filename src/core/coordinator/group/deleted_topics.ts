// Removes the offsets and the share state of deleted topics. One background scan of the groups serves
// all topics that were deleted before it began. Until then, the topic ID of an offset keeps a new
// topic with the same name from using it.

import { noTopicId, type TopicId } from "../../../base/ids.ts";
import { NameSet } from "../../../base/name_map.ts";
import { nodeOwner } from "../../../contracts/host/memory_plan.ts";
import type { Job } from "../runtime/background_work.ts";
import type { ShareGroups } from "../share/share_groups.ts";
import type { Operation } from "./operation.ts";
import type { GroupRecord } from "./records.ts";
import type { ShardState } from "./state.ts";

/** The job costs of checking one entry and of writing one tombstone. */
const visitCost = 4;
const tombstoneCost = 100;

interface Deleted {
  readonly names: Set<string>;
  readonly ids: Set<TopicId>;
}

export class DeletedTopics {
  readonly #state: ShardState;
  readonly #shares: ShareGroups;
  /** The topics of the scan that has not begun yet. */
  #next: Deleted | null = null;

  constructor(state: ShardState, shares: ShareGroups) {
    this.#state = state;
    this.#shares = shares;
  }

  /** Not for use in an operation, because the scan may begin at once. */
  add(name: string, id: TopicId): void {
    const isQueued = this.#next !== null;
    const deleted = (this.#next ??= { names: new NameSet(), ids: new NameSet() });
    deleted.names.add(name);
    deleted.ids.add(id);
    if (!isQueued) this.#state.settings.work.run(nodeOwner, this.#scan(deleted));
  }

  *#scan({ names, ids }: Deleted): Job {
    this.#next = null;
    const { groups, pendingOffsets } = this.#state;
    yield tombstoneCost;
    // A transaction that commits during the scan moves its offsets to a group, so these come first.
    for (const group of pendingOffsets.groupIds()) {
      const pending = [...pendingOffsets.ofGroup(group)];
      const records = pending
        .filter(({ value }) => ids.has(value.topicId))
        .map(
          ({ topic, partition }): GroupRecord => ({
            kind: "offset-tombstone",
            group,
            topic,
            partition,
          }),
        );
      yield visitCost * pending.length + this.#write(records);
    }
    for (const { id: group, offsets } of groups.values()) {
      for (const [topic, partitions] of offsets) {
        if (!names.has(topic)) continue;
        const records: GroupRecord[] = [];
        for (const [partition, { topicId }] of partitions)
          if (topicId === noTopicId || ids.has(topicId))
            records.push({ kind: "offset-tombstone", group, topic, partition });
        yield visitCost * partitions.size + this.#write(records);
      }
      yield visitCost * (1 + offsets.size);
    }
    for (const { id, partitions } of this.#shares.byId.values()) {
      for (const topicId of partitions.keys())
        if (ids.has(topicId))
          yield this.#execute((operation) => this.#shares.deleteTopic(operation, id, topicId));
      yield visitCost * (1 + partitions.size);
    }
  }

  #write(records: readonly GroupRecord[]): number {
    if (records.length === 0) return 0;
    return this.#execute((operation) => {
      for (const record of records) operation.records.push(record);
    });
  }

  /** Returns the cost. */
  #execute(plan: (operation: Operation) => void): number {
    let count = 0;
    this.#state.settings.execute((operation) => {
      plan(operation);
      count = operation.records.length;
    }, null);
    // An operation appends a batch, which costs as much as several records.
    return tombstoneCost * (count + 10);
  }
}
