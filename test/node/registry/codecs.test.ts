// Seeded properties of the conversions between JSON and records with a schema.

import { expect, test } from "bun:test";
import avsc from "avsc";
import * as fc from "fast-check";
import { TextFinder } from "../../../src/api/records/text_finder.ts";
import type { Source } from "../../../src/registry/contract.ts";
import { parseJson, parseVerbatim } from "../../../src/registry/formats/json.ts";
import { canDecodingAdd, decoderOf, tasks } from "../../../src/registry/formats/tasks.ts";
import { encode, record, source } from "./sources.ts";

const text = fc.oneof(
  fc.string(),
  fc.string({ unit: fc.constantFrom("a", "Ü", "😀", '"', "\\", "/", " ", "\\u0062") }),
);
const bytes = fc.uint8Array({ maxLength: 9 }).map((each) => Buffer.from(each));
const double = fc.double({ noNaN: true, noDefaultInfinity: true }).map((each) => each + 0);
const mapOf = <T>(value: fc.Arbitrary<T>) =>
  fc.dictionary(fc.stringMatching(/^k\w{0,5}$/), value, { maxKeys: 2 });

const item = { ...record("Item", { sku: "string", count: "int" }), namespace: "shop.v1" };
const avroOrder = record("Order", {
  id: "long",
  total: "double",
  isPaid: "boolean",
  note: ["null", "string", item],
  state: { type: "enum", name: "State", symbols: ["OPEN", "SHIPPED"] },
  items: { type: "array", items: "shop.v1.Item" },
  labels: { type: "map", values: "bytes" },
});
const items = fc.record({ sku: text, count: fc.integer() });
const avroValues = fc.record({
  id: fc.integer({ min: 1 - 2 ** 52, max: 2 ** 52 - 1 }),
  total: double,
  isPaid: fc.boolean(),
  note: fc.oneof(
    fc.constant(null),
    text.map((string) => ({ string })),
    items.map((each) => ({ "shop.v1.Item": each })),
  ),
  state: fc.constantFrom("OPEN", "SHIPPED"),
  items: fc.array(items, { maxLength: 3 }),
  labels: mapOf(bytes.map((each) => each.toString("latin1"))),
});

test("registry: Avro has the bytes of avsc, with wrapped and with bare unions", async () => {
  const schema = source("AVRO", avroOrder);
  const type = avsc.Type.forSchema(JSON.parse(schema.text), { wrapUnions: true });
  const property = fc.property(avroValues, (value) => {
    const json = JSON.stringify(value);
    const bare = JSON.stringify({ ...value, note: value.note && Object.values(value.note)[0] });
    const expected = type.toBuffer(type.fromString(json));
    const { bytes: both, ends } = tasks.encode(schema, [json, bare], null);
    expect(both.toHex()).toBe(expected.toHex().repeat(2));
    expect([...ends]).toEqual([expected.length, 2 * expected.length]);
    expect(decoderOf(schema)(expected)).toBe(json);
  });
  await fc.assert(property, { seed: 1, numRuns: 200 });
});

test("registry: a long of any size keeps its digits", () => {
  const avro = source("AVRO", { type: "array", items: "long" });
  const proto = source("PROTOBUF", 'syntax = "proto3"; message M { repeated sint64 a = 1; }');
  for (let bits = 0n; bits < 63n; bits += 1n)
    for (const long of [2n << bits, 1n - (2n << bits)].map((each) => each - 1n)) {
      expect(decoderOf(avro)(encode(avro, `[ ${long}]`))).toBe(`[${long}]`);
      expect(decoderOf(proto)(encode(proto, `{"a":[${long}]}`))).toBe(`{"a":["${long}"]}`);
    }
  expect(() => encode(proto, '{"a":1e400}')).toThrow("1e400 is out of range");
});

