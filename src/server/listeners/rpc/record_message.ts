// Converts stored records to Protobuf messages. The record workers load this file too.

import { create, toBinary } from "@bufbuild/protobuf";
import { type Timestamp, timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { StoredRecord } from "../../../wire/records.ts";
import type { PageRecord } from "../../records/page.ts";
import { ConsumeResponseSchema, StoredRecordSchema } from "./pyralog.gen.ts";

export function timeOf(ms: number): Timestamp | undefined {
  return ms < 0 ? undefined : timestampFromMs(ms);
}

export function recordMessage(partition: number, record: StoredRecord) {
  const { key, value, headers, timestamp } = record;
  return create(StoredRecordSchema, {
    partition,
    offset: BigInt(record.offset),
    timestamp: timeOf(timestamp),
    ...(key !== null && { key }),
    ...(value !== null && { value }),
    headers: headers.map((header) => ({
      key: header.key,
      ...(header.value !== null && { value: header.value }),
    })),
  });
}

/** Encodes a ConsumeResponse that has only records. */
export function encodeRecords(page: readonly PageRecord[]): Uint8Array<ArrayBuffer> {
  const records = page.map(([partition, record]) => recordMessage(partition, record));
  return toBinary(ConsumeResponseSchema, create(ConsumeResponseSchema, { records }));
}
