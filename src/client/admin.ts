// The admin client: topics, configs, partitions and nodes. Metadata changes go to the controller.
// Each method acts on one resource and throws a KafkaError if the request is rejected.

import { ErrorCode } from "../base/error_code.ts";
import { none, offset as offsetId, partitionIndex } from "../base/ids.ts";
import { apis } from "../wire/apis.ts";
import { combineStorage, type TopicStorage } from "../wire/topic_storage.ts";
import { Acls } from "./acls.ts";
import { Quotas } from "./quotas.ts";
import { check, checkTopic, firstEntry, trackAttempts } from "./responses.ts";
import { tablesOf } from "./copysets.ts";
import { KafkaError } from "./errors.ts";
import { Groups } from "./groups.ts";
import { describeHealth, type HealthReport } from "./health.ts";
import { backoffMs, type ClusterMetadata, type Network, type TopicMetadata } from "./network.ts";
import {
  type FoundOffset,
  keyOf,
  leaderOf,
  listOffsets,
  type PartitionId,
  type TimeQuery,
} from "./offsets.ts";
import { Transactions } from "./transactions.ts";
import { Users } from "./users.ts";

export interface NewTopic {
  readonly name: string;
  /** Default: the cluster's num.partitions. */
  readonly partitions?: number;
  /** Replication factor. Default: the cluster's default.replication.factor. */
  readonly replicas?: number;
  /** Topic config overrides, by Kafka config name. */
  readonly configs?: Readonly<Record<string, string>>;
  /** Validate the request without creating the topic. */
  readonly dryRun?: boolean;
}

export interface CreatedTopic {
  readonly name: string;
  readonly topicId: string;
  readonly partitions: number;
  readonly replicas: number;
}

export interface ConfigEntry {
  readonly name: string;
  /** Null if the config is sensitive or unset. */
  readonly value: string | null;
  /** Where the value comes from. */
  readonly source: "topic" | "node" | "cluster" | "file" | "default" | "unknown";
  readonly readOnly: boolean;
  readonly documentation: string | null;
}

export interface PartitionSize extends PartitionId {
  readonly node: number;
  /** Bytes in the log. */
  readonly bytes: number;
}

/** A reassignment in progress: older records are still being copied to the new replicas. */
export interface Reassignment extends PartitionId {
  /** Node IDs of the replicas being added (`to`) and removed (`from`). */
  readonly to: readonly number[];
  readonly from: readonly number[];
}

const sources: Readonly<Record<number, ConfigEntry["source"]>> = {
  1: "topic",
  2: "node",
  3: "cluster",
  4: "file",
  5: "default",
};
const propagationMsMax = 10_000;
const topicResource = 2;
const set = 0;
const unset = 1;

