// `pyralog mirror check`: lists what would not carry over, before anything is copied. It changes nothing
// in either cluster.

import { type ConfigEntry, keyOf } from "../admin/admin.ts";
import { elementAt } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { noTopicId } from "../base/ids.ts";
import { batchBytesMax, segmentBytesMin } from "../limits/limits.ts";
import { KafkaError, type TopicMetadata } from "../client/client.ts";
import { type AclOperation, aclOperations } from "../contracts/access/acls.ts";
import { isQuotaKey } from "../contracts/access/quotas.ts";
import { largestBatchOf, memoryLimitMin, planMemory } from "../limits/memory_plan.ts";
import { mirrorSourceConfig } from "../contracts/operations/mirror.ts";
import { plural } from "../text/plural.ts";
import { withoutUnit } from "../text/units.ts";
import { codeOf } from "../wire/acls.ts";
import { convertBatches } from "../wire/mirrored_batches.ts";
import {
  type Cluster,
  type Clusters,
  forEachConcurrently,
  messageOf,
  partitionsOf,
  type Selector,
} from "./cluster.ts";
import { type ConfigOverrides, omissionReason, queueConfigs, valueOf } from "./configs.ts";
import { findHiddenGroups, type GroupPositions, offsetsOf } from "./group_offsets.ts";
import {
  type Finding,
  findLeftBehind,
  findLostConfigs,
  findMembers,
  findObstacles,
  findUnmatched,
} from "./obstacles.ts";
import { findOwnership, isPromoted } from "./ownership.ts";
import { mainTopicOf } from "../contracts/log/internal_topics.ts";
import { offsetGapsConfig } from "../contracts/operations/offset_gaps.ts";

interface CheckOptions {
  readonly topics: Selector;
  readonly groups: Selector;
  readonly configs: ConfigOverrides;
  readonly replicas?: number | undefined;
  readonly copiesAcls: boolean;
  readonly copiesQuotas: boolean;
  /** Gets the topics that are still to be promoted. */
  readonly checkSchemas: (topics: readonly TopicMetadata[]) => Promise<Finding[]>;
}

/** Leaves space for the records that arrive during the copy, and for compaction. */
const diskShareMax = 0.8;
const gibibytes = (bytes: number): string => `${(bytes / 2 ** 30).toFixed(1)} GiB`;

export async function check(clusters: Clusters, options: CheckOptions) {
  return new Check(clusters, options).run();
}

class Check {
  readonly #source: Cluster;
  readonly #destination: Cluster;
  readonly #options: CheckOptions;
  readonly #findings: Finding[] = [];
  /** Of the topics that are still to be created. */
  readonly #replicas = new Map<string, number>();

  constructor({ source, destination }: Clusters, options: CheckOptions) {
    this.#source = source;
    this.#destination = destination;
    this.#options = options;
  }

  async run() {
    const { id, topics } = await this.#source.topics(this.#options.topics);
    const existing = (await this.#destination.topics(this.#options.topics)).topics;
    const mirrored = await this.#destination.mirroredTopics(this.#options.topics);
    const sources = new Map(mirrored.map(({ name, source }) => [name, source]));
    if (topics.size === 0)
      this.#add("error", "topics", "the source has no matching topic that this user may describe");
    for (const message of findUnmatched(this.#options.topics, [...topics.keys()]))
      this.#add("error", "topics", message);
    /** By topic that is still to be promoted. */
    const configs = new Map<string, readonly ConfigEntry[]>();
    const kind = "promotion" as const;
    const destination = this.#destination;
    const clusters = { kind, source: this.#source, destination };
    const ownership = await findOwnership(clusters);
    const others: TopicMetadata[] = [];
    await forEachConcurrently(topics.values(), (topic) =>
      this.#attempt(topic.name, async () => {
        const source = `${id}/${topic.topicId}`;
        const entries = (await this.#source.admin.topicConfigs(topic.name)).map((each) => {
          const override = this.#options.configs[each.name];
          return override === undefined
            ? each
            : { ...each, value: withoutUnit(each.name, override), source: "topic" as const };
        });
        if (!existing.has(topic.name) && !isPromoted(ownership, topic))
          await this.#checkCreation(topic, source, entries);
        else if (sources.get(topic.name) !== source) return void others.push(topic);
        await this.#checkRecords(topic, entries);
        configs.set(topic.name, entries);
      }),
    );
    for (const message of await findLostConfigs(clusters, []))
      this.#add("warning", "brokers", message);
    await this.#attempt("permissions", () => this.#checkPermissions([...topics.keys()]));
    const groups = (await this.#attempt("groups", () => this.#checkGroups())) ?? [];
    await this.#attempt("promotion", async () => {
      const isPending = ({ name }: TopicMetadata) => configs.has(name);
      this.#findings.push(
        ...(await findLeftBehind(clusters, id, others)),
        ...(await findObstacles(clusters, [...topics.values()].filter(isPending), configs, groups)),
        ...(await findMembers(clusters, this.#options.groups, configs, true)),
      );
    });
    const pending = [...topics.values()].filter(({ name }) => configs.has(name));
    this.#findings.push(...(await this.#options.checkSchemas(pending)));
    await this.#checkAccess();
    const bytes = await this.#attempt("disk space", () => this.#checkSpace(), "warning");
    const findings = this.#findings.sort(
      (a, b) => a.level.localeCompare(b.level) || a.subject.localeCompare(b.subject),
    );
    const partitions = [...topics.values()].flatMap(partitionsOf).length;
    return { topics: topics.size, partitions, bytes, findings };
  }

