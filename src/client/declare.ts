// Declares topics and queues. Every step is safe to repeat, also from several processes at once.

import { findDeadLetterProblem } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import type { Admin } from "./admin.ts";
import {
  integerFrom,
  millisecondsFrom,
  object,
  orNull,
  type Rule,
  topicName,
} from "./arguments.ts";
import { KafkaError, UsageError } from "./errors.ts";
import type { Network } from "./network.ts";

export interface TopicSettings {
  /** A topic with fewer partitions gets more, which moves keys to other partitions. Default: the cluster's. */
  readonly partitions?: number | undefined;
  /** The replication factor of a new topic. An existing topic keeps its own. Default: the cluster's. */
  readonly replicas?: number | undefined;
  /** Topic configs by their Kafka names, such as `{ "retention.ms": "30d" }`. Other configs are kept. */
  readonly configs?: Readonly<Record<string, string | number | boolean>> | undefined;
}

/** An existing queue keeps each setting that is left out. The defaults are for a new queue. */
export interface QueueSettings extends TopicSettings {
  /** How often a job may run. Clusters allow 2 to 10 unless they are configured otherwise. Default 5. */
  readonly attempts?: number | undefined;
  /** The delay before the second attempt. It doubles for each further one. Default 1 s. */
  readonly backoffMs?: number | undefined;
  /** The longest delay between two attempts. Default 15 minutes. */
  readonly maxBackoffMs?: number | undefined;
  /** Gets a job after its last attempt. With null, the job is dropped. Default "dlq." and the group. */
  readonly deadLetterTopic?: string | null | undefined;
}

export const topicRules = { partitions: integerFrom(1), replicas: integerFrom(1), configs: object };
export const queueRules = {
  ...topicRules,
  attempts: [
    "an integer of at least 2 (a handler can throw a PermanentError to prevent a retry)",
    integerFrom(2)[1],
  ] satisfies Rule,
  backoffMs: millisecondsFrom(0),
  maxBackoffMs: millisecondsFrom(0),
  deadLetterTopic: orNull(topicName),
};

const deadLetterConfig = "errors.deadletterqueue.topic.name";
const backoffConfig = "pyralog.share.retry.backoff.ms";
const resetConfig = "share.auto.offset.reset";

function hasCode(error: unknown, code: number): error is KafkaError {
  return error instanceof KafkaError && error.code === code;
}

/** Returns whether this call has created the topic. */
async function create(admin: Admin, name: string, settings: TopicSettings): Promise<boolean> {
  const { partitions, replicas, configs } = settings;
  try {
    await admin.createTopic({ name, partitions, replicas, configs });
    return true;
  } catch (error) {
    if (!hasCode(error, ErrorCode.TOPIC_ALREADY_EXISTS)) throw error;
    await admin.waitForTopic(name);
    return false;
  }
}

export async function declareTopic(
  admin: Admin,
  name: string,
  settings: TopicSettings,
): Promise<void> {
  if (await create(admin, name, settings)) return;
  const { partitions = 1, configs = {} } = settings;
  if (Object.keys(configs).length > 0) await admin.configure({ topic: name }, configs);
  if ((await admin.topic(name)).partitions.length >= partitions) return;
  await admin.addPartitions(name, partitions).catch(async (error: unknown) => {
    // Another process was faster.
    if (!hasCode(error, ErrorCode.INVALID_PARTITIONS)) throw error;
    await admin.waitForTopic(name, partitions);
  });
}

/** The topic comes last, so that a worker that is already waiting for it finds the group's configs. */
export async function declareQueue(
  network: Network,
  admin: Admin,
  { name, group }: { readonly name: string; readonly group: string },
  settings: QueueSettings,
): Promise<void> {
  const { attempts, backoffMs, maxBackoffMs, replicas } = settings;
  // A sender that declares the queue without settings must not undo those of its workers.
  const stored = (await admin.groups.configs(group)).filter(({ source }) => source === "group");
  const ifUnset = <T>(config: string, value: T): T | undefined =>
    stored.some((each) => each.name === config) ? undefined : value;
  const { deadLetterTopic = ifUnset(deadLetterConfig, `dlq.${group}`) } = settings;
  if (deadLetterTopic === name)
    throw new UsageError(`queue ${name} cannot be its own dead-letter topic`);
  if (typeof deadLetterTopic === "string") {
    const configs = { "errors.deadletterqueue.group.enable": true };
    const isNew = await create(admin, deadLetterTopic, { replicas, configs });
    const problem = await network.atController((node) =>
      findDeadLetterProblem(node, group, deadLetterTopic),
    );
    if (problem !== null) {
      // Only the node knows which names it allows.
      if (isNew) await Promise.allSettled([admin.deleteTopic(deadLetterTopic)]);
      throw new UsageError(`queue ${name}: deadLetterTopic cannot be used: ${problem}`);
    }
  }
  const wanted = Object.entries({
    [resetConfig]: ifUnset(resetConfig, "earliest"),
    "share.delivery.count.limit": attempts,
    [deadLetterConfig]: deadLetterTopic === null ? "" : deadLetterTopic,
    "errors.deadletterqueue.copy.record.enable": true,
    [backoffConfig]: backoffMs ?? ifUnset(backoffConfig, 1000),
    "pyralog.share.retry.backoff.max.ms": maxBackoffMs,
  });
  const changes = Object.fromEntries(
    wanted.flatMap(([config, value]) => (value === undefined ? [] : [[config, value] as const])),
  );
  await admin.configure({ group }, changes).catch((cause: unknown) => {
    if (!hasCode(cause, ErrorCode.INVALID_CONFIG)) throw cause;
    throw new UsageError(`queue ${name}: the cluster rejected the settings: ${cause.message}`, {
      cause,
    });
  });
  await declareTopic(admin, name, settings);
}

/** Warns about a queue that would skip its waiting jobs and drop its failed ones. Never rejects. */
export async function warnIfUndeclared(admin: Admin, name: string): Promise<void> {
  // A worker does not need the permission to read its group's configs.
  const configs = await admin.groups.configs(name).catch(() => []);
  if (configs.length > 0 && configs.every(({ source }) => source !== "group"))
    console.warn(
      `pyralog-client: queue ${name} has not been declared, so it starts after its existing jobs and has no dead-letter topic; call declare() on it`,
    );
}
