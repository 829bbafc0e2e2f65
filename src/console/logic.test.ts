import { expect, test } from "bun:test";
import { inWordsOfConsole } from "./api/wording.ts";
import { trafficBetween } from "./cluster/traffic.ts";
import { rangesOf } from "./placement/ranges.ts";
import { parseRecord, toCsv } from "./records/record.ts";
import { merge } from "./records/scan.ts";
import { rankMatches } from "./ui/format.ts";
import { indentJson } from "./ui/json_text.ts";
import { sortRows } from "./ui/sort_rows.ts";

function record(value: string, partition = 0, offset = 0, timeMs = 0) {
  const timestamp = new Date(timeMs).toISOString();
  const rest = JSON.stringify({
    partition,
    offset,
    timestamp,
    key: "k",
    headers: [{ key: "h", value: "x" }],
  });
  return parseRecord(`{"value":${value},${rest.slice(1)}`);
}

test("console: JSON keeps its digits, key order and duplicate keys", () => {
  const { text } = record('{"2":9223372036854775807,"1":"a\\",{","1":[],"__proto__":1.10}').value;
  expect(indentJson(text)).toBe(
    '{\n  "2": 9223372036854775807,\n  "1": "a\\",{",\n  "1": [],\n  "__proto__": 1.10\n}',
  );
});

test("console: a big-endian integer is binary although it is valid UTF-8", () => {
  expect(record('"\\u0000\\u0000\\u0000*"').value).toMatchObject({
    kind: "binary",
    text: "AAAAKg==",
  });
});

test("console: merging keeps offset order when timestamps go backward, and drops repeats", () => {
  const records = [
    record("1", 0, 0, 50),
    record("2", 0, 1, 10),
    record("3", 1, 0, 30),
    record("2", 0, 1, 10),
  ];
  expect(merge(records, 1).map(({ value }) => value.text)).toEqual(["3", "1", "2"]);
  expect(merge(records, -1).map(({ value }) => value.text)).toEqual(["2", "1", "3"]);
});

test("console: a message keeps its names, and names no route or header", () => {
  for (const [detail, expected] of [
    [
      'topic "a" does not exist. GET /v1/topics lists the topics; POST /v1/topics creates one.',
      'Topic "a" does not exist.',
    ],
    [
      "invalid user name or password. Send valid Basic credentials in the Authorization header.",
      "Invalid user name or password.",
    ],
    [
      '"replicationFactor" in the body is invalid. Use 1 or more.',
      "The replication factor is invalid. Use 1 or more.",
    ],
    ["orders/3 is offline", "orders/3 is offline"],
    ["min.insync.replicas is 2", "min.insync.replicas is 2"],
  ] as const)
    expect(inWordsOfConsole(detail)).toBe(expected);
});

test("console: the palette puts the exact name first", () => {
  const names = ["eu.orders.0", "orders-old", "clicks", "orders"];
  expect(rankMatches(names, String, "orders")).toEqual(["orders", "orders-old", "eu.orders.0"]);
});

test("console: CSV starts with a byte order mark, and marks binary data", () => {
  const headers = [{ key: "trace", valueBase64: "/w==" }];
  const line = {
    partition: 0,
    offset: 1,
    timestamp: null,
    key: "ключ",
    valueBase64: "/w==",
    headers,
  };
  expect(toCsv([parseRecord(JSON.stringify(line))]).split("\r\n")).toEqual([
    "\ufeffpartition,offset,timestamp,key,value,headers,keyEncoding,valueEncoding",
    '0,1,,"ключ","/w==","trace (base64)=/w==",text,base64',
    "",
  ]);
});

test("console: CSV escapes quotes and formulas", () => {
  expect(toCsv([record('"=A(\\"1\\")"'), record("-5")])).toMatch(/"'=A\(""1""\)".*\r\n.*"-5"/);
});

test("console: the placement map covers an epoch without gaps", () => {
  const epoch = {
    blockOffsets: 10,
    copysets: [
      [1, 2],
      [1, 3],
      [1, 4],
    ],
  };
  expect(rangesOf(epoch, 5, 35, 2)).toEqual([
    { start: 5, end: 20, nodes: [1, 2, 3], copyset: null },
    { start: 20, end: 30, nodes: [1, 4], copyset: 2 },
    { start: 30, end: 35, nodes: [1, 2], copyset: 0 },
  ]);
  expect(rangesOf(epoch, 10, 10, 2)).toEqual([{ start: 10, end: 10, nodes: [1, 3], copyset: 1 }]);
  expect(rangesOf(epoch, 0, 2 ** 50, 8)).toHaveLength(9);
});

test("console: names sort by their numbers, and unknown values come last in both directions", () => {
  expect(sortRows(["app-10", "app-9"], (name) => name, 1)).toEqual(["app-9", "app-10"]);
  expect(sortRows([null, 10, 9], (lag) => lag, 1)).toEqual([9, 10, null]);
  expect(sortRows([null, 9, 10], (lag) => lag, -1)).toEqual([10, 9, null]);
});

test("console: rates ignore a node that restarted", () => {
  const counters = (node: number, n: number) => ({
    node,
    producedRecords: n,
    producedBytes: 10 * n,
    fetchedBytes: 0,
    produceCount: n,
    produceLatency: [
      { ms: 2, count: 0 },
      { ms: 4, count: n },
    ],
  });
  const before = { timeMs: 0, value: [counters(1, 100), counters(2, 900)] };
  const after = { timeMs: 2000, value: [counters(1, 300), counters(2, 5)] };
  expect(trafficBetween(before, after)).toMatchObject({ records: 100, bytesIn: 1000, p50: 3 });
  expect(trafficBetween(after, after).p99).toBeNull();
});
