// The configs of topics, groups and brokers. A value may have a unit, such as "7d" or "10GiB".

import type { DescribeConfigsResponse } from "../../proto/kafka/32_describe_configs.ts";
import { ErrorCode } from "../base/error_code.ts";
import { holdsConfig, parseHolds } from "../contracts/operations/queue_holds.ts";
import { plural } from "../text/plural.ts";
import { count, withoutUnit } from "../text/units.ts";
import { type Cluster, checkResult, type Endpoint } from "./endpoint.ts";
import { describeShareProgress } from "./share_groups.ts";

/** A null node stands for the defaults of all brokers. */
export type ConfigOwner =
  { readonly topic: string } | { readonly group: string } | { readonly node: number | null };
/** Null resets a config to its default. */
export type ConfigChanges = Readonly<Record<string, string | number | boolean | null>>;

/** Indexed by Kafka's ConfigSource. */
const configSources = ["unknown", "topic", "node", "cluster", "file", "default"] as const;
const groupSource = 8;
const topicResource = 2;
const brokerResource = 4;
const groupResource = 32;
const ConfigOperation = { set: 0, delete: 1, subtract: 3 } as const;

export interface ConfigEntry {
  readonly name: string;
  /** Null if the config is sensitive or unset. */
  readonly value: string | null;
  /** Where the value comes from. */
  readonly source: (typeof configSources)[number] | "group";
  readonly readOnly: boolean;
  readonly documentation: string | null;
}

/** What a config change would delete. */
export interface Deletion {
  /** Offsets, which include markers. The count for retention.bytes is an estimate. */
  readonly records: number;
  /** A sentence for the user who must confirm the change. */
  readonly summary: string;
}

function resourceOf(owner: ConfigOwner) {
  if ("topic" in owner)
    return {
      resource: { resourceType: topicResource, resourceName: owner.topic },
      subject: `topic ${owner.topic}`,
    };
  if ("group" in owner)
    return {
      resource: { resourceType: groupResource, resourceName: owner.group },
      subject: `group ${owner.group}`,
    };
  const resource = { resourceType: brokerResource, resourceName: String(owner.node ?? "") };
  return { resource, subject: owner.node === null ? "broker configs" : `node ${owner.node}` };
}

/** The changes as they are sent to the broker. */
export function configValuesOf(changes: ConfigChanges) {
  return Object.entries(changes).map(([name, value]) => ({
    name,
    value: value === null ? null : withoutUnit(name, String(value)),
  }));
}

/** Only a node itself can describe its configs. A null node has only those that are set. */
export async function describeConfigs(node: Endpoint, owner: ConfigOwner): Promise<ConfigEntry[]> {
  const { resource, subject } = resourceOf(owner);
  const { results } = await node.call("DescribeConfigs", {
    resources: [{ ...resource, configurationKeys: null }],
    includeSynonyms: false,
    includeDocumentation: true,
  });
  return checkResult(node, results[0], subject).configs.map(entryOf);
}

/** Returns the groups with configs of their own, or none if the cluster does not tell this user. */
export async function listConfiguredGroups(node: Endpoint): Promise<string[]> {
  if (node.newestVersion("ListConfigResources") < 1) return [];
  const response = await node.call("ListConfigResources", { resourceTypes: [groupResource] });
  if (response.errorCode === ErrorCode.CLUSTER_AUTHORIZATION_FAILED) return [];
  return checkResult(node, response).configResources.map(({ resourceName }) => resourceName);
}

const topicsPerRequest = 500;

/**
 * Returns the configs named in `keys` (null: all) by topic. Topics that do not exist are omitted. With
 * `onDenied`, so are those that the user may not describe.
 */
export async function describeConfigsOfTopics(
  node: Endpoint,
  topics: readonly string[],
  keys: readonly string[] | null = null,
  onDenied?: (topic: string) => void,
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
      if (errorCode === ErrorCode.TOPIC_AUTHORIZATION_FAILED && onDenied) onDenied(topic);
      else if (errorCode !== ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        found.set(topic, checkResult(node, result, `topic ${topic}`).configs.map(entryOf));
    }
  }
  return found;
}

function entryOf(
  config: DescribeConfigsResponse["results"][number]["configs"][number],
): ConfigEntry {
  const { name, value, configSource, readOnly, documentation } = config;
  const source =
    configSource === groupSource ? "group" : (configSources[configSource] ?? "unknown");
  return { name, value, source, readOnly, documentation };
}

