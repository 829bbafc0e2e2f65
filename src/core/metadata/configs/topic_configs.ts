// The topic configs of Kafka 4.4, plus the `pyralog.*` ones. Configs that have no effect here (see
// contracts/operations/ineffective_configs.ts) are still stored and described, because tools read all configs of a
// topic and write them back.

import { resultGroupsConfig } from "../../../contracts/log/results.ts";
import { copysetStrategies } from "../../../contracts/log/copyset.ts";
import { QueueConfig, shortRatePeriodMsMax } from "../../../contracts/log/share.ts";
import {
  keyBoundariesConfig,
  keyBoundariesPattern,
} from "../../../contracts/operations/key_boundaries.ts";
import {
  keyCompactedConfig,
  keyErasureConfig,
  keyIndexConfig,
  keyPartitionerConfig,
} from "../../../contracts/operations/keys.ts";
import {
  copiedDefaultsConfig,
  mirrorPromotionConfig,
  mirrorSourceConfig,
} from "../../../contracts/operations/mirror.ts";
import {
  any,
  atLeast,
  between,
  type ConfigSpec,
  type ConfigType,
  longMax,
  oneOf,
  type Synonym,
  type ValueRule,
} from "./config_spec.ts";
import { holdsConfig } from "../../../contracts/operations/queue_holds.ts";
import { holdsPattern } from "./queue_holds.ts";
import {
  allDelaysPausedConfig,
  delayBytesMaxConfig,
  delayPausedConfig,
} from "../../../contracts/log/delays.ts";
import { offsetGapsConfig, offsetGapsPattern } from "../../../contracts/operations/offset_gaps.ts";
import { release11Level } from "../../../contracts/operations/features.ts";

function setting(
  name: string,
  type: ConfigType,
  fallback: string,
  rule: ValueRule,
  synonyms: readonly (string | Synonym)[],
  documentation: string,
): ConfigSpec {
  return {
    name,
    type,
    default: fallback,
    rule,
    documentation,
    synonyms: synonyms.map((each) => (typeof each === "string" ? { name: each, factor: 1 } : each)),
    update: "cluster-wide",
  };
}

const minuteMs = 60_000;
const hourMs = 3_600_000;
const throttledReplicas: ValueRule = {
  kind: "pattern",
  pattern: /^(,*\*,*|(\d+:\d+)?(,(\d+:\d+)?)*)$/,
  expected: "'*' or a list of partition:broker pairs",
};

const compressionTypes = ["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"] as const;

