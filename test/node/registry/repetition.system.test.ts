// Inputs that would become one huge string or one long native call. The worker's limits cannot
// interrupt those.

import { expect, spyOn, test } from "bun:test";
import { BinaryWriter } from "@bufbuild/protobuf/wire";
import { registryLimits } from "../../../src/registry/contract.ts";
import { attempt, decoderOf, tasks, threadLimits } from "../../../src/registry/formats/tasks.ts";
import { SchemaWorker } from "../../../src/api/schemas/schema_worker.ts";
import { source } from "./sources.ts";

const name = "n".repeat(100_000);

test("registry: the defect of a JSON Schema does not repeat a name for each level", () => {
  let schema: object = { type: 5 };
  for (let i = 0; i < 100; i += 1) schema = { items: schema };
  const defectOf = (key: string) =>
    tasks.describe(source("JSON", { properties: { [key]: schema } }), false).defect;
  expect(defectOf("name")?.match(/name/g)).toHaveLength(3);
  expect(defectOf(name)?.length).toBeLessThanOrEqual(4096);
});

test("registry: a long URI in a JSON Schema resolves without being parsed", () => {
  using parse = spyOn(URL, "parse");
  const $id = `http://a${"\u0301".repeat(5000)}${"\u0316".repeat(5000)}`;
  const schema = { $id, items: { $ref: $id }, not: { $id: "relative" } };
  expect(tasks.digest(source("JSON", schema))).not.toBeNull();
  expect(parse.mock.calls.flat().join().length).toBeLessThan(1000);
});

test("registry: a validator does not repeat a long name for each reference", () => {
  const allOf = Array.from({ length: 400 }, () => ({ $ref: "#" }));
  const encode = (key: string) =>
    tasks.encode(source("JSON", { properties: { [key]: { allOf } } }), ["{}"], null);
  expect(encode("name")).toMatchObject({ failure: null });
  expect(encode(name)).toMatchObject({ failure: expect.stringContaining("repeats long names") });
});

test("registry: a validator's code is bounded, however its names are escaped and repeated", () => {
  const allOf = new Array(100).fill({ $ref: "#", $recursiveRef: "#", $dynamicRef: "#a" });
  const $schema = "https://json-schema.org/draft/2019-09/schema";
  const encode = (properties: object) =>
    tasks.encode(source("JSON", { $schema, $dynamicAnchor: "a", properties }), ["{}"], null);
  expect(encode({ ["\u2028".repeat(10_000)]: { allOf } })).toMatchObject({
    failure: expect.stringContaining("repeats long names"),
  });
  const wide = Array.from({ length: 10_000 }, (_, i) => [`field_${i}`, { type: "string" }]);
  expect(encode(Object.fromEntries(wide))).toMatchObject({ failure: null });
  const commenter = { $id: "*/ throw 1; /*", $dynamicAnchor: "b", type: "string" };
  expect(encode({ commenter })).toMatchObject({ failure: null });
});

test("registry: a comparison replaces a long path before it extends it", () => {
  const schemaOf = (type: string) => source("JSON", { properties: { [name]: { type } } });
  expect(tasks.compare(schemaOf("string"), schemaOf("null"))).toMatchObject([
    { path: "a very long path/type" },
  ]);
});

test("registry: a Protobuf option does not repeat a long name for each element", () => {
  const describe = (value: string) => () =>
    tasks.describe(
      source(
        "PROTOBUF",
        `syntax = "proto3"; import "google/protobuf/descriptor.proto";
        enum E { ${value} = 0; } message M { repeated E e = 1; }
        extend google.protobuf.FileOptions { M m = 5000; }
        option (m) = { e: [${Array(400).fill(0).join()}] };`,
      ),
      false,
    );
  expect(describe("NAME")().defect).toBeNull();
  expect(describe(name)).toThrow("repeats long names");
});

