// Planted bugs in share groups.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const stateMachine = "src/core/queue/select/by_offset/offset_selector.ts";
const attempt = "src/core/queue/attempt.ts";
const keyCache = "src/core/queue/select/by_key/key_cache.ts";
const loadedPartition = "src/core/queue/store/loaded_partition.ts";
const storedState = "src/core/coordinator/share/partitions.ts";
const stateTests = "test/sim/broker/share_state.system.test.ts";
const retryTests = "test/sim/broker/share_retries.test.ts";
const crashTests = "test/sim/broker/share_crashes.test.ts";
const backoffs = "src/core/queue/store/backoffs.ts";
const backoffPage = "src/core/queue/store/backoff_page.ts";
const moving = { nodes: 3, faults: "", workloads: "share,admin", partitions: 1 };
const calm = { nodes: 1, faults: "", workloads: "share" };
const orderedState = "src/core/queue/select/by_key/key_selector.ts";
const orderedTests = "test/sim/broker/ordered_queue.test.ts";
const calmOrder = { nodes: 1, faults: "", workloads: "", orderedQueue: 1 };
const crashingOrder = {
  ...calmOrder,
  nodes: 3,
  faults: "crash",
  durability: "fsync",
  faultIntervalMs: 250,
  thinkMs: 30,
  networkMsMax: 1,
  diskMsMax: 1,
  durationMs: 4000,
};
const crashingWithoutRepeats = {
  ...crashingOrder,
  orderedQueue: 0,
  workloads: "share",
  noRepeats: 1,
};

