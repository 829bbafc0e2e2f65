// An immutable set of partitions, each with the member epoch in which it was assigned.
//
// It has the sorted form that records use, and shares its arrays with them and with the sets that it
// was derived from. So a heartbeat neither hashes nor sorts the partitions of a large assignment.

import { countLeading, elementAt } from "../../../base/arrays.ts";
import type { TopicId } from "../../../base/ids.ts";

/** The form that requests and records use. */
export type TopicPartitions = readonly {
  readonly topicId: TopicId;
  readonly partitions: readonly number[];
  readonly assignmentEpochs?: readonly number[] | null;
}[];

/** Estimated heap sizes. An owned partition also has an entry in the group's index. */
export function assignmentBytes(topics: number, partitions: number): number {
  return 256 * topics + 64 * partitions;
}

type Predicate = (topicId: TopicId, partition: number) => boolean;

/** The partitions ascend, and there is at least one. */
interface AssignedTopic {
  readonly topicId: TopicId;
  readonly partitions: readonly number[];
  readonly assignmentEpochs: readonly number[];
}

export class Assignment {
  /** In ascending order of ID. */
  #topics: readonly AssignedTopic[] = [];
  #size = 0;

  /** `epoch` applies to partitions that have none of their own. Of duplicates, the last one counts. */
  constructor(topics: TopicPartitions = [], epoch = 0) {
    if (topics.length > 0) this.#set(normalize(topics, epoch));
  }

  #set(topics: readonly AssignedTopic[]): this {
    this.#topics = topics;
    for (const { partitions } of topics) this.#size += partitions.length;
    return this;
  }

  get size(): number {
    return this.#size;
  }

  get bytes(): number {
    return assignmentBytes(this.#topics.length, this.#size);
  }

  epochOf(topicId: TopicId, partition: number): number | undefined {
    const topics = this.#topics;
    const topic =
      topics[countLeading(topics.length, (at) => elementAt(topics, at).topicId < topicId)];
    if (topic?.topicId !== topicId) return undefined;
    const { partitions, assignmentEpochs } = topic;
    const index = countLeading(partitions.length, (at) => elementAt(partitions, at) < partition);
    return partitions[index] === partition ? assignmentEpochs[index] : undefined;
  }

  has(topicId: TopicId, partition: number): boolean {
    return this.epochOf(topicId, partition) !== undefined;
  }

  /** Ignores the epochs. */
  hasSamePartitions(other: Assignment): boolean {
    return this.#size === other.#size && this.difference(other).#size === 0;
  }

  forEach(visit: (topicId: TopicId, partition: number) => void): void {
    for (const { topicId, partitions } of this.#topics)
      for (const partition of partitions) visit(topicId, partition);
  }

  filter(isKept: Predicate): Assignment {
    return this.#map((topic) => keep(topic, (partition) => isKept(topic.topicId, partition)));
  }

  filterTopics(isKept: (topicId: TopicId) => boolean): Assignment {
    return this.#map((topic) => (isKept(topic.topicId) ? topic : null));
  }

  /** A partition in both has the epoch from `other`. */
  union(other: Assignment): Assignment {
    if (this.#size === 0 || other.#size === 0) return this.#size === 0 ? other : this;
    const topics: AssignedTopic[] = [];
    const theirs = other.#topics;
    let at = 0;
    for (const topic of this.#topics) {
      for (; at < theirs.length && elementAt(theirs, at).topicId < topic.topicId; at += 1)
        topics.push(elementAt(theirs, at));
      const isShared = theirs[at]?.topicId === topic.topicId;
      topics.push(isShared ? merge(topic, elementAt(theirs, at++)) : topic);
    }
    return new Assignment().#set(topics.concat(theirs.slice(at)));
  }

  intersection(other: Assignment): Assignment {
    return this.#select(other, true);
  }

  difference(other: Assignment): Assignment {
    return this.#select(other, false);
  }

  /** Keeps the partitions that `other` has if `keepsShared`, and otherwise those that it lacks. */
  #select(other: Assignment, keepsShared: boolean): Assignment {
    if (other === this || other.#size === 0)
      return (other === this) === keepsShared ? this : new Assignment();
    const theirs = other.#topics;
    let next = 0;
    return this.#map((topic) => {
      while (next < theirs.length && elementAt(theirs, next).topicId < topic.topicId) next += 1;
      if (theirs[next]?.topicId !== topic.topicId) return keepsShared ? null : topic;
      const { partitions } = elementAt(theirs, next++);
      if (partitions === topic.partitions) return keepsShared ? topic : null;
      let at = 0;
      return keep(topic, (partition) => {
        while (at < partitions.length && elementAt(partitions, at) < partition) at += 1;
        return (partitions[at] === partition) === keepsShared;
      });
    });
  }

  /** `select` returns a subset of the topic, or null for none. */
  #map(select: (topic: AssignedTopic) => AssignedTopic | null): Assignment {
    const topics: AssignedTopic[] = [];
    for (const topic of this.#topics) {
      const selected = select(topic);
      if (selected !== null) topics.push(selected);
    }
    const subset = new Assignment().#set(topics);
    return subset.#size === this.#size ? this : subset;
  }

  /** Sorted, so that equal assignments give equal lists. */
  listWithEpochs(): readonly AssignedTopic[] {
    return this.#topics;
  }

  list(): TopicPartitions {
    return this.#topics.map(({ topicId, partitions }) => ({ topicId, partitions }));
  }
}

