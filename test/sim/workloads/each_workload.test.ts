// One short seed of each workload, so that the plain tier runs every checker of the cluster simulator.

import { expect, setDefaultTimeout, test } from "bun:test";
import { optionalWorkloads, simulateOrExplain, workloads } from "../simulation.ts";

// Only ends a hang.
setDefaultTimeout(1_200_000);

const short = {
  nodes: 3,
  replicationFactor: 3,
  writeQuorum: 2,
  strategy: "per_partition",
  durability: "fsync",
  faults: "crash",
  durationMs: 1500,
  faultIntervalMs: 500,
};

test.each([
  ...Object.keys(workloads).map((name) => [name, { workloads: name }] as const),
  ...optionalWorkloads.map(([name]) => [name, { workloads: "", [name]: 1 }] as const),
])("cluster: the workload %s passes a seed with crashes", (_, overrides) => {
  expect(simulateOrExplain(1, { ...short, ...overrides })).toHaveProperty("recordsAcknowledged");
});
