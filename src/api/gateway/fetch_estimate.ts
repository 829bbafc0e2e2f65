// Predicts what a page of a topic needs, from this node's earlier fetches. A wrong prediction costs
// another fetch, and never changes the page.

import { viewOf } from "../../base/arrays.ts";
import type { PartitionIndex } from "../../base/ids.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { batchBytes, batchHeaderBytes, batchRecordsCount } from "../../wire/batch.ts";

const sampledBatchesMax = 16;
const estimates = new WeakMap<Topic, FetchEstimate>();

export class FetchEstimate {
  /** Average stored sizes. */
  #recordBytes = Infinity;
  #batchBytes = 0;
  /** The end offset of each partition in its latest fetch. */
  readonly #ends = new Map<number, number>();

  static of(topic: Topic): FetchEstimate {
    const estimate = estimates.get(topic) ?? new FetchEstimate();
    estimates.set(topic, estimate);
    return estimate;
  }

  update(fetched: readonly { partition: number; end: number; records: Uint8Array }[]): void {
    for (const { partition, end } of fetched) this.#ends.set(partition, end);
    const sample = fetched.find(({ records }) => records.length >= batchHeaderBytes)?.records;
    if (sample === undefined) return;
    const view = viewOf(sample);
    let bytes = 0;
    let batchCount = 0;
    let recordCount = 0;
    for (
      ;
      bytes + batchHeaderBytes <= sample.length && batchCount < sampledBatchesMax;
      batchCount += 1
    ) {
      recordCount += batchRecordsCount(view, bytes);
      bytes += batchBytes(view, bytes);
    }
    this.#recordBytes = bytes / Math.max(1, recordCount);
    this.#batchBytes = bytes / batchCount;
  }

  /** Infinite until a fetch has returned records. A page can begin and end inside a batch. */
  bytesFor(recordCount: number): number {
    return Math.ceil(1.125 * recordCount * this.#recordBytes + 2 * this.#batchBytes);
  }

  /** How many of the first positions are known to have `recordCount` records, or else all of them. */
  partitionCountFor(
    positions: readonly (readonly [PartitionIndex, number])[],
    recordCount: number,
  ): number {
    let found = 0;
    for (const [i, [partition, at]] of positions.entries()) {
      found += Math.max(0, (this.#ends.get(partition) ?? at) - at);
      if (found >= recordCount) return i + 1;
    }
    return positions.length;
  }
}
