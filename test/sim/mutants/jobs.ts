// Planted bugs in tracked queues. The rules are those in src/core/queue/README.md.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const selector = "src/core/queue/select/tracked/tracked_selector.ts";
const places = "src/core/queue/select/tracked/job_places.ts";
const lanes = "src/core/queue/select/tracked/lanes.ts";
const requests = "src/core/queue/jobs/job_requests.ts";
const tests = "test/sim/broker/tracked_queue.test.ts";
const operations = "test/sim/broker/tracked_operations.test.ts";
const redriven = "test/sim/broker/redriven_jobs.test.ts";
const calm = { nodes: 1, faults: "", workloads: "", trackedQueue: 1 };
const busy = { ...calm, durationMs: 4000, thinkMs: 30, networkMsMax: 1, diskMsMax: 1 };
const split = {
  ...busy,
  nodes: 3,
  replicationFactor: 3,
  faults: "partition",
  faultIntervalMs: 600,
};
const failed = /error: expect\(received\)/;

export const jobBugs: readonly PlantedBug[] = [
  {
    name: "jobs-of-an-id-overlap",
    description: "a job starts although its ID has an earlier one (rule 5)",
    edits: [
      [
        "src/core/queue/select/tracked/job_table.ts",
        "!this.#byId.has(row) || this.#firstLike(row) === row",
        "true",
      ],
    ],
    violation: /J1:/,
    overrides: calm,
  },
  {
    name: "jobs-rerun-skips",
    description: "a running job is a reason to drop a rerun (rule 6)",
    edits: [[selector, 'ifExists === "rerun" && phase === Phase.running', "false"]],
    violation: /J5/,
    overrides: calm,
  },
  {
    name: "jobs-cancel-running",
    description: "a cancel finishes a job that is running (rule 7)",
    edits: [
      [selector, "table.phaseAt(row) >= Phase.running", "table.phaseAt(row) > Phase.running"],
    ],
    violation: /J6/,
    overrides: calm,
  },
  {
    name: "jobs-drop-without-cause",
    description: "a job is dropped although its ID is free",
    edits: [
      [
        selector,
        'this.#places.move(offset, { kind: "waiting", options: job',
        'if (ifExists === "skip") return false; this.#places.move(offset, { kind: "waiting", options: job',
      ],
    ],
    violation: /J3/,
    overrides: calm,
  },
  {
    name: "jobs-cancel-misses-id",
    description: "a cancel by ID changes nothing",
    edits: [["src/core/queue/jobs/job_changes.ts", "selected.filter(alter).length", "0"]],
    violation: /J4/,
    overrides: calm,
  },
  {
    name: "jobs-cancel-keeps-job",
    description: "a job is reported as canceled, and still runs",
    edits: [[selector, "this.#delete(offset, false);", ""]],
    violation: /J2|J4/,
    overrides: calm,
  },
  {
    name: "jobs-exceed-limit-of-key",
    description: "a key runs one job more than its limit",
    edits: [[lanes, "load.running >= runningMax", "load.running > runningMax"]],
    violation: /J7/,
    overrides: calm,
  },
  {
    name: "jobs-lose-result",
    description: "an accept is stored without its result",
    edits: [[selector, "JobState.done, attempt.count, result", "JobState.done, attempt.count"]],
    violation: /J8/,
    overrides: calm,
  },
  {
    name: "jobs-share-result-address",
    description: "the results of one request all get the address of the first",
    edits: [["src/core/queue/store/result_writer.ts", "result, base + i)", "result, base)"]],
    violation: /J8/,
    overrides: calm,
  },
  {
    name: "jobs-redrive-keeps-if-exists",
    description: "a redriven job is dropped, or replaces a newer one (rule 9)",
    edits: [["src/wire/job_options.ts", "!dropped.includes(key)", "true"]],
    violation: /J9/,
    overrides: busy,
  },
  {
    name: "jobs-replay-drops-new-job",
    description: "a job that runs again after a reset is a reason to drop a new one (rule 8)",
    edits: [[selector, "offset < this.#tracking.replayOffset", "false"]],
    violation: /J10/,
    overrides: calm,
  },
  {
    name: "jobs-scan-aborted",
    description: "the scan takes the jobs of an aborted transaction",
    edits: [
      [
        "src/core/queue/select/record_page.ts",
        "abortedByProducer(range.aborted)",
        "abortedByProducer([])",
      ],
    ],
    violation: /J11/,
    overrides: calm,
  },
  {
    name: "jobs-postpone-ignores-scope",
    description: "jobs start while another has postponed their queue",
    edits: [[selector, "this.#isPostponed ? 0 : Math.max(0, room)", "Math.max(0, room)"]],
    violation: /J12/,
    overrides: busy,
  },
  {
    name: "jobs-have-two-places",
    description: "a job that starts keeps the bit that has it as waiting",
    edits: [[places, "this.#waiting.delete(offset);", "return;"]],
    violation: /a scanned job has one place|a waiting job has a row/,
    overrides: calm,
  },
  {
    name: "jobs-cancel-before-scan",
    description: "a cancel does not wait for the scan (rule 4)",
    edits: [[requests, "if (position >= needed) return null;", "return null;"]],
    violation: /J4/,
    overrides: busy,
  },
  {
    name: "jobs-not-indexed",
    description: "a new leader scans on without indexing the waiting jobs (rule 3)",
    edits: [[selector, "this.#indexedTo = startOffset;", "this.#indexedTo = end;"]],
    violation: /J1:|J3|liveness: stuck: tracking/,
    overrides: { ...calm, faults: "crash" },
  },
  {
    name: "jobs-delivered-before-save",
    description: "a job is sent before its lock is stored (rule 1)",
    edits: [
      [
        "src/core/queue/select/tracked/tracked_supplier.ts",
        "unsent: { send, undo }",
        "unsent: send() ? null : { send, undo }",
      ],
    ],
    violation: /J13/,
    overrides: split,
  },
  {
    name: "jobs-reported-before-save",
    description: "a lookup reports an outcome before it is stored (rule 2)",
    edits: [[requests, "void loaded.sync(done)", "done(0)"]],
    violation: /J2/,
    overrides: split,
  },
];

