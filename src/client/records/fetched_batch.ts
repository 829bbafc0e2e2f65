// Checks and decodes the batches of a fetch response. A batch stays compressed until its records are
// needed, because a small response can decompress to gigabytes.

import { viewOf } from "../../base/arrays.ts";
import { Attribute } from "../../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchCrc,
  batchHeaderBytes,
  batchMagic,
  batchMagicOf,
  type RecordCursor,
} from "../../wire/batch.ts";
import { crc32c } from "../../wire/crc32c.ts";
import { isErasureBatch } from "../../wire/erasure_markers.ts";
import { readRecords } from "../../wire/records.ts";
import { DecodeRejection } from "../../wire/rejection.ts";
import { CorruptBatchError, decompressSection } from "./compression.ts";
import { keyOf } from "../consumer/offsets.ts";
import type { ConsumedRecord } from "./records.ts";

/** A checked batch that has not been decompressed. */
export interface FetchedBatch {
  readonly topic: string;
  readonly partition: number;
  readonly batch: Uint8Array;
  /** The offsets of the batch that are to be read: [from, to). */
  readonly from: number;
  readonly to: number;
  readonly highWatermark: number;
}

/**
 * Returns the records at the offsets that are to be read, with `key` only those that have it.
 * @throws CorruptBatchError
 */
export function recordsOf(fetched: FetchedBatch, key?: Uint8Array): readonly ConsumedRecord[] {
  const { batch, from, to } = fetched;
  const location = `${keyOf(fetched)} at offset ${batchBaseOffset(viewOf(batch), 0)}`;
  const all = decodeBatch(location, batch, key && ((_, cursor) => cursor.isKey(key)));
  const isInRange = (all[0]?.offset ?? from) >= from && (all.at(-1)?.offset ?? from) < to;
  return isInRange ? all : all.filter(({ offset }) => offset >= from && offset < to);
}

/** Whether the batch's records are erasure markers. */
export function hasMarkers({ batch }: FetchedBatch): boolean {
  return isErasureBatch(viewOf(batch), 0);
}

/** `location` names the batch in errors. @throws CorruptBatchError */
export function checkBatch(location: string, batch: Uint8Array): void {
  const view = viewOf(batch);
  if (batchMagicOf(view, 0) !== batchMagic)
    throw new CorruptBatchError(
      `${location}: message formats older than Kafka 0.11 are not supported`,
    );
  if (batchCrc(view, 0) !== crc32c(batch, 21, batch.length))
    throw new CorruptBatchError(`${location}: the batch failed its CRC check`);
}

/** Returns the records of a checked batch. @throws CorruptBatchError */
export function decodeBatch(
  location: string,
  batch: Uint8Array,
  isWanted?: (offset: number, cursor: RecordCursor) => boolean,
): readonly ConsumedRecord[] {
  const codec = batchAttributes(viewOf(batch), 0) & Attribute.codecMask;
  const records = readRecords(
    batch,
    decompressAt(location, batch.subarray(batchHeaderBytes), codec),
    isWanted,
  );
  if (records instanceof DecodeRejection)
    throw new CorruptBatchError(`${location}: a record is malformed`);
  return records;
}

function decompressAt(location: string, section: Uint8Array, codec: number): Uint8Array {
  try {
    return decompressSection(section, codec);
  } catch (error) {
    const message = error instanceof Error ? error.message : String(error);
    throw new CorruptBatchError(`${location}: the records cannot be decompressed: ${message}`);
  }
}
