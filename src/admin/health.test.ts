import { expect, test } from "bun:test";
import { planMemory } from "../limits/memory_plan.ts";
import { combineHealth } from "./health.ts";

/** A null limit stands for a node of version 0.2.0, which reports no pools. */
function warningsOf(limits: readonly (number | null)[]): string[] {
  const responses = limits.map((limit, nodeId) => {
    const sizes = limit === null ? [] : Object.entries(planMemory(limit).pools);
    const pools = sizes.map(([name, capacity]) => ({ name, capacity, holders: [] }));
    return { nodeId, reasons: [], problems: [], pools };
  });
  const nodes = limits.map((_, node) => ({ node, state: "active" }));
  const cluster = { nodes, reasons: [], partitions: { unavailable: 0 } };
  const { status, warnings } = combineHealth(cluster as never, responses as never);
  expect(status).toBe("healthy");
  return warnings.map(({ code }) => code);
}

test("health: only limits that allow clearly different batches get a warning", () => {
  expect(warningsOf([2e9, null, 1e9])).toEqual(["memory-limits-differ"]);
  expect(warningsOf([2e9, null])).toEqual([]);
  expect(warningsOf([2e9, 2.01e9])).toEqual([]);
  expect(warningsOf([8e9, 64e9])).toEqual([]);
});