test("registry: a Protobuf schema does not repeat an option for each extension range", () => {
  const describe = (count: number) => () => {
    const ranges = Array.from({ length: count }, (_, i) => i + 1).join();
    const text = `syntax = "proto2"; message A { extensions ${ranges} [(x) = "${name}"]; }`;
    return tasks.describe(source("PROTOBUF", text), false);
  };
  expect(describe(3)).not.toThrow();
  expect(describe(400)).toThrow("repeats long names or options");
});

test("registry: a Protobuf schema does not repeat a long package for each method", () => {
  const methods = Array.from({ length: 17_000 }, (_, i) => `rpc m${i}(A) returns (A);`).join("");
  const text = `syntax = "proto3"; package ${"p".repeat(1000)}; message A {} service S { ${methods} }`;
  expect(() => tasks.describe(source("PROTOBUF", text), false)).toThrow("repeats long names");
});

const size = 12_000_000;

test.each([
  ["Avro string", source("AVRO", '"string"'), new BinaryWriter().sint64(size)],
  ["Avro bytes", source("AVRO", '["bytes"]'), new BinaryWriter().sint64(0).sint64(size)],
  ["Avro top-level bytes", source("AVRO", '"bytes"'), new BinaryWriter()],
  ["Avro fixed", source("AVRO", { type: "fixed", name: "F", size }), new BinaryWriter()],
  [
    "Protobuf string",
    source("PROTOBUF", 'syntax = "proto3"; message A { string a = 1; }'),
    new BinaryWriter().sint32(0).uint32(10).uint32(size),
  ],
])("registry: escapes count toward the size of decoded JSON (%s)", (_, schema, writer) => {
  const prefix = writer.finish();
  const decode = (byte: number) =>
    decoderOf(schema)(Buffer.concat([prefix, Buffer.alloc(size, byte)])).length;
  expect(decode(0x61)).toBeGreaterThan(size);
  expect(() => decode(0)).toThrow("too large");
});

test("registry: a small memory limit lowers the limits on values and on a validator's code", async () => {
  const worker = new SchemaWorker({
    memoryLimit: 2 ** 29,
    growthBytesMax: Infinity,
    taskMsMax: 60_000,
  });
  const encode = (schema: object, json: string) =>
    worker.runnerFor("a")("encode", source("JSON", schema), [json], null);
  const repeated = { properties: { [name]: { allOf: new Array(30).fill(false) } } };
  try {
    expect([
      await encode({}, `[${"1,".repeat(300_000)}1]`),
      await encode(repeated, "{}"),
    ]).toMatchObject([
      { failure: "it has more than 250000 values" },
      { failure: expect.stringContaining("too large to validate") },
    ]);
  } finally {
    worker.stop();
  }
});

test("registry: defaults cannot make the encoded records of one task exceed a limit", async () => {
  const worker = new SchemaWorker({ memoryLimit: 512 * 1024 * 1024 });
  const fields = [{ name: "a", type: "string", default: name }];
  const schema = source("AVRO", { type: "record", name: "R", fields });
  const encoded = await worker.runnerFor("a")("encode", schema, new Array(200).fill("{}"), null);
  worker.stop();
  expect(encoded.ends).toHaveLength(167);
  expect(encoded.failure).toContain("send fewer");
});

test("registry: options that ranges repeat are not returned as a huge text or descriptor", () => {
  const ranges = Array.from({ length: 20 }, (_, i) => 2 * i + 1).join(", ");
  const schema = source(
    "PROTOBUF",
    `syntax = "proto2"; import "google/protobuf/descriptor.proto";
    extend google.protobuf.ExtensionRangeOptions { optional string o = 50000; }
    message M { extensions ${ranges} [(o) = "${name}"]; }`,
  );
  expect(tasks.describe(schema, true).text.length).toBe(registryLimits.schemaBytesMax + 1);
  const { decodedCharsMax } = threadLimits;
  threadLimits.decodedCharsMax = 1_000_000;
  const outcome = attempt(() => tasks.serialize(schema));
  threadLimits.decodedCharsMax = decodedCharsMax;
  expect(outcome.kind === "error" && outcome.message).toContain("its descriptor has more than");
});
