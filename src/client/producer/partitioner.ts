// The sticky partitioner (KIP-794): records without a key go to one partition until it has received
// enough bytes. Records with a key use `partitionOfKey`, as in Kafka's Java client.

import { elementAt } from "../../base/arrays.ts";

/** The Java client's default batch.size. Our batches are too large to spread a small volume. */
const stickyBytesMax = 16 * 1024;

export class StickyPartitioner {
  readonly #bytesMax: number;
  /** Starts at random, so that short-lived producers spread too. */
  #index = Math.floor(Math.random() * 2 ** 24);
  #bytes = 0;

  constructor(batchBytes: number) {
    this.#bytesMax = Math.min(batchBytes, stickyBytesMax);
  }

  /** Returns the partition for a record of this size. `usable` is not empty. */
  pick(usable: readonly number[], bytes: number): number {
    const partition = elementAt(usable, this.#index % usable.length);
    this.#bytes += bytes;
    if (this.#bytes >= this.#bytesMax) {
      this.#bytes = 0;
      this.#index += 1;
    }
    return partition;
  }
}
