// Declares topics. Every step is safe to repeat, also from several processes at once.

import type { DeclaredQueue, QueueSettings } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { keyPartitionerConfig } from "../contracts/operations/keys.ts";
import type { Admin } from "./admin/admin.ts";
import { KafkaError } from "./errors.ts";

export type { DeclaredQueue, QueueSettings };
export interface TopicSettings extends Pick<QueueSettings, "partitions" | "replicas" | "configs"> {
  /**
   * Gives each key one partition, which `ifVersion` requires. The partition count is then fixed.
   * A new topic keeps its records forever, unless `configs` has a retention.
   */
  readonly orderBy?: "key" | undefined;
}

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
