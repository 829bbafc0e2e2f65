// Parsing, compatibility rules and codecs of the three formats, in process.

import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import type { Source } from "../../../src/registry/contract.ts";
import { attempt, type Outcome, tasks } from "../../../src/registry/formats/tasks.ts";
import { compileWithBuf } from "./buf.ts";
import { jsonCases, protobufCases } from "./rule_cases.ts";
import { encode, record, source } from "./sources.ts";

const protos = join(import.meta.dir, "protos");
const readProto = (name: string) => source("PROTOBUF", readFileSync(join(protos, name), "utf8"));

function unwrap<T>([outcome]: Outcome<T>[]): T {
  if (outcome?.kind !== "ok") throw new Error(outcome?.message);
  return outcome.value;
}

const decode = (schema: Source, bytes: Uint8Array) => unwrap(tasks.decode(schema, [bytes], 1e6));

for (const [type, cases] of [
  ["PROTOBUF", protobufCases],
  ["JSON", jsonCases],
] as const) {
  for (const [i, [rule, isCompatible, before, after]] of cases.entries()) {
    test(`registry: ${type} ${rule} is ${isCompatible ? "compatible" : "incompatible"} (${i})`, () => {
      const rules = tasks
        .compare(source(type, after), source(type, before))
        .map((each) => each.rule);
      expect(rules[0]).toBe(isCompatible ? undefined : rule);
      expect(tasks.compare(source(type, after), source(type, after))).toEqual([]);
    });
  }
}

test("registry: a change inside a recursive, referenced type is reported with its path", () => {
  const versions = (type: string): Source[] => [
    source("AVRO", record("Top", { node: "Node" }), {
      Node: record("Node", { next: ["null", "Node"], x: type === "number" ? "int" : type }),
    }),
    source(
      "JSON",
      { properties: { node: { $ref: "node.json" } } },
      { "node.json": { properties: { next: { $ref: "#" }, x: { type } } } },
    ),
    source("PROTOBUF", 'syntax = "proto3"; import "n.proto"; message Top { Node node = 1; }', {
      "n.proto": `syntax = "proto3"; message Node { Node next = 1; ${type === "number" ? "int32" : type} x = 2; }`,
    }),
  ];
  const paths = versions("string").flatMap((reader, i) =>
    tasks.compare(reader, versions("number")[i] ?? reader).map(({ path }) => path),
  );
  expect(paths).toEqual(["Top.node.x", "#/properties/node/properties/x/type", "Node.x"]);
});

test("registry: Protobuf text compiles to buf's descriptor, and survives printing", () => {
  const { files, expectSameDescriptor } = compileWithBuf(protos);
  for (const file of files.filter(({ name }) => !name.startsWith("google/"))) {
    const descriptor = tasks.serialize(readProto(file.name));
    expectSameDescriptor(descriptor, file);
    const printed = tasks.describe(source("PROTOBUF", descriptor), false);
    expectSameDescriptor(tasks.serialize(source("PROTOBUF", printed.text)), file);
    expect(printed.digests).toEqual(tasks.describe(readProto(file.name), false).digests);
  }
});

test("registry: Protobuf as Kafka Connect writes it keeps options that have no import", () => {
  const connect = (type: string) =>
    source(
      "PROTOBUF",
      `syntax = "proto3"; import "confluent/type/decimal.proto"; import "google/type/date.proto";
    message V {
      int32 a = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "${type}" }] }];
      confluent.type.Decimal b = 2; google.type.Date c = 3; repeated DEntry d = 4;
      message DEntry { option map_entry = true; string key = 1; int32 value = 2; }
    }`,
    );
  const { text, digests } = tasks.describe(connect("int8"), true);
  expect(text).toContain('value: "int8"');
  expect(text).toContain("map<string, int32> d = 4;");
  expect(digests).not.toEqual(tasks.describe(connect("int16"), true).digests);
});

test.each([
  ["int32 a = 1; int32 b = 1;", "duplicate name or number"],
  ["int32 a = 1; reserved 1;", "reserved name or number"],
  ["required int32 a = 1;", "must not be required"],
  ["map<float, M> a = 1;", "key of a map"],
  ["message N {} enum N { A = 0; }", "defined twice"],
  ["enum E { A = 0; B = 0; }", "duplicate name or number"],
  ["Missing a = 1;", "neither defined nor imported"],
  ["\nint32 a 1;", "line 2: expected =, but found 1"],
  ['int32 a = 1 [json_name = "a];', "no end"],
  ['int32 a = 1 [json_name = "\\d"];', "not an escape sequence"],
  ['int32 a = 1 [json_name = "\\xff"];', "not valid UTF-8"],
  ["int32 a = 1 [deprecated = 5];", "option deprecated is invalid"],
])("registry: invalid Protobuf is rejected with its reason (%s)", (body, reason) => {
  const schema = source("PROTOBUF", `syntax = "proto3"; message M { ${body} }`);
  const outcome = attempt(() => tasks.describe(schema, false).defect);
  expect(outcome.kind === "ok" ? outcome.value : outcome.message).toContain(reason);
});

