// Plans topic creation, deletion and partition increases. The checks run in the order of Kafka
// 4.4's ReplicationControlManager, so a request with several errors gets the same code as in Kafka.

import { elementAt } from "../../../base/arrays.ts";
import {
  type Command,
  type CreatedTopic,
  isDrained,
  type OutcomeOf,
  type TopicToCreate,
  type CommandResult,
} from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { nodeId, topicId, type TopicId } from "../../../base/ids.ts";
import {
  coordinatorSegmentBytes,
  partitionsMax,
  partitionsPerCommandMax,
} from "../../../limits/limits.ts";
import type { Random } from "../../../base/random.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import { metadataWeightMaxOf, partitionWeight, textWeightOf } from "../metadata_weights.ts";
import { addKeyedConfigs } from "./keyed_topics.ts";
import { MetadataSpace } from "./metadata_space.ts";
import { ConfigSpace } from "./plan_configs.ts";
import { leaderCandidates } from "./plan_partitions.ts";
import { excessCharsOf, internalTopicLayout } from "../configs/configs.ts";
import { keyPartitionerConfig } from "../../../contracts/operations/keys.ts";
import type { ClusterImage } from "../image/image.ts";
import { storageNodes } from "../placement/node_roles.ts";
import {
  validateNotDrained,
  validateReplicaList,
  invalidAssignment,
  type Assignments,
  assignManually,
  assignRoundRobin,
  validateReplicationFactor,
} from "../placement/placement.ts";
import {
  canCollide,
  collisionKey,
  isInternalTopic,
  reservedCollisionOf,
  schemasTopic,
  validateTopicName,
} from "../image/topic_names.ts";
import { type PlacementRules, rulesOf, singleReplicaOrigins } from "../image/topics.ts";
import { EntrySize } from "../placement/placement_table.ts";
import { success, type Plan, tooLargePlan } from "./plan_result.ts";
import { companionsOf } from "../../../contracts/log/internal_topics.ts";
import { validateNewCompanion, withCompanionLayout } from "./companion_topics.ts";
import { validateConfigLevels } from "../configs/topic_configs.ts";
import { validateNewInternalTopic, withInternalLayout } from "./internal_topics.ts";

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

const defaultCount = -1;

/** The topics that the current command has created so far. */
class PendingNames {
  readonly #names = new Set<string>();
  readonly #keys = new Map<string, string>();

  has(name: string): boolean {
    return this.#names.has(name);
  }
  collisionOf(name: string): string | undefined {
    return canCollide(name) ? this.#keys.get(collisionKey(name)) : undefined;
  }
  add(name: string): void {
    this.#names.add(name);
    if (canCollide(name)) this.#keys.set(collisionKey(name), name);
  }
}

/** The only form in which `__consumer_offsets` or `__transaction_state` is created. */
export function coordinatorTopic(
  { configs }: Pick<ClusterImage, "configs">,
  name: string,
): TopicToCreate {
  return {
    name,
    ...internalTopicLayout(configs, name),
    assignments: [],
    configs: [
      { name: "cleanup.policy", value: "compact" },
      { name: "compression.type", value: "producer" },
      { name: "segment.bytes", value: String(coordinatorSegmentBytes) },
    ],
    internal: true,
  };
}

