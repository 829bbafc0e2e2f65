// Declares and retries queues. The node has the defaults and the rules, and this translates the settings to
// configs.

import type { DeclareQueueResponse, jobSettings } from "../../proto/kafka/1031_declare_queue.ts";
import { ErrorCode } from "../base/error_code.ts";
import { QueueConfig } from "../contracts/log/share.ts";
import { rateExamples, rateOf, withoutUnit } from "../text/units.ts";
import { alterConfigs } from "./configs.ts";
import { checkResult, type Endpoint } from "./endpoint.ts";
import { describeGroup } from "./groups.ts";

export interface QueueId {
  readonly topic: string;
  readonly group: string;
}

/** An existing queue keeps each setting that is left out. The defaults are for a new queue. */
export interface QueueSettings {
  /** A topic with fewer partitions gets more, which moves keys to other partitions. Default: the cluster's. */
  readonly partitions?: number | undefined;
  /** The replication factor of a new topic. An existing topic keeps its own. Default: the cluster's. */
  readonly replicas?: number | undefined;
  /** Topic configs by their Kafka names, such as `{ "retention.ms": "30d" }`. Other configs are kept. */
  readonly configs?: Readonly<Record<string, string | number | boolean>> | undefined;
  /** How often a job may run. Clusters allow 1 to 25 unless they are configured otherwise. Default 5. */
  readonly attempts?: number | undefined;
  /** The delay before the second attempt. It doubles for each further one. Default 1 s. */
  readonly backoffMs?: number | undefined;
  /** The longest delay between two attempts. Default 15 minutes, or `backoffMs` if that is longer. */
  readonly maxBackoffMs?: number | undefined;
  /** Gets a job after its last attempt. With null, the job is dropped. Default "dlq." and the group. */
  readonly deadLetterTopic?: string | null | undefined;
  /** With "key", the jobs of each key run one at a time and in order, and the partition count is fixed. Default "none". */
  readonly orderBy?: "key" | "none" | undefined;
  /**
   * With false, a job that was handed out and got no outcome becomes a dead letter instead of running again,
   * as after the crash of its worker. A job whose handler throws is still retried. Default true.
   */
  readonly repeatAfterCrash?: boolean | undefined;
  /** Lets the topic be compacted, which deletes an unfinished job once its key has a newer one. Default false. */
  readonly allowCompaction?: boolean | undefined;
  /**
   * Lets this call succeed although retention may delete unfinished jobs. That is the case if the topic
   * exists without the queue's hold, and the caller lacks AlterConfigs on it. It is not stored.
   */
  readonly allowExpiry?: boolean | undefined;
  /**
   * Lets jobs have IDs, priorities, results and progress. The topic must have one partition. The settings
   * below turn it on. Default false.
   */
  readonly trackJobs?: boolean | undefined;
  /** With "key", the key with the fewest running jobs goes next, within each priority. Default "none". */
  readonly fairBy?: "key" | "none" | undefined;
  /** The most jobs that run at once, over all workers. Null removes this limit, or one of the next two. */
  readonly concurrency?: number | null | undefined;
  readonly concurrencyPerKey?: number | null | undefined;
  /**
   * At most `max` jobs start within any `perMs`, over all workers. The period may have up to 366 days.
   * The limit can also be a text such as "10/s", "100/min" or "3000/30d".
   */
  readonly rateLimit?: RateLimit | string | null | undefined;
}

export interface RateLimit {
  readonly max: number;
  readonly perMs: number;
}

/** A null limit is none. */
interface JobSettings {
  readonly isPaused: boolean;
  readonly repeatAfterCrash: boolean;
  readonly trackJobs: boolean;
  readonly fairBy: "key" | "none";
  readonly concurrency: number | null;
  readonly concurrencyPerKey: number | null;
  readonly rateLimit: RateLimit | null;
}

export function jobSettingsOf(
  found: Pick<DeclareQueueResponse, keyof typeof jobSettings>,
): JobSettings {
  const max = found.rateLimitMax;
  const perMs = found.longRateLimitPerMs || found.rateLimitPerMs;
  return {
    isPaused: found.isPaused,
    repeatAfterCrash: found.repeatsAfterCrash,
    trackJobs: found.isTracked,
    fairBy: found.isFair ? "key" : "none",
    concurrency: found.concurrency || null,
    concurrencyPerKey: found.concurrencyPerKey || null,
    rateLimit: max > 0 ? { max, perMs } : null,
  };
}

/** The settings that a queue has after a declaration. */
export interface DeclaredQueue extends QueueId, JobSettings {
  readonly partitions: number;
  readonly attempts: number;
  readonly backoffMs: number;
  readonly maxBackoffMs: number;
  readonly deadLetterTopic: string | null;
  readonly orderBy: "key" | "none";
  readonly allowCompaction: boolean;
  /** Whether the queue has a hold, which keeps the cluster's default retention from its unfinished jobs. */
  readonly holdsJobs: boolean;
}

