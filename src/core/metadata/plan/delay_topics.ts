// The rules that tie a delay topic to its target (ADR 239). It is created with the layout and configs that
// follow from the target, follows the target's later config changes, and is deleted with the target.

import type {
  CommandResult,
  ConfigChange,
  TopicToCreate,
} from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { delayTopicOf, fixedDelayConfigs, targetOf } from "../../../contracts/log/delays.ts";
import { keyErasureConfig } from "../../../contracts/operations/keys.ts";
import { erasureIntervalMs } from "../../../limits/limits.ts";
import { ConfigResource, type TopicConfigs } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import { schemasTopic } from "../image/topic_names.ts";
import { mirrorSourceConfig } from "../../../contracts/operations/mirror.ts";

/** Delivered records leave the log soon. Their tombstones stay for a mirror that waits for the target (ADR 388). */
const defaultConfigs: ReadonlyMap<string, string> = new Map([
  ["delete.retention.ms", "86400000"],
  ["max.compaction.lag.ms", "86400000"],
  ["min.compaction.lag.ms", "0"],
  ["segment.bytes", "67108864"],
  ["segment.ms", "3600000"],
]);

/** What decides how large and how safe a record is. */
const inheritedConfigs: readonly string[] = [
  "max.message.bytes",
  "min.insync.replicas",
  "pyralog.copyset.strategy",
  "pyralog.write.quorum.floor",
  "remote.copy.lag.bytes",
  "remote.copy.lag.ms",
  "remote.log.copy.disable",
  "remote.log.delete.on.disable",
  "remote.storage.enable",
  "unclean.leader.election.enable",
];

/** The canceled records of an erased key must leave the delay topic's files as soon as its other records. */
function erasureConfigsOf({ isErasable, maxCompactionLagMs }: TopicConfigs): [string, string][] {
  const name = "max.compaction.lag.ms";
  const lagMs = Math.max(erasureIntervalMs.min, maxCompactionLagMs);
  return isErasable ? [[name, `${Math.min(lagMs, Number(defaultConfigs.get(name)))}`]] : [];
}

/** Returns the topic to create. For a delay topic, it fills in what the request has left open. */
export function withDelayLayout(image: ClusterImage, topic: TopicToCreate): TopicToCreate {
  const target = image.topicByName(targetOf(topic.name) ?? "");
  if (target === undefined) return topic;
  const overrides = image.configs.of(ConfigResource.topic, target.name);
  const inherited = [...overrides].filter(([name]) => inheritedConfigs.includes(name));
  const configs = new Map<string, string | null>([
    ...fixedDelayConfigs,
    ...defaultConfigs,
    ...inherited,
    ...erasureConfigsOf(target.configs),
  ]);
  for (const { name, value } of topic.configs) configs.set(name, value);
  const isOpen = topic.assignments.length === 0;
  // A single replica by default grows with the cluster, which a chosen one does not.
  const isDefault = target.replicationFactor === 1 && target.singleReplica === "default";
  const inheritsFactor = isOpen && topic.replicationFactor === -1 && !isDefault;
  return {
    ...topic,
    partitions: isOpen && topic.partitions === -1 ? 1 : topic.partitions,
    replicationFactor: inheritsFactor ? target.replicationFactor : topic.replicationFactor,
    configs: [...configs].map(([name, value]) => ({ name, value })),
  };
}

/** Returns null for any other topic. */
export function validateNewDelayTopic(
  image: ClusterImage,
  topic: TopicToCreate,
): CommandResult | null {
  const name = targetOf(topic.name);
  if (name === null) return null;
  const refuse = (message: string) => ({ code: ErrorCode.POLICY_VIOLATION, message });
  const target = image.topicByName(name);
  if (target === undefined) {
    const message = `Topic ${topic.name} would hold the delayed records of topic ${name}, which does not exist`;
    return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message };
  }
  if (target.internal || target.delayTarget !== null || name === schemasTopic)
    return refuse(`Topic ${name} cannot have delayed records`);
  if (Math.max(topic.partitions, topic.assignments.length) !== 1)
    return { code: ErrorCode.INVALID_PARTITIONS, message: "A delay topic has one partition" };
  const values = new Map(topic.configs.map((each) => [each.name, each.value ?? ""]));
  if (target.isMirrored && !values.get(mirrorSourceConfig))
    return refuse(`Topic ${name} is a read-only mirror`);
  const message = validateDelayConfigs(topic.name, values);
  return message === null ? null : { code: ErrorCode.INVALID_CONFIG, message };
}

/** Returns an error message if these are the configs of a delay topic, and it could not work with them. */
export function validateDelayConfigs(
  topic: string,
  configs: ReadonlyMap<string, string>,
): string | null {
  if (targetOf(topic) === null) return null;
  for (const [name, value] of fixedDelayConfigs)
    if (configs.get(name) !== value) return `The delay topic ${topic} needs ${name}=${value}`;
  return null;
}

/** Returns the change that passes a topic's changed configs on to its delay topic, or null. */
export function inheritedChangeOf(
  image: ClusterImage,
  topic: string,
  changes: readonly { readonly name: string; readonly value: string | null }[],
  configs: TopicConfigs,
): ConfigChange | null {
  const name = delayTopicOf(topic);
  const derived = erasureConfigsOf(configs)
    .filter(([config]) => changes.some((each) => [config, keyErasureConfig].includes(each.name)))
    .map(([config, value]) => ({ name: config, value }));
  const operations = [
    ...changes.filter((each) => inheritedConfigs.includes(each.name)),
    ...derived,
  ].map((each) => ({ ...each, operation: each.value === null ? "delete" : "set" }) as const);
  if (operations.length === 0 || image.topicByName(name) === undefined) return null;
  return { resource: "topic", name, replace: false, operations };
}
