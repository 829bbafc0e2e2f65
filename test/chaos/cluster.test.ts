// A short run of each cluster fault against real processes.

import { expect, test } from "bun:test";
import { root } from "../harness/tools/tools.ts";
import { faultNames } from "./cluster/faults.ts";

/** Runs a script, expects it to succeed, and returns its JSON summary. */
async function run(...command: readonly string[]) {
  const child = Bun.spawn([process.execPath, ...command], {
    ...{ cwd: root, stdin: "ignore", stdout: "pipe", stderr: "pipe" },
  });
  const [line, stderr] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  expect({ code: await child.exited, stderr }).toMatchObject({ code: 0 });
  return JSON.parse(line);
}

test("cluster: acknowledged records survive every minority fault and a full power loss", async () => {
  const faults = faultNames.map((name) => `${name}=1`).join(",");
  const summary = await run("test/chaos/cluster.ts", "--faults", faults, "--seed", "5");
  expect(summary).toMatchObject({ lost: 0, duplicated: 0 });
  expect(summary.acked).toBeGreaterThan(0);
});

test("[long] cluster: a secured cluster rotates its certificates between faults", async () => {
  const faults = faultNames.map((name) => `${name}=2`).join(",");
  const summary = await run("test/chaos/cluster.ts", "--secure", "--faults", faults, "--seed", "6");
  expect(summary).toMatchObject({ lost: 0, duplicated: 0, rotationSteps: 3 });
  expect(summary.acked).toBeGreaterThan(0);
});

test("[long] cluster: the majority side of a network partition stays available", async () => {
  const summary = await run("test/chaos/network_partition.ts");
  expect(summary).toMatchObject({ lost: 0, duplicated: 0 });
  expect(summary.rejections).not.toContain(0);
});

test("[long] cluster: a full power loss tears no transaction", async () => {
  const summary = await run("test/chaos/transactions.ts", "--cuts", "1", "--nodes", "3");
  expect(summary.commit).toBeGreaterThan(0);
});
