// `pyralog queue declare` and `pyralog group retry`.

import { plural } from "../text/plural.ts";
import { usageError } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { parseCount, parseDuration, parsePair } from "./format.ts";
import { type Format, printMessage, showOne } from "./terminal.ts";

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
  const { group = topic, deadLetterTopic, dropFailed = false } = options;
  if (dropFailed && deadLetterTopic !== undefined)
    throw usageError(
      "--drop-failed cannot be combined with --dead-letter-topic",
      "omit one of them",
    );
  const count = (text: string | undefined, flag: string, least: number) =>
    text === undefined ? undefined : parseCount(text, flag, least);
  const duration = (text: string | undefined) =>
    text === undefined ? undefined : parseDuration(text);
  const settings = {
    partitions: count(options.partitions, "-p", 1),
    replicas: count(options.replicas, "-r", 1),
    configs: Object.fromEntries(options.config.map((text) => parsePair(text, "-c"))),
    attempts: count(options.attempts, "--attempts", 2),
    backoffMs: duration(options.backoff),
    maxBackoffMs: duration(options.maxBackoff),
    deadLetterTopic: dropFailed ? null : deadLetterTopic,
    orderBy: options.orderBy,
    allowCompaction: options.allowCompaction,
    allowExpiry: options.allowExpiry,
  };
  await withClient(target, async (client) => {
    const queue = await client.queue(topic, { group }).declare(settings);
    await showOne(format, queue, [
      ["Topic", queue.topic],
      ["Group", queue.group],
      ["Partitions", queue.partitions],
      ["Order", queue.orderBy === "key" ? "by key" : "none"],
      ["Attempts", queue.attempts],
      ["Backoff", `${queue.backoffMs / 1000} s, doubling up to ${queue.maxBackoffMs / 1000} s`],
      ["Dead letters", queue.deadLetterTopic ?? "none; failed jobs are dropped"],
      [
        "Unfinished jobs",
        queue.holdsJobs
          ? "kept beyond the default retention"
          : "expire; to keep them, declare the queue with AlterConfigs on the topic",
      ],
    ]);
  });
}
