// `pyralog queue ...` and `pyralog group retry`, `pause` and `resume`.

import { type Admin, type DeclaredQueue, KafkaError, type QueueSummary } from "../client/client.ts";
import { formatLimits } from "../text/job_summary.ts";
import { plural } from "../text/plural.ts";
import { formatBackoff, formatKeeping, formatWorkers } from "../text/queue_summary.ts";
import { rateExamples, rateOf, roughDuration } from "../text/units.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { parseCount, parseDuration, parsePair } from "./format.ts";
import { type Format, printMessage, show, showOne } from "./terminal.ts";

export interface DeclareOptions {
  readonly group?: string;
  readonly partitions?: string;
  readonly replicas?: string;
  readonly config: readonly string[];
  readonly attempts?: string;
  readonly backoff?: string;
  readonly maxBackoff?: string;
  readonly deadLetterTopic?: string;
  readonly dropFailed?: boolean;
  readonly orderBy?: "key" | "none";
  readonly allowCompaction?: boolean;
  readonly allowExpiry?: boolean;
  readonly repeatAfterCrash?: boolean;
  readonly trackJobs?: boolean;
  readonly fairBy?: "key" | "none";
  readonly concurrency?: string;
  readonly concurrencyPerKey?: string;
  readonly rateLimit?: string;
}

export async function setPaused(target: Target, group: string, verb: "pause" | "resume") {
  await withClient(target, ({ admin }) => admin.groups[verb](group));
  printMessage(`${verb}d ${group}`);
}

function parseRateLimit(text: string) {
  const rate = rateOf(text);
  if (rate !== null) return rate;
  throw usageError(`--rate-limit must be like ${rateExamples}, or none, not "${text}"`);
}

export async function retry(
  target: Target,
  group: string,
  { topic }: { readonly topic?: string },
): Promise<void> {
  await withClient(target, async ({ admin }) => {
    printMessage(`retrying ${plural(await admin.groups.retry(group, { topic }), "job")} now`);
  });
}

export async function declare(
  target: Target,
  format: Format,
  topic: string,
  options: DeclareOptions,
): Promise<void> {
  const { deadLetterTopic, dropFailed = false } = options;
  if (dropFailed && deadLetterTopic !== undefined)
    throw usageError(
      "--drop-failed cannot be combined with --dead-letter-topic",
      "omit one of them",
    );
  const count = (text: string | undefined, flag: string, least: number) =>
    text === undefined ? undefined : parseCount(text, flag, least);
  const duration = (text: string | undefined) =>
    text === undefined ? undefined : parseDuration(text);
  const limit = <T>(text: string | undefined, parse: (text: string) => T) =>
    text === undefined ? undefined : text === "none" ? null : parse(text);
  const settings = {
    partitions: count(options.partitions, "-p", 1),
    replicas: count(options.replicas, "-r", 1),
    configs: Object.fromEntries(options.config.map((text) => parsePair(text, "-c"))),
    attempts: count(options.attempts, "--attempts", 1),
    backoffMs: duration(options.backoff),
    maxBackoffMs: duration(options.maxBackoff),
    deadLetterTopic: dropFailed ? null : deadLetterTopic,
    orderBy: options.orderBy,
    allowCompaction: options.allowCompaction,
    allowExpiry: options.allowExpiry,
    repeatAfterCrash: options.repeatAfterCrash,
    trackJobs: options.trackJobs,
    fairBy: options.fairBy,
    concurrency: limit(options.concurrency, (text) => parseCount(text, "--concurrency", 1)),
    concurrencyPerKey: limit(options.concurrencyPerKey, (text) =>
      parseCount(text, "--concurrency-per-key", 1),
    ),
    rateLimit: limit(options.rateLimit, parseRateLimit),
  };
  await withClient(target, async ({ admin }) => {
    const queue = await admin.queues.declare(topic, { ...settings, group: options.group });
    const keeping = queue.holdsJobs
      ? "kept beyond the default retention"
      : "expire; to keep them, declare the queue with AlterConfigs on the topic";
    await showOne(format, queue, [...settingRows(queue), ["Unfinished jobs", keeping]]);
  });
}

