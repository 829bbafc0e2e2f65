// Planted bugs in clean stops and drains, each with the scripted test that finds it.

import type { ScriptedBug } from "./plant.ts";

const handover = "src/core/broker/rebalance/handover.ts";
const plan = "src/core/metadata/plan";
const shutdownTests = "test/sim/broker/shutdown.test.ts";
const drainTests = "test/sim/broker/drain.test.ts";

export const leavingBugs: readonly ScriptedBug[] = [
  {
    name: "transfer-to-stopping-node",
    description: "the controller transfers a leadership to a node that is stopping",
    edits: [[`${plan}/plan_partitions.ts`, "if (isStopping(image.nodeOf(to)))", "if (false)"]],
    test: [shutdownTests, "neither a transfer nor a failover"],
    violation: /L1: /,
  },
  {
    name: "failover-to-stopping-node",
    description: "a failover picks a node that is stopping",
    edits: [[`${plan}/assignment.ts`, "!isStopping(this.#active.get(node))", "true"]],
    test: [shutdownTests, "neither a transfer nor a failover"],
    violation: /L1: /,
  },
  {
    name: "reopen-while-leading",
    description: "a stopping node takes writes for the partitions that it has just received",
    edits: [[handover, "!image.isOnlyOn(slot, settings.nodeId)", "this.#inFlight.has(slot)"]],
    test: [shutdownTests, "before the upgrade is finalized"],
    violation: /L2: /,
  },
  {
    name: "exit-before-peers-finish",
    description: "a follower exits while its stopping leader has writes in flight",
    edits: [[handover, "awaited.some(({ hasFinishedWrites }) => !hasFinishedWrites)", "false"]],
    test: [shutdownTests, "followers stay .* 0 ms"],
    violation: /L2: /,
  },
  {
    name: "majority-exits-first",
    description: "most nodes exit just before the signal reaches the last one",
    edits: [[handover, "2 * stopping.length > online.length", "false"]],
    test: [shutdownTests, "followers stay .*200 ms"],
    violation: /L2: /,
  },
  {
    name: "reassignment-onto-drained-node",
    description: "a reassignment can add a drained node",
    edits: [[`${plan}/plan_partitions.ts`, "!hasMember(table, nodeId(node))", "false"]],
    test: [drainTests, "a reassignment cannot add the node"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "drain-not-resumed",
    description: "a replica stays on a drained node until some node changes its state",
    edits: [
      ["src/core/controller/controller.ts", "this.#membership.pollDrainCheck(this.image)", "false"],
    ],
    test: [drainTests, "the controller moves a replica"],
    violation: /error: expect\(received\)/,
  },
];
