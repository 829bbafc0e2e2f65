import { expect, test } from "bun:test";
import { Type } from "@sinclair/typebox";
import { Problem } from "../../gateway/problems.ts";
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
