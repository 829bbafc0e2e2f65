// Planted bugs in the rule that a transfer which makes progress is not repeated, and its peer not silent.

import type { PlantedBug } from "./plant.ts";

const windows = "src/core/replication/send_windows.ts";
const progress = "src/base/link_progress.ts";
const slowLink = { topology: "slowLink", recordBytes: 900_000, megabytes: 2, partitions: 4 };
const regions = { ...slowLink, topology: "regions" };

export const linkBugs: readonly PlantedBug[] = [
  {
    name: "slow-transfer-counts-as-silence",
    description: "a leader resigns while a large batch is still in flight to the followers",
    edits: [[windows, "window.movedAt = now;", ""]],
    overrides: { ...slowLink, strategy: "per_record_coordinator" },
    violation: /X[13]/,
  },
  {
    name: "leader-ignores-its-transfers",
    description: "only the ISR counts from the last progress, and the resignation does not",
    edits: [
      [windows, "Math.max(heardAt, movedAt)", "heardAt"],
      [windows, "Math.max(confirmedAt, movedAt)", "confirmedAt"],
      [
        "src/core/replication/leader.ts",
        "Math.max(this.committedAt, progressAt)",
        "this.committedAt",
      ],
    ],
    overrides: { ...slowLink, strategy: "per_partition" },
    violation: /X1: a leader on node . resigned/,
  },
  {
    name: "repair-repeats-its-requests",
    description: "a replica requests batches again while they are arriving, and gets them again",
    edits: [
      ["src/core/replication/repair.ts", "isIdleFor(wait, this.limits.retryIntervalMs)", "true"],
      ["src/core/replication/member_reads.ts", "isIdleFor(wait, retryIntervalMs)", "true"],
    ],
    overrides: { ...regions, strategy: "per_partition" },
    violation: /X2: in the repair/,
  },
  {
    name: "read-asks-every-replica",
    description: "a leader reads from the next replica while the first one's response is arriving",
    edits: [["src/core/partition/reads/reads.ts", "request.watch(current);", ""]],
    overrides: { ...regions, strategy: "per_record_coordinator" },
    violation: /X2: in the reads/,
  },
  {
    name: "partial-frame-is-no-progress",
    description:
      "only the bytes that a node sends count as progress, and not those that it receives",
    edits: [[progress, "wasDelivered ? isReceiving :", "!wasDelivered &&"]],
    overrides: { ...regions, strategy: "per_record_coordinator" },
    violation: /X2/,
  },
];
