// Administration: topics, their settings and partitions, nodes. What changes metadata goes to the
// controller. Each call is about one thing and throws when that is refused.

import { ErrorCode } from "../base/error_code.ts";
import { none, offset as offsetId, partitionIndex } from "../base/ids.ts";
import { apis } from "../wire/apis.ts";
import { check, lasting, only } from "./answers.ts";
import { tablesOf } from "./copysets.ts";
import { KafkaError } from "./failures.ts";
import { Groups } from "./groups.ts";
import { underMinInSync } from "./in_sync.ts";
import { backoffMs, type ClusterMetadata, type Network, type TopicMetadata } from "./network.ts";
import {
  type FoundOffset,
  keyOf,
  leaderOf,
  listOffsets,
  type PartitionId,
  type TimeQuery,
} from "./offsets.ts";

export interface NewTopic {
  readonly name: string;
  /** Default: the cluster's. */
  readonly partitions?: number;
  /** Copies of each record. Default: the cluster's. */
  readonly replicas?: number;
  /** Settings that differ from the defaults, under Kafka's names. */
  readonly configs?: Readonly<Record<string, string>>;
  /** Check only. */
  readonly dryRun?: boolean;
}

export interface CreatedTopic {
  readonly name: string;
  readonly topicId: string;
  readonly partitions: number;
  readonly replicas: number;
}

export interface Setting {
  readonly name: string;
  /** Null: secret, or not set. */
  readonly value: string | null;
  /** Who said so. */
  readonly source: "topic" | "node" | "cluster" | "file" | "default" | "unknown";
  readonly readOnly: boolean;
  readonly documentation: string | null;
}

export interface PartitionSize extends PartitionId {
  readonly node: number;
  /** Bytes in the log. */
  readonly bytes: number;
}

/** A partition whose older records are not yet on the nodes that are to have them. */
export interface PartitionMove extends PartitionId {
  /** Node ids: who gets copies, and who gives them away. */
  readonly to: readonly number[];
  readonly from: readonly number[];
}

const sources: Readonly<Record<number, Setting["source"]>> = {
  1: "topic",
  2: "node",
  3: "cluster",
  4: "file",
  5: "default",
};
const seenMsMax = 10_000;
const topicResource = 2;
const set = 0;
const unset = 1;