export const shareBugs: readonly PlantedBug[] = [
  {
    name: "share-last-save-without-locks",
    description: "a leader that steps down keeps its locks to itself",
    edits: [[loadedPartition, "[] : state.locksOf(isKept)", "[] : []"]],
    violation: /Q6/,
    overrides: moving,
  },
  {
    name: "share-page-without-delays",
    description: "a new leader delivers the records in backoff at once",
    edits: [[backoffPage, "Math.max(0, Math.ceil(dueAt - now))", "0"]],
    violation: /Q7/,
    overrides: moving,
  },
  {
    name: "share-backoff-not-stored",
    description: "a page that gains a record is not saved",
    edits: [[backoffs, "this.#changed.set(page.id, page); this.#noteDueTime", "this.#noteDueTime"]],
    violation: /Q3/,
    overrides: moving,
  },
  {
    name: "share-confirms-before-save",
    description: "an accept is confirmed before the coordinator has stored it",
    edits: [
      [
        "src/core/queue/shares.ts",
        "loaded.sync(done);",
        "loaded.markChanged();\n    done(outcome);",
      ],
    ],
    violation: /Q1:|Q11/,
    overrides: { ...calm, faults: "powerCut", durability: "fsync", diskMsMax: 20 },
  },
  {
    name: "share-renewal-frees-record",
    description: "a renewed lock ends at once",
    edits: [[attempt, "from.holder, now + rules.lockMs", "from.holder, now"]],
    violation: /Q2/,
    overrides: calm,
  },
  {
    name: "share-stores-acquired-as-finished",
    description: "a record that is acquired during a save is stored as finished",
    edits: [
      [
        stateMachine,
        "extendTo(to, RecordState.available, attempt.count - 1)",
        "extendTo(to, RecordState.finished, 0)",
      ],
    ],
    violation: /Q3/,
    overrides: { nodes: 3, faults: "crash", workloads: "share", durability: "fsync" },
  },
  {
    name: "share-archives-without-dead-letter",
    description: "a record is archived although its dead-letter topic is unusable",
    edits: [
      [
        "src/core/queue/dead_letters.ts",
        'if (name !== "" && source !== undefined) {',
        "if (image.topicByName(name) !== undefined && source !== undefined) {",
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
    edits: [["src/core/queue/dead_letters.ts", "record.offset === at", "record.offset <= at"]],
    violation: /Q4/,
    overrides: calm,
  },
  {
    name: "share-first-delivery-uses-all-attempts",
    description: "a record's first delivery counts as its last",
    edits: [[attempt, "const count = from.count + 1;", "const count = rules.deliveryLimit;"]],
    violation: /Q4: .* attempts/,
    overrides: calm,
  },
  {
    name: "share-put-back-counts",
    description: "a record that is put back has used an attempt",
    edits: [[attempt, "waitFor(0, from.count - 1,", "waitFor(0, from.count,"]],
    violation: /Q4: .* attempts|Q10/,
    overrides: calm,
  },
  {
    name: "no-repeat-lock-not-stored",
    description: "a plain queue that repeats no job sends a job without a save of its lock",
    edits: [[stateMachine, "this.isDirty ||= isInDoubt;", ""]],
    violation: /Q12/,
    overrides: crashingWithoutRepeats,
  },
  {
    name: "no-repeat-retries-loaded-lock",
    description: "a new leader takes a job with a loaded lock for one that was never sent",
    edits: [[attempt, "&& !from.isUnsent)", "&& !from.isInDoubt)"]],
    violation: /Q12/,
    overrides: crashingWithoutRepeats,
  },
  {
    name: "ordered-first-failure-is-last",
    description: "a job's first failure makes it a dead letter",
    edits: [[attempt, "if (from.count >= rules.deliveryLimit)", "if (from.count >= 0)"]],
    violation: /Q4: .* attempts/,
    overrides: calmOrder,
  },
  {
    name: "ordered-counts-provisional-delivery",
    description: "crashes use up the attempts of a job that has never started",
    edits: [[attempt, "isExcused = from.isProvisional ||", "isExcused ="]],
    violation: /Q4: .* attempts|Q10/,
    overrides: calmOrder,
  },
  {
    name: "ordered-crash-never-counts",
    description: "a job that crashes its workers is delivered forever",
    edits: [[attempt, "isExcused = from.isProvisional ||", "isExcused = from.count > 0 ||"]],
    violation: /Q11/,
    overrides: calmOrder,
  },
  {
    name: "ordered-cache-out-of-order",
    description: "a key's cached jobs overtake each other",
    edits: [[keyCache, "key.cached.push(record);", "key.cached.splice(1, 0, record);"]],
    violation: /Q8: .* of its key|head only moves forward|only the head/,
    overrides: calmOrder,
  },
  {
    name: "ordered-locks-forgotten",
    description: "a new leader ends the stored locks of an ordered group at once",
    edits: [[orderedState, "startOffset, now + rules.lockMs)", "startOffset, now)"]],
    violation: /Q9/,
    overrides: crashingOrder,
  },
  {
    name: "ordered-backlog-forgotten",
    description: "a key whose cache is empty counts as finished, although it has further jobs",
    edits: [
      [
        orderedState,
        "const isRead = key.readTo > key.last; const countMax",
        "const isRead = true;\n    const countMax",
      ],
    ],
    violation: /Q3/,
    overrides: calmOrder,
  },
];

export const scriptedShareBugs: readonly ScriptedBug[] = [
  {
    name: "share-counts-provisional-delivery",
    description: "crashes use up the attempts of a record that has never started",
    edits: [[attempt, "isExcused = from.isProvisional ||", "isExcused ="]],
    test: [crashTests, "has started"],
    violation: /1 2 3\? 4\? 5\?/,
  },
  {
    name: "ordered-renewal-stays-provisional",
    description: "a job that crashes its workers never becomes a dead letter",
    edits: [
      [
        attempt,
        "now + rules.lockMs, false, false)",
        "now + rules.lockMs, from.isProvisional, false)",
      ],
    ],
    test: [crashTests, "has started"],
    violation: /"3\? 3\? 3\?"/,
  },
  {
    name: "share-grants-every-turn",
    description: "the last suspects of different partitions run together",
    edits: [["src/core/queue/suspect_turns.ts", "claimant, key === first)", "claimant, true)"]],
    test: [crashTests, "kills its process"],
    violation: /dead/,
  },
  {
    name: "ordered-delivers-before-save",
    description: "a job of an ordered group is sent before its lock is stored",
    edits: [
      [
        "src/core/queue/fetch/unsent_locks.ts",
        "const finishOne = countdown(this.#entries.size, done);",
        "for (const { loaded } of this.#entries) loaded.markChanged();\n    if (this.bytes >= 0) return done();\n    const finishOne = done;",
      ],
    ],
    test: [orderedTests, "unless the jobs were not sent yet"],
    violation: /1-1#2 2-2/,
  },
  {
    name: "share-load-overtakes-last-save",
    description: "a new leader loads the state before the previous one has handed over its locks",
    edits: [[storedState, "isInUse && load.awaitsLastSave", "false"]],
    test: [retryTests, "waits for the last save"],
    violation: /Received: "0-9"/,
  },
  {
    name: "share-last-save-without-earlier-pages",
    description: "a last save that overtakes another loses that one's backoffs",
    edits: [[loadedPartition, "[...earlier.pages, ...changes.pages]", "[...changes.pages]"]],
    test: [retryTests, "overtakes"],
    violation: /Expected: "0-4#2"/,
  },
  {
    name: "share-page-trusts-clock",
    description: "a leader whose clock is ahead postpones its backoffs",
    edits: [[backoffPage, "Math.max(0, time - take())", "(time - take())"]],
    test: ["src/core/queue/store/backoffs.test.ts", "saved in the future"],
    violation: /Expected: 60000/,
  },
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
