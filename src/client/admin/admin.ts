// The admin client: topics, configs, partitions and nodes. Metadata changes go to the controller.
// Each method acts on one resource and throws a KafkaError if the request is rejected.

import { setTimeout as sleep } from "node:timers/promises";
import { ErrorCode } from "../../base/error_code.ts";
import { partitionIndex } from "../../base/ids.ts";
import { apis } from "../../wire/apis.ts";
import type { Isolation } from "../../wire/markers.ts";
import {
  checkAclFilter,
  checkAclFilters,
  checkAcls,
  checkConfigChange,
  checkNewTopic,
  checkQuotaChange,
} from "../arguments/admin_arguments.ts";
import { checkOptions, flag } from "../arguments/arguments.ts";
import type { Acl, AclFilter } from "../../contracts/access/acls.ts";
import { check, checkTopic, firstEntry, tolerateRepeat } from "../network/responses.ts";
import { copysetCount, type CopysetList } from "../../contracts/log/copyset.ts";
import { tablesOf } from "../consumer/copysets.ts";
import { KafkaError } from "../errors.ts";
import { Groups } from "./groups.ts";
import { Queues } from "./queues.ts";
import { removalHostOf } from "./removal_host.ts";
import { checkBucket, describeHealth, type HealthReport } from "./health.ts";
import {
  backoffMs,
  type ClusterMetadata,
  type Network,
  type TopicMetadata,
} from "../network/network.ts";
import {
  type FoundOffset,
  keyOf,
  atLeader,
  listAvailableOffsets,
  listOffsets,
  type PartitionId,
  type TimeQuery,
} from "../consumer/offsets.ts";
import { Transactions } from "./transactions.ts";
import {
  type ConfigEntry,
  type CreatedTopic,
  type Endpoint,
  type NewTopic,
  type TopicStorage,
} from "../../admin/admin.ts";
import * as admin from "../../admin/admin.ts";
import { Delays } from "../delays/delays.ts";
import { advertisedHttpUrls } from "../network/http_urls.ts";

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

interface Forceable {
  readonly force?: boolean;
}

const propagationMsMax = 10_000;

/**
 * Administers topics, configs, partitions, groups and access.
 * @example
 * await client.admin.createTopic({ name: "orders", partitions: 6 });
 */
