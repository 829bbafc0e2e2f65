// A set of topic partitions. It avoids concatenated string keys, because a request may list many
// partitions under one very long topic name.

export class PartitionSet {
  readonly #topics = new Map<string, Set<number>>();

  /** Returns false if the partition was already in the set. */
  add(topic: string, partition: number): boolean {
    let partitions = this.#topics.get(topic);
    if (partitions === undefined) {
      partitions = new Set();
      this.#topics.set(topic, partitions);
    }
    const before = partitions.size;
    return partitions.add(partition).size > before;
  }

  has(topic: string, partition: number): boolean {
    return this.#topics.get(topic)?.has(partition) ?? false;
  }
}
