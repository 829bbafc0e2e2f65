// A node's work depends neither on the size of the cluster nor on idle partitions.

import { beforeAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { fail } from "../violation.ts";
import type { Measurement, Work } from "./measure.ts";

let results: Measurement[] = [];

// A child process, because the core is instrumented as it loads.
beforeAll(async () => {
  const main = join(import.meta.dir, "main.ts");
  results =
    await Bun.$`BUN_JSC_useFTLJIT=0 ${process.execPath} ${main} --json --nodes 10 50`.json();
}, 900_000);

function expectWithin(fraction: number, base: Work, other: Work): void {
  for (const name of ["messages", "bytes", "statements"] as const)
    expect(other[name] / base[name], name).toBeWithin(1 - fraction, 1 + fraction);
}

describe.each([...copysetStrategies])("scaling (%s)", (strategy) => {
  const resultOf = (nodes: number, hasIdle = false): Measurement =>
    results.find(
      (each) =>
        each.strategy === strategy && each.nodes === nodes && each.idlePartitions > 0 === hasIdle,
    ) ?? fail("a measurement is missing");

  test("the busiest node's work per record is within 15% between 10 and 50 nodes", () => {
    expectWithin(0.15, resultOf(10).busiest, resultOf(50).busiest);
  });

  test("the controller's work is within 15% between 10 and 50 nodes, loaded or idle", () => {
    expectWithin(0.15, resultOf(10).controller, resultOf(50).controller);
    expectWithin(0.15, resultOf(10).idle.controller, resultOf(50).idle.controller);
    expect(resultOf(50).metadataRecords).toBe(0);
  });

  test("idle partitions add no work", () => {
    const base = resultOf(10);
    const other = resultOf(10, true);
    expectWithin(0.02, base.busiest, other.busiest);
    for (const role of ["controller", "voter", "learner"] as const)
      expectWithin(0.02, base.idle[role], other.idle[role]);
  });
});