/** Changes the given configs and leaves the rest. Compacting a keyed topic needs `force`. */
export async function alterConfigs(
  node: Endpoint,
  owner: ConfigOwner,
  changes: ConfigChanges,
  validateOnly = false,
  { force = false }: { readonly force?: boolean | undefined } = {},
): Promise<void> {
  const { resource, subject } = resourceOf(owner);
  const configs = configValuesOf(changes).map((each) => ({
    ...each,
    configOperation: each.value === null ? ConfigOperation.delete : ConfigOperation.set,
  }));
  const { responses } = await node.call("IncrementalAlterConfigs", {
    resources: [{ ...resource, configs }],
    validateOnly,
    force,
  });
  checkResult(node, responses[0], subject);
}

/** Removes elements from a topic's list config, and leaves those that others add meanwhile. */
export async function subtractFromConfig(
  node: Endpoint,
  topic: string,
  name: string,
  elements: readonly string[],
): Promise<void> {
  const { resource, subject } = resourceOf({ topic });
  const configs = [{ name, value: elements.join(), configOperation: ConfigOperation.subtract }];
  const request = { resources: [{ ...resource, configs }], validateOnly: false, force: false };
  checkResult(node, (await node.call("IncrementalAlterConfigs", request)).responses[0], subject);
}

const deletingConfigs = /retention|cleanup\.policy|remote\.storage\.enable/;

/** Returns a sentence for each queue of the topic that has unfinished jobs. It lacks the count if ACLs hide that. */
async function describeUnfinishedJobs(cluster: Cluster, topic: string): Promise<string[]> {
  const [configs] = await cluster.eachNode((node) =>
    describeConfigsOfTopics(node, [topic], [holdsConfig], () => {}),
  );
  const sentences: string[] = [];
  for (const groupId of parseHolds(configs?.get(topic)?.[0]?.value ?? "").keys()) {
    const progress = await cluster
      .atCoordinator(groupId, (node) => describeShareProgress(node, groupId))
      .catch(() => null);
    const jobs = progress?.reduce(
      (sum, each) => sum + (each.topic === topic ? Math.max(0, each.lag) : 0),
      0,
    );
    if (jobs === 0) continue;
    const what = jobs === undefined ? "unfinished jobs" : plural(jobs, "unfinished job");
    sentences.push(`A limit on the topic does not spare the ${what} of queue ${groupId}.`);
  }
  return sentences;
}

/** Returns null if valid changes delete no records, or if the cluster cannot tell, like Apache Kafka. */
export async function previewDeletion(
  cluster: Cluster,
  owner: ConfigOwner,
  changes: ConfigChanges,
): Promise<Deletion | null> {
  if (!Object.keys(changes).some((name) => deletingConfigs.test(name))) return null;
  const { resource, subject } = resourceOf(owner);
  const request = { ...resource, configs: configValuesOf(changes) };
  const responses = await cluster.eachNode(async (node) =>
    node.newestVersion("PreviewRetention") < 0
      ? []
      : checkResult(node, await node.call("PreviewRetention", request), subject).topics,
  );
  const parts = responses.flat();
  type Part = (typeof parts)[number];
  const select = (isSelected: (part: Part) => boolean) => {
    const names = new Set(parts.filter(isSelected).map(({ name }) => name));
    const selected = parts.filter(({ name }) => names.has(name));
    const total = (key: "retained" | "expired") =>
      selected.reduce((sum, each) => sum + each[key], 0);
    const shown = [...names].sort().slice(0, 3).join(", ");
    const topics = names.size > 3 ? `${shown} and ${plural(names.size - 3, "other topic")}` : shown;
    return { topics, retained: count(total("retained")), expired: total("expired") };
  };
  const expiring = select(({ expired }) => expired > 0);
  const compacted = select(({ startsCompaction, retained }) => startsCompaction && retained > 0);
  const unknown = select(({ isComplete }) => !isComplete);
  const isLimited = ["retention.ms", "retention.bytes"].some(
    (name) => (changes[name] ?? null) !== null,
  );
  const endangers = "topic" in owner && isLimited && expiring.expired > 0;
  const sentences = [
    expiring.topics &&
      `This deletes about ${count(expiring.expired)} of the ${expiring.retained} records of ${expiring.topics}.`,
    ...(endangers ? await describeUnfinishedJobs(cluster, owner.topic) : []),
    compacted.topics &&
      `Compaction keeps only the last record per key among the ${compacted.retained} records of ${compacted.topics}.`,
    unknown.topics &&
      `Unavailable partitions of ${unknown.topics} may lose records that were not counted.`,
  ].filter((each) => each !== "");
  return sentences.length === 0
    ? null
    : { records: expiring.expired, summary: sentences.join(" ") };
}
