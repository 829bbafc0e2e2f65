// The open differences between the product and the model of a queue. Each is a fault of the product. The
// change that fixes one deletes its entry. A matcher names the circumstances of its fault, and nothing more.

import type { Difference, OpenDifference } from "../harness/subject.ts";
import * as model from "./model.ts";
import type { State } from "./step.ts";

type Found = Difference<State>;

const lastLine = ({ script }: Found): string => script.at(-1) ?? "";
const hasRun = ({ script }: Found, step: RegExp): boolean => script.some((line) => step.test(line));
const groupOf = ({ view }: Found): string => view.split(".")[0] ?? "";
const queueOf = (found: Found) => found.state.topic.queues.get(groupOf(found));

/** The row that the model has for a view that looks an ID up. */
function expectedRow(found: Found): model.Row | null {
  const [, id] = /lookUp\((\w+)\)/.exec(found.view) ?? [];
  const queue = queueOf(found);
  const row = id && queue ? model.lookUp(found.state.topic, queue, id) : null;
  return row !== null && "state" in row ? row : null;
}

function differsOnlyIn({ expected, actual }: Found, ...fields: string[]): boolean {
  const without = (value: unknown) =>
    [value]
      .flat()
      .map((each) => JSON.stringify(each, (name, field) => (fields.includes(name) ? 0 : field)))
      .sort();
  return Bun.deepEquals(without(expected), without(actual));
}

const isOfQueue = (found: Found): boolean => queueOf(found) !== undefined;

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

export const openDifferences: readonly OpenDifference<State>[] = [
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
];
