// Planted bugs in the placement and reassignment of striped partitions.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const stripes = "src/core/metadata/placement/stripes.ts";
const unowned = "src/core/partition/striping/unowned_batches.ts";
const tests = "test/sim/broker/striping.test.ts";
const striped = {
  nodes: 6,
  strategy: "per_record_coordinator",
  replicationFactor: 3,
  durability: "fsync",
  racks: 0,
  blockShift: 1,
  partitions: 2,
  earlyFaults: 0,
  durationMs: 1500,
  thinkMs: 30,
  faults: "",
  workloads: "",
};
const drains = { ...striped, workloads: "admin" };

export const stripingBugs: readonly PlantedBug[] = [
  {
    name: "unbounded-nodeset",
    description: "a partition is striped over every node of the cluster",
    edits: [[stripes, "if (pool.length <= size) return pool;", "return pool;"]],
    violation: /N1: a nodeset/,
    overrides: { ...striped, nodes: 7, partitions: 1 },
  },
  {
    name: "coordinator-stores-replicas",
    description: "stripes include a dedicated coordinator",
    edits: [[stripes, "this.#nodes = storageNodes(nodes);", "this.#nodes = nodes;"]],
    violation: /N1: a coordinator/,
    overrides: { ...drains, blockShift: 5 },
  },
  {
    name: "stripes-keep-fenced-node",
    description: "new records go to a fenced node although others could take them",
    edits: [[stripes, "< least)", "<= least + 1)"]],
    violation: /N2/,
    overrides: { ...striped, faults: "crash", faultIntervalMs: 100 },
  },
  {
    name: "drain-moves-all-stripes",
    description: "a drain replaces the members that stay too",
    edits: [
      ["src/core/metadata/placement/refit.ts", "? 0 : newMemberLoad", "? 0 : 0 * newMemberLoad"],
    ],
    violation: /N3/,
    overrides: drains,
  },
  {
    name: "stripes-switch-before-copy",
    description: "a node reports that it caught up without the batches of its new copysets",
    edits: [
      [
        "src/core/replication/repair_task.ts",
        "end < 0 ? null",
        "end < 0 || epochs.reassignment?.moves ? null",
      ],
    ],
    violation: /N4|below its verified offset|records-missing/,
    overrides: drains,
  },
  {
    name: "new-blocks-count-as-compared",
    description: "a node that has compared its own blocks skips those that a move adds",
    edits: [
      [
        "src/core/replication/repair_task.ts",
        "positionOf(before.table, copyset, node) < 0",
        "!before.table.members.includes(node)",
      ],
    ],
    violation: /N4|below its verified offset|records-missing/,
    overrides: drains,
  },
  {
    name: "drop-during-reassignment",
    description: "a node drops the batches that it has copied for a reassignment",
    edits: [[unowned, "effects.disk.ownAll(slot);", ""]],
    violation: /N[46]/,
    overrides: drains,
  },
  {
    name: "drop-ignores-salt",
    description: "a node drops the blocks of other copysets than those that lack it",
    edits: [[unowned, "{ start, end, salt, shift,", "{ start, end, salt: salt + 1, shift,"]],
    violation: /N6/,
    overrides: drains,
  },
  {
    name: "unowned-batches-stay",
    description: "a node keeps the batches that a reassignment has taken from it",
    edits: [[unowned, "effects.disk.disown(slot, rule);", ""]],
    violation: /N7/,
    overrides: drains,
  },
];

export const scriptedStripingBugs: readonly ScriptedBug[] = [
  {
    name: "block-smaller-than-batch",
    description: "batches span several blocks, and may all go to one copyset",
    edits: [
      [
        "src/core/partition/striping/block_sizes.ts",
        "Math.max(least, Math.min(shiftMax, ideal))",
        "ideal",
      ],
    ],
    test: [tests, "batches larger than a block"],
    violation: /Expected: 6/,
  },
  {
    name: "stripes-ignore-free-space",
    description: "a nearly full node gets as many blocks as the others",
    edits: [["src/core/metadata/placement/copyset_tables.ts", "2 ** (fullest - fullness)", "1"]],
    test: [tests, "a nearly full node"],
    violation: /- +0.5/,
  },
  {
    name: "repair-remembers-dropped-batches",
    description: "a node reports that it caught up because it once copied the same batches",
    edits: [
      [
        "src/core/replication/repair_task.ts",
        "const copied = oldTarget === null || this.moving.isPending(from, to) ? [] : [oldTarget];",
        "const copied = (this.copied ??= []); if (oldTarget !== null) copied.push(oldTarget);",
      ],
    ],
    test: [tests, "a canceled drain frees"],
    violation: /Expected: \d+/,
  },
  {
    name: "drop-during-snapshot",
    description: "a node takes a half-loaded snapshot for the end of a reassignment",
    edits: [
      [unowned, "image.isLoadingSnapshot || ", ""],
      [unowned, "if (image.isLoadingSnapshot &&", "if (false &&"],
    ],
    test: [tests, "a snapshot during a drain"],
    violation: /Expected: \d+/,
  },
  {
    name: "stale-leader-trusts-dropped-batches",
    description: "a leader counts a node toward a read quorum for blocks that it no longer has",
    edits: [
      [unowned, "      this.#ownedSince.set(slot, image.index);\n      effects", "      effects"],
    ],
    test: [tests, "does not count on running"],
    violation: /toBeUndefined/,
  },
  {
    name: "read-quorum-spans-reassignment",
    description: "a producer state load counts a node's response from before it copied the batches",
    edits: [
      [
        "src/core/partition/producers/producer_loader.ts",
        "if (hasMoved(",
        "if (false && hasMoved(",
      ],
    ],
    test: [tests, "producer state load does not count"],
    violation: /\+ +"baseOffset": 1/,
  },
];