  #add(level: Finding["level"], subject: string, message: string): void {
    this.#findings.push({ level, subject, message });
  }

  /** A rejected request, such as for a missing permission, is a finding. */
  async #attempt<T>(subject: string, task: () => Promise<T>, level: Finding["level"] = "error") {
    try {
      return await task();
    } catch (error) {
      if (!(error instanceof KafkaError)) throw error;
      this.#add(level, subject, messageOf(error));
      return null;
    }
  }

  /** Validates the topic with the configs that the mirror would give it. */
  async #checkCreation(
    { name, partitions }: TopicMetadata,
    source: string,
    entries: readonly ConfigEntry[],
  ): Promise<void> {
    // The destination would need its target first, and gives it the layout of that.
    if (mainTopicOf(name) !== null) return;
    const { configs: overrides, replicas } = this.#options;
    const validate = async (configs: ConfigOverrides) => {
      const all = { ...configs, ...overrides, [mirrorSourceConfig]: source };
      const topic = {
        name,
        numPartitions: partitions.length,
        replicationFactor: replicas ?? -1,
        assignments: [],
        configs: Object.entries(all).map(([key, value]) => ({ name: key, value })),
      };
      const { topics } = await this.#destination.network.atController((node) =>
        node.call("CreateTopics", {
          topics: [topic],
          timeoutMs: node.timeoutMs,
          validateOnly: true,
        }),
      );
      const result = elementAt(topics, 0);
      if (result.errorCode === ErrorCode.NONE) return result;
      throw new KafkaError(result.errorCode, "the destination", result.errorMessage);
    };
    const created = await validate({});
    this.#replicas.set(name, created.replicationFactor);
    const known = new Set(created.configs?.map((config) => config.name));
    const copied: Record<string, string> = {};
    for (const { name: config, value, source: origin } of entries) {
      if (value === null || config in overrides || config === mirrorSourceConfig) continue;
      if (queueConfigs.has(config) || config === offsetGapsConfig) continue;
      const reason = omissionReason(config, known.has(config));
      if (reason === null) copied[config] = value;
      else if (origin === "topic")
        this.#add("warning", name, `${config}=${value} is not copied: ${reason}`);
    }
    await validate(copied);
  }

  /** Reads the oldest batch of each partition, which is where an old format would be. */
  async #checkRecords(topic: TopicMetadata, configs: readonly ConfigEntry[]): Promise<void> {
    const batchLimit = Number(valueOf(configs, "max.message.bytes"));
    if (batchLimit > Math.min(segmentBytesMin / 2, largestBatchOf(planMemory(memoryLimitMin)))) {
      const remedy =
        batchLimit > batchBytesMax
          ? `a batch above ${batchBytesMax} bytes stops its partition`
          : "the destination's storage.segment_max_size must be twice that, as it is by default, and its server.memory_limit must allow such a batch";
      this.#add("warning", topic.name, `max.message.bytes is ${batchLimit}; ${remedy}`);
    }
    const ids = partitionsOf(topic);
    for (const [i, { start }] of (await this.#source.ranges(ids)).entries()) {
      const id = elementAt(ids, i);
      const { error } = convertBatches(await this.#source.fetchOne(id, start), 0);
      if (error !== null) this.#add("error", keyOf(id), error);
    }
  }

  /** Metadata lists the allowed operations only for a topic that exists (KIP-430). */
  async #checkPermissions(names: readonly string[]): Promise<void> {
    const request = {
      topics: names.map((name) => ({ name, topicId: noTopicId })),
      allowAutoTopicCreation: false,
      includeClusterAuthorizedOperations: false,
      includeTopicAuthorizedOperations: true,
      includeOffsetHistory: false,
      skipsLeaderPings: false,
    };
    const { topics } = await this.#destination.atAnyNode((node) => node.call("Metadata", request));
    const needed: AclOperation[] = ["Read", "Write", "Alter", "Delete", "AlterConfigs"];
    for (const { name, topicAuthorizedOperations: allowed } of topics) {
      const missing = needed.filter((each) => (allowed & (1 << codeOf(aclOperations, each))) === 0);
      if (allowed >= 0 && missing.length > 0)
        this.#add(
          "error",
          name ?? "",
          `the destination's user lacks ${missing.join(", ")} on the topic`,
        );
    }
    const { clusterAuthorizedOperations: allowed } = await this.#destination.atAnyNode((node) =>
      node.call("DescribeCluster", {
        includeClusterAuthorizedOperations: true,
        endpointType: 1,
        includeFencedBrokers: false,
        includeHttpUrl: false,
      }),
    );
    if ((allowed & (1 << codeOf(aclOperations, "ClusterAction"))) === 0)
      this.#add(
        "error",
        "cluster",
        "the destination's user needs ClusterAction and Describe on it",
      );
    await this.#destination.reports();
  }

  async #checkGroups(): Promise<GroupPositions[]> {
    const hidden = await findHiddenGroups(this.#source, this.#options.groups);
    if (hidden !== null) this.#add(hidden.level, "groups", hidden.message);
    const listed = await this.#source.admin.groups.list();
    const found: GroupPositions[] = [];
    await forEachConcurrently(listed, async (summary) => {
      const { group, type } = summary;
      if (!this.#options.groups(group)) return;
      if (type === "streams")
        this.#add(
          "warning",
          `group ${group}`,
          "Pyralog lacks Streams groups (KIP-1071); the offsets are copied, so set group.protocol=classic",
        );
      await this.#attempt(`group ${group}`, async () => {
        found.push({ ...summary, offsets: await offsetsOf(this.#source, summary) });
        await offsetsOf(this.#destination, summary);
      });
    });
    return found;
  }

  async #checkAccess(): Promise<void> {
    const { admin } = this.#source;
    const { copiesAcls, copiesQuotas } = this.#options;
    /** What the mirror is not asked to copy, it need not be allowed to read. */
    const list = async <T>(subject: string, isCopied: boolean, task: () => Promise<T[]>) =>
      (isCopied ? await this.#attempt(subject, task) : await task().catch(() => null)) ?? [];
    const acls = await list("ACLs", copiesAcls, () => admin.acls.list());
    if (copiesAcls) await this.#attempt("ACLs", () => this.#destination.admin.acls.list());
    else if (acls.length > 0)
      this.#add(
        "warning",
        "ACLs",
        `the source has ${plural(acls.length, "ACL")}; copy them with --acls`,
      );
    const quotas = await list("quotas", copiesQuotas, () => admin.quotas.list());
    if (quotas.length > 0 && !copiesQuotas)
      this.#add("warning", "quotas", "the source has client quotas; copy them with --quotas");
    for (const key of new Set(quotas.flatMap(({ values }) => Object.keys(values))))
      if (!isQuotaKey(key)) this.#add("warning", "quotas", `Pyralog does not support ${key}`);
    const ours = await list("users", false, () => this.#destination.admin.users.list());
    for (const { name } of await list("users", false, () => admin.users.list()))
      if (!ours.some((user) => user.name === name))
        this.#add(
          "warning",
          `user ${name}`,
          `a password cannot be copied; run "pyralog user create ${name}"`,
        );
  }

  /** Returns the size of one replica of the new topics, without what the source keeps in a bucket. */
  async #checkSpace(): Promise<number> {
    const sizes = (await this.#source.admin.sizes()).filter(({ topic }) =>
      this.#replicas.has(topic),
    );
    let bytes = 0;
    let needed = 0;
    for (const replicas of Map.groupBy(sizes, keyOf).values()) {
      const size = Math.max(...replicas.map((replica) => replica.bytes));
      bytes += size;
      needed += size * (this.#replicas.get(elementAt(replicas, 0).topic) ?? 1);
    }
    const perNode = await this.#destination.network.eachNode(async (node, id) => {
      const { errorCode, results } = await node.call("DescribeLogDirs", { topics: [] });
      if (errorCode !== ErrorCode.NONE) throw new KafkaError(errorCode, `node ${id}`);
      return results[0]?.usableBytes ?? 0;
    });
    const free = perNode.reduce((sum, each) => sum + each, 0);
    if (needed > free * diskShareMax)
      this.#add(
        needed > free ? "error" : "warning",
        "disk space",
        `the replicas need ${gibibytes(needed)}, and the destination has ${gibibytes(free)} free`,
      );
    return bytes;
  }
}
