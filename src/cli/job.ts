// `pyralog job ...`: send, list, look up, retry, reject, cancel, redrive and delete the jobs of a queue.

import {
  alterJobs,
  type DeadJobSelection,
  countDeadSelection,
  deleteDeadJobs,
  findJobs,
  type JobActionName,
  type JobOptions,
  type JobSelection,
  lookUpJob,
  redriveDeadJobs,
  type StoredJob,
} from "../admin/admin.ts";
import type { Client } from "../client/client.ts";
import { jobsPerRequestMax } from "../contracts/log/jobs.ts";
import { abbreviate } from "../text/abbreviate.ts";
import { formatAttempt, formatDue, type JobFilter } from "../text/job_summary.ts";
import { plural } from "../text/plural.ts";
import { redriveNotes } from "../text/redrive_summary.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { count, parseCount, parseDuration } from "./format.ts";
import { findQueue } from "./queue.ts";
import { toDisplayText } from "./record_printer.ts";
import { confirm, escapeControls, type Format, printMessage, show, showOne } from "./terminal.ts";

interface Flags {
  readonly group?: string;
  readonly key?: string;
  readonly offset?: string;
}

const shownErrorCharsMax = 80;
const timeOf = (ms: number): string => new Date(ms).toISOString();

/** With a group, the name is the topic, and the user needs no permission to list queues. */
async function open({ admin }: Client, name: string, { group }: Flags) {
  const queue = group === undefined ? await findQueue(admin, name) : { topic: name, group };
  return admin.queues.jobsOf(queue);
}

function selectionOf(id: string | undefined, flags: Flags, choices: string): JobSelection {
  if ([id, flags.key, flags.offset].filter((each) => each !== undefined).length !== 1)
    throw usageError(`give exactly one of ${choices}`);
  if (flags.offset === undefined)
    return { id, key: flags.key === undefined ? undefined : Buffer.from(flags.key) };
  const [, partition, offset = ""] = /^(?:(.*):)?(.*)$/s.exec(flags.offset) ?? [];
  return {
    offset: parseCount(offset, "--offset"),
    partition: partition === undefined ? undefined : parseCount(partition, "--offset"),
  };
}

function asText({ key, record, progress, result, latestRun, ...facts }: StoredJob) {
  return {
    ...facts,
    key: key && toDisplayText(key),
    value: record && toDisplayText(record.value),
    headers: record?.headers.map((each) => ({ ...each, value: toDisplayText(each.value) })) ?? [],
    progress: progress && toDisplayText(progress),
    result: result && toDisplayText(result),
    latestRun: latestRun && {
      ...latestRun,
      progress: latestRun.progress && toDisplayText(latestRun.progress),
      result: latestRun.result && toDisplayText(latestRun.result),
    },
  };
}

function positionOf({ partition, offset }: Pick<StoredJob, "partition" | "offset">): string {
  return offset === null ? "-" : `${partition}:${offset}`;
}

interface SendFlags extends Flags, Pick<JobOptions, "id" | "ifExists"> {
  readonly priority?: string;
  readonly attempts?: string;
  readonly backoff?: string;
  readonly delay?: string;
}

export async function send(
  target: Target,
  format: Format,
  name: string,
  value: string,
  flags: SendFlags,
): Promise<void> {
  const { id, ifExists, key = null, priority, attempts, backoff, delay } = flags;
  const options = {
    id,
    ifExists,
    key,
    priority: priority === undefined ? undefined : parseCount(priority, "--priority", 1),
    attempts: attempts === undefined ? undefined : parseCount(attempts, "--attempts", 1),
    backoffMs: backoff === undefined ? undefined : parseDuration(backoff),
  };
  const delayMs = delay === undefined ? undefined : parseDuration(delay);
  const sent = await withClient(target, async (client) => {
    const { topic, group } = (await open(client, name, flags)).queue;
    // As with `pyralog produce`, the value gets no header that gives it a type.
    const queue = client.queue(topic, { group, format: "bytes" });
    const bytes = Buffer.from(value);
    return delayMs === undefined
      ? queue.send(bytes, options)
      : queue.send(bytes, { ...options, delayMs });
  });
  if (format === "json" || format === "yaml") return showOne(format, sent, []);
  if ("deliverAt" in sent) printMessage(`"${sent.id}" is due at ${timeOf(sent.deliverAt)}`);
  else if ("isDuplicate" in sent && sent.isDuplicate === true)
    printMessage(`skipped, because "${id}" has an unfinished job`);
  else printMessage(`sent the job at offset ${positionOf(sent)}`);
}