/** Calls `isKept` once for each partition, in order. */
function keep(topic: AssignedTopic, isKept: (partition: number) => boolean): AssignedTopic | null {
  const partitions: number[] = [];
  const assignmentEpochs: number[] = [];
  for (let at = 0; at < topic.partitions.length; at += 1) {
    const partition = elementAt(topic.partitions, at);
    if (!isKept(partition)) continue;
    partitions.push(partition);
    assignmentEpochs.push(elementAt(topic.assignmentEpochs, at));
  }
  if (partitions.length === topic.partitions.length) return topic;
  return partitions.length === 0 ? null : { topicId: topic.topicId, partitions, assignmentEpochs };
}

function merge(first: AssignedTopic, second: AssignedTopic): AssignedTopic {
  const partitions: number[] = [];
  const assignmentEpochs: number[] = [];
  for (let a = 0, b = 0; a < first.partitions.length || b < second.partitions.length;) {
    const left = first.partitions[a] ?? Infinity;
    const right = second.partitions[b] ?? Infinity;
    partitions.push(Math.min(left, right));
    assignmentEpochs.push(
      left < right ? elementAt(first.assignmentEpochs, a) : elementAt(second.assignmentEpochs, b),
    );
    if (left <= right) a += 1;
    if (right <= left) b += 1;
  }
  return { topicId: first.topicId, partitions, assignmentEpochs };
}

function isAscending<T>(list: readonly T[], isBefore: (a: T, b: T) => boolean): boolean {
  return list.every((each, at) => at === 0 || isBefore(elementAt(list, at - 1), each));
}

function normalize(listed: TopicPartitions, epoch: number): readonly AssignedTopic[] {
  const topics: AssignedTopic[] = [];
  for (const { topicId, partitions, assignmentEpochs: epochs } of listed) {
    if (partitions.length === 0) continue;
    const assignmentEpochs =
      epochs?.length === partitions.length
        ? epochs
        : partitions.map((_, at) => epochs?.[at] ?? epoch);
    topics.push(sortPartitions({ topicId, partitions, assignmentEpochs }));
  }
  if (isAscending(topics, (a, b) => a.topicId < b.topicId)) return topics;
  const byId = Map.groupBy(topics, ({ topicId }) => topicId);
  return [...byId.keys()].sort().map((topicId) => {
    const parts = byId.get(topicId) ?? [];
    if (parts.length === 1) return elementAt(parts, 0);
    const partitions = parts.flatMap((part) => part.partitions);
    const assignmentEpochs = parts.flatMap((part) => part.assignmentEpochs);
    return sortPartitions({ topicId, partitions, assignmentEpochs });
  });
}

function sortPartitions(topic: AssignedTopic): AssignedTopic {
  if (isAscending(topic.partitions, (a, b) => a < b)) return topic;
  const indexes = new Map(topic.partitions.map((partition, at) => [partition, at]));
  const partitions = [...Int32Array.from(indexes.keys()).sort()];
  const assignmentEpochs = partitions.map((partition) =>
    elementAt(topic.assignmentEpochs, indexes.get(partition) ?? -1),
  );
  return { topicId: topic.topicId, partitions, assignmentEpochs };
}
