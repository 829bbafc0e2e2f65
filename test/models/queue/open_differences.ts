// The open differences between the product and the model of a queue. Each is a fault of the product. The
// change that fixes one deletes its entry. A matcher names the circumstances of its fault, and nothing more.

import type { Difference, OpenDifference } from "../harness/subject.ts";
import * as model from "./model.ts";
import { errorOf, type State } from "./step.ts";

type Found = Difference<State>;

const lastLine = ({ script }: Found): string => script.at(-1) ?? "";
const hasRun = ({ script }: Found, step: RegExp): boolean => script.some((line) => step.test(line));
const groupOf = ({ view }: Found): string => view.split(".")[0] ?? "";
const queueOf = (found: Found) => found.state.topic.queues.get(groupOf(found));
const rowsOf = ({ topic }: State) => model.queuesOf(topic).flatMap(({ rows }) => rows);
const isDropped = ({ state }: model.Row): boolean => state === "canceled" || state === "duplicate";

/** The jobs that the last line has appended to the topic. */
function appendedJobs({ before, state }: Found): model.Job[] {
  return state.topic.records.slice(before.topic.records.length).map(({ job }) => job);
}

/** The row that the model has for a view that looks an ID up. */
function expectedRow(found: Found): model.Row | null {
  const [, id] = /lookUp\((\w+)\)/.exec(found.view) ?? [];
  const queue = queueOf(found);
  const row = id && queue ? model.lookUp(found.state.topic, queue, id) : null;
  return row !== null && "state" in row ? row : null;
}

