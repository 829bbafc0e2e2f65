// Planted bugs in share groups.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const stateMachine = "src/core/partition/share/share_partition.ts";
const loadedPartition = "src/core/broker/share/loaded_partition.ts";
const storedState = "src/core/coordinator/share/partitions.ts";
const stateTests = "test/sim/broker/share_state.system.test.ts";
const calm = { nodes: 1, faults: "", workloads: "share" };

export const shareBugs: readonly PlantedBug[] = [
  {
    name: "share-confirms-before-save",
    description: "an accept is confirmed before the coordinator has stored it",
    edits: [
      [
        "src/core/broker/share/shares.ts",
        "loaded.sync(done);",
        "loaded.markChanged();\n    done(outcome);",
      ],
    ],
    violation: /Q1/,
    overrides: { ...calm, faults: "powerCut", durability: "fsync", diskMsMax: 20 },
  },
  {
    name: "share-renewal-frees-record",
    description: "a renewed lock ends at once",
    edits: [
      [
        stateMachine,
        "part.to, locked(holder, count, rules, now)",
        "part.to, locked(holder, count, rules, now - rules.lockMs)",
      ],
    ],
    violation: /Q2/,
    overrides: calm,
  },
  {
    name: "share-stores-acquired-as-finished",
    description: "a record that is acquired during a save is stored as finished",
    edits: [
      [stateMachine, "isAcquired ? RecordState.available :", "isAcquired ? RecordState.finished :"],
    ],
    violation: /Q3/,
    overrides: { nodes: 3, faults: "crash", workloads: "share", durability: "fsync" },
  },
  {
    name: "share-archives-without-dead-letter",
    description: "a record is archived although its dead-letter topic is unusable",
    edits: [
      [
        "src/core/broker/share/dead_letters.ts",
        'if (name !== "") {',
        "if (this.#host.image.topicByName(name) !== undefined) {",
      ],
    ],
    violation: /Q3/,
    overrides: calm,
  },
  {
    name: "share-accepts-dead-record",
    description: "a late accept of a dead letter succeeds",
    edits: [
      [stateMachine, "this.#dead.within(firstOffset, lastOffset + 1)", "this.#dead.within(0, 0)"],
    ],
    violation: /Q5/,
    overrides: calm,
  },
  {
    name: "share-dead-letter-of-other-record",
    description: "a dead letter copies the first record of its page",
    edits: [
      ["src/core/broker/share/dead_letters.ts", "record.offset === at", "record.offset <= at"],
    ],
    violation: /Q4/,
    overrides: calm,
  },
];

export const scriptedShareBugs: readonly ScriptedBug[] = [
  {
    name: "share-dead-letter-of-other-error",
    description: "adjacent records that failed share the error of one",
    edits: [[stateMachine, "a.failure === b.failure", "true"]],
    test: [stateTests, "the worker's error"],
    violation: /"message": "first"/,
  },
  {
    name: "share-late-save-accepted",
    description: "the coordinator accepts a save that is older than the stored state",
    edits: [
      [storedState, "if (isOlder(save, stored))", "if (save.leaderEpoch < stored.leaderEpoch)"],
    ],
    test: [stateTests, "late loads and saves"],
    violation: /- +9,/,
  },
  {
    name: "share-old-leader-saves",
    description: "the coordinator accepts a save of the previous leader",
    edits: [[storedState, ": a.leaderEpoch < b.leaderEpoch", ": false"]],
    test: [stateTests, "previous leader is rejected"],
    violation: /Expected: 10/,
  },
  {
    name: "share-reminder-creates-group",
    description: "a late reminder of dead letters creates a deleted group again",
    edits: [[storedState, 'stateId !== "" && stateId !== stored?.stateId', "false"]],
    test: [stateTests, "a late reminder"],
    violation: /"groupId": "g"/,
  },
  {
    name: "share-state-beyond-lost-log",
    description: "a new leader keeps the state of offsets that the log lost",
    edits: [[loadedPartition, "epochEnd < 0 ? logEnd : epochEnd", "logEnd"]],
    test: [stateTests, "lost and reused"],
    violation: /Received: "6-11"/,
  },
];
