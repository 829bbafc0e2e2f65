// The Kafka protocol has no field for trace context, so instrumented producers put it in a record
// header. Only the first record of a request is examined, and only if it is not compressed.

import type { ProduceRequest } from "../../../../proto/kafka/00_produce.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import { batchCodec, batchHeaderBytes, RecordCursor } from "../../../wire/batch.ts";
import { Varints } from "../../../wire/varints.ts";
import { traceparentLength } from "./trace_frame.ts";

const headerName = "traceparent";
const headersMax = 32;
const decoder = new TextDecoder();

/** The batch has not been validated yet. Returns null if it is malformed or has no such header. */
export function traceparentOf({ topics }: ProduceRequest): string | null {
  const batch = topics[0]?.partitions[0]?.records;
  if (!batch || batch.byteLength <= batchHeaderBytes || batchCodec(batch) !== Codec.none)
    return null;
  const records = batch.subarray(batchHeaderBytes);
  const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
  if (!cursor.next() || cursor.headerCount === 0) return null;
  const fields = new Varints();
  fields.reset(records);
  fields.position = cursor.payloadStart;
  /** Reads the next field, and decodes it only if it has the expected length. */
  const read = (expected: number): string | null => {
    const length = Math.max(0, fields.int32(cursor.end));
    fields.position += length;
    return length === expected
      ? decoder.decode(records.subarray(fields.position - length, fields.position))
      : null;
  };
  read(-1); // The key.
  read(-1); // The value.
  for (let left = Math.min(headersMax, fields.int32(cursor.end)); left > 0; left -= 1) {
    const name = read(headerName.length);
    const value = read(traceparentLength);
    if (name === headerName) return value;
  }
  return null;
}
