// Planted bugs in compaction, for the cluster simulator.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const cleaner = "src/core/partition/compaction/cleaner.ts";
const replicas = "src/core/partition/compaction/chunk_replicas.ts";
const plan = "src/core/metadata/plan/plan_prefix.ts";
const partition = "src/core/partition/partition.ts";
const offers = "src/core/partition/compaction/chunk_offers.ts";
const pass = "src/core/partition/compaction/pass.ts";

const oneNode = { nodes: 1, durability: "fsync", faults: "", workloads: "compaction", thinkMs: 30 };
const threeNodes = { ...oneNode, nodes: 3, replicationFactor: 3, writeQuorum: 2, diskMsMax: 5 };
const moving = {
  ...oneNode,
  nodes: 3,
  replicationFactor: 1,
  faults: "slowChunkWorker",
  faultIntervalMs: 600,
  durationMs: 6000,
  workloads: "compaction,admin",
};

export const compactionBugs: readonly PlantedBug[] = [
  {
    name: "tombstone-dropped-in-first-pass",
    description: "a pass removes the tombstones that it has just mapped",
    edits: [[pass, "expiredBelow: expired.at(-1)?.end ?? 0,", "expiredBelow: limit,"]],
    violation: /came back|expired early/,
    overrides: oneNode,
  },
  {
    name: "prefix-passes-full-key-map",
    description: "the prefix includes batches that did not fit in the key map",
    edits: [[pass, "firstUnmapped ?? read.nextOffset", "read.nextOffset"]],
    violation: /came back|records are left|is left at offset/,
    overrides: { ...oneNode, keyMapBytes: 100 },
  },
  {
    name: "step-completes-pass",
    description: "the first step of a pass marks the extended prefix as clean",
    edits: [[pass, "dirtyStart: this.#mappedFrom,", "dirtyStart: -1,"]],
    violation: /is left at offset/,
    overrides: { ...oneNode, chunkBytes: 150, faults: "crash", faultIntervalMs: 250 },
  },
  {
    name: "chunk-without-producer-state",
    description: "a pass forgets the producers of the batches that it compacts",
    edits: [[pass, "replayRuns(this.#producers,", "replayRuns(new ProducerTable(),"]],
    violation: /duplicate|as out of order/,
    overrides: { ...oneNode, faults: "crash", faultIntervalMs: 250 },
  },
  {
    name: "tail-trimmed-before-commit",
    description: "the leader trims its log before the new prefix is committed",
    edits: [
      [
        pass,
        "const acks = yield*",
        "host.env.effects.disk.trim(this.plan.slot, this.#draft.end); const acks = yield*",
      ],
    ],
    violation: /reported as out of range|liveness/,
    overrides: { ...oneNode, faults: "crash" },
  },
  {
    name: "tail-trimmed-before-pull",
    description: "a returning replica trims its log before it has the chunks that replace it",
    edits: [[partition, "this.chunks.canDropReplaced(slot)", "true"]],
    violation: /trimmed its log without/,
    overrides: { ...threeNodes, faults: "crash" },
  },
  {
    name: "chunk-acknowledged-before-sync",
    description: "a replica acknowledges a chunk that it is still pulling",
    edits: [[replicas, 'if (file.state === "stored") this.#peers', "this.#peers"]],
    violation: /under-replicated/,
    overrides: { ...threeNodes, faults: "slowDisk,diskFull" },
  },
  {
    name: "chunk-committed-without-quorum",
    description: "one replica of a chunk is enough",
    edits: [["src/contracts/log/prefix.ts", ".length >= quorum", ".length >= 1"]],
    violation: /under-replicated/,
    overrides: { ...threeNodes, faults: "diskFull,partition" },
  },
  {
    name: "uncommitted-chunk-collected",
    description: "a replica deletes a chunk that is newer than the prefix",
    edits: [
      [
        replicas,
        "chunk === undefined ? this.#canBeCommitted(slot, name)",
        "chunk === undefined ? false",
      ],
      // The assertion would catch it before the simulator's checker does.
      [replicas, "!isCommitted && !this.#canBeCommitted(slot, chunk)", "!isCommitted"],
    ],
    violation: /under-replicated/,
    overrides: oneNode,
  },
  {
    name: "deposed-leader-commits-prefix",
    description: "the controller accepts a prefix from a former leader",
    edits: [[plan, "prefix.version.epoch < image.leaderSinceOf(slot)", "false"]],
    violation: /under-replicated|do not store|records-missing|never decreases/,
    overrides: {
      ...threeNodes,
      faults: "lateReports,partition",
      faultIntervalMs: 100,
      workloads: "compaction,admin",
    },
  },
  {
    name: "reassignment-without-chunks",
    description: "a reassignment or drain completes before the chunks have moved",
    edits: [[partition, "!this.chunks.isComplete(proposal.slot)", "false"]],
    violation: /under-replicated/,
    overrides: moving,
  },
  {
    name: "pass-ignores-reassignment",
    description: "new chunks are not sent to the targets of a reassignment",
    edits: [
      ["src/contracts/log/prefix.ts", "&& targets.every(isStoredOn)", ""],
      [offers, "replicasOf(epochs, chunk)", "replicasOf({ ...epochs, reassignment: null }, chunk)"],
    ],
    violation: /under-replicated/,
    overrides: {
      ...moving,
      replicationFactor: 2,
      strategy: "per_partition",
      partitions: 1,
      faults: "lateReports,slowChunkWorker",
      faultIntervalMs: 400,
      diskMsMax: 1,
      networkMsMax: 1,
    },
  },
  {
    name: "repaired-without-chunks",
    description: "a node with a new disk leaves limbo before it has its chunks",
    edits: [[partition, "&& this.chunks.isRepaired", ""]],
    violation: /under-replicated/,
    overrides: {
      ...threeNodes,
      replicationFactor: 2,
      chunkPageBytes: 10,
      diskMsMax: 1,
      networkMsMax: 1,
      durationMs: 3000,
      faults: "diskLoss",
      faultIntervalMs: 1500,
    },
  },
  {
    name: "replaced-chunks-kept",
    description: "chunks are deleted only when their leader changes",
    edits: [[replicas, "return compareIds(id, version) > 0;", "return true;"]],
    violation: /garbage files/,
    overrides: oneNode,
  },
];

