// A set of partitions, each with the member epoch in which it was assigned.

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

export class Assignment {
  /** Topic -> partition -> assignment epoch. No topic is empty. */
  readonly #topics = new Map<TopicId, Map<number, number>>();

  #size = 0;

  /** `epoch` applies to partitions that have none of their own. */
  constructor(topics: TopicPartitions = [], epoch = 0) {
    for (const { topicId, partitions, assignmentEpochs } of topics)
      for (const [at, partition] of partitions.entries())
        this.add(topicId, partition, assignmentEpochs?.[at] ?? epoch);
  }

  get size(): number {
    return this.#size;
  }

  get bytes(): number {
    return assignmentBytes(this.#topics.size, this.#size);
  }

  add(topicId: TopicId, partition: number, epoch = 0): void {
    const partitions = this.#topics.get(topicId);
    if (!partitions?.has(partition)) this.#size += 1;
    if (partitions === undefined)
      this.#topics.set(topicId, new Map<number, number>().set(partition, epoch));
    else partitions.set(partition, epoch);
  }

  epochOf(topicId: TopicId, partition: number): number | undefined {
    return this.#topics.get(topicId)?.get(partition);
  }

  has(topicId: TopicId, partition: number): boolean {
    return this.epochOf(topicId, partition) !== undefined;
  }

  forEach(visit: (topicId: TopicId, partition: number, epoch: number) => void): void {
    for (const [topicId, partitions] of this.#topics)
      for (const [partition, epoch] of partitions) visit(topicId, partition, epoch);
  }

  filter(isKept: Predicate): Assignment {
    const kept = new Assignment();
    this.forEach((topicId, partition, epoch) => {
      if (isKept(topicId, partition)) kept.add(topicId, partition, epoch);
    });
    return kept;
  }

  union(other: Assignment): Assignment {
    return new Assignment([...this.listWithEpochs(), ...other.listWithEpochs()]);
  }

  intersection(other: Assignment): Assignment {
    return this.filter((topicId, partition) => other.has(topicId, partition));
  }

  difference(other: Assignment): Assignment {
    return this.filter((topicId, partition) => !other.has(topicId, partition));
  }

  /** Sorted, so that equal assignments give equal lists. */
  listWithEpochs() {
    return [...this.#topics]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([topicId, epochs]) => {
        const partitions = [...epochs.keys()].sort((a, b) => a - b);
        const assignmentEpochs = partitions.map((partition) => epochs.get(partition) ?? 0);
        return { topicId, partitions, assignmentEpochs };
      });
  }

  list(): TopicPartitions {
    return this.listWithEpochs().map(({ topicId, partitions }) => ({ topicId, partitions }));
  }
}
