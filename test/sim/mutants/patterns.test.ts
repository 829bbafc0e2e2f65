// A fast check to run after renaming or moving code: every planted bug must still apply.

import { expect, test } from "bun:test";
import { plantedBugs } from "./catalog.ts";
import { mutate } from "./plant.ts";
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

test("planted bugs: names are unique", () => {
  expect(new Set(plantedBugs.map(({ name }) => name)).size).toBe(plantedBugs.length);
});