/** Whether the last line has sent a job without a delay, although its ID had a delayed job. */
function meetsDelayedJob(found: Found, applies: (ifExists: string) => boolean): boolean {
  const line = lastLine(found);
  const isDelayed = (id = "") =>
    found.before.topic.delayed.some(({ job, isSchedule }) => job.id === id && !isSchedule) ||
    new RegExp(`sendLater\\([^)]*id=${id}`).test(line);
  return (
    /\.send\(|produce\(/.test(line) &&
    appendedJobs(found).some(({ id, ifExists }) => ifExists && applies(ifExists) && isDelayed(id))
  );
}

/** Whether one of the jobs has a matching `ifExists`, and follows another job of its ID. */
function followsItsId(
  jobs: readonly model.Job[],
  applies: (ifExists?: string) => boolean,
): boolean {
  return jobs.some(
    ({ id, ifExists }, index) =>
      id && applies(ifExists) && jobs.findIndex((job) => job.id === id) < index,
  );
}

function differsOnlyIn({ expected, actual }: Found, ...fields: string[]): boolean {
  const without = (value: unknown) =>
    [value]
      .flat()
      .map((each) => JSON.stringify(each, (name, field) => (fields.includes(name) ? 0 : field)))
      .sort();
  return Bun.deepEquals(without(expected), without(actual));
}

const isReplace = (ifExists?: string): boolean => ifExists === "replace";
const isOfQueue = (found: Found): boolean => queueOf(found) !== undefined;
const jobsOf = ({ topic }: State): model.Job[] => topic.records.map(({ job }) => job);

/** Whether the last line has reset the view's queue without skipping a job. */
function resetsBackward(found: Found): boolean {
  const countUnfinished = ({ topic }: State) =>
    topic.queues.get(groupOf(found))?.rows.filter(model.isUnfinished).length ?? 0;
  return (
    lastLine(found).includes(`${groupOf(found)}.reset(`) &&
    countUnfinished(found.state) >= countUnfinished(found.before)
  );
}

/** Whether the last line has made the view's queue read the jobs that its topic already had. */
function replaysTopic(found: Found): boolean {
  const old = found.before.topic.queues.get(groupOf(found));
  const isNew =
    old?.isDeclared !== true || old.settings.trackJobs !== queueOf(found)?.settings.trackJobs;
  return resetsBackward(found) || (isNew && lastLine(found).includes(`${groupOf(found)}.declare(`));
}

/** Counts the extra and the missing entries of a list of dead jobs. Null if the two faults do not explain them. */
function compareDeadJobs(found: Found): { extraCount: number; missingCount: number } | null {
  const queue = queueOf(found);
  const { view, expected, actual } = found;
  if (!queue || !view.endsWith(".jobs(dead)") || !Array.isArray(expected) || !Array.isArray(actual))
    return null;
  const letters = found.state.topic.deadLetters.filter(({ group }) => group === queue.group);
  const hasRow = ({ record }: model.DeadLetter) =>
    !record.isDeleted && queue.rows.some((row) => row.record === record && row.state === "dead");
  const sentBack = letters.filter(({ state }) => state === "handled").map(({ error }) => error);
  const lost = letters
    .filter((each) => !hasRow(each) || hasRun(found, /\.reset\(/))
    .map(({ error }) => error);
  const extra = subtract(actual, expected);
  const missing = subtract(expected, actual);
  const isExplained = subtract(extra, sentBack).length + subtract(missing, lost).length === 0;
  return isExplained ? { extraCount: extra.length, missingCount: missing.length } : null;
}

function subtract(list: readonly unknown[], others: readonly unknown[]): unknown[] {
  const rest = [...list];
  for (const other of others) if (rest.includes(other)) rest.splice(rest.indexOf(other), 1);
  return rest;
}

const runsDeletedJob = (found: Found): boolean =>
  (queueOf(found)?.running ?? []).some(({ record }) => record?.isDeleted);

export const openDifferences: readonly OpenDifference<State>[] = [
  {
    name: "send-misses-delayed-job",
    fault: "a send without a delay is no duplicate of its ID's delayed job, so both jobs run",
    matches: (found) => meetsDelayedJob(found, (ifExists) => !isReplace(ifExists)),
  },
  {
    name: "replace-misses-delayed-job",
    fault:
      "a send without a delay does not replace its ID's delayed job, which later replaces the newer job",
    matches: (found) => meetsDelayedJob(found, isReplace),
  },
  {
    name: "concurrent-delayed-skip-replaces",
    fault: "a delayed send with skip or rerun replaces the job of a concurrent delayed send",
    matches: (found) =>
      /sendLater\([^)]*id=(\w).*sendLater\([^)]*id=\1/.test(lastLine(found)) &&
      /ifExists=(skip|rerun)/.test(lastLine(found)),
  },
  {
    name: "replaced-job-is-retried",
    fault: "a job that was replaced while it ran is retried, and its replacement waits",
    matches: (found) =>
      /finish\(\w+, kind=(fail|postpone)/.test(lastLine(found)) &&
      (queueOf(found)?.rows ?? []).some(
        ({ job, state, isReplaced }) =>
          isReplaced &&
          state === "canceled" &&
          rowsOf(found.before).some(
            (row) => row.job.value === job.value && row.state === "running",
          ),
      ),
  },
  {
    name: "replace-ends-postponement",
    fault: "replacing the job that has postponed the whole queue ends the postponement",
    matches: (found) =>
      found.view === "result" &&
      lastLine(found).includes(".start()") &&
      rowsOf(found.state).some(({ state, blocks }) => state === "canceled" && blocks === "queue"),
  },
  {
    name: "headers-set-options",
    fault: "a job that is sent with a received job's headers gets that job's ID and options",
    matches: (found) =>
      found.view === "records" &&
      lastLine(found).includes(".sendWithHeadersOf(") &&
      Array.isArray(found.actual) &&
      found.actual.length === found.state.topic.records.length,
  },
  {
    name: "undeclared-queue-ignores-ids",
    fault:
      "after its topic or group was deleted, a queue accepts the ID and the options of a job, and ignores them",
    matches: (found) =>
      found.view === "result" &&
      [...found.state.topic.queues.values()].some(
        ({ group, isDeclared, settings }) =>
          !isDeclared && settings.trackJobs && lastLine(found).includes(`${group}.send(`),
      ) &&
      Array.isArray(found.expected) &&
      found.expected.some((result) => errorOf(result) === "/declare/"),
  },
  {
    name: "removed-job-has-no-outcome",
    fault:
      "a job that a trim, retention or a reset has removed is unknown, or shows its ID's previous outcome",
    continues: true,
    matches: (found) => expectedRow(found)?.state === "removed",
  },
  {
    name: "delayed-cancel-has-no-outcome",
    fault:
      "a delayed job that the topic or another queue has canceled is unknown, or shows its ID's previous outcome",
    continues: true,
    matches: (found) =>
      expectedRow(found)?.record === null &&
      hasRun(found, new RegExp(`: (?!${groupOf(found)})\\w+\\.cancel\\(`)),
  },
  {
    name: "reset-runs-dropped-jobs",
    fault: "a reset backward runs canceled jobs and dropped duplicates",
    matches: (found) =>
      resetsBackward(found) &&
      (queueOf(found)?.rows ?? []).some((row) => isDropped(row) && !row.record?.isDeleted) &&
      /counts|jobs\(\)/.test(found.view),
  },
  {
    name: "reset-forgets-outcomes",
    fault: "a reset that does not skip a job forgets all outcomes, also a reset to the end",
    matches: (found) => resetsBackward(found) && /lookUp|jobs\((done|canceled)\)/.test(found.view),
  },
  {
    name: "replay-replaces",
    fault:
      "a reset or a new queue applies the replacements in the topic again, so the earlier jobs do not run",
    matches: (found) =>
      replaysTopic(found) &&
      queueOf(found)?.settings.trackJobs === true &&
      followsItsId(jobsOf(found.state), isReplace),
  },
  {
    name: "import-drops-jobs",
    fault:
      "an import applies ifExists again, so it drops or replaces jobs of an ID that was used before",
    matches: (found) =>
      isOfQueue(found) &&
      (lastLine(found) === "exportImport()"
        ? followsItsId(jobsOf(found.before), (ifExists) => ifExists !== undefined)
        : // The imported records have kept the header, which the model's records lack.
          hasRun(found, /^exportImport/) &&
          replaysTopic(found) &&
          followsItsId(jobsOf(found.state), () => true)),
  },
  {
    name: "promotion-forgets-ids",
    fault: "after a clean promotion, the jobs from before it make no new job a duplicate",
    matches: (found) =>
      hasRun(found, /^promote\(\)/) &&
      rowsOf(found.state).some(
        ({ job, state }) => state === "duplicate" && appendedJobs(found).includes(job),
      ),
  },
  {
    name: "redrive-reaches-other-queues",
    fault: "a job that one queue sends back runs again in the topic's other queues",
    matches: (found) =>
      isOfQueue(found) &&
      (replaysTopic(found) || /redrive\(|exportImport\(/.test(lastLine(found))) &&
      found.state.topic.records.some(
        ({ onlyFor }) => onlyFor !== null && onlyFor !== groupOf(found),
      ),
  },
  {
    name: "redrive-hides-newer-outcome",
    fault: "the outcome of a job that was sent back replaces that of a newer job of its ID",
    continues: true,
    matches(found) {
      const newer = expectedRow(found);
      const isCopy = (row: model.Row) =>
        row.job.id === newer?.job.id && row.record?.onlyFor && !model.isUnfinished(row);
      return (
        newer !== null &&
        !model.isUnfinished(newer) &&
        (queueOf(found)?.rows ?? []).some((row) => row !== newer && isCopy(row))
      );
    },
  },
  {
    name: "redriven-job-stays-dead",
    fault: "the list of dead jobs still has the jobs that were sent back",
    continues: true,
    matches: (found) => (compareDeadJobs(found)?.extraCount ?? 0) > 0,
  },
  {
    name: "dead-list-lacks-dead-letters",
    fault:
      "the list of dead jobs lacks those whose records are deleted, and those from before a reset or the start of tracking",
    continues: true,
    matches: (found) => (compareDeadJobs(found)?.missingCount ?? 0) > 0,
  },
  {
    name: "trim-hides-running-job",
    fault: "a running job whose record was deleted is not listed",
    continues: true,
    matches: (found) =>
      found.view.endsWith(".jobs()") &&
      runsDeletedJob(found) &&
      Array.isArray(found.expected) &&
      // A job's error can be missing too, as "due-job-loses-error" says.
      differsOnlyIn(
        { ...found, expected: found.expected.filter(({ value }) => value !== null) },
        "error",
      ),
  },
  {
    name: "trim-miscounts-waiting-jobs",
    fault:
      "a running job whose record was deleted is missing from the lag, so too few jobs count as waiting or retrying",
    matches: (found) =>
      /counts|metrics/.test(found.view) &&
      runsDeletedJob(found) &&
      differsOnlyIn(found, "waiting", "retrying", "lag"),
  },
  {
    name: "restart-counts-running-as-waiting",
    fault:
      "after a restart, the jobs that are still running count as waiting until a request loads the queue",
    continues: true,
    matches: (found) =>
      lastLine(found).startsWith("restart(") &&
      found.view.endsWith(".counts") &&
      differsOnlyIn(found, "waiting", "running"),
  },
  {
    name: "due-job-loses-error",
    fault:
      "in a queue without tracking, a retrying job has no last error unless it waits for a backoff",
    continues: true,
    matches: (found) =>
      /jobs\(\)|lookUp/.test(found.view) &&
      differsOnlyIn(found, "error") &&
      (queueOf(found)?.rows ?? []).some(({ state, blocks }) => state === "retrying" && !blocks) &&
      hasRun(found, new RegExp(`${groupOf(found)}\\.declare\\((?!.*trackJobs)`)),
  },
  {
    name: "second-topic-changes-queue",
    fault:
      "declaring another topic with a queue's group succeeds, and changes that queue's settings",
    matches: (found) =>
      found.view === "result" && lastLine(found).includes(".declareForAnotherTopic("),
  },
];
