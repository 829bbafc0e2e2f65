import { expect, test } from "bun:test";
import { renderRecord } from "./record_json.ts";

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
