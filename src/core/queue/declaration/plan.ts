// Decides what a declaration of a queue does, and changes nothing (ADR 209). A declaration is explicit, or
// a worker's first use. Both become a list of steps for executor.ts.
//
// A first use needs only Read. It sets the group's defaults for any worker, but creates or changes a
// topic only if the worker may do that itself.
//
// Both fail unless the queue keeps its jobs, or the caller accepts their loss (ADR 265). A declaration never
// changes the settings of a group that has another topic (ADR 442).

import type { DeclareQueueRequest } from "../../../../proto/kafka/1031_declare_queue.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { TopicId } from "../../../base/ids.ts";
import type { Action } from "../../../contracts/access/acls.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { keyErasureConfig, keyPartitionerConfig } from "../../../contracts/operations/keys.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import {
  type ClusterImage,
  ConfigResource,
  isInternalTopic,
  needsTracking,
  validateConfigLevels,
  validateTopicName,
} from "../../metadata/metadata.ts";
import { validateDeadLetterName, validateDeadLetterTopic } from "../dead_letter_topic.ts";
import { defaultDeadLetterTopic, groupDefaults, type Values } from "./queue_defaults.ts";
import { checkTrackedTopic } from "../select/topic_checks.ts";

/** Null on success. */
export type Failure = CommandResult | null;
export type Layout = Pick<DeclareQueueRequest, "partitions" | "replicationFactor">;
/** What the coordinator knew before the declaration. */
export interface Known {
  readonly hasTopic: boolean;
  /** The topics that the group has read. */
  readonly topicIds: readonly TopicId[];
}

/** The queue that a caller declares, the current metadata, and what that caller may do. */
export interface DeclaredQueue {
  readonly group: string;
  readonly topic: string;
  readonly image: ClusterImage;
  /** The topics in which the group has a hold. */
  heldTopics(): readonly string[];
  isAllowed(action: Action): boolean;
  /** Like `isAllowed`, but reports a denial. */
  require(action: Action): Failure;
}

export type Step =
  | { readonly kind: "configure-group"; readonly configs: Values }
  /** Creates or grows the queue's topic, and sets these configs. */
  | { readonly kind: "declare-topic"; readonly configs: Values; readonly layout: Layout }
  /** A queue whose caller may not create this topic keeps its failed jobs until the topic exists. */
  | {
      readonly kind: "declare-dead-letter-topic";
      readonly name: string;
      readonly recordBytes: number;
      readonly layout: Layout;
    }
  /** Repeats `checkHold`, because the earlier steps may have changed the topic. */
  | { readonly kind: "check-hold"; readonly allowsExpiry: boolean }
  | { readonly kind: "hold" }
  | { readonly kind: "start-tracking" };

export interface Plan {
  /** The first failure ends the declaration. */
  readonly steps: readonly Step[];
  /** A worker can run without these, so they fail the declaration only if a retry may succeed. */
  readonly optionalSteps: readonly Step[];
}

const defaultLayout: Layout = { partitions: -1, replicationFactor: -1 };

export function planDeclaration(
  queue: DeclaredQueue,
  request: DeclareQueueRequest,
  { hasTopic, topicIds }: Known,
): Plan | CommandResult {
  const { image, group } = queue;
  const changes =
    queue.require(["AlterConfigs", "Group", group]) ??
    validateDeclaration(queue, request, hasTopic);
  if ("code" in changes) return changes;
  const after = new Map([...groupConfigsOf(queue), ...changes]);
  const rejection =
    checkGroupTopics(queue, topicIds, changes, after) ?? checkOtherQueues(queue, topicIds, changes);
  if (rejection !== null) return rejection;
  const { replicationFactor, allowsExpiry } = request;
  const steps: Step[] = [];
  const name = after.get(QueueConfig.deadLetterTopic)?.trim() ?? "";
  if (name !== "") {
    const recordBytes = image.configs.topicConfigs(
      topicConfigsAfter(queue, request),
    ).maxMessageBytes;
    const layout = { ...defaultLayout, replicationFactor };
    steps.push({ kind: "declare-dead-letter-topic", name, recordBytes, layout });
  }
  const configs = new Map(valuesOf(request.topicConfigs));
  if (isOrdered(queue, request)) configs.set(keyPartitionerConfig, "murmur2");
  const layout = { partitions: isTracked(after) ? 1 : request.partitions, replicationFactor };
  const declareTopic: Step = { kind: "declare-topic", configs, layout };
  // A new topic comes last, so that a worker that is already waiting for it finds the group's configs. An
  // existing one comes first, because the workers of an ordered group would fail without its config.
  if (isOrdered(queue, request) && image.topicByName(queue.topic) !== undefined) {
    const consent = new Map([...changes].filter(([key]) => key === QueueConfig.allowsCompaction));
    steps.push({ kind: "configure-group", configs: consent }, declareTopic);
  }
  steps.push({ kind: "configure-group", configs: changes }, declareTopic);
  steps.push({ kind: "check-hold", allowsExpiry }, { kind: "hold" });
  if (isTracked(after)) steps.push({ kind: "start-tracking" });
  return { steps, optionalSteps: [] };
}

