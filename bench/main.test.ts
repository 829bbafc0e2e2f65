import { describe, expect, test } from "bun:test";
import { join } from "node:path";
import { cases } from "./cases.ts";

function bench(...args: readonly string[]) {
  const done = Bun.spawnSync([process.execPath, join(import.meta.dir, "main.ts"), ...args]);
  return { code: done.exitCode, out: done.stdout.toString(), message: done.stderr.toString() };
}

describe("bench", () => {
  test.each([
    [[], "missing case name"],
    [["nothing"], "unknown case nothing"],
    [["latency", "--vs", "etcd"], "latency does not support --vs etcd"],
    [["--quick"], "missing case name"],
    [["produce", "--workload", "tiny"], "use single-record, 16k-batches, large-batches"],
    [["produce", "startup", "--nodes", "3"], "startup does not support --nodes 3"],
    [["http", "--baseline", "old"], "http does not support --baseline"],
    [["produce", "--count", "0"], "--count needs a number above 0"],
    [["produce", "--color"], "--color"],
  ])("bench: %p prints the usage to stderr and exits with code 2", (args, message) => {
    const result = bench(...args);
    expect(result).toMatchObject({ code: 2, out: "" });
    expect(result.message).toContain(message);
    expect(result.message).toContain("bun run bench CASE... [options]");
  });

  test("bench: --help names every case on stdout, exit code 0", () => {
    const result = bench("--help");
    expect(result.code).toBe(0);
    for (const name of [...Object.keys(cases), "page"])
      expect(result.out).toContain(`\n  ${name} `);
  });
});