export class Admin {
  readonly acls: Acls;
  readonly quotas: Quotas;
  /** Consumer groups and their offsets. */
  readonly groups: Groups;
  /** The transactions of Kafka producers. */
  readonly transactions: Transactions;
  /** SCRAM users. */
  readonly users: Users;
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
    this.acls = new Acls(network);
    this.quotas = new Quotas(network);
    this.groups = new Groups(network);
    this.transactions = new Transactions(network);
    this.users = new Users(network);
  }

  /** Returns the nodes and the named topics (null: all). Slower while a leader is unresponsive. */
  cluster(topics: readonly string[] | null = null): Promise<ClusterMetadata> {
    return this.#network.cluster(topics);
  }

  /** @throws KafkaError UNKNOWN_TOPIC_OR_PARTITION */
  topic(name: string): Promise<TopicMetadata> {
    this.#network.invalidate(name);
    return this.#network.topic(name);
  }

  /** Returns each topic's replication factor, which can be smaller than a partition's nodeset. */
  async replicationFactors(topics: readonly TopicMetadata[]): Promise<readonly number[]> {
    const tables = await tablesOf(this.#network, topics);
    return topics.map(
      ({ name, partitions }) => tables.get(name)?.[0]?.width ?? partitions[0]?.replicas.length ?? 0,
    );
  }

  /** Queries every node. One that does not respond within `timeoutMs` is reported as unreachable. */
  health(timeoutMs = this.#timeoutMs): Promise<HealthReport> {
    return describeHealth(this.#network, timeoutMs);
  }

  /**
   * If a response is lost, an existing topic that matches the request counts as created.
   * @throws KafkaError TOPIC_ALREADY_EXISTS and others.
   */
  async createTopic(topic: NewTopic): Promise<CreatedTopic> {
    const result = await this.#create(topic);
    if (topic.dryRun !== true) await this.waitForTopic(topic.name);
    return result;
  }

  #create(topic: NewTopic): Promise<CreatedTopic> {
    return this.#network.atController(
      trackAttempts(async (connection, mayBeApplied) => {
        const version = connection.versionOf(apis.CreateTopics);
        const response = await connection.request(apis.CreateTopics, version, {
          topics: [
            {
              name: topic.name,
              numPartitions: topic.partitions ?? -1,
              replicationFactor: topic.replicas ?? -1,
              assignments: [],
              configs: Object.entries(topic.configs ?? {}).map(([name, value]) => ({
                name,
                value,
              })),
            },
          ],
          timeoutMs: this.#timeoutMs,
          validateOnly: topic.dryRun ?? false,
        });
        const result = firstEntry(response.topics, `topic ${topic.name}`);
        if (mayBeApplied && !topic.dryRun && result.errorCode === ErrorCode.TOPIC_ALREADY_EXISTS) {
          const created = await this.#findCreated(topic);
          if (created !== null) return created;
        }
        check(result.errorCode, `topic ${topic.name}`, result.errorMessage);
        this.#network.invalidate(topic.name);
        return {
          name: result.name,
          topicId: result.topicId,
          partitions: result.numPartitions,
          replicas: result.replicationFactor,
        };
      }),
    );
  }

  /** Returns the existing topic if it has the requested layout and configs. */
  async #findCreated({ name, configs = {}, ...layout }: NewTopic): Promise<CreatedTopic | null> {
    await this.waitForTopic(name);
    const topic = await this.topic(name);
    const partitions = topic.partitions.length;
    const replicas = firstEntry(await this.replicationFactors([topic]), `topic ${name}`);
    const values = new Map((await this.topicConfigs(name)).map((each) => [each.name, each.value]));
    const isMatch =
      (layout.partitions ?? partitions) === partitions &&
      (layout.replicas ?? replicas) === replicas &&
      Object.entries(configs).every(([key, value]) => values.get(key) === value);
    return isMatch ? { name, topicId: topic.topicId, partitions, replicas } : null;
  }

  /** Deletes the topic and its records. */
  async deleteTopic(name: string): Promise<void> {
    await this.#network.atController(
      trackAttempts(async (connection, mayBeApplied) => {
        const version = connection.versionOf(apis.DeleteTopics, 5);
        const response = await connection.request(apis.DeleteTopics, version, {
          topics: [],
          topicNames: [name],
          timeoutMs: this.#timeoutMs,
        });
        this.#network.invalidate(name);
        const result = firstEntry(response.responses, `topic ${name}`);
        if (mayBeApplied && result.errorCode === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) return;
        checkTopic(result.errorCode, `topic ${name}`, result.errorMessage);
      }),
    );
  }

  /** Raises the number of partitions to `count`. */
  async addPartitions(name: string, count: number): Promise<void> {
    await this.#network.atController(
      trackAttempts(async (connection, mayBeApplied) => {
        const version = connection.versionOf(apis.CreatePartitions);
        const response = await connection.request(apis.CreatePartitions, version, {
          topics: [{ name, count, assignments: null }],
          timeoutMs: this.#timeoutMs,
          validateOnly: false,
        });
        this.#network.invalidate(name);
        const result = firstEntry(response.results, `topic ${name}`);
        if (mayBeApplied && result.errorCode === ErrorCode.INVALID_PARTITIONS) {
          await this.waitForTopic(name, count);
          if ((await this.topic(name)).partitions.length === count) return;
        }
        checkTopic(result.errorCode, `topic ${name}`, result.errorMessage);
      }),
    );
    await this.waitForTopic(name, count);
  }

  /**
   * Waits until the node that this client uses has the topic in its metadata, so that the next call
   * finds it. Returns after 10 s at most, because the controller has already committed the change.
   */
  async waitForTopic(name: string, partitions = 1): Promise<void> {
    const deadline = performance.now() + propagationMsMax;
    for (let attempts = 0; performance.now() < deadline; attempts += 1) {
      try {
        const topic = await this.topic(name);
        if (topic.partitions.length >= partitions) return;
      } catch (error) {
        if (!(error instanceof KafkaError)) throw error;
        // Create does not imply Describe.
        if (error.codeName === "TOPIC_AUTHORIZATION_FAILED") return;
      }
      await Bun.sleep(backoffMs(attempts));
    }
  }

  /** Returns all configs of a topic and their sources. */
  async topicConfigs(name: string): Promise<readonly ConfigEntry[]> {
    return this.#network.withRetries(async () => {
      const connection = await this.#network.any();
      const version = connection.versionOf(apis.DescribeConfigs);
      const response = await connection.request(apis.DescribeConfigs, version, {
        resources: [{ resourceType: topicResource, resourceName: name, configurationKeys: null }],
        includeSynonyms: false,
        includeDocumentation: true,
      });
      const result = firstEntry(response.results, `topic ${name}`);
      checkTopic(result.errorCode, `topic ${name}`, result.errorMessage);
      return result.configs.map(({ name: key, value, configSource, readOnly, documentation }) => ({
        name: key,
        value,
        source: sources[configSource] ?? "unknown",
        readOnly,
        documentation,
      }));
    });
  }

  /** Changes the given topic configs and leaves the rest. Null resets a config to its default. */
  async configureTopic(
    name: string,
    changes: Readonly<Record<string, string | null>>,
  ): Promise<void> {
    await this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.IncrementalAlterConfigs);
      const response = await connection.request(apis.IncrementalAlterConfigs, version, {
        resources: [
          {
            resourceType: topicResource,
            resourceName: name,
            configs: Object.entries(changes).map(([key, value]) => ({
              name: key,
              configOperation: value === null ? unset : set,
              value,
            })),
          },
        ],
        validateOnly: false,
      });
      const result = firstEntry(response.responses, `topic ${name}`);
      checkTopic(result.errorCode, `topic ${name}`, result.errorMessage);
    });
  }

  /** Starts a reassignment to these nodes, preferred leader first. Does not wait for completion. */
  async reassignPartition(
    topic: string,
    partition: number,
    nodes: readonly number[],
  ): Promise<void> {
    const id = { topic, partition };
    await this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.AlterPartitionReassignments);
      const response = await connection.request(apis.AlterPartitionReassignments, version, {
        timeoutMs: this.#timeoutMs,
        allowReplicationFactorChange: true,
        topics: [
          {
            name: topic,
            partitions: [{ partitionIndex: partitionIndex(partition), replicas: nodes }],
          },
        ],
      });
      check(response.errorCode, keyOf(id), response.errorMessage);
      this.#network.invalidate(topic);
      const result = firstEntry(firstEntry(response.responses, keyOf(id)).partitions, keyOf(id));
      checkTopic(result.errorCode, keyOf(id), result.errorMessage);
    });
  }

  /** Returns the topic's reassignments in progress. */
  async reassignments({ name, partitions }: TopicMetadata): Promise<readonly Reassignment[]> {
    return this.#network.withRetries(async () => {
      const connection = await this.#network.any();
      const version = connection.versionOf(apis.ListPartitionReassignments);
      const partitionIndexes = partitions.map(({ partition }) => partitionIndex(partition));
      const response = await connection.request(apis.ListPartitionReassignments, version, {
        timeoutMs: this.#timeoutMs,
        topics: [{ name, partitionIndexes }],
      });
      check(response.errorCode, `topic ${name}`, response.errorMessage);
      return response.topics.flatMap((of) =>
        of.partitions.map(({ partitionIndex: partition, addingReplicas, removingReplicas }) => ({
          topic: of.name,
          partition,
          to: addingReplicas,
          from: removingReplicas,
        })),
      );
    });
  }

  /**
   * Looks up offsets by timestamp, `Time.earliest` or `Time.latest`. Results are in query order.
   */
  offsets(queries: readonly TimeQuery[]): Promise<readonly FoundOffset[]> {
    return listOffsets(this.#network, queries);
  }

  /**
   * Deletes the records below offset `before`; -1 means the high watermark.
   * @returns the new log start offset.
   */
  async deleteRecords(topic: string, partition: number, before: number): Promise<number> {
    const id = { topic, partition };
    return this.#network.withRetries(async () => {
      const connection = await this.#network.node(await leaderOf(this.#network, id));
      const version = connection.versionOf(apis.DeleteRecords);
      const offset = before < 0 ? none : offsetId(before);
      const response = await connection.request(apis.DeleteRecords, version, {
        topics: [
          { name: topic, partitions: [{ partitionIndex: partitionIndex(partition), offset }] },
        ],
        timeoutMs: this.#timeoutMs,
      });
      const result = firstEntry(firstEntry(response.topics, keyOf(id)).partitions, keyOf(id));
      if (result.errorCode === ErrorCode.NOT_LEADER_OR_FOLLOWER) this.#network.invalidate(topic);
      check(result.errorCode, keyOf(id));
      return result.lowWatermark;
    });
  }

  /** Returns the size of every replica of a topic (null: of all topics). */
  async sizes(topic: string | null = null): Promise<readonly PartitionSize[]> {
    const topics =
      topic === null
        ? null
        : [
            {
              topic,
              partitions: (await this.topic(topic)).partitions.map(({ partition }) =>
                partitionIndex(partition),
              ),
            },
          ];
    const perNode = await this.#network.eachNode(async (connection, id) => {
      const version = connection.versionOf(apis.DescribeLogDirs);
      const response = await connection.request(apis.DescribeLogDirs, version, { topics });
      check(response.errorCode, `node ${id}`);
      return response.results.flatMap((dir) =>
        dir.topics.flatMap(({ name, partitions }) =>
          partitions.map(({ partitionIndex: partition, partitionSize }) => ({
            node: id,
            topic: name,
            partition,
            bytes: partitionSize,
          })),
        ),
      );
    });
    return perNode.flat();
  }

  /**
   * Returns a topic's disk usage and compaction state, from the nodes that are reachable. Both lists
   * are empty for Apache Kafka.
   */
  async storage(topic: string): Promise<TopicStorage> {
    await this.topic(topic);
    const perNode = await this.#network.eachNode(async (connection, node) => {
      if (!connection.supports(apis.DescribeStorage)) return [];
      const version = connection.versionOf(apis.DescribeStorage);
      return [{ node, ...(await connection.request(apis.DescribeStorage, version, { topic })) }];
    });
    return combineStorage(perNode.flat());
  }

  get #timeoutMs(): number {
    return this.#network.options.requestTimeoutMs;
  }
}