test("registry: a descriptor is rejected if its text would lack an option", () => {
  const descriptor = tasks.serialize(readProto("legacy.proto"));
  const file = fromBinary(FileDescriptorProtoSchema, Uint8Array.fromBase64(descriptor));
  file.extension.pop();
  const stripped = source("PROTOBUF", toBinary(FileDescriptorProtoSchema, file).toBase64());
  expect(() => tasks.describe(stripped, false)).toThrow("field 50000, which no import defines");
});

test("registry: a failed alternative leaves no compatible verdict for a recursive type", () => {
  // Comparing A assumes that it is compatible, and only because of that, B seems to be.
  const withType = (type: string, alternatives: object[]) =>
    source("JSON", {
      properties: {
        first: { anyOf: [{ $ref: "#/$defs/A" }, ...alternatives] },
        second: { $ref: "#/$defs/B" },
      },
      $defs: {
        A: { properties: { b: { $ref: "#/$defs/B" }, x: { type } } },
        B: { properties: { a: { $ref: "#/$defs/A" } } },
      },
    });
  expect(tasks.compare(withType("string", [{}]), withType("number", []))).not.toEqual([]);
});

test("registry: Avro types may be used first, or defined twice if the definitions are equal", () => {
  const money = (cents: string) => record("Money", { cents });
  const events = (cents: string) =>
    source("AVRO", '/* "Paid */ ["Paid", "Refunded"] // "', {
      Paid: record("Paid", { net: "Money", gross: money("long") }),
      Refunded: record("Refunded", { amount: money(cents) }),
    });
  expect(tasks.describe(events("long"), false)).toMatchObject({
    text: '["Paid","Refunded"]',
    defect: null,
  });
  const json = '{"Paid":{"net":{"cents":1},"gross":{"cents":2}}}';
  expect(decode(events("long"), encode(events("long"), json))).toBe(json);
  expect(() => tasks.describe(events("int"), false)).toThrow("Money has two different definitions");
});

test("registry: an Avro schema whose alias names another field is compatible with itself", () => {
  const fields = [
    { name: "a", type: "int", aliases: ["b"] },
    { name: "b", type: "string" },
  ];
  const schema = source("AVRO", { type: "record", name: "R", fields });
  expect(tasks.compare(schema, schema)).toEqual([]);
});

test("registry: a Protobuf payload names its message by index, counting map entries", () => {
  const schema = readProto("modern.proto");
  const bytes = encode(schema, '{"big_number":18446744073709551615}', "Event.Second");
  expect([...bytes.subarray(0, 3)]).toEqual([4, 2, 4]);
  expect(decode(schema, bytes)).toBe('{"big_number":"18446744073709551615"}');
  expect([...encode(schema, "{}")]).toEqual([0]);
  expect(() => decode(schema, Uint8Array.of(2, 8))).toThrow("message index");
});

test("registry: Avro encodes the examples of its specification, bare unions and defaults", () => {
  const schema = source(
    "AVRO",
    record(
      "R",
      { a: "long", b: "string", c: { type: "array", items: "long" }, d: ["null", "string"] },
      { d: "a" },
    ),
  );
  const bytes = [0x36, 6, 0x66, 0x6f, 0x6f, 4, 6, 0x36, 0, 2, 2, 0x61];
  for (const d of ["", ',"d":"a"', ',"d":{"string":"a"}'])
    expect([...encode(schema, `{"a":27,"b":"foo","c":[3,27]${d}}`)]).toEqual(bytes);
  expect(() => encode(schema, '{"a":9223372036854775808}')).toThrow("R.a is not a valid long");
  expect(() => encode(schema, '{"a":1,"b":"","c":[],"e":1}')).toThrow("no field named e");
  for (let end = 0; end < bytes.length; end += 1)
    expect(() => decode(schema, Uint8Array.from(bytes.slice(0, end)))).toThrow();
  const rest = source(
    "AVRO",
    record("S", {
      m: { type: "map", values: ["float", "boolean"] },
      d: "double",
      e: { type: "enum", name: "E", symbols: ["A", "B"] },
      f: { type: "fixed", name: "F", size: 2 },
    }),
  );
  const json =
    '{"m":{"__proto__":{"float":1.5},"é":{"boolean":true}},"d":"NaN","e":"B","f":"ÿ\\u0000"}';
  expect(decode(rest, encode(rest, json))).toBe(json);
});

test.each([
  ["http://json-schema.org/draft-04/schema#", { items: [{ maximum: 5, exclusiveMaximum: true }] }],
  ["http://json-schema.org/draft-06/schema#", { items: [{ exclusiveMaximum: 5 }] }],
  [
    "https://json-schema.org/draft/2019-09/schema",
    { items: { $ref: "#small" }, $defs: { s: { $anchor: "small", maximum: 4 } } },
  ],
  [
    "https://json-schema.org/draft/2020-12/schema",
    { $id: "https://example.com/a", prefixItems: [{ $ref: "b.json#/x" }] },
  ],
])("registry: JSON Schema validates by its draft (%s)", ($schema, keywords) => {
  const schema = source("JSON", { $schema, ...keywords }, { "b.json": { x: { maximum: 4 } } });
  expect(tasks.describe(schema, false).defect).toBeNull();
  expect(decode(schema, encode(schema, "[ -9007199254740993 ]"))).toBe("[-9007199254740993]");
  expect(() => encode(schema, "[5]")).toThrow("#/0 must be");
});

