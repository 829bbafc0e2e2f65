import { expect, spyOn, test } from "bun:test";
import fc from "fast-check";
import { Packr } from "msgpackr/index-no-eval";
import { parseJson as parseSchema } from "../../src/registry/formats/json.ts";
import { decodeChange } from "../../src/registry/records.ts";
import { TokenVerifier } from "../../src/server/access/auth/oidc.ts";
import { compileExpression } from "../../src/server/records/expression.ts";
import { renderRecord } from "../../src/server/records/record_json.ts";
import { parseMsgpackRecords } from "../../src/server/listeners/http/msgpack.ts";
import { parseJsonRecords } from "../../src/server/listeners/http/record_json.ts";

const objects = (count: number) => `[${Array<string>(count).fill('{"999":0}').join()}]`;
const produce = (text: string) => parseJsonRecords(Buffer.from(` ${text}`).subarray(1), 0);
const packr = new Packr({ useRecords: false });

/** The number of integer keys that reach JSON.parse. */
function keysParsedBy(action: () => void): number {
  const parse = spyOn(JSON, "parse");
  try {
    action();
    return parse.mock.calls.join().split('"999"').length - 1;
  } finally {
    parse.mockRestore();
  }
}

test("integer keys: a record is stored and rendered without building them", () => {
  const value = objects(100);
  const record = `{"value":${value},"key":${value}}`;
  const count = keysParsedBy(() => {
    for (const each of [...produce(record), ...produce(`{"records":[${record},${record}]}`)])
      expect(renderRecord(0, { ...each, headers: [], offset: 0 }, {})).toContain(
        `"key":${value},"value":${value}`,
      );
  });
  expect(count).toBe(0);
});

test("integer keys: they are rejected unparsed where they would have to be built", () => {
  const count = keysParsedBy(() => {
    for (const field of ["headers", "value", "other"])
      expect(() => produce(`{"${field}":${objects(10)},"value":1}`)).toThrow("unknown field");
    expect(() => produce(`{"value":[${objects(10)},]}`)).toThrow("malformed JSON");
    const latin1 = Buffer.from('{"value":["\xff"]}', "latin1");
    expect(() => parseJsonRecords(latin1, 0)).toThrow("malformed JSON");
    expect(() => parseSchema(objects(10_000))).toThrow("more than 1000000 values");
    expect(decodeChange({ key: objects(100), value: null })).toBeNull();
  });
  expect(count).toBe(0);
  expect(keysParsedBy(() => parseSchema(objects(100)))).toBe(100);
});

test("integer keys: neither a search nor a JWT header builds too many", () => {
  const value = Buffer.from(objects(10_000));
  const record = { offset: 0, timestamp: 0, key: null, value, headers: [] };
  const config = { issuer: "https://issuer.invalid" } as ConstructorParameters<
    typeof TokenVerifier
  >[0];
  const count = keysParsedBy(() => {
    expect(compileExpression("type(value) == string")(0, record, () => null)).toBe(true);
    void new TokenVerifier(config, () => {}).verify(
      `${value.toString("base64url")}.e30.AA`,
      (check) => check(),
      new AbortController().signal,
    );
  });
  expect(count).toBe(0);
});

test("msgpack: extensions and costly keys are rejected before decoding", () => {
  const parse = (hex: string) => () => parseMsgpackRecords(Buffer.from(hex, "hex"), 0);
  expect(parse("d4724091a576616c7565c0")).toThrow("extension types");
  expect(parse("81cd03e700")).toThrow("not a string");
  expect(parse(`dc0064${"81a339393900".repeat(100)}`)).toThrow('unknown field "999"');
  for (const hex of ["", "ddffffffff", "c6ffff", "c0c0", `${"91".repeat(100)}c0`])
    expect(parse(hex)).toThrow("malformed");
});

test("msgpack: well-formed values reach validation", () => {
  const scalar = fc.oneof(
    fc.double(),
    fc.integer(),
    fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n),
    fc.constantFrom(true, false, null, 200, -100, 1000, -1000),
    fc.constantFrom(0, 31, 32, 256, 65_536).map((length) => "x".repeat(length)),
    fc.constantFrom(0, 256, 65_536).map((length) => Buffer.alloc(length)),
  );
  fc.assert(
    fc.property(fc.array(scalar, { maxLength: 20, size: "max" }), (value) => {
      expect(() => parseMsgpackRecords(packr.pack({ value }), 0)).toThrow("Use bin or nil");
    }),
  );
});

test("msgpack: a body with more values than valid records can have is rejected before decoding", () => {
  const parse = (body: object) => () => parseMsgpackRecords(packr.pack(body), 0);
  for (const empty of [[], [[]], Buffer.alloc(0)])
    expect(parse({ value: null, headers: Array(20_000).fill(empty) })).toThrow("not records");
  const densest = `82a576616c7565c0a768656164657273dc03e8${"81a36b6579a0".repeat(1000)}`;
  const body = Buffer.from(`81a77265636f726473dc0014${densest.repeat(20)}`, "hex");
  expect(parseMsgpackRecords(body, 0)).toHaveLength(20);
});