function settingRows(queue: DeclaredQueue) {
  return [
    ["Topic", queue.topic],
    ["Group", queue.group],
    ["Partitions", queue.partitions],
    ["Order", queue.orderBy === "key" ? "by key" : "none"],
    ["Attempts", queue.attempts],
    ["Backoff", formatBackoff(queue)],
    ["Dead letters", queue.deadLetterTopic ?? "none; failed jobs are dropped"],
    ...(queue.repeatAfterCrash ? [] : ([["After a crash", "jobs are not repeated"]] as const)),
    ...(queue.trackJobs
      ? ([
          ["Tracks jobs", "yes"],
          ["Limits", formatLimits(queue)],
        ] as const)
      : []),
    ...(queue.isPaused ? ([["Paused", "yes"]] as const) : []),
  ] as const;
}

function formatOldest({ oldestJobAgeMs }: QueueSummary): string {
  return oldestJobAgeMs === null ? "-" : roughDuration(oldestJobAgeMs);
}

export async function list(target: Target, format: Format): Promise<void> {
  await withClient(target, async ({ admin }) => {
    const { queues, isComplete } = await admin.queues.list();
    await show(format, queues, queues, [
      { header: "TOPIC", value: ({ topic }) => topic },
      { header: "GROUP", value: ({ group }) => group },
      { header: "STATUS", value: ({ status }) => status },
      { header: "WAITING", value: ({ waiting }) => waiting ?? "-" },
      { header: "DELAYED", value: ({ delayed }) => delayed ?? "-" },
      { header: "RUNNING", value: ({ running }) => running },
      { header: "RETRYING", value: ({ retrying }) => retrying },
      { header: "DEAD", value: ({ dead }) => dead ?? "-" },
      { header: "HOLD", value: ({ hold }) => hold ?? "none" },
      { header: "WORKERS", value: formatWorkers, wide: true },
      { header: "OLDEST", value: formatOldest, wide: true },
      { header: "DELETED", value: ({ deleted }) => deleted, wide: true },
      { header: "ORDER", value: ({ orderBy }) => orderBy, wide: true },
      { header: "ATTEMPTS", value: ({ attempts }) => attempts, wide: true },
      { header: "PARTITIONS", value: ({ partitions }) => partitions, wide: true },
    ]);
    if (isComplete) return;
    const message = "some group coordinators are unavailable, so the list is incomplete";
    throw new CommandError(CommandExit.failed, message, "check the cluster: pyralog health");
  });
}

/** `name` is a topic or a group. Fails unless exactly one queue matches. */
export async function findQueue(admin: Admin, name: string, group?: string): Promise<QueueSummary> {
  const all = await admin.queues.describe(name).catch((error: unknown) => {
    if (error instanceof KafkaError && error.codeName === "GROUP_ID_NOT_FOUND") return [];
    throw error;
  });
  const [queue, ...others] = all.filter((each) => each.group === (group ?? each.group));
  if (queue === undefined) {
    const message = `no queue has the topic or group ${name}${group === undefined ? "" : ` and the group ${group}`}`;
    throw new CommandError(CommandExit.notFound, message, "list the queues: pyralog queue list");
  }
  if (others.length > 0)
    throw usageError(
      `${name} names several queues: ${[queue, ...others].map((each) => `${each.topic} with the group ${each.group}`).join(", ")}`,
      "give the topic, and the group with -g",
    );
  return queue;
}

export async function describe(
  target: Target,
  format: Format,
  name: string,
  { group }: { readonly group?: string },
): Promise<void> {
  await withClient(target, async ({ admin }) => {
    const queue = await findQueue(admin, name, group);
    const jobs = (count: number | null) => count ?? "unknown";
    await showOne(format, queue, [
      ...settingRows(queue),
      ["Unfinished jobs", formatKeeping(queue)],
      ["Status", queue.problem === null ? queue.status : `${queue.status}: ${queue.problem}`],
      ...(queue.remedy === null ? [] : ([["Next", queue.remedy]] as const)),
      ["Workers", formatWorkers(queue)],
      ["Oldest job", formatOldest(queue)],
      ["Waiting", jobs(queue.waiting)],
      ["Delayed", jobs(queue.delayed)],
      ["Running", queue.running === 0 ? 0 : `${queue.running}, including prefetched jobs`],
      ["Retrying", queue.retrying],
      ["Dead", jobs(queue.dead)],
      ["Deleted", queue.deleted],
    ]);
  });
}