export function planFirstUse(
  queue: DeclaredQueue,
  { hasTopic, topicIds }: Known,
  needsHold: boolean,
): Plan | CommandResult {
  const { image, group } = queue;
  const problem = hasTopic ? null : validateFirstUse(queue);
  if (problem !== null) return { code: ErrorCode.INVALID_CONFIG, message: problem };
  const name = defaultDeadLetterTopic(image, group, queue.topic);
  const configs = new Map(groupDefaults(groupConfigsOf(queue), name, !hasTopic));
  const canRead = (id: TopicId): boolean => {
    const topic = image.topicById(id);
    return topic === undefined || queue.isAllowed(["Read", "Topic", topic.name]);
  };
  // The config applies to all topics of the group, and the worker may be able to read the copies.
  if (configs.has(QueueConfig.copiesRecords) && !topicIds.every(canRead))
    configs.delete(QueueConfig.copiesRecords);
  const optionalSteps: Step[] = [];
  const chosen =
    configs.get(QueueConfig.deadLetterTopic) ?? image.configs.shareRules(group).deadLetterTopic;
  if (name !== "" && chosen === name && image.topicByName(name) === undefined) {
    const recordBytes = image.topicByName(queue.topic)?.maxMessageBytes ?? 0;
    optionalSteps.push({
      kind: "declare-dead-letter-topic",
      name,
      recordBytes,
      layout: defaultLayout,
    });
  }
  const steps: Step[] = [{ kind: "configure-group", configs }];
  if (needsHold && canExpire(queue))
    steps.push({ kind: "check-hold", allowsExpiry: false }, { kind: "hold" });
  else optionalSteps.push({ kind: "hold" });
  return { steps, optionalSteps };
}

/** A group's order and tracking apply to all topics that it has read. */
function checkGroupTopics(
  { image, group, topic: name }: DeclaredQueue,
  topicIds: readonly TopicId[],
  changes: Values,
  after: Values,
): Failure {
  const topics = topicIds.flatMap((id) => image.topicById(id) ?? []);
  const hasUnkeyed = topics.some((topic) => !topic.isKeyed && topic.name !== name);
  if (changes.get(QueueConfig.order) === "key" && hasUnkeyed) {
    const message = `group "${truncateGroupId(group)}" also reads a topic without ${keyPartitionerConfig}=murmur2, and its order applies to all of its topics; give the queue another group`;
    return { code: ErrorCode.INVALID_CONFIG, message };
  }
  if (!isTracked(after)) return null;
  return topics.map((topic) => checkTrackedTopic(group, topic)).find(Boolean) ?? null;
}

/** The settings of a queue are configs of its group. Filling in a default, or repeating a value, is no change. */
function checkOtherQueues(
  queue: DeclaredQueue,
  topicIds: readonly TopicId[],
  changes: Values,
): Failure {
  const { image, group } = queue;
  const own = groupConfigsOf(queue);
  const defaults = groupDefaults(own, defaultDeadLetterTopic(image, group, queue.topic), true);
  const before = new Map([...own, ...defaults]);
  const rules = image.configs.shareRulesOf(before);
  const changed = [...changes].find(([name, value]) => {
    const after = image.configs.shareRulesOf(new Map(before).set(name, value));
    return JSON.stringify(after) !== JSON.stringify(rules);
  });
  if (changed === undefined) return null;
  const read = topicIds.flatMap((id) => image.topicById(id)?.name ?? []);
  const other = [...queue.heldTopics(), ...read].find((name) => name !== queue.topic);
  if (other === undefined) return null;
  const which = queue.isAllowed(["Describe", "Topic", other]) ? `topic ${other}` : "another topic";
  const message = `group "${truncateGroupId(group)}" also has a queue on ${which}, whose ${changed[0]} this would change; give the queue another group, or change all queues of the group with "pyralog group config"`;
  return { code: ErrorCode.INVALID_CONFIG, message };
}

/**
 * Returns the changes of the group's configs, or why the request cannot succeed. `hasTopic` says whether the
 * group has read the topic.
 */