export const scriptedJobBugs: readonly ScriptedBug[] = [
  {
    name: "jobs-replay-runs-dropped",
    description: "a reset runs canceled jobs and duplicates (rule 11)",
    edits: [[selector, "this.#endings.dropped.has(offset)", "false"]],
    test: [operations, "a reset backward repeats"],
    violation: failed,
  },
  {
    name: "jobs-run-copy-of-other-queue",
    description: "a queue runs the copy that a redrive has appended for another queue",
    edits: [["src/wire/redriven_jobs.ts", 'return own !== "" && own !== group;', "return false;"]],
    test: [redriven, "passes over the copies"],
    violation: failed,
  },
  {
    name: "jobs-copy-hides-newer-outcome",
    description: "a redriven job replaces the outcome of a newer job of its ID (rule 12)",
    edits: [
      ["src/core/queue/select/tracked/job_endings.ts", "if (isHidden) outcome[1] = noId;", ""],
    ],
    test: [redriven, "and of no newer one"],
    violation: failed,
  },
  {
    name: "jobs-show-earlier-outcome",
    description: "an ID whose job was deleted unseen shows the outcome of an earlier job (rule 10)",
    edits: [
      [
        "src/core/queue/select/tracked/job_endings.ts",
        "this.outcomes.add(none, job, JobState.removed, 0);",
        "return;",
      ],
    ],
    test: [operations, "while no leader has it loaded"],
    violation: failed,
  },
  {
    name: "jobs-rate-not-stored",
    description: "a new leader starts with an empty rate window",
    edits: [[selector, "new RateWindow(this.#pages, pages,", "new RateWindow(this.#pages, [],"]],
    test: [tests, "a rate limit holds"],
    violation: failed,
  },
  {
    name: "jobs-rebuild-ends-postponement",
    description: "a postponed key starts jobs after a limit has changed",
    edits: [["src/core/queue/select/tracked/job_places.ts", "old.isPostponing(row)", "false"]],
    test: ["src/core/queue/select/tracked/tracked_selector.test.ts", "a key stays postponed"],
    violation: failed,
  },
  {
    name: "jobs-short-id-digest",
    description: "IDs are compared by 32 bits of their digests",
    edits: [["src/core/queue/select/tracked/job_table.ts", "this.#ids[row] !== id || ", ""]],
    test: ["src/core/queue/select/tracked/job_table.test.ts", "is another ID"],
    violation: failed,
  },
];
