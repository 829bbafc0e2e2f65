import { expect, test } from "bun:test";
import { jsonDepthMax, jsonRecordsMax } from "../../limits/limits.ts";
import { Problem } from "../gateway/problems.ts";
import { parseJsonRecords } from "./record_json.ts";
import { RecordReader } from "./record_reader.ts";

/** The stored values, or the problem. Latin-1 lets a text have invalid UTF-8. */
function outcomeOf(text: string): string {
  try {
    const records = parseJsonRecords(Buffer.from(text, "latin1"), 1);
    return records.map(({ value }) => value && Buffer.from(value).toString()).join();
  } catch (error) {
    if (error instanceof Problem) return error.slug;
    throw error;
  }
}

const listOf = (...records: string[]) => `{"records":[${records.join()}]}`;
const nested = (depth: number) => "[".repeat(depth) + "]".repeat(depth);

test("http: the usual forms of a body need no second pass", () => {
  const record = ' { "key" : "k", "value" : { "a" : [1] } , "partition": 2 } ';
  const readerOf = (text: string) =>
    new RecordReader(["key", "value", "partition"], Buffer.from(text));
  const expected = {
    key: Buffer.from('"k"'),
    value: Buffer.from('{ "a" : [1] }'),
    fields: { partition: 2 },
  };
  expect(readerOf(record).readOne()).toEqual(expected);
  expect(readerOf(listOf(record, record)).readList()).toEqual([expected, expected]);
});

test.each([
  ['{"value":1,"value":2}', "2"],
  ['{"value":1,"v\\u0061lue":2}', "2"],
  ['{"value":"a\\n"}', "a\n"],
  ['{"value":"\\ud800"}', "validation"],
  ['{"value":"\xff"}', "malformed-json"],
  ['{"value":01}', "malformed-json"],
  ['{"value":1,}', "malformed-json"],
  ['{"value":1}x', "malformed-json"],
  ['{"value":1,"__proto__":{}}', "validation"],
  ['{"records":[{"value":1}],"records":[{"value":2}]}', "2"],
  [listOf(), "validation"],
  [listOf('{"key":1}', '{"value":}'), "malformed-json"],
])("http: the body %s has the outcome %j", (text, expected) => {
  expect(outcomeOf(text)).toBe(expected);
});

test("http: the limits on depth and on records count the whole body", () => {
  const single = (depth: number) => `{"value":${nested(depth)}}`;
  expect(outcomeOf(single(jsonDepthMax - 1))).toBe(nested(jsonDepthMax - 1));
  expect(outcomeOf(single(jsonDepthMax))).toBe("validation");
  expect(outcomeOf(listOf(single(jsonDepthMax - 3)))).toBe(nested(jsonDepthMax - 3));
  expect(outcomeOf(listOf(single(jsonDepthMax - 2)))).toBe("validation");
  const many = (count: number) => listOf(new Array(count).fill('{"value":1}').join());
  expect(outcomeOf(many(jsonRecordsMax))).toHaveLength(2 * jsonRecordsMax - 1);
  expect(outcomeOf(many(jsonRecordsMax + 1))).toBe("body-too-large");
});