export function validateDeclaration(
  queue: DeclaredQueue,
  request: DeclareQueueRequest,
  hasTopic: boolean,
): Values | CommandResult {
  const { image } = queue;
  const invalid = (message: string) => ({ code: ErrorCode.INVALID_CONFIG, message });
  const misnamed = isInternalTopic(queue.topic)
    ? `${queue.topic} is an internal topic`
    : validateTopicName(queue.topic);
  if (misnamed !== null) return { code: ErrorCode.INVALID_TOPIC_EXCEPTION, message: misnamed };
  const denial =
    checkTopicAccess(queue, request) ?? checkGroup(queue, request) ?? checkHold(queue, request);
  if (denial !== null) return denial;
  const given = valuesOf(request.groupConfigs);
  const own = groupConfigsOf(queue);
  const changes = new Map([
    ...groupDefaults(own, defaultDeadLetterTopic(image, queue.group, queue.topic), true),
    ...given,
  ]);
  const first = given.get(QueueConfig.backoffMs);
  const longest = QueueConfig.backoffMsMax;
  const longestMs = given.get(longest) ?? image.configs.shareRules(queue.group).backoffMsMax;
  if (first !== undefined && Number(first) > Number(longestMs)) {
    if (given.has(longest))
      return invalid(`the backoff (${first} ms) exceeds the maximum backoff (${longestMs} ms)`);
    changes.set(longest, first);
  }
  if (!given.has(QueueConfig.tracksJobs) && needsTracking(given) !== null)
    changes.set(QueueConfig.tracksJobs, "true");
  const name = changes.get(QueueConfig.deadLetterTopic)?.trim() ?? "";
  // A queue that was never ordered stores no config for it.
  if (changes.get(QueueConfig.order) === "none" && !own.has(QueueConfig.order))
    changes.delete(QueueConfig.order);
  // Nor does one that has always repeated jobs, which needs no feature level.
  const repeats = QueueConfig.repeatsAfterCrash;
  if (changes.get(repeats) === "true" && !own.has(repeats)) changes.delete(repeats);
  const partitioner = valuesOf(request.topicConfigs).get(keyPartitionerConfig)?.trim();
  if (isOrdered(queue, request) && (partitioner ?? "murmur2") !== "murmur2")
    return invalid(`a queue that is ordered by key needs ${keyPartitionerConfig}=murmur2`);
  const topicConfigs = topicConfigsAfter(queue, request);
  const problem =
    image.configs.validateGroupConfigs(new Map([...own, ...changes])) ??
    validateConfigLevels(image.featureLevel, changes) ??
    image.configs.validateTopicConfigs(topicConfigs) ??
    validateUnerasable(queue, topicConfigs) ??
    (isTracked(new Map([...own, ...changes])) ? validateTracking(queue, request) : null) ??
    (acceptsCompaction(queue, given, hasTopic) ? null : validateCleanup(queue, topicConfigs)) ??
    (name === "" ? null : validateDeadLetterChoice(queue, name));
  return problem === null ? changes : invalid(problem);
}

/** Rejecting a queue that runs on a compacted topic already would save no job, and stop its service. */
function acceptsCompaction(queue: DeclaredQueue, given: Values, hasTopic: boolean): boolean {
  const consent = given.get(QueueConfig.allowsCompaction);
  if (consent !== undefined) return consent.trim().toLowerCase() === "true";
  const topic = queue.image.topicByName(queue.topic);
  if (topic?.compacts === true && (hasTopic || topic.holds.has(queue.group))) return true;
  return queue.image.configs.shareRules(queue.group).allowsCompaction;
}

function isOrdered(queue: DeclaredQueue, { groupConfigs }: DeclareQueueRequest): boolean {
  const order = valuesOf(groupConfigs).get(QueueConfig.order);
  return (order ?? groupConfigsOf(queue).get(QueueConfig.order))?.trim() === "key";
}

function checkTopicAccess(queue: DeclaredQueue, request: DeclareQueueRequest): Failure {
  const { partitions, topicConfigs } = request;
  const name = queue.topic;
  const topic = queue.image.topicByName(name);
  if (topic === undefined) return queue.require(["Create", "Topic", name]);
  // A caller that may neither create nor describe the topic must not learn that it exists.
  if (!queue.isAllowed(["Describe", "Topic", name]))
    return queue.require(["Create", "Topic", name]) ?? queue.require(["Describe", "Topic", name]);
  const isChanged = topicConfigs.length > 0 || (isOrdered(queue, request) && !topic.isKeyed);
  return (
    (isChanged ? queue.require(["AlterConfigs", "Topic", name]) : null) ??
    (partitions > topic.slots.length ? queue.require(["Alter", "Topic", name]) : null)
  );
}

