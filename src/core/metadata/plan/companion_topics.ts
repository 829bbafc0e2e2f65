// The rules that tie a delay topic (ADR 239) or a results topic (ADR 405) to its main topic. Such a companion
// is created with the layout and configs that follow from that topic, follows its later config changes, and
// is deleted with it.

import type {
  CommandResult,
  ConfigChange,
  TopicToCreate,
} from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { fixedDelayConfigs, targetOf } from "../../../contracts/log/delays.ts";
import { companionsOf, mainTopicOf } from "../../../contracts/log/internal_topics.ts";
import { outcomeKeptMs } from "../../../contracts/log/outcome_pages.ts";
import { fixedResultsConfigs } from "../../../contracts/log/results.ts";
import { keyErasureConfig } from "../../../contracts/operations/keys.ts";
import { erasureIntervalMs } from "../../../limits/limits.ts";
import { ConfigResource, type TopicConfigs } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import { schemasTopic } from "../image/topic_names.ts";
import { mirrorSourceConfig } from "../../../contracts/operations/mirror.ts";

/** Delivered records leave the log soon. Their tombstones stay for a mirror that waits for the target (ADR 388). */
const delayDefaults: ReadonlyMap<string, string> = new Map([
  ["delete.retention.ms", "86400000"],
  ["max.compaction.lag.ms", "86400000"],
  ["min.compaction.lag.ms", "0"],
  ["segment.bytes", "67108864"],
  ["segment.ms", "3600000"],
]);

/** 2 GiB hold 200,000 results of 10 KB. */
const resultsDefaults: ReadonlyMap<string, string> = new Map([
  ["max.message.bytes", "1048588"],
  ["retention.bytes", `${2 ** 31}`],
  ["retention.ms", `${outcomeKeptMs}`],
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
  return isErasable ? [[name, `${Math.min(lagMs, Number(delayDefaults.get(name)))}`]] : [];
}

const delays = {
  noun: "delay topic",
  contents: "delayed records",
  fixed: fixedDelayConfigs,
  defaults: delayDefaults,
  inherited: inheritedConfigs,
  derivedFrom: erasureConfigsOf,
};
/** A result can be larger than the jobs of its topic. */
const results = {
  noun: "results topic",
  contents: "results",
  fixed: fixedResultsConfigs,
  defaults: resultsDefaults,
  inherited: inheritedConfigs.filter((name) => name !== "max.message.bytes"),
  derivedFrom: (): [string, string][] => [],
};

function kindOf(companion: string) {
  return targetOf(companion) === null ? results : delays;
}

/** Returns the topic to create. For a companion, it fills in what the request has left open. */
export function withCompanionLayout(image: ClusterImage, topic: TopicToCreate): TopicToCreate {
  const target = image.topicByName(mainTopicOf(topic.name) ?? "");
  if (target === undefined) return topic;
  const kind = kindOf(topic.name);
  const overrides = image.configs.of(ConfigResource.topic, target.name);
  const inherited = [...overrides].filter(([name]) => kind.inherited.includes(name));
  const configs = new Map<string, string | null>([
    ...kind.fixed,
    ...kind.defaults,
    ...inherited,
    ...kind.derivedFrom(target.configs),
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
export function validateNewCompanion(
  image: ClusterImage,
  topic: TopicToCreate,
): CommandResult | null {
  const name = mainTopicOf(topic.name);
  if (name === null) return null;
  const { noun, contents } = kindOf(topic.name);
  const refuse = (message: string) => ({ code: ErrorCode.POLICY_VIOLATION, message });
  const target = image.topicByName(name);
  if (target === undefined) {
    const message = `Topic ${topic.name} would hold the ${contents} of topic ${name}, which does not exist`;
    return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message };
  }
  if (target.internal || mainTopicOf(name) !== null || name === schemasTopic)
    return refuse(`Topic ${name} cannot have ${contents}`);
  if (Math.max(topic.partitions, topic.assignments.length) !== 1)
    return { code: ErrorCode.INVALID_PARTITIONS, message: `A ${noun} has one partition` };
  const values = new Map(topic.configs.map((each) => [each.name, each.value ?? ""]));
  if (target.isMirrored && !values.get(mirrorSourceConfig))
    return refuse(`Topic ${name} is a read-only mirror`);
  const message = validateCompanionConfigs(topic.name, values);
  return message === null ? null : { code: ErrorCode.INVALID_CONFIG, message };
}

/** Returns an error message if these are the configs of a companion, and it could not work with them. */
export function validateCompanionConfigs(
  topic: string,
  configs: ReadonlyMap<string, string>,
): string | null {
  if (mainTopicOf(topic) === null) return null;
  const { noun, fixed } = kindOf(topic);
  for (const [name, value] of fixed)
    if (configs.get(name) !== value) return `The ${noun} ${topic} needs ${name}=${value}`;
  return null;
}

/** Returns the changes that pass a topic's changed configs on to its companions. */
export function inheritedChangesOf(
  image: ClusterImage,
  topic: string,
  changes: readonly { readonly name: string; readonly value: string | null }[],
  configs: TopicConfigs,
): ConfigChange[] {
  return companionsOf(topic).flatMap((name) => {
    const { inherited, derivedFrom } = kindOf(name);
    const derived = derivedFrom(configs)
      .filter(([config]) => changes.some((each) => [config, keyErasureConfig].includes(each.name)))
      .map(([config, value]) => ({ name: config, value }));
    const operations = [...changes.filter((each) => inherited.includes(each.name)), ...derived].map(
      (each) => ({ ...each, operation: each.value === null ? "delete" : "set" }) as const,
    );
    if (operations.length === 0 || image.topicByName(name) === undefined) return [];
    return [{ resource: "topic", name, replace: false, operations } as const];
  });
}
