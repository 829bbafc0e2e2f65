import { expect, test } from "bun:test";
import embedded from "#native" with { type: "file" };
import * as fc from "fast-check";
import { library, nativeCrc32c } from "../storage/storage.ts";
import { type ValueType, valueTypeHeaders } from "../text/value_type.ts";
import { batchHeaderBytes } from "../wire/batch.ts";
import { partitionOfKey } from "../wire/murmur2.ts";
import { buildBatch, type NewRecord } from "../wire/records.ts";
import { ByteWriter } from "./byte_writer.ts";
import { parseJsonBody, parseJsonRecord, RecordError } from "./json_parser.ts";
import { RecordList, writeBatch } from "./record_list.ts";

library(embedded);

const unit = fc.oneof(
  fc.constantFrom(...Array.from('ab "\\\\/\n\t\b\0üü€😀')),
  fc.string({ unit: "binary", minLength: 1, maxLength: 1 }),
  fc.constant("plain text of over sixteen bytes"),
);
const text = fc.string({ unit, maxLength: 40, size: "max" });
const asUnicodeEscape = (char: string) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;

/** A string, and one of the ways to write it. */
const string = fc
  .tuple(fc.oneof(text, fc.stringMatching(/^\w*$/)), fc.boolean())
  .map(([each, isAscii]) => {
    const json = JSON.stringify(each);
    return {
      json: isAscii ? json.replace(/[^ -~]/g, asUnicodeEscape) : json,
      bytes: Buffer.from(each),
    };
  });

interface Part {
  readonly suffix: string;
  readonly json: string;
  readonly bytes: Uint8Array | null;
  readonly type?: ValueType;
}
const verbatim = (json: string): Part => ({ suffix: "", json, bytes: Buffer.from(json) });
const part = fc.oneof<fc.Arbitrary<Part>[]>(
  string.map((each) => ({ ...each, suffix: "", type: "string" })),
  fc
    .array(fc.jsonValue({ maxDepth: 2 }))
    .map((each) => verbatim(JSON.stringify(each, null, 1).replaceAll("\n", " "))),
  fc.constantFrom("1.10", "-0", "1e3", "true", '{"a":"\\n"}').map(verbatim),
  fc.constantFrom("9007199254740993", "1e400").map((each) => ({ ...verbatim(each), type: "json" })),
  fc
    .uint8Array({ maxLength: 90 })
    .map((bytes) => ({ suffix: "Base64", json: `"${bytes.toBase64()}"`, bytes })),
  fc.constant({ suffix: "", json: "null", bytes: null }),
);

const record = fc
  .record({
    key: part,
    value: part,
    headers: fc.array(fc.tuple(string, string), { maxLength: 2 }),
    timestamp: fc.oneof(fc.nat(100), fc.integer({ min: 0, max: 8.64e15 })),
  })
  .map(({ key, value, headers, timestamp }) => {
    const list = headers.map(([name, each]) => `{"key":${name.json},"value":${each.json}}`);
    const fields = [
      `"key${key.suffix}": ${key.json}`,
      `"value${value.suffix}":${value.json}`,
      `"timestamp":${timestamp}`,
      ...(list.length > 0 ? [`"headers":[${list.join()}]`] : []),
    ];
    const own = headers.map(([name, each]) => ({ key: name.bytes.toString(), value: each.bytes }));
    const all =
      value.type === undefined
        ? own
        : [...own, ...valueTypeHeaders(value.type, value.bytes ?? Buffer.of())];
    const stored: NewRecord = { key: key.bytes, value: value.bytes, headers: all, timestamp };
    return { json: `{${fields.join()}}`, stored };
  });

/** The buffer has exactly the size that the list predicts. */
function batchOf(...lists: RecordList[]): Uint8Array {
  const selections = lists.map((records) => ({ records, indexes: [...records.partitions.keys()] }));
  const base = lists[0]?.timestamps[0] ?? 0;
  let size = batchHeaderBytes;
  let count = 0;
  for (const { records, indexes } of selections)
    for (const index of indexes) size += records.sizeInBatch(index, base, count++);
  const out = new ByteWriter(size);
  writeBatch(out, selections, {}, nativeCrc32c);
  expect(out.position).toBe(size);
  return out.bytes;
}

test("codec: a list, lines and objects give the batch that a Kafka producer would build", async () => {
  const property = fc.property(fc.array(record, { minLength: 1 }), fc.boolean(), (all, hasNext) => {
    // With a further field, the parser starts over after the last record.
    const tail = hasNext ? ',"next":"0:1"' : "";
    const body = Buffer.from(`{"records":[${all.map(({ json }) => json).join()}]${tail}}`);
    const list = new RecordList(body);
    const lines = new RecordList();
    const objects = new RecordList();
    parseJsonBody(body, list);
    const invalid = Buffer.from('{"key":"\\n","value":"v","partition":-1}');
    for (const { json, stored } of all) {
      expect(() => parseJsonRecord(invalid, lines)).toThrow(RecordError);
      parseJsonRecord(Buffer.from(json), lines);
      objects.add(stored);
    }
    const stored = all.map((each) => each.stored);
    const expected = buildBatch([...stored, ...stored, ...stored]);
    expect(batchOf(list, lines, objects).toHex()).toBe(expected.toHex());
    expect(buildBatch(stored.map((_, i) => list.recordAt(i)))).toEqual(buildBatch(stored));
    for (const [i, { key }] of stored.entries())
      expect(list.partitionOfKey(i, 1000, -1)).toBe(key === null ? -1 : partitionOfKey(key, 1000));
  });
  await fc.assert(property, { seed: 1, numRuns: 150 });
});

test("codec: the records of a long list stay in the body until they are in their batch", () => {
  const stored = Array.from({ length: 9000 }, (_, i) => ({
    key: Buffer.from(`k${i}`),
    value: Buffer.from(`[${i}]`),
    timestamp: 9000 - i,
  }));
  const records = stored.map(
    ({ timestamp }, i) => `{"key":"k${i}","value":[${i}],"timestamp":${timestamp}}`,
  );
  const body = Buffer.from(`{"records":[${records.join()}]}`);
  const list = new RecordList(body);
  parseJsonBody(body, list);
  expect(list.side.bytes.length).toBe(0);
  expect(batchOf(list).toHex()).toBe(buildBatch(stored).toHex());
});
