// Stores metadata records in record batches. A record's offset is its index in the metadata log.
// proto/records/metadata.ts defines the values.

import { type MetadataRecord, metadataTables } from "../../proto/records/metadata.ts";
import { viewOf } from "../base/arrays.ts";
import { batchBytes, batchHeaderBytes } from "./batch.ts";
import { buildBatch, type NewRecord, readValues } from "./records.ts";
import { type DecodeRejection, isRejected } from "./rejection.ts";
import { UnionCodec } from "./union_codec.ts";

const values = new UnionCodec<MetadataRecord>(metadataTables);

/** Encodes one batch. `base` is the log index of the first record, or 0 in a snapshot. */
export function encodeMetadata(
  records: readonly MetadataRecord[],
  base: number,
  timestamp: number,
): Uint8Array<ArrayBuffer> {
  const list: NewRecord[] = [];
  for (const record of records) list.push({ key: null, value: values.encode(record), timestamp });
  return buildBatch(list, { baseOffset: base, leaderEpoch: 0 });
}

/**
 * Calls `onRecord` for each record in order. Stops with a rejection at the first record that is
 * corrupt or has an unsupported version.
 */
export function readMetadata(
  batches: Uint8Array,
  onRecord: (record: MetadataRecord, index: number) => void,
): DecodeRejection | null {
  return readValues(batches, (value, index) => {
    const record = values.decode(value);
    if (isRejected(record)) return record;
    onRecord(record, index);
    return null;
  });
}

/** Splits batches into runs that each just reach `sliceBytes`. The last one has any malformed rest. */
export function* slicesOf(batches: Uint8Array, sliceBytes: number): Generator<Uint8Array> {
  const view = viewOf(batches);
  let start = 0;
  for (let end = 0; end + batchHeaderBytes <= batches.length;) {
    if (end - start >= sliceBytes) {
      yield batches.subarray(start, end);
      start = end;
    }
    if (batchBytes(view, end) < batchHeaderBytes) break;
    end += batchBytes(view, end);
  }
  yield batches.subarray(start);
}

/** Returns all records, or none if one of them cannot be decoded. */
export function decodeMetadata(batches: Uint8Array): MetadataRecord[] {
  const records: MetadataRecord[] = [];
  return readMetadata(batches, (record) => records.push(record)) === null ? records : [];
}