/** Too few seeds reach these. */
export const scriptedCompactionBugs: readonly ScriptedBug[] = [
  {
    name: "tombstones-age-by-wall-clock",
    description: "a wall clock jump expires tombstones",
    edits: [
      [
        cleaner,
        "expiredOf(ages, retentionMs,",
        "expiredOf(prefix.tombstones, retentionMs - (this.env.wall - prefix.cleanedAt),",
      ],
    ],
    test: ["test/sim/broker/compaction_scheduling.test.ts", "a jump of the wall clock"],
    violation: /Received: "2:b"/,
  },
  {
    name: "no-read-lease",
    description: "a node with stale metadata keeps serving a compacted partition",
    edits: [
      ["src/core/partition/compaction/read_lease.ts", "return leaseMs > 0 &&", "return false &&"],
    ],
    test: ["test/sim/broker/compaction_faults.system.test.ts", "stops serving a key"],
    violation: /Expected: 56\nReceived: 0/,
  },
  {
    name: "compacted-offset-out-of-range",
    description: "a replica's trimmed tail is reported to the client as deleted",
    edits: [
      [
        "src/core/partition/reads/reads.ts",
        'outcome.status === "out-of-range" && !this.#isDeleted(part)',
        "false",
      ],
    ],
    test: [
      "test/sim/broker/compaction_faults.system.test.ts",
      "a compacted offset as out of range",
    ],
    violation: /Expected: 56\nReceived: 1\n/,
  },
  {
    name: "resumed-pass-maps-new-keys",
    description: "a resumed pass maps new keys, and still skips the chunks that it has cleaned",
    edits: [
      [cleaner, "|| prefix.cleanedTo > image.logStartOf(slot)", ""],
      [pass, "cleanedTo: 0, cleanedAt", "cleanedAt"],
    ],
    test: ["test/sim/broker/compaction_steps.system.test.ts", "interrupted after any step"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "step-relies-on-unsynced-tail",
    description:
      'a step drops a record in favor of one that is only in the tail, at durability "os"',
    edits: [[pass, "isSynced(env, slot) && !env.image.isUploading(slot)", "true"]],
    test: ["test/sim/broker/compaction_steps.system.test.ts", "every step is a complete table"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "unreadable-batch-not-mapped-again",
    description: "a leader that can decode a kept batch does not map the keys from there again",
    edits: [[pass, "isResolved ? unreadableAt : this.#mappedTo", "this.#mappedTo"]],
    test: ["test/sim/broker/compaction_oversized.system.test.ts", "until a leader can decode it"],
    violation: /Received: "0:a/,
  },
];
