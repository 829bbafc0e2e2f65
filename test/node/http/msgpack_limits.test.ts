import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { Packr } from "msgpackr/index-no-eval";
import { parseMsgpackBody } from "../../../src/api/http/msgpack.ts";
import { RecordList } from "../../../src/record_codec/record_codec.ts";

const packr = new Packr({ useRecords: false });

function countRecords(body: Uint8Array): number {
  const records = new RecordList();
  parseMsgpackBody(body, records);
  return records.count;
}

test("msgpack: extensions and keys that are not strings are rejected before decoding", () => {
  const parse = (hex: string) => () => countRecords(Buffer.from(hex, "hex"));
  expect(parse("d4724091a576616c7565c0")).toThrow("extension types");
  expect(parse("81cd03e700")).toThrow("not a string");
  for (const hex of ["", "ddffffffff", "c6ffff", "c0c0", `${"91".repeat(100)}c0`])
    expect(parse(hex)).toThrow("malformed");
});

test("msgpack: well-formed values reach validation", async () => {
  const scalar = fc.oneof(
    fc.double(),
    fc.integer(),
    fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n),
    fc.constantFrom(true, false, null, 200, -100, 1000, -1000),
    fc.constantFrom(0, 31, 32, 256, 65_536).map((length) => "x".repeat(length)),
    fc.constantFrom(0, 256, 65_536).map((length) => Buffer.alloc(length)),
  );
  await fc.assert(
    fc.property(fc.array(scalar, { maxLength: 20, size: "max" }), (value) => {
      expect(() => countRecords(packr.pack({ value }))).toThrow("Use bin or nil");
    }),
  );
});

test("msgpack: a body with more values than valid records can have is rejected before decoding", () => {
  const parse = (body: object) => () => countRecords(packr.pack(body));
  for (const empty of [[], [[]], Buffer.alloc(0)])
    expect(parse({ value: null, headers: Array(20_000).fill(empty) })).toThrow("not records");
  const densest = `82a576616c7565c0a768656164657273dc03e8${"81a36b6579a0".repeat(1000)}`;
  const body = Buffer.from(`81a77265636f726473dc0014${densest.repeat(20)}`, "hex");
  expect(countRecords(body)).toBe(20);
});
