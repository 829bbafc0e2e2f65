// Declares topics. Every step is safe to repeat, also from several processes at once.

import {
  configValuesOf,
  type DeclaredQueue,
  describeConfigs,
  type QueueSettings,
} from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { keyPartitionerConfig } from "../contracts/operations/keys.ts";
import type { Admin } from "./admin/admin.ts";
import { KafkaError } from "./errors.ts";
import type { Network } from "./network/network.ts";

export type { DeclaredQueue, QueueSettings };
export interface TopicSettings extends Pick<QueueSettings, "partitions" | "replicas" | "configs"> {
  /**
   * Gives each key one partition, which `ifVersion` requires. The partition count is then fixed.
   * A new topic keeps its records forever, unless `configs` has a retention.
   */
  readonly orderBy?: "key" | undefined;
}

interface Host {
  readonly admin: Admin;
  readonly network: Network;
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

/**
 * Whether the topic is known to exist with these settings, as it does at most starts of a service. After an
 * error, the other steps of the declaration retry or report it.
 */
async function isDeclared(host: Host, name: string, settings: TopicSettings): Promise<boolean> {
  const { partitions = 1, configs, orderBy } = settings;
  const wanted = configValuesOf({
    ...configs,
    ...(orderBy && { [keyPartitionerConfig]: "murmur2" }),
  });
  const describe = async () => describeConfigs(await host.network.any(), { topic: name });
  const [topic, entries] = await Promise.all([
    host.admin.findTopic(name),
    // A user may be allowed to change the configs, and not to read them.
    wanted.length === 0 ? [] : describe().catch(() => []),
  ]);
  const own = entries.filter(({ source }) => source === "topic");
  return (
    (topic?.partitions.length ?? 0) >= partitions &&
    wanted.every((config) =>
      own.some((each) => each.name === config.name && each.value === config.value),
    )
  );
}

export async function declareTopic(
  host: Host,
  name: string,
  settings: TopicSettings,
): Promise<void> {
  const { partitions = 1, configs = {} } = settings;
  const { admin } = host;
  if (await isDeclared(host, name, settings)) return;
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