export function planCreateTopics(
  image: ClusterImage,
  command: CommandOf<"create-topics">,
  random: Random,
): Plan<OutcomeOf<CommandOf<"create-topics">>> {
  const records: MetadataRecord[] = [];
  const topics: CreatedTopic[] = [];
  const pending = new PendingNames();
  const memory = new MetadataSpace(image, "topics");
  const space = new ConfigSpace(image, memory);
  const size = new EntrySize();
  const commandError = validateAddedPartitions(image, command);
  let total = image.partitionCount;
  const reserve = (topic: TopicToCreate): CommandResult | null => {
    const count = partitionCountOf(image, topic);
    if (isExemptFromMemoryLimit(topic, count))
      return validatePartitionCount(total, count, partitionsMax);
    return (
      validatePartitionCount(total, count, partitionLimitOf(image)) ??
      memory.reserve(count * partitionWeight + textWeightOf(topic.name)) ??
      space.reserve(topic.name, storedValuesOf(image, topic))
    );
  };
  for (const requested of command.topics) {
    const topic = withInternalLayout(withCompanionLayout(image, requested));
    // The limits come last, because clients create a topic at every start and ignore that it exists.
    const result = commandError ?? validateNewTopic(image, topic, pending) ?? reserve(topic);
    if (result !== null) {
      topics.push({
        ...result,
        name: topic.name,
        id: null,
        partitions: -1,
        replicationFactor: -1,
      });
      continue;
    }
    pending.add(topic.name);
    const record = topicRecord(image, topic, random);
    total += record.partitions;
    for (const table of record.tables) size.addTable(table);
    if (size.isTooLarge) return tooLargePlan;
    records.push(record);
    topics.push({
      ...success,
      name: topic.name,
      id: record.topicId,
      partitions: record.partitions,
      replicationFactor: record.replicationFactor,
    });
  }
  return { records, outcome: { kind: "create-topics", topics } };
}

/**
 * Groups, transactions and the registry cannot work without their topics, of which there are only
 * four. A client can create `_schemas` too, so only the registry's small layout is exempt.
 */
function isExemptFromMemoryLimit(topic: TopicToCreate, partitionCount: number): boolean {
  if (topic.name !== schemasTopic) return topic.internal;
  return partitionCount === 1 && excessCharsOf(topic.name, valuesOf(topic)) === 0;
}

export function requestedPartitions(image: ClusterImage, topics: readonly TopicToCreate[]): number {
  let count = 0;
  for (const topic of topics) count += partitionCountOf(image, topic);
  return count;
}

function partitionCountOf(image: ClusterImage, topic: TopicToCreate): number {
  if (topic.assignments.length > 0) return topic.assignments.length;
  if (topic.partitions === defaultCount) return image.configs.brokerNumber("num.partitions");
  return Math.max(0, topic.partitions);
}

function replicationFactorOf(image: ClusterImage, topic: TopicToCreate): number {
  const first = topic.assignments[0];
  if (first !== undefined) return first.nodes.length;
  if (topic.replicationFactor !== defaultCount) return topic.replicationFactor;
  if (topic.name === schemasTopic)
    return internalTopicLayout(image.configs, topic.name).replicationFactor;
  return image.configs.brokerNumber("default.replication.factor");
}

/** The most partitions that this node's memory limit allows in the cluster. */
export function partitionLimitOf(image: ClusterImage): number {
  const affordable = metadataWeightMaxOf(image.settings) / partitionWeight;
  return Math.min(partitionsMax, Math.floor(affordable));
}

/** Returns the error with which all topics of the command fail, if any. */
export function validateAddedPartitions(
  image: ClusterImage,
  command: CommandOf<"create-topics" | "create-partitions">,
): CommandResult | null {
  let added = 0;
  if (command.kind === "create-topics") added = requestedPartitions(image, command.topics);
  else
    for (const { name, count } of command.topics)
      added += Math.max(0, count - (image.topicByName(name)?.slots.length ?? count));
  if (image.isRestoring) {
    const message = 'A restore is in progress; if it was interrupted, run "pyralog restore" again';
    return { code: ErrorCode.POLICY_VIOLATION, message };
  }
  if (added > partitionsPerCommandMax) {
    return {
      code: ErrorCode.POLICY_VIOLATION,
      message: `One request can add at most ${partitionsPerCommandMax} partitions. Add the rest in further requests`,
    };
  }
  return null;
}

function validatePartitionCount(
  total: number,
  added: number,
  countMax: number,
): CommandResult | null {
  if (total + added <= countMax) return null;
  const remedy = countMax < partitionsMax ? "; raise server.memory_limit or delete topics" : "";
  const message = `The cluster has ${total} partitions and is limited to ${countMax}${remedy}`;
  return { code: ErrorCode.POLICY_VIOLATION, message };
}

function validateNewTopic(
  image: ClusterImage,
  topic: TopicToCreate,
  pending: PendingNames,
): CommandResult | null {
  return (
    validateName(image, topic, pending) ??
    validateNewCompanion(image, topic) ??
    validateConfigs(image, topic) ??
    validateNewInternalTopic(image, topic, valuesOf(topic)) ??
    (topic.assignments.length > 0
      ? validateAssignments(image, topic)
      : validateCounts(image, topic))
  );
}

