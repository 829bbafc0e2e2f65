import { expect, test } from "bun:test";
import { collidingNamesMax } from "../../../limits/limits.ts";
import { parseJson } from "./json.ts";
import { hasCollidingStrings } from "../../../collisions/collisions.ts";

/** The first and last characters make RapidHash multiply by zero. */
const colliding = (count: number) =>
  Array.from({ length: count }, (_, i) => `\x93K\xb8\x8b${`${i}`.padStart(8)}\xc9\xac.\x96`);
const padded = (value: unknown) => JSON.stringify(value).padEnd(20_000);
const check = (text: string) => hasCollidingStrings(Buffer.from(text));

test("colliding strings: keys and values are detected, however they are escaped", () => {
  const names = colliding(5000);
  expect(check(padded(names.slice(0, collidingNamesMax)))).toBe(false);
  expect(check(padded(['\\"', ...names]))).toBe(true);
  expect(check(padded(names.map((name) => ({ [name]: 0 }))))).toBe(true);
  expect(check(padded(names).replaceAll("K", "\\u004b"))).toBe(true);
  const honest = Array.from({ length: 20_000 }, (_, i) => ({ key: i.toString(36) }));
  expect(check(padded(honest))).toBe(false);
});

test("colliding strings: bodies are not parsed", () => {
  const text = padded(colliding(5000));
  expect(() => parseJson(Buffer.from(text))).toThrow("same hash");
});
