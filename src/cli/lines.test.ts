import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Bytes } from "../client/client.ts";
import { RecordList, unset } from "../record_codec/record_codec.ts";
import { lineBytesMaxOf } from "../text/export_line.ts";
import { CommandError } from "./command_error.ts";
import { addLine, formatLine, loadParser, type Location, splitLines } from "./lines.ts";
import { table } from "./table.ts";
import { escapeControls } from "./terminal.ts";

loadParser();

const bytes = fc.option(fc.uint8Array({ maxLength: 20 }), { nil: null });
const asBytes = (value: Bytes): Uint8Array | null =>
  typeof value === "string" ? new TextEncoder().encode(value) : value && Uint8Array.from(value);

const encoded = (text: string): Uint8Array => new TextEncoder().encode(text);

function parseLine(line: Uint8Array, location: Location) {
  const list = new RecordList(line);
  addLine(line, location, list);
  const { key, value, headers, timestamp } = list.recordAt(0);
  return {
    key,
    value,
    timestamp,
    headers: headers.map((each) => [each.key, each.value] as const),
    partition: list.partitions[0],
    partitionCount: list.sourceCounts[0] ?? null,
  };
}

async function* chunksOf(text: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < text.length; at += size) yield text.subarray(at, at + size);
}

describe("cli: lines", () => {
  test("cli: any record survives a round trip through NDJSON", async () => {
    await fc.assert(
      fc.property(
        bytes,
        bytes,
        fc.array(fc.tuple(fc.string(), bytes), { maxLength: 3 }),
        fc.integer({ min: -1, max: 2 ** 53 - 1 }),
        (key, value, headers, timestamp) => {
          const pairs = headers.map(([name, content]) => ({ key: name, value: content }));
          const line = formatLine("t", 3, { offset: 7, timestamp, key, value, headers: pairs });
          expect(line).not.toContain("\n");
          const back = parseLine(encoded(line), { name: "here", line: 1 });
          expect(back.partition).toBe(3);
          expect(back.timestamp).toBe(timestamp);
          expect(asBytes(back.key)).toEqual(key);
          expect(asBytes(back.value)).toEqual(value);
          expect(back.headers.map(([name, content]) => [name, asBytes(content)])).toEqual(headers);
        },
      ),
    );
  });

  test("cli: the line of a record stays within the limit of an upload, whatever its bytes", () => {
    const size = 1024 * 1024;
    for (const pattern of ["\0", '"', "a\0\0\0", "€\0", "\xff"]) {
      const value = new Uint8Array(Buffer.alloc(size, pattern));
      const record = { offset: 0, timestamp: 0, key: null, value, headers: [] };
      const line = encoded(formatLine("t", 0, record));
      expect(line.length).toBeLessThanOrEqual(lineBytesMaxOf(size));
      expect(parseLine(line, { name: "", line: 1 }).value).toEqual(value);
    }
  });

  test("cli: line splitting preserves bytes for every chunk size", async () => {
    const text = Buffer.from("\xef\xbb\xbfeins\r\nzwölf\n\n\xff\xfe\x01\nlast ü", "latin1");
    const lines = ["\xef\xbb\xbfeins\r", "zwölf", "", "\xff\xfe\x01", "last ü"];
    for (let size = 1; size <= text.length; size += 1) {
      const found = [];
      for await (const lines of splitLines(chunksOf(text, size)))
        for (const line of lines) found.push(Buffer.from(line));
      expect(found).toEqual(lines.map((each) => Buffer.from(each, "latin1")));
    }
  });

  test("cli: reading a long input yields to the event loop", async () => {
    const text = encoded("line\n".repeat(200_000));
    let turns = 0;
    let lines = 0;
    let over = false;
    const turn = (): void => {
      turns += 1;
      if (!over) setImmediate(turn);
    };
    setImmediate(turn);
    for await (const each of splitLines(chunksOf(text, text.length))) lines += each.length;
    over = true;
    expect(lines).toBe(200_000);
    expect(turns).toBeGreaterThanOrEqual(10);
  });

  test("cli: a line from the HTTP API parses to the record that the API would store", () => {
    const read = (line: string) => {
      const { key, value, ...rest } = parseLine(encoded(line), { name: "here", line: 1 });
      const text = (bytes: Bytes) => (bytes === null ? null : Buffer.from(bytes).toString());
      return { key: text(key), value: text(value), ...rest };
    };
    const value = '{"id": 12345678901234567890, "x":1.0,"value":[{"key":"\\u00fc"}]}';
    const line = `{"partition":1,"offset":7,"timestamp":"2026-01-02T03:04:05.678Z","key":1.50,"value":${value},"headers":[{"key":"trace","value":"1"},{"key":"raw","valueBase64":"/w=="}]}`;
    expect(read(line)).toEqual({
      key: "1.50",
      value,
      headers: [
        ["trace", Uint8Array.of(0x31)],
        ["raw", Uint8Array.of(0xff)],
      ],
      partition: 1,
      partitionCount: null,
      timestamp: Date.UTC(2026, 0, 2, 3, 4, 5, 678),
    });
    expect(read('{"key":null,"value":false,"timestamp":null}')).toMatchObject({
      key: null,
      value: "false",
      timestamp: unset,
    });
  });

  const wrong = [
    ["[1]", "the record is invalid. Expected object"],
    ["{", "malformed JSON"],
    ['{"key":"alice"}', "the record needs exactly one of value and valueBase64"],
    ['{"value":"\\ud800"}', '"value" in the record has a lone surrogate'],
    ['{"value":"a","timestamp":"yesterday"}', '"timestamp" in the record is not a timestamp'],
    [
      '{"value":"a","headers":[{"key":"k","value":1}]}',
      '"headers.0.value" in the record is invalid',
    ],
    ['{"valueBase64":"*"}', '"valueBase64" in the record is invalid'],
    ['{"value":"a","extra":1}', 'unknown field "extra"'],
    ['{"value":"a","partition":-7}', '"partition" in the record is invalid'],
    ['{"value":"a","headers":{}}', '"headers" in the record is invalid'],
    [
      '{"value":"a","headers":[{"value":"v"}]}',
      '"headers.0.key" in the record needs exactly one key',
    ],
  ] as const;
  for (const [line, message] of wrong) {
    test(`cli: an invalid line is rejected with its file and line number (${line})`, () => {
      let error: unknown;
      try {
        parseLine(encoded(line), { name: "file", line: 9 });
      } catch (caught) {
        error = caught;
      }
      expect(error).toBeInstanceOf(CommandError);
      expect(String(error)).toContain(`file:9: ${message}`);
    });
  }
});

test("cli: control characters in records are escaped on a terminal", () => {
  const title = "a\tb \u001b]0;title\u0007\u001b[2J\u009b31m é";
  expect(escapeControls(title, true)).toBe("a\tb \\x1b]0;title\\x07\\x1b[2J\\x9b31m é");
  expect(escapeControls(title, false)).toBe(title);
});

test("cli: table columns account for wide characters", () => {
  const rows = [
    ["日本", "7"],
    ["a", "1000"],
  ];
  expect(table(["NAME", "COUNT"], rows, ["left", "right"])).toBe(
    ["NAME  COUNT", "日本      7", "a      1000"].join("\n"),
  );
});