function validateName(
  image: ClusterImage,
  topic: TopicToCreate,
  pending: PendingNames,
): CommandResult | null {
  const { name } = topic;
  if (image.topicByName(name) !== undefined || pending.has(name)) {
    return { code: ErrorCode.TOPIC_ALREADY_EXISTS, message: `Topic ${name} already exists` };
  }
  const error = validateTopicName(name);
  if (error !== null) return { code: ErrorCode.INVALID_TOPIC_EXCEPTION, message: error };
  const other = image.collisionOf(name) ?? pending.collisionOf(name) ?? reservedCollisionOf(name);
  if (other !== undefined) {
    const message = `Topic ${name} collides with ${other}: the names differ only in "." and "_"`;
    return { code: ErrorCode.INVALID_TOPIC_EXCEPTION, message };
  }
  if (isInternalTopic(name) && !topic.internal) {
    const message = `Topic ${name} is internal, and is created automatically with the layout in the broker configs`;
    return { code: ErrorCode.INVALID_TOPIC_EXCEPTION, message };
  }
  return null;
}

function validateConfigs(image: ClusterImage, topic: TopicToCreate): CommandResult | null {
  const values = new Map<string, string>();
  const nulls: string[] = [];
  for (const { name, value } of topic.configs) {
    if (value === null) nulls.push(name);
    else values.set(name, value);
  }
  if (nulls.length > 0) {
    const message = `Null value not supported for: ${nulls.join(", ")}`;
    return { code: ErrorCode.INVALID_CONFIG, message };
  }
  const error =
    image.configs.validateTopicConfigs(values) ?? validateConfigLevels(image.featureLevel, values);
  return error === null ? null : { code: ErrorCode.INVALID_CONFIG, message: error };
}

function validateAssignments(image: ClusterImage, topic: TopicToCreate): CommandResult | null {
  const invalid = ErrorCode.INVALID_REQUEST;
  if (topic.replicationFactor !== defaultCount) {
    const message = "With a manual assignment, the replication factor must be -1";
    return { code: invalid, message };
  }
  if (topic.partitions !== defaultCount) {
    const message = "With a manual assignment, the number of partitions must be -1";
    return { code: invalid, message };
  }
  const expected = topic.assignments[0]?.nodes.length ?? 0;
  const seen = new Set<number>();
  for (const { partition, nodes } of topic.assignments) {
    if (seen.has(partition)) return invalidAssignment(`partition ${partition} is assigned twice`);
    seen.add(partition);
    const error = validateNewReplicas(image, nodes, seen.size === 1 ? -1 : expected);
    if (error !== null) return error;
  }
  for (let i = 0; i < topic.assignments.length; i += 1) {
    if (!seen.has(i))
      return invalidAssignment("Assigned partitions must be numbered consecutively from 0");
  }
  return null;
}

/** As in Kafka, the list may have fenced nodes, but not only those, and no cordoned one (KIP-1066). */
function validateNewReplicas(
  image: ClusterImage,
  ids: readonly number[],
  expected: number,
): CommandResult | null {
  const error = validateReplicaList(image, ids, expected) ?? validateNotDrained(image, ids);
  if (error !== null) return error;
  if (ids.some((id) => image.nodeOf(nodeId(id))?.state === "active")) return null;
  return invalidAssignment("The assignment lists only nodes that are offline");
}

/**
 * A topic that needs a drained node keeps that drain from finishing. The cluster's own replication
 * factors stay allowed, so that applications can create topics while a node is being replaced.
 */
function validateRemainingNodes(image: ClusterImage, factor: number): CommandResult | null {
  const { configs } = image;
  const { length } = storageNodes(image.nodes()).filter(({ state }) => !isDrained(state));
  const factorMax = Math.max(
    length,
    configs.brokerNumber("default.replication.factor"),
    configs.brokerNumber("offsets.topic.replication.factor"),
  );
  if (factor <= factorMax) return null;
  const message = `Replication factor ${factor} is larger than the number of nodes that are not being drained (${length})`;
  return { code: ErrorCode.INVALID_REPLICATION_FACTOR, message };
}

