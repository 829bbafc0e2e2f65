// The binary form of the Produce method's messages (proto/pyralog/v1/pyralog.proto). The Protobuf library
// would build several objects for each record, so it gets only the unusual ones.

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { concatBytes } from "../../base/arrays.ts";
import {
  ByteWriter,
  keyColumn,
  numberAt,
  RecordList,
  unset,
  valueColumn,
} from "../../record_codec/record_codec.ts";
import { Problem } from "../gateway/problems.ts";
import type { WriteResults } from "../gateway/writes.ts";
import { messageOf } from "./errors.ts";
import {
  type ProduceRequest,
  ProduceRequestSchema,
  ProblemSchema,
  RecordSchema,
} from "./pyralog.gen.ts";

/** The tag of a field that has a length, and of one that is a varint. */
const sized = (field: number): number => 8 * field + 2;
const varint = (field: number): number => 8 * field;
const options = { readUnknownFields: false };

export interface DecodedProduce {
  /** Without its records. */
  readonly request: ProduceRequest;
  readonly records: RecordList;
  readonly message: Uint8Array;
}

/** Throws if the message is malformed. */
export function decodeProduce(message: Uint8Array): DecodedProduce {
  const reader = new BinaryReader(message);
  const records = new RecordList(message);
  const otherFields: Uint8Array[] = [];
  while (reader.pos < reader.len) {
    const start = reader.pos;
    const [field, wireType] = reader.tag();
    if (field === 3) addRecord(reader, message, records);
    else {
      reader.skip(wireType, field);
      otherFields.push(message.subarray(start, reader.pos));
    }
  }
  const request = fromBinary(ProduceRequestSchema, concatBytes(otherFields), options);
  return { request, records, message };
}

function addRecord(reader: BinaryReader, message: Uint8Array, records: RecordList): void {
  const end = reader.uint32() + reader.pos;
  if (end > reader.len) throw new RangeError("a record is truncated");
  const start = reader.pos;
  for (let field = 1; field <= 2 && reader.pos <= end; field += 1) {
    if (reader.pos === end || message[reader.pos] !== sized(field)) continue;
    reader.pos += 1;
    const size = reader.uint32();
    reader.pos += size;
    records.setField(field === 1 ? keyColumn : valueColumn, message, reader.pos - size, reader.pos);
  }
  if (reader.pos === end) return records.endRecord(unset, unset);
  records.truncate(records.count, records.side.position);
  reader.pos = end;
  const {
    key = null,
    value = null,
    headers,
    timestamp,
  } = fromBinary(RecordSchema, message.subarray(start, end), options);
  const ms = timestamp === undefined ? unset : timestampMs(timestamp);
  if (timestamp !== undefined && !(Number.isSafeInteger(ms) && ms >= 0))
    throw new Problem("validation", "a timestamp is before 1970. Omit it, or send a later one.");
  const pairs = headers.map((header) => ({ key: header.key, value: header.value ?? null }));
  records.add({ key, value, headers: pairs, timestamp: ms });
}

/** Encodes a ProduceResponse. */
export function encodeResults(results: WriteResults, hasTimestamps: boolean): Uint8Array {
  const { partitions, offsets, timestamps, problems } = results;
  const out = new ByteWriter(32 * offsets.length);
  const stored = new ByteWriter(64);
  const writeInteger = (field: number, value: number): void => {
    if (value === 0) return;
    stored.writeByte(varint(field));
    stored.writeUnsigned(value);
  };
  for (const [i, offset] of offsets.entries()) {
    stored.position = 0;
    writeInteger(1, numberAt(partitions, i));
    const problem = problems.get(i);
    if (problem !== undefined) {
      const bytes = toBinary(ProblemSchema, messageOf(problem));
      stored.writeBytes(Uint8Array.of(varint(2), ...new Array<number>(9).fill(0xff), 1, sized(4))); // offset -1
      stored.writeUnsigned(bytes.length);
      stored.writeBytes(bytes);
    } else writeInteger(2, offset);
    if (problem === undefined && hasTimestamps) {
      const ms = numberAt(timestamps, i);
      const seconds = Math.floor(ms / 1000);
      stored.writeByte(sized(3));
      stored.writeByte(0);
      const start = stored.position;
      writeInteger(1, seconds);
      writeInteger(2, (ms - 1000 * seconds) * 1e6);
      stored.bytes[start - 1] = stored.position - start;
    }
    out.writeByte(sized(1));
    out.writeUnsigned(stored.position);
    out.writeBytes(stored.bytes, 0, stored.position);
  }
  if (results.version !== undefined) {
    out.writeByte(sized(2));
    out.writeUnsigned(results.version.length);
    out.writeBytes(Buffer.from(results.version));
  }
  return out.view();
}
