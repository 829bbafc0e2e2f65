// Planted bugs in the accounting of memory.

import type { PlantedBug } from "./plant.ts";

const overrides = { pools: "tiny", nodes: 1, faults: "", workloads: "", thinkMs: 30 };

export const poolBugs: readonly PlantedBug[] = [
  {
    name: "reservation-waits-forever",
    description: "a pool that has room again does not grant the reservations that wait",
    edits: [["src/core/broker/broker.ts", "pool.grantWaiting();", "void pool;"]],
    overrides: { ...overrides, nodes: 3, partitions: 3, diskMsMax: 20, workloads: "transactions" },
    violation: /liveness: stuck/,
  },
  {
    name: "proposal-stays-charged",
    description: "the memory of a metadata change is not released with its outcome",
    edits: [
      ["src/core/broker/client_proposals.ts", "requests.charge(owner, -bytes);", "requests;"],
    ],
    overrides,
    violation: /P2: the requests pool/,
  },
  {
    name: "full-pool-rejects-batch",
    description:
      "a leader rejects a batch that it has read, because other requests wait for memory",
    edits: [
      [
        "src/core/broker/produce/quorum_check.ts",
        "if (!isShort) return false;",
        "if (!isShort) return requests.waitingCount > 0;",
      ],
    ],
    overrides,
    violation: /O1: Produce failed with NOT_ENOUGH_REPLICAS/,
  },
  {
    name: "waiting-join-keeps-memory",
    description: "a JoinGroup request keeps the memory that the other members need to rejoin",
    edits: [["src/contracts/host/parked_requests.ts", "call.reservation?.release();", ""]],
    overrides,
    violation: /O3: .* UNKNOWN_MEMBER_ID/,
  },
  {
    name: "long-poll-keeps-memory",
    description: "a long poll keeps the memory that the producers of its records need",
    edits: [
      ["src/contracts/host/parked_requests.ts", "call.reservation?.park() === false", "false"],
    ],
    overrides,
    violation: /liveness: stuck: long poll/,
  },
];
