// The layout and configs that a topic needs to hold Pyralog's own state (ADR 393). Companions have
// further rules in companion_topics.ts.

import { ErrorCode } from "../../../base/error_code.ts";
import type { CommandResult, TopicToCreate } from "../../../contracts/host/commands.ts";
import { promotionsTopic, schemasTopic } from "../../../contracts/log/internal_topics.ts";
import type { TopicConfigs } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import { isInternalTopic } from "../image/topic_names.ts";
import type { Topic } from "../image/topics.ts";

interface Requirement {
  readonly config: string;
  /** One that meets it. */
  readonly value: string;
  /** What happens otherwise. */
  readonly harm: string;
  readonly isMet: (configs: TopicConfigs) => boolean;
}

const compaction: Requirement = {
  config: "cleanup.policy",
  value: "compact",
  harm: "would let it lose records that are still in use, or grow without a limit",
  isMet: ({ compacts, deletes }) => compacts && !deletes,
};

/** Holds a small schema. */
const messageBytesMin = 4096;
const stopsWrites = "would make it reject Pyralog's own records";

/** The coordinators' topics ignore these configs, or get them from the broker configs. */
const writeRequirements: readonly Requirement[] = [
  {
    config: "max.message.bytes",
    value: "4194304",
    harm: stopsWrites,
    isMet: ({ maxMessageBytes }) => maxMessageBytes >= messageBytesMin,
  },
  {
    config: "confluent.key.schema.validation",
    value: "false",
    harm: stopsWrites,
    isMet: ({ validatesKeySchema }) => !validatesKeySchema,
  },
  {
    config: "confluent.value.schema.validation",
    value: "false",
    harm: stopsWrites,
    isMet: ({ validatesValueSchema }) => !validatesValueSchema,
  },
];

const durability: Requirement = {
  config: "pyralog.durability",
  value: "fsync",
  harm: "would let it lose records in a power failure",
  isMet: (configs) => configs.durability === "fsync",
};

const cleanElections: Requirement = {
  config: "unclean.leader.election.enable",
  value: "false",
  harm: "would let it lose records in a failover",
  isMet: (configs) => !(configs.allowsUncleanElection && configs.overridesUncleanElection),
};

/** Unlike the coordinators' topics, these are created by a client. */
function isCreatedByClient(name: string): boolean {
  return name === schemasTopic || name === promotionsTopic;
}

function requirementsOf(name: string): readonly Requirement[] {
  if (isCreatedByClient(name))
    return [compaction, durability, cleanElections, ...writeRequirements];
  return isInternalTopic(name) ? [compaction, cleanElections] : [];
}

function describe(name: string, { config, value, harm }: Requirement): string {
  return `Topic ${name} is internal, and this value of ${config} ${harm}; use ${config}=${value}`;
}

/** Returns the topic to create. For an internal one, it fills in what the request has left open. */
export function withInternalLayout(topic: TopicToCreate): TopicToCreate {
  if (!isCreatedByClient(topic.name)) return topic;
  const missing = [compaction, durability, cleanElections]
    .filter(({ config }) => !topic.configs.some(({ name }) => name === config))
    .map(({ config, value }) => ({ name: config, value }));
  const isOpen = topic.assignments.length === 0 && topic.partitions === -1;
  return {
    ...topic,
    partitions: isOpen ? 1 : topic.partitions,
    configs: [...topic.configs, ...missing],
  };
}

/** Returns null for any other topic. `values` are its configs, which are valid. */
export function validateNewInternalTopic(
  image: ClusterImage,
  topic: TopicToCreate,
  values: ReadonlyMap<string, string>,
): CommandResult | null {
  if (!isCreatedByClient(topic.name)) return null;
  if (Math.max(topic.partitions, topic.assignments.length) > 1) {
    const message = `Topic ${topic.name} is internal, and has one partition`;
    return { code: ErrorCode.INVALID_PARTITIONS, message };
  }
  const configs = image.configs.topicConfigs(values);
  const unmet = requirementsOf(topic.name).find(({ isMet }) => !isMet(configs));
  if (unmet === undefined) return null;
  return { code: ErrorCode.INVALID_CONFIG, message: describe(topic.name, unmet) };
}

/** Returns why the topic cannot have the configs `after`, or null. Wrong configs can be corrected one by one. */
export function validateInternalChange(
  image: ClusterImage,
  name: string,
  after: ReadonlyMap<string, string>,
): string | null {
  const before = image.topicByName(name)?.configs;
  if (before === undefined) return null;
  const broken = requirementsOf(name).find(
    ({ isMet }) => isMet(before) && !isMet(image.configs.topicConfigs(after)),
  );
  return broken === undefined ? null : describe(name, broken);
}

/**
 * Returns why the registry cannot write to its topic, or null. An older release allowed such a topic. A
 * writer can omit `replicaCount`, because the partition's leader checks min.insync.replicas.
 */
export function findRegistryProblem(topic: Topic, replicaCount = Infinity) {
  const { configs, slots, isMirrored } = topic;
  const anew = `copy the schemas to another registry with "pyralog schema import", and run "pyralog topic delete ${schemasTopic} --force"`;
  if (slots.length > 1)
    return { message: `topic ${schemasTopic} has more than one partition`, remedy: anew };
  if (isMirrored) return { message: `topic ${schemasTopic} is a read-only mirror`, remedy: anew };
  if (topic.minInsyncReplicas(replicaCount) > replicaCount)
    return {
      message: `min.insync.replicas of topic ${schemasTopic} exceeds its replication factor`,
      remedy: `pyralog topic config ${schemasTopic} --unset min.insync.replicas`,
    };
  const unmet = configs.deletes
    ? compaction
    : writeRequirements.find(({ isMet }) => !isMet(configs));
  if (unmet === undefined) return null;
  return {
    message: `topic ${schemasTopic} has a wrong ${unmet.config}`,
    remedy: `pyralog topic config ${schemasTopic} --set ${unmet.config}=${unmet.value}`,
  };
}