export async function list(
  target: Target,
  format: Format,
  name: string,
  flags: Flags & {
    readonly state?: JobFilter;
    readonly number: string;
    readonly newest?: boolean;
  },
): Promise<void> {
  const countMax = parseCount(flags.number, "-n", 1);
  const key = flags.key === undefined ? undefined : Buffer.from(flags.key);
  const { state } = flags;
  const order = flags.newest ? "newest" : "oldest";
  const rows: ReturnType<typeof asText>[] = [];
  const hasMore = await withClient(target, async (client) => {
    const { host, queue } = await open(client, name, flags);
    for (let after: string | undefined; ;) {
      const limit = Math.min(jobsPerRequestMax, countMax - rows.length);
      const { jobs, next } = await findJobs(host, queue, { state, order, key, limit, after });
      rows.push(...jobs.map(asText));
      if (next === null || rows.length >= countMax) return next !== null;
      after = next;
    }
  });
  const now = Date.now();
  const oneLine = (text: string) => abbreviate(text.replace(/\s+/g, " "), shownErrorCharsMax);
  const dueOf = (time: number | null) => (time === null ? "-" : formatDue(time, now));
  await show(format, rows, rows, [
    { header: "KEY", value: (row) => row.key ?? "-" },
    { header: "ID", value: ({ id }) => id ?? "-" },
    { header: "OFFSET", value: positionOf },
    { header: "STATE", value: ({ state }) => state },
    { header: "ATTEMPT", value: formatAttempt },
    { header: "NEXT ATTEMPT", value: (row) => dueOf(row.nextAttemptAt ?? row.deliverAt) },
    { header: "BEHIND", value: ({ behind }) => behind },
    { header: "PRIORITY", value: ({ priority }) => priority ?? "-", wide: true },
    {
      header: "DEAD LETTER",
      value: ({ deadLetter }) => (deadLetter ? positionOf(deadLetter) : "-"),
      wide: true,
    },
    { header: "ERROR", value: ({ error }) => oneLine(error ?? "-") },
    { header: "VALUE", value: ({ value }) => oneLine(value ?? "-"), wide: true },
  ]);
  if (hasMore) printMessage(`these are the first ${count(countMax)}; raise -n to list more`);
}

export async function get(
  target: Target,
  format: Format,
  name: string,
  id: string | undefined,
  flags: Flags & { readonly wait?: string },
): Promise<void> {
  const selection = selectionOf(id, flags, "an ID and --offset");
  const waitMs = flags.wait === undefined ? undefined : parseDuration(flags.wait);
  if (waitMs !== undefined && id === undefined) throw usageError("--wait needs the job's ID");
  const stored = await withClient(target, async (client) => {
    const { host, queue, waits } = await open(client, name, flags);
    if (waitMs !== undefined && id !== undefined) await waits.wait(id, AbortSignal.timeout(waitMs));
    return lookUpJob(host, queue, selection);
  });
  if (stored === null)
    throw new CommandError(
      CommandExit.notFound,
      `${name} has no job ${id === undefined ? `at ${flags.offset}` : `with the ID "${id}"`}`,
      "it was never sent, or the queue no longer remembers it",
    );
  const job = asText(stored);
  // A schedule has none of these itself.
  const run = job.latestRun ?? job;
  const rows = {
    ID: job.id,
    State: job.postponed === null ? job.state : `${job.state} (postponed: ${job.postponed})`,
    Key: job.key,
    Offset: job.offset === null ? null : positionOf(job),
    Priority: job.priority,
    Attempt: job.attempt === 0 ? null : formatAttempt(job),
    Due: job.deliverAt && timeOf(job.deliverAt),
    "Latest run": job.latestRun?.state ?? null,
    "Next attempt": run.nextAttemptAt && timeOf(run.nextAttemptAt),
    Finished: run.finishedAt && timeOf(run.finishedAt),
    Error: run.error,
    Value: job.value,
    Progress: run.progress,
    Result: run.isResultDropped
      ? "not stored: too large, or displaced by newer results"
      : run.result,
  };
  await showOne(
    format,
    job,
    Object.entries(rows).flatMap(([label, value]) =>
      value === null ? [] : [[label, escapeControls(`${value}`)] as const],
    ),
  );
  if (waitMs !== undefined && job.state !== "done")
    throw new CommandError(CommandExit.failed, `the job is ${job.state}`);
}

