import { expect, test } from "bun:test";
import { nodeId } from "../../../base/ids.ts";
import { ClusterClock } from "./cluster_clock.ts";

test.each([
  [[0, 1, 1], 9000],
  [[0, 1, 2], 0],
])("cluster clock: one clock decides only on fewer than three machines (%j)", (machines, alone) => {
  const nodes = machines.map((machine) => ({ machine, state: "active" }));
  const image = { nodes: () => nodes, nodeOf: (node: number) => nodes[node] };
  const clock = new ClusterClock({ image, wall: 9000, settings: { nodeId: 0 } } as never);
  expect(clock.time).toBe(alone);
  clock.onReading(nodeId(1), 1000);
  clock.tick();
  expect(clock.time).toBe(1000);
});