test("registry: a number is written as it was read, whether or not its source is needed", async () => {
  const number = fc.stringMatching(/^-?(0|[1-9]\d{0,17})(\.0{0,7}\d{1,9})?([eE][-+]?\d)?$/);
  const around = fc.constantFrom("#", "[#]", "[1,#,1]", '{"a":#}', '{"a":\t#\n}');
  const property = fc.property(number, around, (each, template) => {
    const json = template.replace("#", each);
    const exact = parseJson(json, (digits) => JSON.rawJSON(digits));
    expect(JSON.stringify(parseVerbatim(json))).toBe(JSON.stringify(exact));
  });
  const examples = ["-0", "-0.0", "1.50", "0.0000001"].map((each): [string, string] => [each, "#"]);
  await fc.assert(property, { seed: 1, numRuns: 2000, examples });
});

const protoOrder = (imports: string, fields: string) =>
  source(
    "PROTOBUF",
    `syntax = "proto3"; package shop; ${imports.replace(/\w+/g, 'import "google/protobuf/$&.proto";')}
    message Order { double total = 1; string note_text = 2; State state = 3; map<string, bool> flags = 4; ${fields} }
    enum State { OPEN = 0; SHIPPED = 1; }`,
  );
const protoValues = (more: Record<string, fc.Arbitrary<unknown>>) =>
  fc.record({
    total: fc.oneof(double, fc.constantFrom("NaN", "-Infinity")),
    noteText: text,
    state: fc.nat(2),
    flags: mapOf(fc.boolean()),
    ...more,
  });

test.each<[string, Source, fc.Arbitrary<unknown>]>([
  ["Avro", source("AVRO", avroOrder), avroValues],
  ["JSON", source("JSON", {}), fc.tuple(avroValues, fc.jsonValue({ maxDepth: 1 }))],
  ["Protobuf", protoOrder("", ""), protoValues({})],
  [
    "Protobuf with bytes",
    protoOrder("", "bytes blob = 5;"),
    protoValues({ blob: bytes.map((each) => each.toBase64()) }),
  ],
  [
    "Protobuf with times",
    protoOrder(
      "timestamp duration",
      "google.protobuf.Timestamp at = 5; google.protobuf.Duration wait = 6;",
    ),
    protoValues({ at: fc.constant("2027-01-02T03:04:05Z"), wait: fc.constant("-1.5s") }),
  ],
  [
    "Protobuf with a mask and an Any",
    protoOrder("field_mask any", "google.protobuf.Any mask = 5;"),
    protoValues({ mask: fc.constant({ "@type": "x/google.protobuf.FieldMask", value: "aB,cD" }) }),
  ],
])(
  "registry: search decodes %s if its bytes could lack a part of its JSON",
  async (_, schema, values) => {
    const cuts = fc.array(fc.tuple(fc.nat(), fc.integer({ min: 1, max: 8 })), { minLength: 20 });
    const property = fc.property(values, cuts, (value, all) => {
      const payload = encode(schema, JSON.stringify(value));
      // The letters of an escape, such as the n of \n, are not text of the record.
      const json = decoderOf(schema)(payload).replace(/\\(u00[01].|.)/g, (each) =>
        /["\\]/.test(each.slice(1)) ? each : String(JSON.parse(`"${each}"`)),
      );
      const chars = Array.from(json);
      for (const [at, length] of all) {
        const part = chars.slice(at % chars.length, (at % chars.length) + length).join("");
        const finder = new TextFinder(part);
        const isIn = (name: string) => finder.isIn(Buffer.from(name));
        if (finder.find(payload) === Infinity && finder.findEscape(payload) === Infinity)
          expect([part, canDecodingAdd(schema, part, isIn)]).toEqual([part, true]);
      }
    });
    await fc.assert(property, { seed: 1, numRuns: 60 });
  },
);

test("registry: search decodes nothing for words and IDs that the schema lacks", () => {
  for (const schema of [source("AVRO", avroOrder), protoOrder("", ""), source("JSON", {})])
    for (const each of ["gift wrap", "customer-4711", "ann@example.com", "0f8fad5b-d9cb"])
      expect(canDecodingAdd(schema, each, (name) => name.includes(each))).toBe(false);
});
