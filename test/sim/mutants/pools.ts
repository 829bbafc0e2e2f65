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
];
