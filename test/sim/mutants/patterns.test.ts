// A fast check to run after renaming or moving code: every planted bug must still apply.

import { expect, test } from "bun:test";
import { plantedBugs } from "./catalog.ts";
import { applyEdit, mutate } from "./plant.ts";
import { scriptedBugs } from "./scripted.ts";

test("planted bugs: every edit matches its source exactly once and still parses", () => {
  const transpiler = new Bun.Transpiler({ loader: "ts" });
  const problems: string[] = [];
  for (const bug of [...plantedBugs, ...scriptedBugs]) {
    try {
      for (const source of mutate(bug).values()) transpiler.transformSync(source);
    } catch (error) {
      problems.push(`${bug.name}: ${String(error)}`);
    }
  }
  expect(problems).toEqual([]);
});

test.each([
  "return a && f(b, c);",
  "return (\n  a && // why\n  f(b, c)\n);",
  "return a && f(\n  /** why */ b,\n  c, // why\n);",
])("planted bugs: an edit applies to %j", (source) => {
  expect(applyEdit(source, ["a.ts", "return a && f(b, c);", "return a;"])).toBe("return a;");
  expect(() => applyEdit(source, ["a.ts", "f(b)", ""])).toThrow("0 matches in a.ts");
});

test("planted bugs: names are unique", () => {
  expect(new Set(plantedBugs.map(({ name }) => name)).size).toBe(plantedBugs.length);
});
