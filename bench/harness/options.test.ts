import { expect, test } from "bun:test";
import { parseOptions } from "./options.ts";

const cases = {
  produce: { workloads: ["small", "large"], nodes: [1, 3], vs: ["kafka", "baseline"] },
  startup: {},
} as const;

test.each([
  ["--quick", "missing case name"],
  ["nothing", "unknown case nothing"],
  ["produce --workload tiny", "use small, large"],
  ["produce startup --nodes 3", "startup does not support --nodes 3"],
  ["startup --baseline old", "startup does not support --baseline"],
  ["produce --count 0", "--count needs a number above 0"],
  ["produce --color", "--color"],
])("bench options: %s is rejected", (args, message) => {
  expect(() => parseOptions(args.split(" "), cases)).toThrow(message);
});

test("bench options: a baseline replaces the default comparison on every cluster size", () => {
  expect(parseOptions(["produce", "--baseline", "old"], cases)).toMatchObject([
    { nodes: 1, systems: ["baseline"] },
    { nodes: 3, systems: ["baseline"] },
  ]);
});
