import { expect, test } from "bun:test";
import { Type } from "@sinclair/typebox";
import { Problem } from "../gateway/problems.ts";
import { validator } from "./errors.ts";

test("http: validation stops early when every element is invalid", () => {
  let reads = 0;
  const invalid = Array.from({ length: 100_000 }, () => ({
    get value() {
      reads += 1;
      return 1;
    },
  }));
  const validate = validator(Type.Array(Type.Object({ value: Type.String() })));
  expect(() => validate(invalid, "the list")).toThrow(Problem);
  expect(reads).toBeLessThan(1000);
});

test("http: validation does not visit the elements of an array that is too long", () => {
  let reads = 0;
  const valid = Array.from({ length: 1000 }, () => ({
    get value() {
      reads += 1;
      return 1;
    },
  }));
  const validate = validator(Type.Array(Type.Object({ value: Type.Number() }), { maxItems: 10 }));
  expect(() => validate(valid, "the list")).toThrow("less or equal to 10");
  expect(reads).toBe(0);
});
