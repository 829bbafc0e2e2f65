// The sticky partitioner (KIP-794): records without a key go to one partition until it has received a
// batch's worth of bytes. Records with a key use `partitionOfKey`, as in Kafka's Java client.

export class StickyPartitioner {
  #current = -1;
  #bytes = 0;

  /** Returns the same partition from `usable` until `add` moves on. */
  pick(usable: readonly number[]): number {
    if (!usable.includes(this.#current)) {
      this.#current = usable[Math.floor(Math.random() * usable.length)] ?? 0;
    }
    return this.#current;
  }

  /** Counts a record for `partition`, and moves to another one, if there is one, after `bytesMax`. */
  add(partition: number, bytes: number, bytesMax: number, usable: readonly number[]): void {
    if (partition !== this.#current) return;
    this.#bytes += bytes;
    if (this.#bytes < bytesMax) return;
    this.#bytes = 0;
    const others = usable.filter((each) => each !== partition);
    this.#current = others[Math.floor(Math.random() * others.length)] ?? partition;
  }
}
