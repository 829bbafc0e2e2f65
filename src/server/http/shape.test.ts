import { expect, test } from "bun:test";
import { Type } from "@sinclair/typebox";
import { Problem } from "../gateway/problems.ts";
import { Shape } from "./shape.ts";

test("shape: of what is wrong everywhere only the beginning is looked at", () => {
  let looked = 0;
  const wrong = Array.from({ length: 100_000 }, () => ({
    get value() {
      looked += 1;
      return 1;
    },
  }));
  const shape = new Shape(Type.Array(Type.Object({ value: Type.String() })));
  expect(() => shape.read(wrong, "the list")).toThrow(Problem);
  expect(looked).toBeLessThan(1000);
});
