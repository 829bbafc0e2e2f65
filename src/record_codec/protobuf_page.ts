// Renders stored records as a ConsumeResponse (proto/pyralog/v1/pyralog.proto).

import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import type { PageRecord } from "./page.ts";
import { jsonHeadersOf } from "./json_writer.ts";

const { Varint, LengthDelimited } = WireType;
/** A google.protobuf.Timestamp ends with the year 9999. */
const timestampMsEnd = Date.UTC(10_000, 0);

function isRepresentable(timestamp: number): boolean {
  return timestamp >= 0 && timestamp < timestampMsEnd;
}

export function encodeProtobufPage(
  page: readonly PageRecord[],
  next: string,
  version?: string,
  isPartial = false,
  isUnordered = false,
): Uint8Array<ArrayBuffer> {
  const writer = new BinaryWriter();
  for (const [partition, { offset, timestamp, key, value, headers, erased }] of page) {
    writer.tag(1, LengthDelimited).fork();
    writer.tag(1, Varint).int32(partition).tag(2, Varint).int64(offset);
    if (isRepresentable(timestamp)) {
      const seconds = Math.floor(timestamp / 1000);
      const nanos = (timestamp % 1000) * 1e6;
      writer.tag(3, LengthDelimited).fork();
      writer.tag(1, Varint).int64(seconds).tag(2, Varint).int32(nanos).join();
    }
    if (key !== null) writer.tag(4, LengthDelimited).bytes(key);
    if (value !== null) writer.tag(5, LengthDelimited).bytes(value);
    for (const header of headers) {
      writer.tag(6, LengthDelimited).fork().tag(1, LengthDelimited).string(header.key);
      if (header.value !== null) writer.tag(2, LengthDelimited).bytes(header.value);
      writer.join();
    }
    if (erased) writer.tag(7, Varint).bool(true);
    writer.join();
  }
  writer.tag(2, LengthDelimited).string(next);
  if (version !== undefined) writer.tag(3, LengthDelimited).string(version);
  if (isPartial) writer.tag(4, Varint).bool(true);
  if (isUnordered) writer.tag(5, Varint).bool(true);
  return writer.finish();
}

/** Omits zero values, and writes 64-bit integers as strings. Source: the ProtoJSON format. */
export function encodeJsonPage(
  page: readonly PageRecord[],
  next: string,
  version?: string,
  isPartial = false,
  isUnordered = false,
): string {
  const records = page.map(([partition, { offset, timestamp, key, value, headers, erased }]) => ({
    partition: partition || undefined,
    offset: offset === 0 ? undefined : String(offset),
    timestamp: isRepresentable(timestamp)
      ? new Date(timestamp).toISOString().replace(".000", "")
      : undefined,
    key: key?.toBase64(),
    value: value?.toBase64(),
    headers:
      headers.length === 0
        ? undefined
        : jsonHeadersOf(headers).map((each) => ({
            key: each.key || undefined,
            value: each.value?.toBase64(),
          })),
    erased,
  }));
  return JSON.stringify({
    records: page.length === 0 ? undefined : records,
    next,
    version,
    partial: isPartial || undefined,
    unordered: isUnordered || undefined,
  });
}
