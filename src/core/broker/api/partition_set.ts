// Sets of pairs, such as topic partitions. They avoid concatenated string keys, because a request may
// list many partitions under one very long topic name.

export class PairSet<First, Second> {
  readonly #byFirst = new Map<First, Set<Second>>();

  /** Returns false if the pair was already in the set. */
  add(first: First, second: Second): boolean {
    let seconds = this.#byFirst.get(first);
    if (seconds === undefined) {
      seconds = new Set();
      this.#byFirst.set(first, seconds);
    }
    const before = seconds.size;
    return seconds.add(second).size > before;
  }

  has(first: First, second: Second): boolean {
    return this.#byFirst.get(first)?.has(second) ?? false;
  }
}

export class PartitionSet extends PairSet<string, number> {}
