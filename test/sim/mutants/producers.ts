// Planted bugs that make an idempotent producer fail or write duplicates (ADR 14), and wrong lookups.

import type { PlantedBug } from "./plant.ts";

const folder = "src/core/partition/producers";
const busy = {
  durability: "fsync",
  durationMs: 4000,
  faultIntervalMs: 250,
  thinkMs: 30,
  partitions: 1,
};
const purged = { ...busy, nodes: 1, workloads: "deleteRecords" };
const violation = /duplicate or reordered|as out of order/;

export const producerBugs: readonly PlantedBug[] = [
  {
    name: "gap-after-rejected-batch",
    description: "the batch after one with a retriable error is out of order",
    edits: [["src/core/broker/api/00_produce.ts", "if (isNew &&", "if (isValid &&"]],
    violation: /librdkafka renumbers/,
    overrides: {
      ...busy,
      nodes: 3,
      replicationFactor: 3,
      writeQuorum: 3,
      faults: "",
      outage: "nodes",
      outageFaults: "dead",
      outageMs: 6000,
      durationMs: 1000,
      workloads: "",
    },
  },
  {
    name: "trim-before-producer-snapshot",
    description: "a trim deletes batches that no producer snapshot covers",
    edits: [[`${folder}/trim_barrier.ts`, "if (to <= coveredTo)", "if (true)"]],
    violation,
    overrides: { ...purged, faults: "crash" },
  },
  {
    name: "skipped-batches-leave-gap",
    description: "a leader enforces a producer snapshot from before the deleted batches",
    edits: [[`${folder}/header_replay.ts`, "markSkipped(this.skippedTo,", "markSkipped(0,"]],
    violation: /as out of order/,
    overrides: { ...purged, faults: "crash,diskFull" },
  },
  {
    name: "memory-load-skips-gap",
    description: "a new leader loads from memory although its replica has missed a batch",
    edits: [
      [
        `${folder}/producer_loader.ts`,
        "if (!replay.canApply(load.epochs)) return false;",
        "if (!replay.canApply(load.epochs)) replay.at = page.seek(replay.at, load.epochs);",
      ],
    ],
    violation: /producer state from memory|duplicate or reordered|as out of order/,
    overrides: { ...busy, nodes: 5, strategy: "per_record_hybrid", faults: "crash", workloads: "" },
  },
  {
    name: "lookup-takes-last-response",
    description: "ListOffsets returns the match of the replica that responds last",
    edits: [
      [
        "src/core/partition/reads/time_lookups.ts",
        "hasBatch && isBetter(by, batch, best)",
        "hasBatch",
      ],
    ],
    violation: /ListOffsets for timestamp/,
    overrides: {
      nodes: 5,
      strategy: "per_record_hybrid",
      blockShift: 1,
      faults: "",
      workloads: "consumers",
    },
  },
];
