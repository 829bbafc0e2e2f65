// Avro's decimals as JSON numbers. The expected bytes are those of Java's BigInteger.toByteArray.

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Outcome } from "../../../src/registry/formats/tasks.ts";
import { tasks } from "../../../src/registry/formats/tasks.ts";
import { encode as encodeValue, record, source } from "./sources.ts";

const decimal = (precision: unknown, scale?: number) => ({
  type: "bytes",
  logicalType: "decimal",
  precision,
  scale,
});
const price = decimal(6, 2);
const fixed = { ...price, type: "fixed", name: "F", size: 3 };
const big = { type: "bytes", logicalType: "big-decimal" };

function unwrap<T>([outcome]: Outcome<T>[]): T {
  if (outcome?.kind !== "ok") throw new Error(outcome?.message);
  return outcome.value;
}

const encode = (schema: unknown, json: string): string =>
  Buffer.from(encodeValue(source("AVRO", schema), json)).toString("hex");
const decode = (schema: unknown, hex: string): string =>
  unwrap(tasks.decode(source("AVRO", schema), [Buffer.from(hex, "hex")], 1e6));

test.each<[string, unknown, string, string]>([
  ["12.34", price, "04d2", "12.34"],
  ["12.3", price, "04ce", "12.30"],
  ["12.3400000000000000000", price, "04d2", "12.34"],
  ["1.234E+1", price, "04d2", "12.34"],
  ["1.28", price, "0080", "1.28"],
  ["-1.28", price, "80", "-1.28"],
  ["-0.01", price, "ff", "-0.01"],
  ["-0", price, "00", "0.00"],
  ["0e999999999999", price, "00", "0.00"],
  ["9999.99", price, "0f423f", "9999.99"],
  ["0.0000001", decimal(7, 7), "01", "0.0000001"],
  ["9007199254740993", decimal(20), "20000000000001", "9007199254740993"],
  ["-0.01", fixed, "ffffff", "-0.01"],
  ["12.34", ["null", price], "020404d2", '{"bytes":12.34}'],
  ['{"bytes":12.34}', ["double", price], "020404d2", '{"bytes":12.34}'],
  ["12.34", big, "0404d204", "12.34"],
  ["5e30", big, "02053b", "5e30"],
  ["{}", record("R", { a: price }, { a: "\u0004\u00d2" }), "0404d2", '{"a":12.34}'],
  ['"12"', decimal(2, 3), "3132", '"12"'],
  ['"12"', decimal("6"), "3132", '"12"'],
  ['"123"', { ...fixed, precision: 7 }, "313233", '"123"'],
])("registry: Avro writes and shows %s (%j)", (json, schema, hex, shown) => {
  expect(encode(schema, json)).toBe(hex);
  expect(decode(schema, hex)).toBe(shown);
});

test.each([
  ['"12.34"', "R.a is a decimal, so write it as a JSON number"],
  ['"\\u0004\\u00d2"', "write it as a JSON number"],
  ["12.345", "R.a has more than 2 digits after the decimal point"],
  ["12.340000000000000001", "more than 2 digits"],
  ["1e-999999999999", "more than 2 digits"],
  ["10000", "R.a does not fit in 6 digits"],
  ["1e999999999999", "does not fit"],
])("registry: Avro rejects %s as a decimal(6,2)", (json, message) => {
  for (const type of [price, fixed, ["null", price]])
    expect(() => encode(record("R", { a: type }), `{"a":${json}}`)).toThrow(message);
});

test("registry: Avro shows a stored decimal as other readers see it, within a bound", () => {
  expect(decode(price, "31322e3334")).toBe("2112952860.68");
  expect(() => decode(price, "")).toThrow("no bytes");
  expect(() => decode(price, "7f".repeat(100_000))).toThrow("more than 1000 digits");
  expect(() => encode(decimal(1e9), "1e999999")).toThrow("1000 digits");
});

test("registry: an Avro decimal of 38 digits keeps each of them", async () => {
  const numbers = fc.stringMatching(/^-?[1-9][0-9]{0,19}\.[0-9]{18}$/);
  const types = [decimal(38, 18), { ...fixed, precision: 38, scale: 18, size: 16 }, big];
  const keepsDigits = (json: string) =>
    types.every((type) => decode(type, encode(type, json)) === json);
  await fc.assert(fc.property(numbers, keepsDigits), { seed: 1 });
});
