// The sticky partitioner (KIP-480): records without a key go to one partition until its batch is
// full. Records with a key use `partitionOfKey`, as in Kafka's Java client.

export class StickyPartitioner {
  #current = -1;

  /** Returns the same partition from `usable` until `rotate` is called. */
  pick(usable: readonly number[]): number {
    if (!usable.includes(this.#current)) {
      this.#current = usable[Math.floor(Math.random() * usable.length)] ?? 0;
    }
    return this.#current;
  }

  /** Moves to another partition, if there is one, because the batch for `partition` is full. */
  rotate(partition: number, usable: readonly number[]): void {
    if (partition !== this.#current) return;
    const others = usable.filter((each) => each !== partition);
    this.#current = others[Math.floor(Math.random() * others.length)] ?? partition;
  }
}
