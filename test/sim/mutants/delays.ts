// Planted bugs in delayed records.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const folder = "src/core/delays";
const clock = "src/core/partition/cluster_clock.ts";
const tests = "test/sim/broker/delays.test.ts";
const calm = { nodes: 3, replicationFactor: 3, faults: "", workloads: "", delays: 1 };
const failing = { ...calm, faults: "crash", durationMs: 4000, faultIntervalMs: 250 };
const misled = { ...calm, wrongClock: 1, durationMs: 8000 };

export const delayBugs: readonly PlantedBug[] = [
  {
    name: "delay-trusts-own-clock",
    description: "a record is due by its leader's clock alone",
    edits: [[clock, "this.time = lower;", "this.time = own;"]],
    violation: /D1:/,
    overrides: { ...calm, faults: "clockJump" },
  },
  {
    name: "delay-trusts-later-clock",
    description: "while one of three machines is down, the later of the two other clocks decides",
    edits: [[clock, "this.time = lower;", "this.time = upper;"]],
    violation: /D1:/,
    overrides: misled,
  },
  {
    name: "delay-starts-by-own-clock",
    description: "a relative delay counts from its leader's own clock",
    edits: [[`${folder}/delays.ts`, "clock.catchUp(effects.clockLagMs())", "this.#host.ownWall"]],
    violation: /D1:/,
    overrides: misled,
  },
  {
    name: "producers-expire-by-own-clock",
    description: "a leader whose clock is ahead forgets its producers",
    edits: [
      [
        "src/core/partition/producers/producer_state.ts",
        "this.#logs.clock.timeBefore(this.#expirationMs)",
        "this.#env.ownWall - this.#expirationMs",
      ],
    ],
    violation: /D[35]:/,
    overrides: misled,
  },
  {
    name: "delay-checkpoint-skips-waiting-records",
    description: "a checkpoint lets a new leader start at the end of the log",
    edits: [[`${folder}/checkpoints.ts`, "String(start)", "String(pages.end)"]],
    violation: /D[24]:/,
    overrides: failing,
  },
  {
    name: "delay-move-revives-record",
    description: "a record is moved although it was delivered or canceled after it was read",
    edits: [[`${folder}/moves.ts`, "|| state.ids.select(key) !== record.offset", ""]],
    violation: /D[34]:/,
    overrides: failing,
  },
  {
    name: "delay-outbox-is-not-loaded",
    description: "a new leader ignores the outbox entries that its predecessor has not delivered",
    edits: [
      [
        `${folder}/delay_partition.ts`,
        "const backlog = this.#backlog ?? [];",
        `for (const lane of this.state.outbox.lanes.values())
          for (const { key } of lane.values()) this.state.outbox.remove(key);
        const backlog = this.#backlog ?? [];`,
      ],
    ],
    violation: /D2:/,
    overrides: failing,
  },
  {
    name: "delay-step-cancels-open-transaction",
    description: "a record is delivered, with its tombstone, while a transaction is replacing it",
    edits: [[`${folder}/step.ts`, "state.transactions.has(idText(id))", "false"]],
    violation: /D2:/,
    overrides: calm,
  },
  {
    name: "delay-target-appends-resend",
    description: "a target appends a batch again when it is resent",
    edits: [
      [
        `${folder}/deliveries.ts`,
        "sequence <= producers.tableOf(slot).lastSequenceOf(id)",
        "false",
      ],
    ],
    violation: /D3:/,
    overrides: failing,
  },
  {
    name: "delay-cancel-always-in-time",
    description: "a cancel is confirmed although a step has already taken the record",
    edits: [[`${folder}/cancels.ts`, "ids.map(isWaiting)", "ids.map(() => true)"]],
    violation: /D4:/,
    overrides: calm,
  },
];

const clockTests = "src/core/partition/retention/cluster_clock.test.ts";

export const scriptedDelayBugs: readonly ScriptedBug[] = [
  {
    name: "clock-vote-per-node",
    description: "a machine with several nodes has a vote for each",
    edits: [[clock, "clocks.set(this.#env.image.machineOf(node),", "clocks.set(node,"]],
    violation: /toEqual/,
    test: [clockTests, "the nodes of one machine have one vote"],
  },
  {
    name: "clock-error-never-forgotten",
    description: "a corrected clock keeps its old error",
    edits: [[clock, "else errors.delete(machine);", ""]],
    violation: /toEqual/,
    test: [clockTests, "a corrected clock is trusted again"],
  },
  {
    name: "delay-outbox-sent-before-commit",
    description: "an outbox entry is delivered before its step has committed",
    edits: [[`${folder}/deliveries.ts`, "entry.offset >= highWatermark || ", ""]],
    violation: /toBe/,
    test: [tests, "a step is delivered only after it has committed"],
  },
  {
    name: "delay-outbox-producer-expires",
    description: "a target forgets the outbox's producer during a long outage",
    edits: [["src/core/partition/producers/producers.ts", " || outboxes.includes(row)", ""]],
    violation: /toEqual/,
    test: [tests, "an outbox record is recognized after an outage of days"],
  },
  {
    name: "delay-cancel-confirmed-before-commit",
    description: "a cancel returns before its tombstone has committed",
    edits: [
      [
        `${folder}/cancels.ts`,
        "log.append(batch, owner);",
        "log.append(batch, owner);\nreturn done(ErrorCode.NONE);",
      ],
    ],
    violation: /toBeUndefined/,
    test: [tests, "a leader that is cut off confirms no cancel"],
  },
];
