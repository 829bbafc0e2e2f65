// Planted bugs in the one order of an ID's jobs. The order rules are those in src/core/queue/README.md.

import type { PlantedBug } from "./plant.ts";

const rounds = "src/core/delays/rounds.ts";
const served = "src/core/delays/queue_requests.ts";
const syncs = "src/core/queue/jobs/queue_syncs.ts";
const checks = "src/core/queue/select/tracked/delay_checks.ts";
const order = "src/core/queue/select/tracked/id_order.ts";
const violation = /I1/;
const calm = { idCount: 1, faults: "", moveMs: 0, thinkMs: 15, latePerMille: 0 };
const late = { ...calm, latePerMille: 300, lateMsMax: 100, durationMs: 3000 };
const repeated = { ...late, latePerMille: 1000, repeatPerMille: 1000, lateMsMax: 300 };

export const jobOrderBugs: readonly PlantedBug[] = [
  {
    name: "order-sync-skips-scan",
    description: "a sync does not wait for the jobs that were sent before it (order rule 1)",
    edits: [[syncs, "const isReached = decidedTo >= end;", "const isReached = true;"]],
    violation,
    overrides: { ...late, operations: "produce,sendTwo" },
  },
  {
    name: "order-ignores-places",
    description: "a job replaces a delayed job that was stored after it (order rule 2)",
    edits: [[served, "(places.get(text) ?? Infinity) > offset", "!places.has(text)"]],
    violation,
    overrides: { ...repeated, operations: "produce" },
  },
  {
    name: "order-cancel-has-no-outcome",
    description: "a canceled delayed job shows its ID's previous outcome (order rule 3)",
    edits: [[order, "jobs.markCanceled(each.id);", "continue;"]],
    violation,
    overrides: { ...calm, operations: "cancelDelayed,tombstone" },
  },
  {
    name: "order-scan-skips-check",
    description: "a job is admitted without a look at its ID's delayed job (order rule 4)",
    edits: [[checks, "link !== null && jobs.length > 0", "false"]],
    violation,
    overrides: { ...calm, operations: "" },
  },
  {
    name: "order-check-overtakes-round",
    description: "a check misses a delayed job whose place is before its job (order rule 5)",
    edits: [[rounds, "epoch === this.epoch && request === this.#round?.request", "false"]],
    violation,
    overrides: { ...late, operations: "produce,cancelDelayed" },
  },
  {
    name: "order-keeps-overtaken-job",
    description: "a job that was due during a check is kept after the newer job (order rule 6)",
    edits: [[checks, "order.isOvertaken(id, placeOf)", "false"]],
    violation,
    overrides: { ...late, operations: "produce" },
  },
  {
    name: "order-sync-is-no-fence",
    description: "a late sync or response of an earlier round takes effect (order rule 7)",
    edits: [
      [syncs, "order.compare(sync) < 0", "false"],
      [order, "epoch >= this.lastSync.epoch", "true"],
    ],
    violation,
    overrides: { ...repeated, operations: "cancelDelayed,tombstone" },
  },
  {
    name: "order-delayed-skip-replaces",
    description: "a delayed send with skip replaces the delayed job of its ID (order rule 8)",
    edits: [["src/core/delays/admission.ts", "yields ? waiting.find(id, stored) : null", "null"]],
    violation,
    overrides: { ...calm, operations: "" },
  },
  {
    name: "order-lookup-misses-due-job",
    description: "a lookup does not wait for a job that is in flight to the queue (order rule 9)",
    edits: [[served, "if (!ids.every(isSingle))", "if (false)"]],
    violation,
    overrides: { ...late, operations: "" },
  },
  {
    name: "order-retries-replaced-job",
    description: "a job that was replaced while it ran is retried",
    edits: [["src/core/queue/select/tracked/tracked_selector.ts", "job.isReplaced &&", "false &&"]],
    violation,
    overrides: { ...calm, operations: "sendTwo" },
  },
  {
    name: "order-retry-forgets-cancel",
    description: "the retry of a cancel reports that it came too late",
    edits: [["src/core/queue/jobs/job_changes.ts", "if (known > 0) return known;", ""]],
    violation,
    overrides: { ...calm, operations: "cancel" },
  },
];