function validateCounts(image: ClusterImage, topic: TopicToCreate): CommandResult | null {
  if (topic.replicationFactor < defaultCount || topic.replicationFactor === 0) {
    const message = "The replication factor must be positive, or -1 for the default";
    return { code: ErrorCode.INVALID_REPLICATION_FACTOR, message };
  }
  if (topic.partitions < defaultCount || topic.partitions === 0) {
    const message = "The number of partitions must be positive, or -1 for the default";
    return { code: ErrorCode.INVALID_PARTITIONS, message };
  }
  const factor = replicationFactorOf(image, topic);
  return (
    validateReplicationFactor(image, factor) ??
    (topic.internal ? null : validateRemainingNodes(image, factor))
  );
}

function valuesOf({ configs }: TopicToCreate): Map<string, string> {
  return new Map(configs.map(({ name, value }) => [name, value ?? ""]));
}

function storedValuesOf(image: ClusterImage, topic: TopicToCreate): Map<string, string> {
  const values = valuesOf(topic);
  if (values.size > 0) addKeyedConfigs(image, undefined, values);
  return values;
}

function topicRecord(
  image: ClusterImage,
  topic: TopicToCreate,
  random: Random,
): Extract<MetadataRecord, { kind: "topic" }> {
  const partitions = partitionCountOf(image, topic);
  const sorted = [...topic.assignments].sort((a, b) => a.partition - b.partition);
  const values = storedValuesOf(image, topic);
  const replicationFactor = replicationFactorOf(image, topic);
  const configs = image.configs.topicConfigs(values);
  const rules = rulesOf({ configs, internal: isInternalTopic(topic.name), replicationFactor });
  const assignments = sorted.length === 0 ? null : sorted.map(({ nodes }) => nodes);
  const isRecorded = replicationFactor === 1;
  const origin =
    assignments === null && topic.replicationFactor === defaultCount ? "default" : "chosen";
  return {
    kind: "topic",
    pendingReplicationFactor: 0,
    isRecovered: false,
    recovery: null,
    truncations: [],
    singleReplica: singleReplicaOrigins.indexOf(isRecorded ? origin : "unknown"),
    growths: [],
    wasKeyedLater: false,
    topicId: newTopicId(image, random),
    name: topic.name,
    partitions,
    replicationFactor,
    ...assignPartitions(image, rules, partitions, assignments, random),
    configs: [...values].map(([name, value]) => ({ name, value })),
  };
}

function assignPartitions(
  image: ClusterImage,
  rules: PlacementRules,
  count: number,
  assignments: readonly (readonly number[])[] | null,
  random: Random,
): Assignments {
  return assignments === null
    ? assignRoundRobin(image, rules, count, random)
    : assignManually(
        assignments,
        rules.writeQuorum,
        (nodes) => leaderCandidates(image, nodes)[0] ?? elementAt(nodes, 0),
      );
}

/** Returns a random, unused ID, avoiding those that Kafka reserves (0 and 1). */
function newTopicId(image: ClusterImage, random: Random): TopicId {
  let id = topicId(random.id());
  while (image.topicById(id) !== undefined || id.startsWith("AAAAAAAAAAAAAAAAAAAA"))
    id = topicId(random.id());
  return id;
}

export function planDeleteTopics(
  image: ClusterImage,
  command: CommandOf<"delete-topics">,
): Plan<OutcomeOf<CommandOf<"delete-topics">>> {
  const records: MetadataRecord[] = [];
  const topics: CommandResult[] = [];
  const deleted = new Set<TopicId>();
  for (const id of command.topics) {
    const topic = deleted.has(id) ? undefined : image.topicById(id);
    if (topic === undefined) {
      topics.push({
        code: ErrorCode.UNKNOWN_TOPIC_ID,
        message: "No topic has this ID",
      });
    } else if (topic.internal) {
      const message = `Topic ${topic.name} is internal and cannot be deleted`;
      topics.push({ code: ErrorCode.INVALID_TOPIC_EXCEPTION, message });
    } else {
      deleted.add(id);
      records.push({ kind: "delete-topic", topicId: id });
      topics.push(success);
    }
  }
  for (const name of [...deleted].flatMap((id) => companionsOf(image.topicById(id)?.name ?? ""))) {
    const companion = image.topicByName(name);
    if (companion !== undefined && !deleted.has(companion.id))
      records.push({ kind: "delete-topic", topicId: companion.id });
  }
  return { records, outcome: { kind: "delete-topics", topics } };
}

