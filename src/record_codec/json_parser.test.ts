import { expect, test } from "bun:test";
import { jsonDepthMax, jsonRecordsMax } from "../limits/limits.ts";
import { parseJsonBody, RecordError } from "./json_parser.ts";
import { RecordList } from "./record_list.ts";
import embedded from "#native" with { type: "file" };
import { library } from "../storage/storage.ts";

library(embedded);

/** The stored values, or the problem. Latin-1 lets a text have invalid UTF-8. */
function outcomeOf(text: string): string {
  try {
    const body = Buffer.from(text, "latin1");
    const list = new RecordList(body);
    parseJsonBody(body, list);
    const values = list.partitions.map((_, i) => list.recordAt(i).value);
    return values.map((value) => value && Buffer.from(value).toString()).join();
  } catch (error) {
    if (error instanceof RecordError) return error.kind;
    throw error;
  }
}

const listOf = (...records: string[]) => `{"records":[${records.join()}]}`;
const nested = (depth: number) => "[".repeat(depth) + "]".repeat(depth);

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
  ['{"records":[{"key":1}],"records":[{"value":2}]}', "2"],
  ['{"records":[{"value":1}],"next":"0:1@abcdef","atEnd":true,"key":null}', "1"],
  ['{"value":"\\ud83d\\ude00\\u00fc\\u20ac\\/"}', "😀ü€/"],
  ['{"valueBase64":"YW\\/v"}', "ao\ufffd"],
  ['{"valueBase64":"YQ"}', "a"],
  ['{"valueBase64":"Y=Q"}', "validation"],
  ['{"key":"alice"}', "validation"],
  [listOf(), "validation"],
  [listOf('{"key":1}', '{"value":}'), "malformed-json"],
])("codec: the body %s has the outcome %j", (text, expected) => {
  expect(outcomeOf(text)).toBe(expected);
});

test("codec: the limits on depth and on records count the whole body", () => {
  const single = (depth: number) => `{"value":${nested(depth)}}`;
  expect(outcomeOf(single(jsonDepthMax - 1))).toBe(nested(jsonDepthMax - 1));
  expect(outcomeOf(single(jsonDepthMax))).toBe("validation");
  expect(outcomeOf(listOf(single(jsonDepthMax - 3)))).toBe(nested(jsonDepthMax - 3));
  expect(outcomeOf(listOf(single(jsonDepthMax - 2)))).toBe("validation");
  const many = (count: number) => listOf(new Array(count).fill('{"value":1}').join());
  expect(outcomeOf(many(jsonRecordsMax))).toHaveLength(2 * jsonRecordsMax - 1);
  expect(outcomeOf(many(jsonRecordsMax + 1))).toBe("body-too-large");
});
