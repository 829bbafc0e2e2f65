// Records that their owner can encode as batches without an object for each, as `pyralog import` does.

import { assert } from "../../base/assert.ts";
import { batchHeaderBytes } from "../../wire/batch.ts";
import type { BatchOptions, NewRecord } from "../../wire/records.ts";

/** A `RecordList` of src/record_codec, which the client cannot load, with all its timestamps set. */
export interface EncodedRecords {
  /** Negative for a record that names none. */
  readonly partitions: readonly number[];
  readonly timestamps: readonly number[];
  partitionOfKey(index: number, partitionCount: number, fallback: number): number;
  sizeInBatch(index: number, baseTimestamp: number, offsetDelta: number): number;
  recordAt(index: number): NewRecord;
  /** Returns a batch of `size` bytes. */
  toBatch(indexes: readonly number[], size: number, options: BatchOptions): Uint8Array;
}

export interface PlannedBatch {
  readonly partition: number;
  readonly indexes: number[];
  readonly timestamps: number[];
  size: number;
}

/** Returns each partition's batches in order. `pick` chooses for a record without a partition or a key. */
export function planBatches(
  records: EncodedRecords,
  partitionCount: number,
  batchBytes: number,
  pick: (bytes: number) => number,
): PlannedBatch[] {
  const batches: PlannedBatch[] = [];
  const open = new Map<number, PlannedBatch>();
  for (let i = 0; i < records.partitions.length; i += 1) {
    const timestamp = records.timestamps[i];
    let partition = records.partitions[i];
    assert(timestamp !== undefined && partition !== undefined, "the record is in the list");
    if (partition < 0) partition = records.partitionOfKey(i, partitionCount, -1);
    if (partition < 0) partition = pick(records.sizeInBatch(i, timestamp, 0));
    let batch = open.get(partition);
    let size = records.sizeInBatch(
      i,
      batch?.timestamps[0] ?? timestamp,
      batch?.indexes.length ?? 0,
    );
    if (batch === undefined || batch.size + size > batchBytes) {
      batch = { partition, indexes: [], timestamps: [], size: batchHeaderBytes };
      size = records.sizeInBatch(i, timestamp, 0);
      batches.push(batch);
      open.set(partition, batch);
    }
    batch.indexes.push(i);
    batch.timestamps.push(timestamp);
    batch.size += size;
  }
  return batches;
}
