// Small schemas whose names would be repeated into one huge string. The worker's limits cannot
// interrupt that allocation.

import { expect, test } from "bun:test";
import { tasks } from "../../src/registry/formats/tasks.ts";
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

test("registry: a validator does not repeat a long name for each reference", () => {
  const allOf = Array.from({ length: 400 }, () => ({ $ref: "#" }));
  const encode = (key: string) =>
    tasks.encode(source("JSON", { properties: { [key]: { allOf } } }), ["{}"], null);
  expect(encode("name")).toMatchObject([{ kind: "ok" }]);
  expect(encode(name)).toMatchObject([{ message: expect.stringContaining("repeats long names") }]);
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
