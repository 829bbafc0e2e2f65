// Planted bugs in the index of keys.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const folder = "src/core/partition/keys";
const reads = { keyReads: 1, portions: "small", durability: "fsync", nodes: 3, faults: "" };

export const keyReadBugs: readonly PlantedBug[] = [
  {
    name: "unindexed-range-is-empty",
    description: "a read by key takes the offsets that no run covers for offsets without its key",
    edits: [[`${folder}/index_view.ts`, "Math.min(limit, this.endFrom(from))", "limit"]],
    violation: /K1:/,
    overrides: { ...reads, workloads: "" },
  },
  {
    name: "full-run-claims-its-whole-read",
    description: "a run ends where its last read ended, although the last records did not fit",
    edits: [[`${folder}/key_indexes.ts`, "Math.min(next, fullAt)", "next"]],
    violation: /K1:/,
    overrides: { ...reads, workloads: "" },
  },
  {
    name: "indexed-read-has-aborted-records",
    description: "the leader leaves the aborted records to a reader that gets no markers",
    edits: [
      [`${folder}/key_fetch.ts`, "if (!isAborted) batches.push(batch)", "batches.push(batch)"],
    ],
    violation: /K2:/,
    overrides: { ...reads, workloads: "transactions" },
  },
  {
    name: "indexed-key-is-unchanged",
    description: "the check of an old version ignores what the index has found",
    edits: [
      [`${folder}/version_scan.ts`, "if (isStored) lookup.last = last;", "lookup.exactFrom = 0;"],
    ],
    violation: /V1:/,
    overrides: { ...reads, keyReads: 0, conditionalWrites: 1, workloads: "" },
  },
];

const races = "test/sim/broker/key_index_races.test.ts";

export const scriptedKeyReadBugs: readonly ScriptedBug[] = [
  {
    name: "abort-matches-any-producer",
    description: "a read by key omits a committed record inside another producer's aborted range",
    edits: [[`${folder}/key_fetch.ts`, "each.producerId === batchProducerId(batch, 0) &&", ""]],
    violation: /toEqual/,
    test: [races, "an abort hides only the records of its own producer"],
  },
  {
    name: "replaced-tail-is-trusted",
    description: "a read by key searches a tail whose start another reader has dropped",
    edits: [[`${folder}/key_tail.ts`, "this.start <= start ?", "true ?"]],
    violation: /toEqual/,
    test: [races, "a view does not trust a tail"],
  },
];
