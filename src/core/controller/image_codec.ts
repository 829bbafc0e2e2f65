// Converts between a metadata image and record batches, a slice at a time, so that the size of the
// metadata never determines how long a thread is busy (ADR 85).

import { noBytes } from "../../base/arrays.ts";
import { partitionWeight } from "../../limits/limits.ts";
import type { MetadataRecord } from "../../../proto/records/metadata.ts";
import { encodeMetadata, readMetadata, slicesOf } from "../../wire/metadata_records.ts";
import { type ClusterImage, snapshotSteps } from "../metadata/metadata.ts";

/** Work that pauses after each slice. */
export type Sliced<T> = Generator<void, T, void>;

/** Why batches cannot be applied. `event` is the name under which the node reports it. */
export interface ReplayError {
  readonly event: string;
  readonly reason: string;
}

/** A batch is the smallest slice. A row is a partition, an epoch or a chunk. */
const rowsPerBatch = 1024;
const rowsPerRecord = 16;

function finish<T>(work: Sliced<T>): T {
  for (;;) {
    const next = work.next();
    if (next.done === true) return next.value;
  }
}

/** Applies log entries, or a part of a snapshot. */
export function applyBatches(
  image: ClusterImage,
  batches: Uint8Array,
  onChange?: Parameters<ClusterImage["apply"]>[2],
): ReplayError | null {
  let missing = -1;
  const rejection = readMetadata(batches, (record, at) => {
    if (image.apply(record, at, onChange) === "gap" && missing < 0) missing = at;
  });
  if (rejection !== null) return { event: "metadata-unreadable", reason: rejection.reason };
  return missing < 0
    ? null
    : { event: "metadata-gap", reason: `the next record has index ${missing}` };
}

/** Applies a snapshot's state, which may be empty, and then `entries`, which may grow meanwhile. */
export function* replay(
  image: ClusterImage,
  state: Uint8Array,
  entries: readonly Uint8Array[],
  sliceBytes: number,
): Sliced<ReplayError | null> {
  let weight = 0;
  function* apply(batches: Uint8Array): Sliced<ReplayError | null> {
    if (weight >= sliceBytes) {
      weight = 0;
      yield;
    }
    const { visitCount } = image;
    const error = applyBatches(image, batches, image.releaseDeleted);
    weight += batches.length + partitionWeight * (image.visitCount - visitCount);
    return error;
  }
  for (const slice of slicesOf(state, sliceBytes)) {
    const error = yield* apply(slice);
    if (error !== null) return { ...error, event: "snapshot-unreadable" };
  }
  if (image.isLoadingSnapshot)
    return { event: "snapshot-truncated", reason: `index ${image.index}` };
  for (const entry of entries) {
    const error = yield* apply(entry);
    if (error !== null) return error;
  }
  return null;
}

/** Returns `header` followed by the image as record batches. The image must not change meanwhile. */
export function* encodeImage(
  image: ClusterImage,
  wall: number,
  sliceBytes: number,
  header: Uint8Array = noBytes,
): Sliced<Uint8Array> {
  const batches = [header];
  let size = header.length;
  let pausedAt = 0;
  let rows = 0;
  const records: MetadataRecord[] = [];
  const flush = (): void => {
    const batch = encodeMetadata(records.splice(0), 0, wall);
    batches.push(batch);
    size += batch.length;
    rows = 0;
  };
  const emit = (record: MetadataRecord): void => {
    records.push(record);
    rows += rowsOf(record);
    if (rows >= rowsPerBatch || record.kind === "snapshot-end") flush();
  };
  for (const _ of snapshotSteps(image, emit)) {
    if (size - pausedAt < sliceBytes) continue;
    pausedAt = size;
    yield;
  }
  const joined = new Uint8Array(size);
  [size, pausedAt] = [0, 0];
  for (const batch of batches) {
    joined.set(batch, size);
    size += batch.length;
    // Copying is much cheaper than encoding.
    if (size - pausedAt < 16 * sliceBytes) continue;
    pausedAt = size;
    yield;
  }
  return joined;
}

function rowsOf(record: MetadataRecord): number {
  if (record.kind === "remote-log") return rowsPerRecord + record.change.chunks.length;
  if (record.kind !== "partition-states") return rowsPerRecord;
  return record.partitions.reduce(
    (sum, { sealed, prefix }) => sum + 1 + sealed.length + (prefix?.chunks.length ?? 0),
    rowsPerRecord,
  );
}

/** Serializes the image in one step, for a process that has nothing else to do. */
export function snapshotBatches(image: ClusterImage, wall: number): Uint8Array {
  return finish(encodeImage(image, wall, Infinity));
}