/** A batch carries its generation as a producer epoch, which is an int16. */
const growthsMax = 2 ** 15 - 1;

type PartitionIncrease = CommandOf<"create-partitions">["topics"][number];

export function planCreatePartitions(
  image: ClusterImage,
  command: CommandOf<"create-partitions">,
  random: Random,
): Plan<OutcomeOf<CommandOf<"create-partitions">>> {
  const records: MetadataRecord[] = [];
  const topics: CommandResult[] = [];
  const size = new EntrySize();
  const commandError = validateAddedPartitions(image, command);
  const memory = new MetadataSpace(image, "topics");
  let total = image.partitionCount;
  for (const increase of command.topics) {
    const topic = image.topicByName(increase.name);
    const count = increase.count - (topic?.slots.length ?? 0);
    const result =
      commandError ??
      validateIncrease(image, increase) ??
      validatePartitionCount(total, count, partitionLimitOf(image)) ??
      memory.reserve(count * partitionWeight);
    topics.push(result ?? success);
    if (result !== null || topic === undefined) continue;
    total += count;
    const assignments = assignPartitions(
      image,
      rulesOf(topic),
      count,
      increase.assignments,
      random,
    );
    for (const table of assignments.tables) size.addTable(table);
    if (size.isTooLarge) return tooLargePlan;
    const isRecorded = topic.growths.length < growthsMax;
    const growth = {
      topicId: topic.id,
      count: increase.count,
      wall: isRecorded ? command.wall : 0,
    };
    records.push({ kind: "partitions", ...growth, ...assignments });
  }
  return { records, outcome: { kind: "create-partitions", topics } };
}

function validateIncrease(image: ClusterImage, increase: PartitionIncrease): CommandResult | null {
  const topic = image.topicByName(increase.name);
  if (topic === undefined) {
    const message = `Topic ${increase.name} does not exist`;
    return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message };
  }
  if (topic.holdsOwnState) {
    const message = `Topic ${topic.name} is internal; its partition count cannot change`;
    return { code: ErrorCode.INVALID_TOPIC_EXCEPTION, message };
  }
  const count = topic.slots.length;
  if (increase.count === count) {
    const message = `Topic ${topic.name} already has ${count} partitions`;
    return { code: ErrorCode.INVALID_PARTITIONS, message };
  }
  if (increase.count < count) {
    const message = `Topic ${topic.name} has ${count} partitions and cannot shrink to ${increase.count}`;
    return { code: ErrorCode.INVALID_PARTITIONS, message };
  }
  // A mirror follows its source, which has accepted the change.
  if (topic.isKeyed && !topic.isMirrored) {
    const message = `Topic ${topic.name} has ${keyPartitionerConfig}=murmur2, so its partition count is fixed at ${count}; more partitions would move its keys`;
    return { code: ErrorCode.POLICY_VIOLATION, message };
  }
  const tracked = topic.holds.keys().find((group) => image.configs.shareRules(group).isTracked);
  if (tracked !== undefined && !topic.isMirrored) {
    const message = `Topic ${topic.name} has the tracked queue ${tracked}, which needs a single partition; use several queues instead`;
    return { code: ErrorCode.POLICY_VIOLATION, message };
  }
  if (increase.assignments === null)
    return validateReplicationFactor(image, topic.replicationFactor);
  if (increase.assignments.length !== increase.count - count) {
    const assigned = increase.assignments.length;
    return invalidAssignment(
      `${increase.count - count} new partitions were requested but ${assigned} assigned`,
    );
  }
  for (const nodes of increase.assignments) {
    const error = validateNewReplicas(image, nodes, topic.replicationFactor);
    if (error !== null) return error;
  }
  return null;
}
