// The presets of `bun run chaos` that CI runs.

import { expect, test } from "bun:test";
import { output } from "../../harness/process/child.ts";

function run(preset: string): Promise<string> {
  return output([process.execPath, `${import.meta.dir}/main.ts`, preset, "--small", "--seed", "5"]);
}

test("cluster: acknowledged records survive every minority fault and a full power loss", async () => {
  expect(await run("cluster")).toMatch(/ [1-9]\d* records read back/);
});

test("cluster: every health signal stays bad until a returning node has its data", async () => {
  expect(await run("catch-up")).toContain('{"catch-up":1}');
});