const pastForms = { retry: "retrying", reject: "rejected", cancel: "canceled" } as const;

export async function alter(
  target: Target,
  action: JobActionName,
  name: string,
  id: string | undefined,
  flags: Flags & { readonly reason?: string; readonly yes?: boolean },
): Promise<void> {
  const selection = selectionOf(id, flags, "an ID, --key and --offset");
  const changedCount = await withClient(target, async (client) => {
    const { host, queue } = await open(client, name, flags);
    if (action !== "retry" && flags.key !== undefined) {
      const what =
        action === "reject" ? "Reject the retrying jobs" : "Cancel all jobs and schedules";
      await confirm(`${what} with the key "${flags.key}" in ${queue.topic}?`, flags.yes ?? false);
    }
    return alterJobs(host, queue, action, { ...selection, reason: flags.reason });
  });
  if (changedCount === 0 && flags.key === undefined)
    throw new CommandError(
      CommandExit.notFound,
      `${name} has no such job that is ${action === "cancel" ? "delayed, waiting or " : ""}retrying`,
      "look it up: pyralog job get",
    );
  const now = action === "retry" ? " now" : "";
  printMessage(`${pastForms[action]} ${plural(changedCount, "job")}${now}`);
}

interface DeadFlags extends Flags {
  readonly deadLetter: readonly string[];
  readonly all?: boolean;
  readonly yes?: boolean;
}

export function parseDeadLetter(text: string) {
  const [, partition, offset] = /^(\d{1,9}):(\d{1,15})$/.exec(text) ?? [];
  if (offset !== undefined) return { partition: Number(partition), offset: Number(offset) };
  throw usageError(`--dead-letter must be a partition and an offset, such as 0:17, not "${text}"`);
}

function deadSelectionOf(id: string | undefined, flags: DeadFlags): DeadJobSelection {
  const choices = "an ID, --key, --offset, --dead-letter and --all";
  const { deadLetter, all = false } = flags;
  if (deadLetter.length === 0 && !all) return selectionOf(id, flags, choices);
  if ((id ?? flags.key ?? flags.offset) !== undefined || (all && deadLetter.length > 0))
    throw usageError(`give exactly one of ${choices}`);
  return all ? { all } : { deadLetters: deadLetter.map(parseDeadLetter) };
}

export async function alterDead(
  target: Target,
  action: "redrive" | "delete",
  name: string,
  id: string | undefined,
  flags: DeadFlags,
): Promise<void> {
  const selection = deadSelectionOf(id, flags);
  const isBulk = flags.all === true || flags.key !== undefined;
  const notes = await withClient(target, async (client) => {
    const { host, queue } = await open(client, name, flags);
    if (!flags.yes && (isBulk || action === "delete")) {
      const selected = await countDeadSelection(host, queue, selection);
      const verb = action === "delete" ? "Delete" : "Send back";
      if (selected > 0) await confirm(`${verb} ${plural(selected, "dead job")} of ${name}?`, false);
      else return isBulk ? [`${name} has no such dead job`] : null;
    }
    if (action === "delete") {
      const deleted = await deleteDeadJobs(host, queue, selection);
      return deleted > 0 || isBulk ? [`deleted ${plural(deleted, "dead job")}`] : null;
    }
    const result = await redriveDeadJobs(host, queue, selection);
    const skipped = redriveNotes(result);
    const isFound = result.sent + skipped.length > 0 || isBulk;
    return isFound ? [`sent ${plural(result.sent, "job")} back`, ...skipped] : null;
  });
  if (notes === null)
    throw new CommandError(
      CommandExit.notFound,
      `${name} has no such dead job`,
      "list them: pyralog job list --state dead",
    );
  for (const note of notes) printMessage(note);
}
