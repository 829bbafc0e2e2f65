// Planted bugs in clean stops, drains and the other work that is divided into portions.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const shutdown = "src/server/process/shutdown.ts";
const handover = "src/core/broker/rebalance/handover.ts";
const plan = "src/core/metadata/plan";
const shutdownTests = "test/sim/broker/shutdown.test.ts";
const drainTests = "test/sim/broker/drain.test.ts";

const small = {
  nodes: 4,
  replicationFactor: 3,
  writeQuorum: 2,
  partitions: 3,
  portions: "small",
  strategy: "per_partition",
  durability: "fsync",
  durationMs: 4000,
  earlyFaults: 0,
};

export const portionBugs: readonly PlantedBug[] = [
  {
    name: "drain-stops-after-one-portion",
    description: "the controller takes no further leaderships from a draining node",
    edits: [
      [
        "src/core/controller/leadership_return.ts",
        "if (now < this.#nextDrainAt) return [];",
        "if (now < this.#nextDrainAt || this.#drained.length > 0) return [];",
      ],
    ],
    violation: /L3: /,
    overrides: { ...small, nodes: 5, faults: "", workloads: "admin,offsets,topicChurn" },
  },
  {
    name: "unfenced-without-gaps",
    description: "no node records what a fenced node has missed of the epochs sealed meanwhile",
    edits: [
      [`${plan}/plan_nodes.ts`, "const records = recordGaps(image, gaps);", "const records = [];"],
      [
        "src/core/replication/replicator.ts",
        "if (this.offline.has(node)) effects.reportGap(",
        "if (false) effects.reportGap(",
      ],
    ],
    violation: /unfenced without a gap/,
    overrides: {
      ...small,
      portions: "full",
      faults: "suspend",
      workloads: "",
      snapshotAfterBytes: 1 << 20,
    },
  },
];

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
    description: "a stopping node takes writes for the partitions that it could not hand over",
    edits: [
      [shutdown, "server.hasProducers() && !handover.isLeading", "server.hasProducers()"],
      [shutdown, "!server.hasProducers() || handover.isLeading", "!server.hasProducers()"],
    ],
    test: [shutdownTests, "has failed to hand over"],
    violation: /error: expect\(received\)\.toEqual/,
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
    name: "unfence-after-first-portion",
    description: "a node is unfenced although its gaps did not fit in one entry",
    edits: [
      [
        `${plan}/plan_nodes.ts`,
        'isPortionFull(image.settings, "gapsPerUnfence", gaps.length)',
        "false",
      ],
    ],
    test: [`${plan}/plan_unfence.test.ts`, "stays fenced while"],
    violation: /error: expect\(received\)/,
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