export class Admin {
  /** Fails with SECURITY_DISABLED if the cluster does not enforce ACLs. */
  readonly acls = {
    /** An omitted field of the filter matches any value. */
    list: this.#atController(admin.listAcls, checkAclFilter),
    /** Like `list`. An ACL that can never match has a `problem`. */
    review: this.#atController(admin.reviewAcls, checkAclFilter),
    /**
     * Succeeds for ACLs that already exist. Returns them as stored, and warnings about unknown users.
     * @throws KafkaError INVALID_REQUEST if one can never match. None is created then.
     */
    create: this.#atController(admin.createAcls, checkAcls),
    /**
     * Deletes and returns the ACLs that match any of the filters. Only with `force` does a client delete
     * the last ACL that allows Alter on the cluster, if that is its own.
     */
    delete: this.#atController<
      [filters: readonly Partial<AclFilter>[], options?: Forceable],
      Acl[]
    >(
      (node, filters, options = {}) =>
        admin.deleteAcls(node, filters, this.#deleterOf("acls.delete", options)),
      (...[filters]) => checkAclFilters(filters),
    ),
  };
  readonly quotas = {
    list: this.#atController(admin.listQuotas),
    /** Like `list`. An entity that can never match has a `problem`. */
    review: this.#atController(admin.reviewQuotas),
    /** Sets the given quotas, removes those that are null, and keeps the rest. "*" is the default. */
    alter: this.#atController(admin.alterQuotas, checkQuotaChange),
  };
  /** SCRAM users. */
  readonly users = {
    list: this.#atController(admin.listUsers),
    /** Creates the user or changes its password. The password is salted here and never sent. */
    setPassword: this.#atController(admin.setPassword),
    /**
     * Only with `force` does a client delete its own user, which may be the last administrator.
     * @throws KafkaError RESOURCE_NOT_FOUND if there is no such user.
     */
    delete: this.#atController((node, name: string, options: Forceable = {}) =>
      admin.deleteUser(node, name, this.#deleterOf("users.delete", options)),
    ),
  };
  /** Changes the given configs of a topic or of brokers, and leaves the rest. */
  readonly configure = this.#atController(
    (...args: Parameters<typeof admin.alterConfigs>) =>
      admin.alterConfigs(...args).finally(() => this.#recordChange()),
    checkConfigChange,
  );
  /** What operations do to the keys of keyed topics. */
  readonly keys = {
    /** Returns a few sentences about what the config changes would do to a topic's keys. */
    previewConfigs: this.#atController(admin.describeKeyChanges),
    /** Returns those of the topics that are keyed, and expire by the cluster's default retention. */
    findExpiring: this.#atController(admin.findExpiringKeyedTopics),
  };
  readonly #removals: admin.RemovalHost;
  /** Consumer groups and their offsets. */
  readonly groups: Groups;
  /** Work queues, with their settings and jobs. */
  readonly queues: Queues;
  /** The transactions of Kafka producers. */
  readonly transactions: Transactions;
  /** The records that wait for their due time. */
  readonly delays: Delays;
  readonly #network: Network;
  /** When this client last deleted a topic or changed configs, in monotonic ms. */
  #changedAt = -Infinity;

  constructor(network: Network) {
    this.#network = network;
    this.groups = new Groups(network);
    this.#removals = removalHostOf(network, {
      deleteTopic: (name) => this.deleteTopic(name),
      deleteGroup: (group) => this.groups.delete(group),
    });
    this.queues = new Queues(network, this, this.#removals);
    this.transactions = new Transactions(network);
    this.delays = new Delays(network);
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

  /** Returns, for each topic and partition, its replication factor if it is striped, and otherwise 0. */
  async stripeWidths(topics: readonly TopicMetadata[]): Promise<readonly (readonly number[])[]> {
    const tables = await tablesOf(this.#network, topics);
    const widthOf = (table: CopysetList | undefined): number =>
      table !== undefined && copysetCount(table) > 1 ? table.width : 0;
    return topics.map(({ name }) => tables.get(name)?.map(widthOf) ?? []);
  }

  /** The URLs of the nodes' HTTP API, asked for one at a time. None for Apache Kafka. */
  httpUrls(): AsyncIterable<string> {
    return advertisedHttpUrls(this.#network);
  }

  /** Queries every node. One that does not respond within `timeoutMs` is reported as unreachable. */
  health(timeoutMs = this.#timeoutMs): Promise<HealthReport> {
    return describeHealth(this.#network, timeoutMs);
  }

  /**
   * Has a node write, read, list and delete an object in its bucket. Needs Alter on the cluster.
   * Returns null if the node does not support that.
   */
  checkBucket(node: number, timeoutMs = this.#timeoutMs): ReturnType<typeof checkBucket> {
    return checkBucket(this.#network, node, timeoutMs);
  }

  /**
   * If a response is lost, an existing topic that matches the request counts as created.
   * @throws KafkaError TOPIC_ALREADY_EXISTS and others.
   */
  async createTopic(topic: NewTopic): Promise<CreatedTopic> {
    checkNewTopic(topic);
    if (topic.dryRun === true) return this.#atController(admin.createTopic)(topic);
    const created = await this.#network.atController(
      tolerateRepeat(
        (node) => admin.createTopic(node, topic),
        ErrorCode.TOPIC_ALREADY_EXISTS,
        (error) => this.#findCreated(topic, error),
      ),
    );
    await this.waitForTopic(topic.name);
    return created;
  }

  /** Returns the existing topic if it has the requested layout and configs, or throws `error`. */
  async #findCreated(
    { name, configs = {}, ...layout }: NewTopic,
    error: Error,
  ): Promise<CreatedTopic> {
    await this.waitForTopic(name);
    const topic = await this.topic(name);
    const partitions = topic.partitions.length;
    const replicas = firstEntry(await this.replicationFactors([topic]), `topic ${name}`);
    const values = new Map((await this.topicConfigs(name)).map((each) => [each.name, each.value]));
    const isMatch =
      (layout.partitions ?? partitions) === partitions &&
      (layout.replicas ?? replicas) === replicas &&
      admin.configValuesOf(configs).every((each) => values.get(each.name) === each.value);
    if (!isMatch) throw error;
    return { name, topicId: topic.topicId, partitions, replicas };
  }

  /**
   * Deletes the topic with its records, its waiting records and its schedules.
   * @throws KafkaError INVALID_REQUEST for an internal topic such as `_schemas`, unless `force` is set.
   */
  async deleteTopic(name: string, options: Forceable = {}): Promise<void> {
    checkOptions("deleteTopic", options, { force: flag });
    const request = (node: Endpoint) => admin.deleteTopic(node, name, options.force);
    await this.#network
      .atController(tolerateRepeat(request, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, () => {}))
      .finally(() => {
        this.#recordChange();
        this.#network.invalidate(name);
      });
  }

  #recordChange(): void {
    this.#changedAt = performance.now();
  }

  /**
   * Looks a topic up once, for a declaration. Returns null if the topic is missing, if the lookup fails, or if
   * the node may lag: it has no controller, or may have yet to learn of a change by this client.
   * @internal
   */
  async findTopic(name: string): Promise<TopicMetadata | null> {
    if (performance.now() - this.#changedAt < propagationMsMax) return null;
    const found = await this.#network.peekCluster([name], 0).catch(() => null);
    return found === null || found.controller < 0 ? null : (found.topics[0] ?? null);
  }

  /** Raises the number of partitions to `count`. */
  async addPartitions(name: string, count: number): Promise<void> {
    const request = (node: Endpoint) => admin.addPartitions(node, name, count);
    await this.#network.atController(
      tolerateRepeat(request, ErrorCode.INVALID_PARTITIONS, async (error) => {
        await this.waitForTopic(name, count);
        if ((await this.topic(name)).partitions.length !== count) throw error;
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
      await sleep(backoffMs(attempts));
    }
  }

  /** Returns all configs of a topic and their sources. */
  topicConfigs(name: string): Promise<readonly ConfigEntry[]> {
    return this.#network.withRetries(async () =>
      admin.describeConfigs(await this.#network.any(), { topic: name }),
    );
  }

  /**
   * Changes the given topic configs and leaves the rest. Null resets a config to its default. Compacting a
   * keyed topic needs `force`.
   */
  configureTopic(
    topic: string,
    changes: admin.ConfigChanges,
    validateOnly = false,
    options: Forceable = {},
  ): Promise<void> {
    return this.configure({ topic }, changes, validateOnly, options);
  }

  /** Returns all broker configs of a node and their sources. */
  brokerConfigs(node: number): Promise<readonly ConfigEntry[]> {
    return this.#network.withRetries(async () =>
      admin.describeConfigs(await this.#network.node(node), { node }),
    );
  }

  /** Validates a config change, and returns what it would delete. Always null for Apache Kafka. */
  async previewConfigs(
    owner: admin.ConfigOwner,
    changes: admin.ConfigChanges,
    options: Forceable = {},
  ): Promise<admin.Deletion | null> {
    await this.configure(owner, changes, true, options);
    return admin.previewDeletion(this.#network, owner, changes);
  }

  /** Starts a reassignment to these nodes, preferred leader first. Does not wait for completion. */
  async reassignPartition(
    topic: string,
    partition: number,
    nodes: readonly number[],
  ): Promise<void> {
    const id = { topic, partition };
    await this.#network.atController(async (connection) => {
      const response = await connection.call("AlterPartitionReassignments", {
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
      const partitionIndexes = partitions.map(({ partition }) => partitionIndex(partition));
      const response = await connection.call("ListPartitionReassignments", {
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

  /** Like `offsets`, but the result is null for a partition that is unavailable. */
  availableOffsets(
    queries: readonly TimeQuery[],
    isolation: Isolation = "read_uncommitted",
  ): Promise<readonly (FoundOffset | null)[]> {
    return listAvailableOffsets(this.#network, queries, isolation);
  }

  /**
   * Deletes the records below offset `before`; -1 means the high watermark.
   * @returns the new log start offset.
   */
  deleteRecords(topic: string, partition: number, before: number): Promise<number> {
    const id = { topic, partition };
    return atLeader(this.#network, id, (node) => admin.deleteRecords(node, id, before));
  }

  /** For the CLI: what a trim, or with null the topic's deletion, would remove. @internal */
  previewLoss(topic: string, trim: admin.Trim | null): Promise<admin.TopicLoss> {
    return admin.previewTopicLoss(this.#removals, topic, trim);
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
      const response = await connection.call("DescribeLogDirs", { topics });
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
      return [{ node, ...(await connection.call("DescribeStorage", { topic })) }];
    });
    return admin.combineStorage(perNode.flat());
  }

  #atController<A extends unknown[], T>(
    operation: (node: Endpoint, ...args: A) => Promise<T>,
    validate?: (...args: NoInfer<A>) => void,
  ) {
    return async (...args: A) => {
      validate?.(...args);
      return this.#network.atController((node) => operation(node, ...args));
    };
  }

  #deleterOf(method: string, options: Forceable) {
    checkOptions(method, options, { force: flag });
    const { sasl } = this.#network.options;
    return { caller: sasl && "username" in sasl ? sasl.username : null, force: options.force };
  }

  get #timeoutMs(): number {
    return this.#network.options.requestTimeoutMs;
  }
}