/** Sorted by name, which is the order of the DescribeConfigs response. */
export const topicConfigs: readonly ConfigSpec[] = [
  setting(
    "cleanup.policy",
    "list",
    "delete",
    oneOf("compact", "delete"),
    ["log.cleanup.policy"],
    "'delete' removes old records, 'compact' keeps the latest per key, empty keeps everything.",
  ),
  setting(
    "compression.gzip.level",
    "int",
    "-1",
    { kind: "range-or", min: 1, max: 9, or: -1 },
    ["compression.gzip.level"],
    "Level at which the broker compresses to gzip; -1 is the codec's default. Levels above 6 act as 6.",
  ),
  setting(
    "compression.lz4.level",
    "int",
    "9",
    between(1, 17),
    ["compression.lz4.level"],
    "Level at which the broker compresses to lz4. As in Kafka, 9 selects the fast compressor. Levels above 12 act as 12.",
  ),
  setting(
    "compression.type",
    "string",
    "producer",
    oneOf(...compressionTypes),
    ["compression.type"],
    "Codec of the stored batches; producer keeps the codec that the producer used.",
  ),
  setting(
    "compression.zstd.level",
    "int",
    "3",
    between(-131072, 22),
    ["compression.zstd.level"],
    "Level at which the broker compresses to zstd. Levels above 9 act as 9.",
  ),
  setting(
    "confluent.key.schema.validation",
    "boolean",
    "false",
    any,
    [],
    "Reject a key whose schema ID is not registered under the subject TOPIC-key.",
  ),
  setting(
    "confluent.value.schema.validation",
    "boolean",
    "false",
    any,
    [],
    "Reject a value whose schema ID is not registered under the subject TOPIC-value.",
  ),
  setting(
    "delete.retention.ms",
    "long",
    "86400000",
    atLeast(0),
    ["log.cleaner.delete.retention.ms"],
    "How long a compacted topic retains tombstones.",
  ),
  setting(
    "errors.deadletterqueue.group.enable",
    "boolean",
    "false",
    any,
    [],
    "Whether the topic may be the dead letter queue of share groups.",
  ),
  setting(
    "file.delete.delay.ms",
    "long",
    "60000",
    atLeast(0),
    ["log.segment.delete.delay.ms"],
    "Delay before a segment file is deleted.",
  ),
  setting(
    "flush.messages",
    "long",
    longMax,
    atLeast(1),
    ["log.flush.interval.messages"],
    "Records between forced fsyncs.",
  ),
  setting(
    "flush.ms",
    "long",
    longMax,
    atLeast(0),
    ["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
    "Time between forced fsyncs.",
  ),
  setting(
    "follower.replication.throttled.replicas",
    "list",
    "",
    throttledReplicas,
    [],
    "Replicas that are throttled as followers: partition:broker pairs or '*'.",
  ),
  setting(
    "index.interval.bytes",
    "int",
    "4096",
    atLeast(0),
    ["log.index.interval.bytes"],
    "Bytes between index entries.",
  ),
  setting(
    "leader.replication.throttled.replicas",
    "list",
    "",
    throttledReplicas,
    [],
    "Replicas that are throttled as leaders: partition:broker pairs or '*'.",
  ),
  setting(
    "local.retention.bytes",
    "long",
    "-2",
    atLeast(-2),
    ["log.local.retention.bytes"],
    "Bytes retained locally with tiered storage; -2 means retention.bytes.",
  ),
  setting(
    "local.retention.ms",
    "long",
    "-2",
    atLeast(-2),
    ["log.local.retention.ms"],
    "Local retention time with tiered storage; -2 means retention.ms.",
  ),
  setting(
    "max.compaction.lag.ms",
    "long",
    longMax,
    atLeast(1),
    ["log.cleaner.max.compaction.lag.ms"],
    "Maximum time before a record becomes eligible for compaction. It also bounds how long a removed value stays in files.",
  ),
  setting(
    "max.decompressed.message.bytes",
    "int",
    "2147483639",
    between(1, 2147483639),
    ["max.decompressed.message.bytes"],
    "Largest record that a compressed batch may contain, after decompression.",
  ),
  setting(
    "max.message.bytes",
    "int",
    "1048588",
    atLeast(0),
    ["message.max.bytes"],
    "Maximum size of a record batch, after compression.",
  ),
  setting(
    "message.timestamp.after.max.ms",
    "long",
    "3600000",
    atLeast(0),
    ["log.message.timestamp.after.max.ms"],
    "How far a record's timestamp may be ahead of the broker's clock.",
  ),
  setting(
    "message.timestamp.before.max.ms",
    "long",
    longMax,
    atLeast(0),
    ["log.message.timestamp.before.max.ms"],
    "How far a record's timestamp may be behind the broker's clock.",
  ),
  setting(
    "message.timestamp.type",
    "string",
    "CreateTime",
    oneOf("CreateTime", "LogAppendTime"),
    ["log.message.timestamp.type"],
    "Whether records carry the producer's timestamp or the broker's append time.",
  ),
  setting(
    "min.cleanable.dirty.ratio",
    "double",
    "0.5",
    between(0, 1),
    ["log.cleaner.min.cleanable.ratio"],
    "Fraction of uncompacted bytes that triggers compaction.",
  ),
  setting(
    "min.compaction.lag.ms",
    "long",
    "0",
    atLeast(0),
    ["log.cleaner.min.compaction.lag.ms"],
    "Minimum time before a record becomes eligible for compaction.",
  ),
  setting(
    "min.insync.replicas",
    "int",
    "1",
    atLeast(1),
    ["min.insync.replicas"],
    "The fewest replicas that acks=all waits for. It also waits for a majority; see pyralog.write.quorum.floor.",
  ),
  setting(
    "preallocate",
    "boolean",
    "false",
    any,
    ["log.preallocate"],
    "Whether segment files are preallocated.",
  ),
  setting(
    "pyralog.copyset.strategy",
    "string",
    "per_partition",
    oneOf(...copysetStrategies),
    ["pyralog.copyset.strategy"],
    "How the replicas of a record are chosen. Internal topics always use per_partition.",
  ),
  setting(
    QueueConfig.deadLetterSources,
    "list",
    "",
    any,
    [],
    "The topics whose jobs this dead-letter topic may hold. A Deny ACL on one of them also applies to this topic. The node adds them, and none can be removed.",
  ),
  setting(
    delayBytesMaxConfig,
    "long",
    "4294967296",
    atLeast(0),
    [],
    "Size of the delayed records that may wait for this topic. Further ones are rejected.",
  ),
  setting(
    delayPausedConfig,
    "boolean",
    "false",
    any,
    [],
    "Whether delayed records and schedules keep waiting although they are due.",
  ),
  setting(
    "pyralog.durability",
    "string",
    "fsync",
    oneOf("fsync", "os"),
    ["pyralog.durability"],
    "When a replica acknowledges: 'fsync' after syncing to disk, 'os' once in the page cache.",
  ),
  setting(
    keyBoundariesConfig,
    "string",
    "",
    { kind: "pattern", pattern: keyBoundariesPattern, expected: "a list of offsets" },
    [],
    "Where the partitions ended each time that pyralog.key.partitioner changed, which orders a key's records across partitions. Pyralog sets it, and a mirror copies it.",
  ),
  setting(
    keyCompactedConfig,
    "boolean",
    "false",
    any,
    [],
    "Whether compaction has removed records, so that a read of a key's history is partial. Pyralog sets it when a topic stops being compacted, and a mirror copies it.",
  ),
  setting(
    keyErasureConfig,
    "boolean",
    "false",
    any,
    [],
    "Whether the records of a key can be erased. It cannot be turned off again. The nodes then store the whole topic and an index of its keys, and it cannot be compacted or hold a queue's jobs or dead letters.",
  ),
  setting(
    keyIndexConfig,
    "string",
    "auto",
    oneOf("auto", "true", "false"),
    [],
    "Whether the topic has an index of its keys, so that a read of a key needs no scan. With 'auto', it has one if it has pyralog.key.erasure=true, or has pyralog.key.partitioner=murmur2 and holds no queue's jobs.",
  ),
  setting(
    keyPartitionerConfig,
    "string",
    "any",
    oneOf("any", "murmur2"),
    [],
    "With 'murmur2', each key has one partition: the topic rejects a keyed record in another partition, and cannot grow. A topic that gets it keeps its records forever, unless it has its own retention or is a queue's. Ordered queues and conditional writes require it.",
  ),
  setting(
    copiedDefaultsConfig,
    "list",
    "",
    any,
    [],
    "The retention limits, as NAME:VALUE, that 'pyralog mirror' has copied from the source's defaults. While such a limit has that value, it spares the unfinished jobs of a queue, as a default does.",
  ),
  setting(
    offsetGapsConfig,
    "string",
    "",
    { kind: "pattern", pattern: offsetGapsPattern, expected: "a list of offset ranges" },
    [],
    "The offsets that 'pyralog mirror failover' has left unused in each partition. Lags and counts leave them out.",
  ),
  setting(
    mirrorPromotionConfig,
    "string",
    "",
    any,
    [],
    "The source and the end offsets that this topic had when 'pyralog mirror' promoted it. A rollback needs them.",
  ),
  setting(
    mirrorSourceConfig,
    "string",
    "",
    any,
    [],
    "The cluster ID and topic ID that 'pyralog mirror' copies this topic from. While it is set, the topic rejects other producers and retention is suspended.",
  ),
  setting(
    holdsConfig,
    "list",
    "",
    { kind: "pattern", pattern: holdsPattern, expected: "a list of percent-encoded group IDs" },
    [],
    "The queues, by group, whose unfinished jobs the cluster's default retention does not delete. Declaring a queue adds it, and deleting its group removes it.",
  ),
  setting(
    resultGroupsConfig,
    "list",
    "",
    any,
    [],
    "The groups whose results this results topic may hold. Reading the topic needs Read on each of them. The node adds them, and none can be removed.",
  ),
  setting(
    "pyralog.write.quorum.floor",
    "string",
    "majority",
    oneOf("majority", "none"),
    ["pyralog.write.quorum.floor"],
    "With 'majority', a commit needs a majority of the replicas even if min.insync.replicas is lower. With 'none', it needs only min.insync.replicas, and a failover needs more replicas instead.",
  ),
  setting(
    "remote.copy.lag.bytes",
    "long",
    "-1",
    atLeast(-1),
    ["log.remote.copy.lag.bytes"],
    "Bytes that may await upload to tiered storage.",
  ),
  setting(
    "remote.copy.lag.ms",
    "long",
    "0",
    atLeast(-1),
    ["log.remote.copy.lag.ms"],
    "Time that records may await upload to tiered storage.",
  ),
  setting(
    "remote.log.copy.disable",
    "boolean",
    "false",
    any,
    [],
    "Stops uploads to tiered storage.",
  ),
  setting(
    "remote.log.delete.on.disable",
    "boolean",
    "false",
    any,
    [],
    "Deletes remote data when tiered storage is disabled.",
  ),
  setting(
    "remote.storage.enable",
    "boolean",
    "false",
    any,
    [],
    "Uploads the topic to storage.remote.url. A compacted topic also stays on the nodes in full.",
  ),
  setting(
    "retention.bytes",
    "long",
    "-1",
    any,
    ["log.retention.bytes"],
    "Partition size above which the oldest records are deleted; -1 means no limit.",
  ),
  setting(
    "retention.ms",
    "long",
    "604800000",
    atLeast(-1),
    [
      "log.retention.ms",
      { name: "log.retention.minutes", factor: minuteMs },
      { name: "log.retention.hours", factor: hourMs },
    ],
    "Age after which records are deleted; -1 means no limit.",
  ),
  setting(
    "segment.bytes",
    "int",
    "1073741824",
    atLeast(1_048_576),
    ["log.segment.bytes"],
    "Size at which new records become eligible for compaction or upload, the largest step of retention, and a limit on the batch size. storage.segment_max_size sets the size of segment files.",
  ),
  setting(
    "segment.index.bytes",
    "int",
    "10485760",
    atLeast(4),
    ["log.index.size.max.bytes"],
    "Size of an index file.",
  ),
  setting(
    "segment.jitter.ms",
    "long",
    "0",
    atLeast(0),
    ["log.roll.jitter.ms", { name: "log.roll.jitter.hours", factor: hourMs }],
    "Maximum random jitter subtracted from segment.ms.",
  ),
  setting(
    "segment.ms",
    "long",
    "604800000",
    atLeast(1),
    ["log.roll.ms", { name: "log.roll.hours", factor: hourMs }],
    "Age at which new records become eligible for compaction or upload, and the longest step of retention.",
  ),
  setting(
    "unclean.leader.election.enable",
    "boolean",
    "false",
    any,
    ["unclean.leader.election.enable"],
    "Whether a partition that has had no quorum for 30 s resumes with the surviving replicas, which can lose acknowledged records.",
  ),
];

export const topicConfigByName: ReadonlyMap<string, ConfigSpec> = new Map(
  topicConfigs.map((spec) => [spec.name, spec]),
);

/**
 * The configs that turn on a feature. They survive a request that replaces all configs of a topic or
 * group, because the tool that sends it does not know them.
 */
export const featureConfigs: ReadonlySet<string> = new Set([
  QueueConfig.acquireMode,
  QueueConfig.order,
  QueueConfig.allowsCompaction,
  QueueConfig.deadLetterSources,
  QueueConfig.paused,
  QueueConfig.repeatsAfterCrash,
  QueueConfig.unattendedMs,
  QueueConfig.tracksJobs,
  QueueConfig.fairBy,
  QueueConfig.concurrency,
  QueueConfig.concurrencyPerKey,
  QueueConfig.rateLimitMax,
  QueueConfig.rateLimitPerMs,
  holdsConfig,
  copiedDefaultsConfig,
  offsetGapsConfig,
  delayBytesMaxConfig,
  delayPausedConfig,
  keyBoundariesConfig,
  keyCompactedConfig,
  keyErasureConfig,
  keyIndexConfig,
  keyPartitionerConfig,
]);

export const release11Configs = [
  resultGroupsConfig,
  offsetGapsConfig,
  allDelaysPausedConfig,
  keyErasureConfig,
  keyBoundariesConfig,
  keyCompactedConfig,
  QueueConfig.repeatsAfterCrash,
  QueueConfig.unattendedMs,
];

/** Returns an error message if these configs need a higher feature level, otherwise null. */
export function validateConfigLevels(
  level: number,
  configs: ReadonlyMap<string, string>,
): string | null {
  if (level >= release11Level) return null;
  const name =
    Number(configs.get(QueueConfig.rateLimitPerMs)) > shortRatePeriodMsMax
      ? "a rate limit with a period of more than 24 days"
      : release11Configs.find((each) => configs.has(each));
  if (name === undefined) return null;
  return `${name} needs feature level ${release11Level}; run "pyralog cluster upgrade finalize"`;
}