function checkGroup(queue: DeclaredQueue, { isGroupImplied }: DeclareQueueRequest): Failure {
  const holds = queue.image.topicByName(queue.topic)?.holds;
  if (!isGroupImplied || holds === undefined || holds.size === 0 || holds.has(queue.group))
    return null;
  const other = holds.keys().find((group) => queue.isAllowed(["Describe", "Group", group]));
  const which = other === undefined ? "another group" : `the group "${truncateGroupId(other)}"`;
  const message = `topic ${queue.topic} already has a queue with ${which}; give that group to change the queue, or another one to add a second queue, which gets every job too`;
  return { code: ErrorCode.INVALID_REQUEST, message };
}

/** Whether the topic exists with a retention limit, and without the queue's hold. */
function canExpire({ image, topic: name, group }: DeclaredQueue): boolean {
  const topic = image.topicByName(name);
  if (topic === undefined || topic.holds.has(group)) return false;
  const { deletes, retentionMs, retentionBytes } = topic.configs;
  return deletes && (retentionMs >= 0 || retentionBytes >= 0);
}

/** Fails if retention would delete the jobs of an existing topic, and the caller cannot prevent that. */
export function checkHold(
  queue: DeclaredQueue,
  { allowsExpiry }: Pick<DeclareQueueRequest, "allowsExpiry">,
): Failure {
  if (allowsExpiry || !canExpire(queue)) return null;
  const denial = queue.require(["AlterConfigs", "Topic", queue.topic]);
  if (denial === null) return null;
  const message = `${denial.message}, so retention would delete unfinished jobs; declare the queue once as a user who is, or accept that with allowExpiry (--allow-expiry)`;
  return { code: denial.code, message };
}

function validateTracking(queue: DeclaredQueue, request: DeclareQueueRequest): string | null {
  const { image } = queue;
  const count = Math.max(request.partitions, image.topicByName(queue.topic)?.slots.length ?? 1);
  if (count > 1)
    return `a tracked queue needs a topic with one partition, and ${queue.topic} would have ${count}; use a new topic, or several queues`;
  return image.configs.topicConfigs(topicConfigsAfter(queue, request)).compacts
    ? `the topic of a tracked queue cannot be compacted; to supersede a job, send it with ifExists "replace"`
    : null;
}

function validateUnerasable(queue: DeclaredQueue, topicConfigs: Values): string | null {
  if (!queue.image.configs.topicConfigs(topicConfigs).isErasable) return null;
  return `topic ${queue.topic} cannot have a queue, because it has ${keyErasureConfig}=true, and a queue keeps state and dead letters of its jobs; use a consumer group, or another topic`;
}

function validateCleanup(queue: DeclaredQueue, topicConfigs: Values): string | null {
  if (!queue.image.configs.topicConfigs(topicConfigs).compacts) return null;
  return `compaction of topic ${queue.topic} would delete an unfinished job once its key has a newer one; to accept that, declare the queue with allowCompaction (--allow-compaction)`;
}

function topicConfigsAfter(queue: DeclaredQueue, { topicConfigs }: DeclareQueueRequest): Values {
  const own = queue.image.configs.of(ConfigResource.topic, queue.topic);
  return new Map([...own, ...valuesOf(topicConfigs)]);
}

function validateDeadLetterChoice(queue: DeclaredQueue, name: string): string | null {
  const { image } = queue;
  if (name === queue.topic) return `queue ${name} cannot be its own dead-letter topic`;
  // The other reasons would describe the topic.
  const isVisible = queue.isAllowed(["Describe", "Topic", name]);
  return isVisible && image.topicByName(name) !== undefined
    ? validateDeadLetterTopic(image, name)
    : validateDeadLetterName(image, name);
}

/** A group that an operator has set up by hand keeps Kafka's behavior, and `doctor` names it. */
function validateFirstUse(queue: DeclaredQueue): string | null {
  const { configs } = queue.image;
  const erasable = validateUnerasable(queue, configs.of(ConfigResource.topic, queue.topic));
  if (erasable !== null || groupConfigsOf(queue).has(QueueConfig.deadLetterTopic)) return erasable;
  if (configs.shareRules(queue.group).allowsCompaction) return null;
  return validateCleanup(queue, configs.of(ConfigResource.topic, queue.topic));
}

function groupConfigsOf({ image, group }: DeclaredQueue): Values {
  return image.configs.of(ConfigResource.group, group);
}

function isTracked(configs: Values): boolean {
  return configs.get(QueueConfig.tracksJobs)?.trim().toLowerCase() === "true";
}

function valuesOf(configs: DeclareQueueRequest["groupConfigs"]): Values {
  return new Map(configs.map(({ name, value }) => [name, value]));
}
