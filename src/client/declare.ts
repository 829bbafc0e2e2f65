// Declares topics. Every step is safe to repeat, also from several processes at once.

import {
  type ConfigEntry,
  configValuesOf,
  type DeclaredQueue,
  describeConfigs,
  type QueueSettings,
} from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { keyRulesOf } from "../contracts/operations/key_rules.ts";
import { keyPartitionerConfig } from "../contracts/operations/keys.ts";
import type { Admin } from "./admin/admin.ts";
import { KafkaError } from "./errors.ts";
import type { Network } from "./network/network.ts";

export type { DeclaredQueue, QueueSettings };
export interface TopicSettings extends Pick<QueueSettings, "partitions" | "replicas" | "configs"> {
  /**
   * Gives each key one partition, which `ifVersion` requires. The partition count is then fixed.
   * A topic that becomes keyed keeps its records forever, except for the retention limits that it
   * overrides, such as those in `configs`.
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
  const isSame =
    (topic?.partitions.length ?? 0) >= partitions &&
    wanted.every((config) =>
      own.some((each) => each.name === config.name && each.value === config.value),
    );
  if (!isSame || orderBy === undefined) return isSame;
  if (limitsToLift(entries).length > 0) return false;
  warnIfExpiring(name, entries);
  return true;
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
  if (settings.orderBy !== undefined) await makeLedger(admin, name, Object.keys(configs));
}

/**
 * Names the limits to lift, because the controller lifts none for a queue's topic, and the workers of a
 * ledger's queue may have started first. `chosen` are the configs that the declaration has set.
 */
async function makeLedger(admin: Admin, name: string, chosen: readonly string[]): Promise<void> {
  const entries = await admin.topicConfigs(name).catch((error: unknown) => {
    if (hasCode(error, ErrorCode.TOPIC_AUTHORIZATION_FAILED)) return [];
    throw error;
  });
  const lifted = limitsToLift(entries).filter((limit) => !chosen.includes(limit));
  const changes: Record<string, string> = { [keyPartitionerConfig]: "murmur2" };
  for (const limit of lifted) changes[limit] = "-1";
  try {
    await admin.configure({ topic: name }, changes);
    if (lifted.length > 0) return;
  } catch (error) {
    // A user that may only use an existing ledger can still start.
    const isDenied = hasCode(error, ErrorCode.TOPIC_AUTHORIZATION_FAILED);
    if (!isDenied || !keyRulesOf(entries).isKeyed) throw error;
  }
  warnIfExpiring(name, entries);
}

/** An ordered queue makes its topic keyed without making it a ledger. */
function limitsToLift(entries: readonly ConfigEntry[]): readonly string[] {
  const { isKeyed, isMirrored, hasQueue, defaultLimits } = keyRulesOf(entries);
  return isMirrored || (isKeyed && !hasQueue) ? [] : defaultLimits;
}

/** Any other topic that was keyed already keeps its retention, because lifting it could fill a disk. */
function warnIfExpiring(name: string, entries: readonly ConfigEntry[]): void {
  const { isKeyed, isMirrored, expiresByDefault } = keyRulesOf(entries);
  if (isKeyed && !isMirrored && expiresByDefault)
    console.warn(
      `pyralog-client: topic ${name} was already keyed, and loses its oldest records to the cluster's default retention; set retention.ms and retention.bytes in its configs, to -1 for a ledger`,
    );
}

async function grow(admin: Admin, name: string, partitions: number): Promise<void> {
  if ((await admin.topic(name)).partitions.length >= partitions) return;
  await admin.addPartitions(name, partitions).catch(async (error: unknown) => {
    // Another process was faster.
    if (!hasCode(error, ErrorCode.INVALID_PARTITIONS)) throw error;
    await admin.waitForTopic(name, partitions);
  });
}