test.each([
  [
    "AVRO",
    '{"type":"fixed","name":"a.F","size":1,"x":1,"y":2}',
    '{"size":1,"namespace":"a","name":"F","type":"fixed","x":1,"y":2}',
    '{"type":"fixed","name":"a.F","size":1,"y":2,"x":1}',
  ],
  [
    "JSON",
    '{"type":"string","title":"t"}',
    '{ "type": "string", "title": "t" }',
    '{"title":"t","type":"string"}',
  ],
  [
    "PROTOBUF",
    "message M { optional M a = 1; optional M b = 2; }",
    "message M {optional .M a=1; /* c */ optional M b=2;}",
    "message M { optional M b = 2; optional M a = 1; }",
  ],
] as const)(
  "registry: formatting never matters, and order only without normalization (%s)",
  (type, ...texts) => {
    const [original, reformatted, reordered] = texts.map(
      (text) => tasks.describe(source(type, text), false).digests,
    );
    expect(reformatted).toEqual(original);
    expect(reordered?.canonical).not.toBe(original?.canonical);
    expect(reordered?.normalized).toBe(original?.normalized);
  },
);

test("formats: a long name is not multiplied by its uses", () => {
  const long = "n".repeat(2000);
  const describe = (schema: Source) => () => tasks.describe(schema, false);
  expect(describe(source("AVRO", record(`${long}.R`, {})))).toThrow("full name");
  expect(describe(source("PROTOBUF", `package ${long};`))).toThrow("full name");
  expect(describe(source("AVRO", Array(10_001).fill("int")))).toThrow("10000");
  const list = `syntax = "proto3"; message M { repeated E e = 1; } enum E { ${long} = 0; }`;
  // A packed list of 65,536 zeros.
  const payload = Buffer.concat([Uint8Array.of(0, 0x0a, 0x80, 0x80, 4), new Uint8Array(65_536)]);
  expect(tasks.decode(source("PROTOBUF", list), [payload], Infinity)).toEqual([
    { kind: "error", message: "its JSON is too large" },
  ]);
  const messages = Array.from({ length: 200 }, (_, i) => `message M${i} {}`).join("");
  const reader = source("PROTOBUF", "message A {}");
  const writer = source("PROTOBUF", messages);
  expect(tasks.compare(reader, writer)).toHaveLength(100);
});

test("formats: the cache is bounded by the size of the parsed schemas", () => {
  const heapBytes = () => (Bun.gc(true), heapStats().heapSize);
  const before = heapBytes();
  // A compiled pattern takes megabytes for 500 characters.
  for (let i = 0; i < 30; i += 1)
    tasks.encode(source("JSON", { pattern: `${i}${"a{1000}".repeat(60)}` }), ["1"], null);
  expect(heapBytes() - before).toBeLessThan(80e6);
});

const inheritedNames = Object.getOwnPropertyNames(Object.prototype).filter(
  (name) => name[0] !== "_",
);

test.each(inheritedNames)("registry: a field named %s is an ordinary field", (name) => {
  const json = `{"${name}":{"call":"x"}}`;
  const proto = (fields: string) =>
    source("PROTOBUF", `syntax = "proto3"; message M { ${fields} } message N { string call = 1; }`);
  const schemas = [
    source("AVRO", record("M", { [name]: record("N", { call: "string" }) })),
    source("JSON", { properties: { [name]: { type: "object" } }, required: [name] }),
    proto(`N ${name} = 1;`),
    proto(`oneof choice { N ${name} = 1; }`),
  ];
  for (const schema of schemas) expect(decode(schema, encode(schema, json))).toBe(json);
  const oneof = proto(`oneof ${name} { N n = 1; }`);
  expect(decode(oneof, encode(oneof, '{"n":{}}'))).toBe('{"n":{}}');
  const extension = `message M { extensions 1; } extend M { optional M ${name} = 1; }`;
  expect(() => tasks.describe(source("PROTOBUF", extension), false)).toThrow("must not be named");
});

test("registry: Protobuf fields that differ only in underscores keep their own values", () => {
  const schema = source(
    "PROTOBUF",
    "message M { optional string a_b = 1; optional M aB = 2; optional string c = 3; }",
  );
  const payload = Uint8Array.of(0, 0x0a, 1, 0x78, 0x12, 3, 0x1a, 1, 0x79);
  expect(decode(schema, payload)).toBe('{"a_b":"x","aB":{"c":"y"}}');
});

test("registry: no Protobuf record can change a built-in function", () => {
  const methods = [Reflect.get({}, "hasOwnProperty"), Reflect.get([], "push")];
  methods.push(Reflect.get(Object(""), "trim"), Reflect.get(new Uint8Array(0), "subarray"));
  expect(methods.map((each) => Object.isFrozen(each))).toEqual([true, true, true, true]);
});