/**
 * Creates the queue and its dead-letter topic, or applies the settings. It is safe to repeat. Without a
 * group, the queue has the topic's name, and the call fails if only other queues hold the topic.
 */
export async function declareQueue(
  coordinator: Endpoint,
  id: { readonly topic: string; readonly group?: string | undefined },
  settings: QueueSettings,
): Promise<DeclaredQueue> {
  const { topic, group = topic } = id;
  const limitOf = (limit: number | null | undefined) => (limit === null ? 0 : limit);
  const rateLimit = rateLimitOf(coordinator, settings.rateLimit);
  const response = await coordinator.call("DeclareQueue", {
    groupId: group,
    topic,
    partitions: settings.partitions ?? -1,
    replicationFactor: settings.replicas ?? -1,
    isGroupImplied: id.group === undefined,
    allowsExpiry: settings.allowExpiry ?? false,
    topicConfigs: listOf(settings.configs ?? {}),
    groupConfigs: listOf({
      [QueueConfig.attempts]: settings.attempts,
      [QueueConfig.backoffMs]: settings.backoffMs,
      [QueueConfig.backoffMsMax]: settings.maxBackoffMs,
      [QueueConfig.order]: settings.orderBy,
      [QueueConfig.allowsCompaction]: settings.allowCompaction,
      [QueueConfig.repeatsAfterCrash]: settings.repeatAfterCrash,
      [QueueConfig.tracksJobs]: settings.trackJobs,
      [QueueConfig.fairBy]: settings.fairBy,
      [QueueConfig.concurrency]: limitOf(settings.concurrency),
      [QueueConfig.concurrencyPerKey]: limitOf(settings.concurrencyPerKey),
      [QueueConfig.rateLimitMax]: limitOf(rateLimit && rateLimit.max),
      [QueueConfig.rateLimitPerMs]: rateLimit?.perMs,
      [QueueConfig.deadLetterTopic]:
        settings.deadLetterTopic === null ? "" : settings.deadLetterTopic,
    }),
  });
  const { partitions, attempts, backoffMs, maxBackoffMs, deadLetterTopic, isHeld } = checkResult(
    coordinator,
    response,
    `queue ${topic}`,
  );
  const retries = { attempts, backoffMs, maxBackoffMs, deadLetterTopic: deadLetterTopic || null };
  const orderBy = response.isOrdered ? "key" : "none";
  const safety = { allowCompaction: response.allowsCompaction, holdsJobs: isHeld };
  return { topic, group, partitions, ...retries, orderBy, ...safety, ...jobSettingsOf(response) };
}

function rateLimitOf(coordinator: Endpoint, limit: QueueSettings["rateLimit"]) {
  if (typeof limit !== "string") return limit;
  const rate = rateOf(limit);
  if (rate !== null) return rate;
  const message = `the rate limit must be like ${rateExamples}, not ${JSON.stringify(limit)}`;
  throw coordinator.errorOf(ErrorCode.INVALID_CONFIG, "", message);
}

/**
 * Call before a worker's first fetch from the topic. Unless it allows expiry, it fails if the queue has no hold
 * and cannot get one. Apache Kafka keeps its own defaults.
 */
export async function useQueue(
  coordinator: Endpoint,
  { topic, group }: QueueId,
  allowsExpiry: boolean,
): Promise<void> {
  if (coordinator.newestVersion("UseQueue") < 0) return;
  const response = await coordinator.call("UseQueue", {
    groupId: group,
    topic,
    needsHold: !allowsExpiry,
  });
  checkResult(coordinator, response, `topic ${topic}`);
}

/** Fails with GROUP_ID_NOT_FOUND if there is no such group, and INVALID_REQUEST for a consumer group. */
export async function requireQueue(coordinator: Endpoint, group: string): Promise<void> {
  if ((await describeGroup(coordinator, group)).type === "share") return;
  const message = `group ${group} is a consumer group, and this works only for a queue`;
  throw coordinator.errorOf(ErrorCode.INVALID_REQUEST, "", message);
}

/** A paused queue delivers no jobs, and still takes new ones. Its running jobs finish. */
export async function setPaused(coordinator: Endpoint, group: string, isPaused: boolean) {
  await requireQueue(coordinator, group);
  await alterConfigs(coordinator, { group }, { [QueueConfig.paused]: isPaused });
}

/** Ends the wait of the group's jobs that are in backoff, in one topic or in all. Returns their number. */
export async function retryJobs(node: Endpoint, group: string, topic?: string): Promise<number> {
  const response = await node.call("RetryShareRecords", { groupId: group, topic: topic ?? null });
  if (response.errorCode === ErrorCode.GROUP_ID_NOT_FOUND) await requireQueue(node, group);
  const isAboutTopic =
    topic !== undefined && response.errorCode === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
  return checkResult(node, response, isAboutTopic ? `topic ${topic}` : `group ${group}`).count;
}

function listOf(configs: Readonly<Record<string, string | number | boolean | undefined>>) {
  return Object.entries(configs).flatMap(([name, value]) =>
    value === undefined ? [] : { name, value: withoutUnit(name, String(value)) },
  );
}
