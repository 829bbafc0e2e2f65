// Topics, their configs and their partitions.

import type { DescribeConfigsResponse } from "../../proto/kafka/32_describe_configs.ts";
import { ErrorCode } from "../base/error_code.ts";
import { none, offset, partitionIndex } from "../base/ids.ts";
import { checkResult, type Endpoint, keyOf, type PartitionId } from "./endpoint.ts";

export interface NewTopic {
  readonly name: string;
  /** Default: the cluster's num.partitions. */
  readonly partitions?: number | undefined;
  /** Replication factor. Default: the cluster's default.replication.factor. */
  readonly replicas?: number | undefined;
  /** Topic config overrides, by Kafka config name. */
  readonly configs?: Readonly<Record<string, string | number | boolean>> | undefined;
  /** Validate the request without creating the topic. */
  readonly dryRun?: boolean | undefined;
}

export interface CreatedTopic {
  readonly name: string;
  readonly topicId: string;
  readonly partitions: number;
  readonly replicas: number;
}

/** Indexed by Kafka's ConfigSource. */
const configSources = ["unknown", "topic", "node", "cluster", "file", "default"] as const;
const topicResource = 2;
const ConfigOperation = { set: 0, delete: 1 } as const;

export interface ConfigEntry {
  readonly name: string;
  /** Null if the config is sensitive or unset. */
  readonly value: string | null;
  /** Where the value comes from. */
  readonly source: (typeof configSources)[number];
  readonly readOnly: boolean;
  readonly documentation: string | null;
}

export async function createTopic(node: Endpoint, topic: NewTopic): Promise<CreatedTopic> {
  const { name, partitions = -1, replicas = -1, dryRun = false } = topic;
  const configs = Object.entries(topic.configs ?? {}).map(([key, value]) => ({
    name: key,
    value: String(value),
  }));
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

export async function deleteTopic(node: Endpoint, name: string): Promise<void> {
  const request = { topics: [], topicNames: [name], timeoutMs: node.timeoutMs };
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

export async function describeTopicConfigs(node: Endpoint, topic: string): Promise<ConfigEntry[]> {
  const { results } = await node.call("DescribeConfigs", {
    resources: [{ resourceType: topicResource, resourceName: topic, configurationKeys: null }],
    includeSynonyms: false,
    includeDocumentation: true,
  });
  return checkResult(node, results[0], `topic ${topic}`).configs.map(entryOf);
}

const topicsPerRequest = 500;

/** Returns the configs named in `keys` (null: all) by topic. Topics that do not exist are omitted. */
export async function describeConfigsOfTopics(
  node: Endpoint,
  topics: readonly string[],
  keys: readonly string[] | null = null,
): Promise<Map<string, ConfigEntry[]>> {
  const found = new Map<string, ConfigEntry[]>();
  for (let from = 0; from < topics.length; from += topicsPerRequest) {
    const resources = topics.slice(from, from + topicsPerRequest).map((name) => ({
      resourceType: topicResource,
      resourceName: name,
      configurationKeys: keys,
    }));
    const request = { resources, includeSynonyms: false, includeDocumentation: false };
    for (const result of (await node.call("DescribeConfigs", request)).results) {
      const { errorCode, resourceName: topic } = result;
      if (errorCode !== ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        found.set(topic, checkResult(node, result, `topic ${topic}`).configs.map(entryOf));
    }
  }
  return found;
}

function entryOf(
  config: DescribeConfigsResponse["results"][number]["configs"][number],
): ConfigEntry {
  const { name, value, configSource, readOnly, documentation } = config;
  return { name, value, source: configSources[configSource] ?? "unknown", readOnly, documentation };
}

/** Changes the given configs and leaves the rest. Null resets a config to its default. */
export async function alterTopicConfigs(
  node: Endpoint,
  topic: string,
  changes: Readonly<Record<string, string | number | boolean | null>>,
  validateOnly = false,
): Promise<void> {
  const configs = Object.entries(changes).map(([name, value]) => ({
    name,
    configOperation: value === null ? ConfigOperation.delete : ConfigOperation.set,
    value: value === null ? null : String(value),
  }));
  const { responses } = await node.call("IncrementalAlterConfigs", {
    resources: [{ resourceType: topicResource, resourceName: topic, configs }],
    validateOnly,
  });
  checkResult(node, responses[0], `topic ${topic}`);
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
  return checkResult(node, topics[0]?.partitions[0], keyOf(id)).lowWatermark;
}
