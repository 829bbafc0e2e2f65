// The keys of a batch, for topics in which a key has one partition (ADR 236).

import { f64At, viewOf } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import {
  Attribute,
  type BatchRejection,
  BatchSummary,
  type KeyDigests,
  type KeyHashKind,
} from "../contracts/log/batch_summary.ts";
import { fixedPartitionSequence, keyedProducerIdMin } from "../base/ids.ts";
import { keyPartitionerConfig, partitionerRemedy } from "../contracts/operations/keys.ts";
import { batchAttributes, batchHeaderBytes, RecordCursor } from "./batch.ts";
import { KeyHash } from "./key_hash.ts";
import { partitionOfKey } from "./murmur2.ts";
import { recordBytesMin, recordErrorsMaxOf } from "./record_validation.ts";

/** Digests are stored and sent to other nodes, so this can never change. */
const hash = new KeyHash(Int32Array.of(0x70797261, 0x6c6f672e, 0x6b657973, 0x2e763031));

/** The digest of a record without a key. */
export const noKeyDigest = -1;

/** An integer in [0, 2^53) that is the same on every node and in every release. */
export function digestOfKey(bytes: Uint8Array, start = 0, end = bytes.length): number {
  hash.compute(bytes, start, end);
  return (hash.b >>> 11) * 2 ** 32 + (hash.a >>> 0);
}

/** Its remainder by a partition count is the key's partition. */
function murmur2Of(bytes: Uint8Array, start: number, end: number): number {
  return partitionOfKey(bytes, 2 ** 31, start, end);
}

export type { KeyDigests };

/**
 * Returns null if a record is malformed. For a compressed batch, pass its decompressed `records`. A
 * control batch has no keys.
 */
export function keyDigestsOf(
  batch: Uint8Array,
  records = batch.subarray(batchHeaderBytes),
  by: KeyHashKind = "digest",
): KeyDigests | null {
  if ((batchAttributes(viewOf(batch), 0) & Attribute.control) !== 0)
    return { digests: new Float64Array(0), offsets: new Float64Array(0) };
  const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
  if (cursor.count < 0 || cursor.count * recordBytesMin > records.length) return null;
  const digests = new Float64Array(cursor.count);
  const offsets = new Float64Array(cursor.count);
  const hashOf = by === "digest" ? digestOfKey : murmur2Of;
  while (cursor.next()) {
    const { index, hasKey, keyStart, keyEnd } = cursor;
    digests[index] = hasKey ? hashOf(records, keyStart, keyEnd) : noKeyDigest;
    offsets[index] = cursor.offset;
  }
  return cursor.isMalformed ? null : { digests, offsets };
}

/** Where a batch is produced to. */
export interface KeyPlacement {
  readonly partition: number;
  readonly partitionCount: number;
}

interface PlacedTopic {
  readonly isKeyed: boolean;
  readonly slots: Int32Array;
  readonly growths: readonly unknown[];
}

/** Returns null if the produced batch whose summary is at `at` may have any keys. */
export function placementOf(
  { isKeyed, slots, growths }: PlacedTopic,
  partition: number,
  summaries: Float64Array,
  at: number,
): KeyPlacement | null {
  if (!isKeyed) return null;
  // A topic that was not always keyed needs a key's erasure marker in every partition.
  if ((f64At(summaries, at + BatchSummary.attributes) & Attribute.erases) !== 0) return null;
  // The leader recognizes or fences a batch for an earlier partition count, and never stores it (ADR 324).
  const isProbe =
    f64At(summaries, at + BatchSummary.producerId) >= keyedProducerIdMin &&
    f64At(summaries, at + BatchSummary.baseSequence) !== fixedPartitionSequence &&
    f64At(summaries, at + BatchSummary.producerEpoch) < growths.length;
  return isProbe ? null : { partition, partitionCount: slots.length };
}

/** Returns null unless a record of this valid batch has a key that belongs in another partition. */
export function validateKeyPlacement(
  placement: KeyPlacement | null,
  batch: Uint8Array,
  decompressed?: Uint8Array,
): BatchRejection | null {
  if (placement === null || placement.partitionCount === 1) return null;
  const { partition, partitionCount } = placement;
  const records = decompressed ?? batch.subarray(batchHeaderBytes);
  const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
  const recordErrors: { batchIndex: number; message: string }[] = [];
  const errorsMax = recordErrorsMaxOf(batch);
  while (recordErrors.length < errorsMax && cursor.next()) {
    if (!cursor.hasKey) continue;
    const home = partitionOfKey(records, partitionCount, cursor.keyStart, cursor.keyEnd);
    if (home === partition) continue;
    // Only the first has the remedy, so that a small request cannot cause a large response.
    const message =
      recordErrors.length === 0
        ? `${describeMisplacedKey(home, partition)}. Do not select a partition, and ${partitionerRemedy}`
        : describeMisplacedKey(home, partition);
    recordErrors.push({ batchIndex: cursor.index, message });
  }
  const message = recordErrors[0]?.message;
  return message === undefined
    ? null
    : { code: ErrorCode.INVALID_RECORD, message, recordErrors, isMisplaced: true };
}

function describeMisplacedKey(home: number, partition: number): string {
  return `the key belongs in partition ${home}, not ${partition}, because the topic has ${keyPartitionerConfig}=murmur2`;
}
