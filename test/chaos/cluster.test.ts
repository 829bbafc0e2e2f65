// A short run of each disaster on real processes, as the long runs go.

import { expect, test } from "bun:test";
import { root } from "../harness/tools.ts";
import { faultNames } from "./cluster/faults.ts";

/** Its exit code with what it said, and its summary. */
async function run(...command: readonly string[]) {
  const child = Bun.spawn([process.execPath, ...command], {
    ...{ cwd: root, stdin: "ignore", stdout: "pipe", stderr: "pipe" },
  });
  const [line, words] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  expect({ code: await child.exited, words }).toMatchObject({ code: 0 });
  return JSON.parse(line);
}

test("cluster: what was acknowledged outlives every disaster that leaves a majority, and a blackout", async () => {
  const faults = faultNames.map((name) => `${name}=1`).join(",");
  const summary = await run("test/chaos/cluster.ts", "--faults", faults, "--seed", "5");
  expect(summary).toMatchObject({ lost: 0, duplicated: 0 });
  expect(summary.acked).toBeGreaterThan(0);
});

test("cluster: of two sides that cannot hear each other, the larger one goes on", async () => {
  const summary = await run("test/chaos/split.ts");
  expect(summary).toMatchObject({ lost: 0, duplicated: 0 });
  expect(summary.refusals).not.toContain(0);
});
