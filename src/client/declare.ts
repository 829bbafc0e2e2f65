// Declares topics and queues. Every step is safe to repeat, also from several processes at once.

import {
  type DeclaredQueue,
  declareQueue as declareAt,
  type QueueSettings,
} from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { keyPartitionerConfig } from "../contracts/operations/keys.ts";
import type { Admin } from "./admin/admin.ts";
import {
  flag,
  integerFrom,
  millisecondsFrom,
  object,
  oneOf,
  orNull,
  type Rule,
  topicName,
} from "./arguments/arguments.ts";
import type { Connection } from "./network/connection.ts";
import { KafkaError, UsageError } from "./errors.ts";
import type { Network } from "./network/network.ts";

export type { DeclaredQueue, QueueSettings };
export interface TopicSettings extends Pick<QueueSettings, "partitions" | "replicas" | "configs"> {
  /**
   * Gives each key one partition, which `ifVersion` requires. The partition count is then fixed.
   * A new topic keeps its records forever, unless `configs` has a retention.
   */
  readonly orderBy?: "key" | undefined;
}

export const topicRules = {
  partitions: integerFrom(1),
  replicas: integerFrom(1),
  configs: object,
  orderBy: oneOf("key"),
};
export const queueRules = {
  ...topicRules,
  attempts: [
    "an integer of at least 2 (a handler can throw a PermanentError to prevent a retry)",
    integerFrom(2)[1],
  ] satisfies Rule,
  backoffMs: millisecondsFrom(0),
  maxBackoffMs: millisecondsFrom(0),
  deadLetterTopic: orNull(topicName),
  orderBy: oneOf("key", "none"),
  allowCompaction: flag,
  allowExpiry: flag,
};

function hasCode(error: unknown, code: number): error is KafkaError {
  return error instanceof KafkaError && error.code === code;
}

/** Returns whether this call has created the topic. */
async function create(admin: Admin, name: string, settings: TopicSettings): Promise<boolean> {
  const { partitions, replicas, configs, orderBy } = settings;
  try {
    await admin.createTopic({ name, partitions, replicas, configs, orderBy });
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
  const { partitions = 1, configs = {} } = settings;
  if (await create(admin, name, settings)) return;
  if (Object.keys(configs).length > 0) await admin.configure({ topic: name }, configs);
  await grow(admin, name, partitions);
  // A keyed topic cannot grow, so this comes last.
  if (settings.orderBy !== undefined)
    await admin.configure({ topic: name }, { [keyPartitionerConfig]: "murmur2" });
}

async function grow(admin: Admin, name: string, partitions: number): Promise<void> {
  if ((await admin.topic(name)).partitions.length >= partitions) return;
  await admin.addPartitions(name, partitions).catch(async (error: unknown) => {
    // Another process was faster.
    if (!hasCode(error, ErrorCode.INVALID_PARTITIONS)) throw error;
    await admin.waitForTopic(name, partitions);
  });
}

export async function declareQueue(
  network: Network,
  admin: Admin,
  { name, group }: { readonly name: string; readonly group: string },
  settings: QueueSettings,
): Promise<DeclaredQueue> {
  const declare = async (node: Connection): Promise<DeclaredQueue> => {
    if (node.newestVersion("DeclareQueue") < 0)
      throw new UsageError(
        `queue ${name}: ${node.address} cannot declare queues; use Pyralog 0.9.0 or later`,
      );
    return declareAt(node, { topic: name, group }, settings);
  };
  const queue = await network.atCoordinator(group, declare).catch((cause: unknown) => {
    const isUsage =
      hasCode(cause, ErrorCode.INVALID_CONFIG) || hasCode(cause, ErrorCode.INVALID_REQUEST);
    throw isUsage ? new UsageError(cause.message, { cause }) : cause;
  });
  await admin.waitForTopic(name, queue.partitions);
  return queue;
}
