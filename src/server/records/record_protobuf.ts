// Renders stored records as the `records` of a ConsumeResponse (proto/pyralog/v1/pyralog.proto).

import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import type { PageRecord } from "../gateway/page.ts";

const { Varint, LengthDelimited } = WireType;

export function encodeProtobufPage(page: readonly PageRecord[]): Uint8Array<ArrayBuffer> {
  const writer = new BinaryWriter();
  for (const [partition, { offset, timestamp, key, value, headers }] of page) {
    writer.tag(1, LengthDelimited).fork();
    writer.tag(1, Varint).int32(partition).tag(2, Varint).int64(offset);
    if (timestamp >= 0) {
      const [seconds, nanos] = [Math.floor(timestamp / 1000), (timestamp % 1000) * 1e6];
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
    writer.join();
  }
  return writer.finish();
}
