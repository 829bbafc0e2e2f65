// Topics and their partitions.

import { ErrorCode } from "../base/error_code.ts";
import { keyedTopicConfigs, keyPartitionerConfig } from "../contracts/operations/keys.ts";
import { none, offset, partitionIndex } from "../base/ids.ts";
import { findDeletionProblem } from "../contracts/log/internal_topics.ts";
import { configValuesOf } from "./configs.ts";
import { checkResult, type Endpoint, keyOf, type PartitionId } from "./endpoint.ts";

export interface NewTopic {
  readonly name: string;
  /** Default: the cluster's num.partitions. */
  readonly partitions?: number | undefined;
  /** Replication factor. Default: the cluster's default.replication.factor. */
  readonly replicas?: number | undefined;
  /** Topic config overrides, by Kafka config name. A value may have a unit, such as "7d". */
  readonly configs?: Readonly<Record<string, string | number | boolean>> | undefined;
  /** Gives each key one partition, and has no retention limit but those in `configs`. */
  readonly orderBy?: "key" | undefined;
  /** Validate the request without creating the topic. */
  readonly dryRun?: boolean | undefined;
}

export interface CreatedTopic {
  readonly name: string;
  readonly topicId: string;
  readonly partitions: number;
  readonly replicas: number;
}

export async function createTopic(node: Endpoint, topic: NewTopic): Promise<CreatedTopic> {
  const { name, partitions = -1, replicas = -1, dryRun = false } = topic;
  const given = topic.configs ?? {};
  const isKeyed = topic.orderBy === "key" || given[keyPartitionerConfig] === "murmur2";
  const configs = configValuesOf(isKeyed ? keyedTopicConfigs(given) : given);
  const { topics } = await node.call("CreateTopics", {
    topics: [
      { name, numPartitions: partitions, replicationFactor: replicas, assignments: [], configs },
    ],
    timeoutMs: node.timeoutMs,
    validateOnly: dryRun,
  });
  const { topicId, numPartitions, replicationFactor } = checkResult(
    node,
    topics[0],
    `topic ${name}`,
  );
  return { name, topicId, partitions: numPartitions, replicas: replicationFactor };
}

/** Unless it is forced, fails with INVALID_REQUEST for a topic that Pyralog depends on, as a node would. */
export function checkDeletion(node: Pick<Endpoint, "errorOf">, name: string, force: boolean): void {
  const problem = force ? null : findDeletionProblem(name);
  if (problem !== null)
    throw node.errorOf(
      ErrorCode.INVALID_REQUEST,
      "",
      `${problem}; to accept that, use the force option`,
    );
}

export async function deleteTopic(node: Endpoint, name: string, force = false): Promise<void> {
  checkDeletion(node, name, force);
  const request = { topics: [], topicNames: [name], timeoutMs: node.timeoutMs, force };
  checkResult(node, (await node.call("DeleteTopics", request, 5)).responses[0], `topic ${name}`);
}

/** Raises the number of partitions to `count`. */
export async function addPartitions(
  node: Endpoint,
  name: string,
  count: number,
  validateOnly = false,
): Promise<void> {
  const topics = [{ name, count, assignments: null }];
  const request = { topics, timeoutMs: node.timeoutMs, validateOnly };
  checkResult(node, (await node.call("CreatePartitions", request)).results[0], `topic ${name}`);
}

/** The response of DeleteRecords has no message. */
export function untrimmable(node: Pick<Endpoint, "errorOf">, topic: string): Error {
  const reason =
    findDeletionProblem(topic) === null
      ? 'its cleanup.policy lacks "delete"'
      : "Pyralog keeps its own state there";
  const message = `topic ${topic} cannot be trimmed, because ${reason}`;
  return node.errorOf(ErrorCode.POLICY_VIOLATION, "", message);
}

/** Deletes the records below `before` (-1: the high watermark), and returns the log start offset. */
export async function deleteRecords(
  node: Endpoint,
  id: PartitionId,
  before: number,
): Promise<number> {
  const partitions = [
    { partitionIndex: partitionIndex(id.partition), offset: before < 0 ? none : offset(before) },
  ];
  const request = { topics: [{ name: id.topic, partitions }], timeoutMs: node.timeoutMs };
  const { topics } = await node.call("DeleteRecords", request);
  const result = topics[0]?.partitions[0];
  if (result?.errorCode === ErrorCode.POLICY_VIOLATION) throw untrimmable(node, id.topic);
  return checkResult(node, result, keyOf(id)).lowWatermark;
}