export class Admin {
  /** Consumer groups and their offsets. */
  readonly groups: Groups;
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
    this.groups = new Groups(network);
  }

  /** Nodes, and all topics or those named. With leaders that are silent, topics take a while. */
  cluster(topics: readonly string[] | null = null): Promise<ClusterMetadata> {
    return this.#network.cluster(topics);
  }

  /** @throws KafkaError UNKNOWN_TOPIC_OR_PARTITION */
  topic(name: string): Promise<TopicMetadata> {
    this.#network.forget(name);
    return this.#network.topic(name);
  }

  /** The replication factor of each topic, which may be less than the nodes that a partition lies on. */
  async copies(topics: readonly TopicMetadata[]): Promise<readonly number[]> {
    const tables = await tablesOf(this.#network, topics);
    return topics.map(
      ({ name, partitions }) => tables.get(name)?.[0]?.width ?? partitions[0]?.replicas.length ?? 0,
    );
  }

  /** Partitions with fewer copies in sync than min.insync.replicas: they refuse acks=all. */
  underMinInSync(topics: readonly TopicMetadata[]): Promise<readonly PartitionId[]> {
    return underMinInSync(this.#network, topics);
  }

  /** @throws KafkaError TOPIC_ALREADY_EXISTS and others. */
  async createTopic(topic: NewTopic): Promise<CreatedTopic> {
    const made = await this.#create(topic);
    if (topic.dryRun !== true) await this.seen(topic.name);
    return made;
  }

  #create(topic: NewTopic): Promise<CreatedTopic> {
    return this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.CreateTopics);
      const answer = await connection.request(apis.CreateTopics, version, {
        topics: [
          {
            name: topic.name,
            numPartitions: topic.partitions ?? -1,
            replicationFactor: topic.replicas ?? -1,
            assignments: [],
            configs: Object.entries(topic.configs ?? {}).map(([name, value]) => ({ name, value })),
          },
        ],
        timeoutMs: this.#timeoutMs,
        validateOnly: topic.dryRun ?? false,
      });
      const made = only(answer.topics, `topic ${topic.name}`);
      check(made.errorCode, `topic ${topic.name}`, made.errorMessage);
      this.#network.forget(topic.name);
      return {
        name: made.name,
        topicId: made.topicId,
        partitions: made.numPartitions,
        replicas: made.replicationFactor,
      };
    });
  }

  /** Deletes the topic and its records. */
  async deleteTopic(name: string): Promise<void> {
    await this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.DeleteTopics, 5);
      const answer = await connection.request(apis.DeleteTopics, version, {
        topics: [],
        topicNames: [name],
        timeoutMs: this.#timeoutMs,
      });
      this.#network.forget(name);
      const gone = only(answer.responses, `topic ${name}`);
      lasting(gone.errorCode, `topic ${name}`, gone.errorMessage);
    });
  }

  /** Raises the number of partitions to `count`. */
  async addPartitions(name: string, count: number): Promise<void> {
    await this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.CreatePartitions);
      const answer = await connection.request(apis.CreatePartitions, version, {
        topics: [{ name, count, assignments: null }],
        timeoutMs: this.#timeoutMs,
        validateOnly: false,
      });
      this.#network.forget(name);
      const grown = only(answer.results, `topic ${name}`);
      lasting(grown.errorCode, `topic ${name}`, grown.errorMessage);
    });
    await this.seen(name, count);
  }

  /**
   * What the controller has decided, other nodes learn a little later: waits until the one that
   * answers us knows it, so that the next call finds what this one made. Not for ever: it is decided.
   */
  async seen(name: string, partitions = 1): Promise<void> {
    const deadline = performance.now() + seenMsMax;
    for (let attempts = 0; performance.now() < deadline; attempts += 1) {
      try {
        const topic = await this.topic(name);
        if (topic.partitions.length >= partitions) return;
      } catch (error) {
        if (!(error instanceof KafkaError)) throw error;
      }
      await Bun.sleep(backoffMs(attempts));
    }
  }

  /** All settings of a topic with where each came from. */
  async topicConfigs(name: string): Promise<readonly Setting[]> {
    return this.#network.patiently(async () => {
      const connection = await this.#network.any();
      const version = connection.versionOf(apis.DescribeConfigs);
      const answer = await connection.request(apis.DescribeConfigs, version, {
        resources: [{ resourceType: topicResource, resourceName: name, configurationKeys: null }],
        includeSynonyms: false,
        includeDocumentation: true,
      });
      const found = only(answer.results, `topic ${name}`);
      lasting(found.errorCode, `topic ${name}`, found.errorMessage);
      return found.configs.map(({ name: key, value, configSource, readOnly, documentation }) => ({
        name: key,
        value,
        source: sources[configSource] ?? "unknown",
        readOnly,
        documentation,
      }));
    });
  }

  /** Sets single settings of a topic; null takes one back to its default. Others stay. */
  async configureTopic(
    name: string,
    changes: Readonly<Record<string, string | null>>,
  ): Promise<void> {
    await this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.IncrementalAlterConfigs);
      const answer = await connection.request(apis.IncrementalAlterConfigs, version, {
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
      const changed = only(answer.responses, `topic ${name}`);
      lasting(changed.errorCode, `topic ${name}`, changed.errorMessage);
    });
  }

  /** Has the partition lie on these nodes, the preferred leader first; older records follow later. */
  async movePartition(topic: string, partition: number, nodes: readonly number[]): Promise<void> {
    const id = { topic, partition };
    await this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.AlterPartitionReassignments);
      const answer = await connection.request(apis.AlterPartitionReassignments, version, {
        timeoutMs: this.#timeoutMs,
        allowReplicationFactorChange: true,
        topics: [
          {
            name: topic,
            partitions: [{ partitionIndex: partitionIndex(partition), replicas: nodes }],
          },
        ],
      });
      check(answer.errorCode, keyOf(id), answer.errorMessage);
      this.#network.forget(topic);
      const moved = only(only(answer.responses, keyOf(id)).partitions, keyOf(id));
      lasting(moved.errorCode, keyOf(id), moved.errorMessage);
    });
  }

  /** Partitions of a topic that are on their way to other nodes. */
  async moves({ name, partitions }: TopicMetadata): Promise<readonly PartitionMove[]> {
    return this.#network.patiently(async () => {
      const connection = await this.#network.any();
      const version = connection.versionOf(apis.ListPartitionReassignments);
      const partitionIndexes = partitions.map(({ partition }) => partitionIndex(partition));
      const answer = await connection.request(apis.ListPartitionReassignments, version, {
        timeoutMs: this.#timeoutMs,
        topics: [{ name, partitionIndexes }],
      });
      check(answer.errorCode, `topic ${name}`, answer.errorMessage);
      return answer.topics.flatMap((of) =>
        of.partitions.map(({ partitionIndex: partition, addingReplicas, removingReplicas }) => ({
          topic: of.name,
          partition,
          to: addingReplicas,
          from: removingReplicas,
        })),
      );
    });
  }

  /** Offsets by time, or `Time.earliest` and `Time.latest`, in the order of the queries. */
  offsets(queries: readonly TimeQuery[]): Promise<readonly FoundOffset[]> {
    return listOffsets(this.#network, queries);
  }

  /**
   * Deletes the records of a partition below `before`; -1 = all that are committed.
   * @returns the first offset that is left.
   */
  async deleteRecords(topic: string, partition: number, before: number): Promise<number> {
    const id = { topic, partition };
    return this.#network.patiently(async () => {
      const connection = await this.#network.node(await leaderOf(this.#network, id));
      const version = connection.versionOf(apis.DeleteRecords);
      const offset = before < 0 ? none : offsetId(before);
      const answer = await connection.request(apis.DeleteRecords, version, {
        topics: [
          { name: topic, partitions: [{ partitionIndex: partitionIndex(partition), offset }] },
        ],
        timeoutMs: this.#timeoutMs,
      });
      const trimmed = only(only(answer.topics, keyOf(id)).partitions, keyOf(id));
      if (trimmed.errorCode === ErrorCode.NOT_LEADER_OR_FOLLOWER) this.#network.forget(topic);
      check(trimmed.errorCode, keyOf(id));
      return trimmed.lowWatermark;
    });
  }

  /** Bytes of partitions in the logs of all nodes; null = of all topics. */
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
    const each = await this.#network.eachNode(async (connection, id) => {
      const version = connection.versionOf(apis.DescribeLogDirs);
      const answer = await connection.request(apis.DescribeLogDirs, version, { topics });
      check(answer.errorCode, `node ${id}`);
      return answer.results.flatMap((dir) =>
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
    return each.flat();
  }

  /** Nodes whose disks have no room for what is produced, as far as they answer in time. */
  async fullNodes(timeoutMs = this.#timeoutMs): Promise<readonly number[]> {
    const each = await this.#network.eachNode(async (connection, id) => {
      const version = connection.versionOf(apis.DescribeLogDirs);
      const request = { topics: [] };
      const answer = await connection.request(apis.DescribeLogDirs, version, request, timeoutMs);
      const isFull = answer.results.some(
        ({ errorCode }) => errorCode === ErrorCode.KAFKA_STORAGE_ERROR,
      );
      return isFull ? [id] : [];
    });
    return each.flat();
  }

  get #timeoutMs(): number {
    return this.#network.options.requestTimeoutMs;
  }
}
