// Planted bugs in retention (ADR 115).

import type { PlantedBug } from "./plant.ts";

const folder = "src/core/partition/retention";
const trims = "src/core/metadata/plan/plan_trims.ts";
const violation = /R1: offset \d+ was deleted/;
const quiet = { nodes: 3, replicationFactor: 3, faults: "", workloads: "retention" };
const frequent = { ...quiet, durationMs: 4000, faultIntervalMs: 250 };

const held = { ...frequent, workloads: "", heldQueue: 1 };

export const retentionBugs: readonly PlantedBug[] = [
  {
    name: "hold-ends-with-its-leader",
    description: "a leader decides from the share state in its memory, which a new leader lacks",
    edits: [
      [
        "src/core/queue/shares.ts",
        "(group, slot) => findHolder(host, group, slot)",
        `((loaded) => function* (group, slot) {
          const unloaded = host.image.leaderSinceOf(slot) > 1 ? Infinity : 0;
          return { startOffset: loaded.find(group, slot)?.state?.startOffset ?? unloaded };
        })(this.loaded)`,
      ],
    ],
    violation: /J1:/,
    overrides: { ...held, faults: "crash" },
  },
  {
    name: "retention-from-one-store",
    description: "the leader decides from the batches that it happens to store",
    edits: [
      [
        `${folder}/span_reads.ts`,
        "if (node === this.#env.settings.nodeId) return yield*",
        "return yield*",
      ],
    ],
    violation,
    overrides: {
      ...frequent,
      nodes: 7,
      strategy: "per_record_hybrid",
      blockShift: 1,
      workloads: "retention,admin",
      faults: "crash",
    },
  },
  {
    name: "retention-skips-unreachable-batches",
    description: "batches whose replicas do not respond count as lost",
    edits: [[`${folder}/span_reads.ts`, 'isLost ? "lost" : "unknown"', '"lost"']],
    violation,
    overrides: {
      ...frequent,
      nodes: 5,
      replicationFactor: 1,
      strategy: "per_record_coordinator",
      blockShift: 1,
      faults: "crash",
    },
  },
  {
    name: "retention-by-stale-time-limit",
    description: "a trim commits after retention.ms was raised",
    edits: [[trims, "|| keepsMore(topic.retentionMs, retentionMs)", ""]],
    violation,
    overrides: { ...frequent, faults: "lateReports,pause" },
  },
  {
    name: "retention-by-stale-size-limit",
    description: "a trim commits after retention.bytes was raised",
    edits: [[trims, "keepsMore(topic.retentionBytes, retentionBytes)", "false"]],
    violation,
    overrides: { ...frequent, faults: "lateReports,pause" },
  },
  {
    name: "retention-by-own-clock",
    description: "records expire by the leader's clock",
    edits: [["src/core/partition/cluster_clock.ts", "this.time = lower;", "this.time = own;"]],
    violation,
    overrides: { ...quiet, faults: "clockJump" },
  },
  {
    name: "retention-by-own-file",
    description: "each node takes the default retention from its own file",
    edits: [["src/core/metadata/configs/configs.ts", "String(node), file)", "String(node))"]],
    violation: /R1: |the log start moved to \d+ without a request/,
    overrides: { ...frequent, faults: "wrongFile,crash" },
  },
  {
    name: "retention-deletes-a-needed-range",
    description: "retention.bytes also deletes the range that reaches the limit",
    edits: [[`${folder}/size_count.ts`, "this.#bytes - oldest.bytes <", "this.#bytes <"]],
    violation,
    overrides: quiet,
  },
];
