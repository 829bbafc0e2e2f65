// A map by topic and partition. Unlike a key from `keyOf`, an entry does not copy the topic's name.

import type { PartitionId } from "./endpoint.ts";

export class PartitionMap<V> {
  readonly #topics = new Map<string, Map<number, V>>();

  /** The last entry for a partition wins. */
  static of<T extends PartitionId>(entries: Iterable<T>): PartitionMap<T> {
    const map = new PartitionMap<T>();
    for (const entry of entries) map.set(entry, entry);
    return map;
  }

  get({ topic, partition }: PartitionId): V | undefined {
    return this.#topics.get(topic)?.get(partition);
  }

  set({ topic, partition }: PartitionId, value: V): void {
    let partitions = this.#topics.get(topic);
    if (partitions === undefined) this.#topics.set(topic, (partitions = new Map<number, V>()));
    partitions.set(partition, value);
  }

  /** Grouped by topic. */
  values(): V[] {
    return [...this.#topics.values()].flatMap((partitions) => [...partitions.values()]);
  }
}
