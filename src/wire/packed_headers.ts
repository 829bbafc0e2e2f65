// Decoding creates an object for each header, and a header can be as small as two bytes. A record with
// too many is therefore rewritten before it is decoded: the first ones stay, and the rest become the
// value of one more header, in the encoding that they had in the record.

import { jsonHeadersMax } from "../limits/limits.ts";
import { Codec } from "../contracts/log/batch_summary.ts";
import { type Checksum, type RecordCursor, replaceRecords } from "./batch.ts";
import type { RecordHeader } from "./records.ts";
import { Varints } from "./varints.ts";

export const packedHeaderKey = "pyralog.more.headers";
const encoder = new TextEncoder();
const packedKey = encoder.encode(packedHeaderKey);
/** The zigzag encoding of -1. */
const nullLength = Uint8Array.of(1);

/**
 * Returns an uncompressed batch of the record at the cursor, with `jsonHeadersMax` headers. The record
 * must have more than that. `records` is the uncompressed records section of `batch`.
 */
export function packHeaders(
  batch: Uint8Array,
  records: Uint8Array,
  { bodyStart, payloadStart, end }: RecordCursor,
  checksum: Checksum,
): Uint8Array {
  const fields = new Varints();
  fields.reset(records);
  fields.position = payloadStart;
  const skipFields = (count: number): number => {
    for (let i = 0; i < count; i += 1) {
      const size = fields.int32(end);
      fields.position += Math.max(0, size);
    }
    return fields.position;
  };
  const beforeHeaders = records.subarray(bodyStart, skipFields(2));
  fields.int32(end);
  const kept = records.subarray(fields.position, skipFields(2 * (jsonHeadersMax - 1)));
  const rest = records.subarray(fields.position, end);
  const header = [varint(packedKey.length), packedKey, varint(rest.length), rest];
  const body = [beforeHeaders, varint(jsonHeadersMax), kept, ...header];
  const size = body.reduce((sum, part) => sum + part.length, 0);
  return replaceRecords(batch, [varint(size), ...body], Codec.none, { count: 1, checksum });
}

/** The parts of a packed value with these headers. */
export function encodeHeaders(headers: readonly RecordHeader[]): Uint8Array[] {
  return headers
    .flatMap(({ key, value }) => [encoder.encode(key), value])
    .flatMap((field) => (field === null ? [nullLength] : [varint(field.length), field]));
}

/** The zigzag encoding of a length below 2^30. */
function varint(length: number): Uint8Array {
  const bytes = [];
  let rest = 2 * length;
  for (; rest >= 0x80; rest >>>= 7) bytes.push((rest & 0x7f) | 0x80);
  return Uint8Array.of(...bytes, rest);
}
