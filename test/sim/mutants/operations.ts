// Planted bugs in ISR tracking, the repair budget and rebalancing, for the cluster simulator. The
// overrides are narrow enough that one of the first few seeds finds each.

import type { PlantedBug } from "./plant.ts";

const replication = "src/core/replication";
const balancer = "src/core/metadata/placement/balancer.ts";
const quiet = {
  nodes: 3,
  replicationFactor: 3,
  writeQuorum: 2,
  partitions: 3,
  strategy: "per_partition",
  durability: "fsync",
  durationMs: 4000,
  earlyFaults: 0,
  workloads: "",
};
const crashes = { ...quiet, faults: "crash", faultIntervalMs: 1000, durationMs: 8000 };
const growth = {
  ...quiet,
  faults: "addNode",
  faultIntervalMs: 100,
  durationMs: 1000,
  addedNodesMax: 2,
  racks: 0,
  workloads: "rebalance",
};

export const operationsBugs: readonly PlantedBug[] = [
  {
    name: "gap-not-reported",
    description: "a replica that misses batches stays in the ISR",
    edits: [
      ["src/core/replication/leader.ts", "this.missed.get(node)?.isReported !== true", "false"],
    ],
    violation: /has no recorded gap/,
    overrides: crashes,
  },
  {
    name: "rejoins-before-repair",
    description: "a replica rejoins the ISR before it has pulled what it missed",
    edits: [
      [
        "src/core/replication/catch_up.ts",
        "task.own.isPending() || this.isSuspect(task)",
        "this.isSuspect(task)",
      ],
      ["src/core/replication/catch_up.ts", "if (!this.isProven(slot)) return false;", ""],
    ],
    violation: /but rejoined/,
    overrides: { ...crashes, diskMsMax: 40 },
  },
  {
    name: "catch-up-chases-high-watermark",
    description: "a follower under steady writes never reaches the leader's target",
    edits: [
      [
        `${replication}/leader.ts`,
        "offset(plannedTo >= to ? 0 : to)",
        "offset(plannedTo >= this.highWatermark ? 0 : this.highWatermark)",
      ],
    ],
    violation: /does not catch up/,
    overrides: {
      nodes: 3,
      partitions: 1,
      strategy: "per_partition",
      workloads: "",
      faults: "crash",
      thinkMs: 5,
      upgrade: 0,
    },
  },
  {
    name: "rejoins-in-open-epoch",
    description:
      "a replica rejoins the ISR while its gap is in an epoch that it cannot compare yet",
    edits: [
      [
        "src/core/replication/catch_up.ts",
        "this.member.replicaOf(slot).confirmedVersion === version",
        "true",
      ],
    ],
    violation: /but rejoined/,
    overrides: { ...crashes, faults: "crash,diskFull" },
  },
  {
    name: "verified-past-missed-batch",
    description: "a leader reports batches as stored that a replica has missed",
    edits: [
      ["src/core/replication/leader.ts", "this.missed.get(to)?.from ?? evictedTo", "evictedTo"],
    ],
    violation: /below its verified offset/,
    overrides: { ...crashes, faults: "crash,diskFull" },
  },
  {
    name: "verified-before-repair",
    description: "the verified offset passes epochs that repair has yet to compare",
    edits: [["src/core/replication/repair_task.ts", "this.own.start === Infinity", "true"]],
    violation: /below its verified offset/,
    overrides: { ...crashes, faults: "crash,diskFull" },
  },
  {
    name: "rebalance-oscillates",
    description: "the balancer moves a leader even if that gains nothing",
    edits: [
      [balancer, "(from.leaders - to.leaders - 1)", "(from.leaders - to.leaders + 2)"],
      [balancer, "passesMax = 8", "passesMax = 1"],
    ],
    violation: /finds more to move/,
    overrides: growth,
  },
  {
    name: "rebalance-ignores-racks",
    description: "the balancer moves a replica into a rack that already has one",
    edits: [[balancer, "if (after > before) continue;", ""]],
    violation: /rebalance: /,
    overrides: { ...growth, racks: 3, partitions: 6 },
  },
  {
    name: "rebalance-leaves-data",
    description: "a rebalance moves new records but not the existing ones",
    edits: [
      [
        "src/core/metadata/plan/plan_rebalance.ts",
        "if (move.copiesData) copied",
        "if (false) copied",
      ],
    ],
    violation: /finds more to move/,
    overrides: growth,
  },
];
