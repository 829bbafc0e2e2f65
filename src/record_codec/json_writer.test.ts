import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { decodeUtf8, JsonWriter, renderRecord } from "./json_writer.ts";
import embedded from "#native" with { type: "file" };
import { library } from "../storage/storage.ts";
import { valueTypeHeaders } from "../text/value_type.ts";
import type { RecordHeader } from "../wire/records.ts";

library(embedded);

function valueOf(text: string): unknown {
  const record = { offset: 0, timestamp: 0, key: null, value: Buffer.from(text), headers: [] };
  const view = renderRecord(0, record, {});
  return (JSON.parse(view) as { readonly value: unknown }).value;
}

test("http: a number is embedded only if a double represents it exactly", () => {
  expect(["5", "1.10", "13.0", "1e3", "-0.0"].map(valueOf)).toEqual([5, 1.1, 13, 1000, -0]);
  for (const text of ["9007199254740993", "0.12345678901234567", "1e400", "1e-400"])
    expect(valueOf(text)).toBe(text);
  expect(valueOf('{"a":1}')).toEqual({ a: 1 });
});

test("http: control characters do not multiply the size of a record", () => {
  const controls = (size: number) => Buffer.alloc(size, 1);
  const render = (fields: object) =>
    renderRecord(
      0,
      { offset: 0, timestamp: 0, key: null, value: null, headers: [], ...fields },
      {},
    );
  const many = (header: object) => ({ headers: Array.from({ length: 1000 }, () => header) });
  for (const fields of [
    { key: controls(100_000) },
    { value: controls(100_000) },
    many({ key: "", value: controls(100) }),
    many({ key: controls(100).toString(), value: null }),
  ])
    expect(render(fields).length).toBeWithin(100_000, 170_000);
  const [packed] = JSON.parse(render(many({ key: "\x01", value: null }))).headers;
  expect(packed).toEqual({ key: "pyralog.more.headers", valueBase64: "AgEB".repeat(1000) });
  for (const text of ["\x01".repeat(256), "\x1b[0mcolored log line\n".repeat(1000)])
    expect(valueOf(text)).toBe(text);
});

test("http: a key is a string unless it is a JSON object or array", () => {
  const keyOf = (text: string): unknown => {
    const record = { offset: 0, timestamp: 0, key: Buffer.from(text), value: null, headers: [] };
    return JSON.parse(renderRecord(0, record, {})).key;
  };
  const strings = ["42", "1.10", "-0", "true", "null", '"a"', "{", "[1,]", ""];
  expect(strings.map(keyOf)).toEqual(strings);
  expect(['{"id":\r\n1}', " [1]"].map(keyOf)).toEqual([{ id: 1 }, [1]]);
});

test("http: text and header names are escaped as by JSON.stringify, whatever came before", async () => {
  const text = fc.oneof(fc.constantFrom("a", "b"), fc.string({ unit: "binary-ascii" }));
  const headers = fc.array(fc.tuple(text, text), { minLength: 1, maxLength: 4 });
  const property = fc.property(headers, (pairs) => {
    const out = new JsonWriter(0);
    out.writeHeaders(pairs.map(([key, value]) => ({ key, value: Buffer.from(`${value}é`) })));
    const expected = pairs.map(([key, value]) => ({ key, value: `${value}é` }));
    expect(decodeUtf8(out.view())).toBe(`,"headers":${JSON.stringify(expected)}`);
  });
  await fc.assert(property, { seed: 1, numRuns: 300 });
});

test("http: a type applies only to the value of its fingerprint, or to any if it has none", () => {
  const read = (text: string, headers: readonly RecordHeader[]): unknown => {
    const record = { offset: 0, timestamp: 0, key: null, value: Buffer.from(text), headers };
    return JSON.parse(renderRecord(0, record, {})).value;
  };
  const typeOf = (text: string) => valueTypeHeaders("string", Buffer.from(text));
  expect(
    typeOf("tea").map(({ key, value }) => `${key}=${decodeUtf8(value ?? Buffer.of())}`),
  ).toEqual(["pyralog.type=string", "pyralog.type.for=vskhck"]);
  const long = "9007199254740993";
  expect([
    read("17", typeOf("17")),
    read("18", typeOf("17")),
    read("18", [...typeOf("17"), ...typeOf("18")]),
    read("18", typeOf("17").slice(0, 1)),
    read("18", [...typeOf("17").slice(1), ...typeOf("17").slice(0, 1)]),
    read(long, valueTypeHeaders("json", Buffer.from("9007199254740995"))),
  ]).toEqual(["17", 18, "18", "18", "18", long]);
});
