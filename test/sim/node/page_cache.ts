// The batches that a simulated store can read without its disk. Partitions share a log, so the
// batches of one are not adjacent, and each miss is a disk read of its own.

/** Scaled down, so that a few virtual seconds of writes exceed it. */
const cachedBatchesMax = 16;

export class PageCache {
  /** The batches that were read from the disk. */
  missCount = 0;
  /** Least recently used first. */
  readonly #batches = new Set<object>();

  add(batch: object): void {
    this.#batches.add(batch);
    if (this.#batches.size <= cachedBatchesMax) return;
    const [oldest = batch] = this.#batches;
    this.#batches.delete(oldest);
  }

  read(batch: object): void {
    if (!this.#batches.delete(batch)) this.missCount += 1;
    this.add(batch);
  }

  clear(): void {
    this.#batches.clear();
  }
}
