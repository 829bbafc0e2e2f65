// Broker configs, with the names, types and defaults of Kafka 4.4. Static values come from the
// `[kafka]` section of node.toml. Every config that Kafka can update dynamically (KIP-226) can be
// updated here too, except for listener and security configs.

import { retentionPausedConfig } from "../../../contracts/operations/disaster_recovery.ts";
import {
  fetchBytesMax,
  fetchSessionsMax,
  repairBytesPerMs,
  requestBytesMax,
  shareLocksMax,
} from "../../../limits/limits.ts";
import {
  any,
  atLeast,
  between,
  type ConfigSpec,
  type ConfigType,
  intMax,
  longMax,
  oneOf,
  type Synonym,
  type ValueRule,
} from "./config_spec.ts";
import { topicConfigs } from "./topic_configs.ts";
import { allDelaysPausedConfig } from "../../../contracts/log/delays.ts";

function readOnly(
  name: string,
  type: ConfigType,
  defaultValue: string | null,
  rule: ValueRule,
  documentation: string,
): ConfigSpec {
  return {
    name,
    type,
    default: defaultValue,
    rule,
    documentation,
    synonyms: [],
    update: "read-only",
  };
}

/** The default and the bounds of the group config `share.NAME`. */
function shareDefault(
  name: string,
  [min, value, max]: readonly [number, number, number],
  rule: ValueRule,
  subject: string,
): ConfigSpec[] {
  return [
    readOnly(`group.share.${name}`, "int", String(value), rule, `Default ${subject}.`),
    readOnly(`group.share.min.${name}`, "int", String(min), rule, `Minimum ${subject}.`),
    readOnly(`group.share.max.${name}`, "int", String(max), rule, `Maximum ${subject}.`),
  ];
}

export const singleReplicaConfig = "pyralog.single.replica.topics";

const staticConfigs: readonly ConfigSpec[] = [
  readOnly(
    "advertised.listeners",
    "list",
    null,
    any,
    "Addresses that clients connect to. Defaults to the address that the client used.",
  ),
  readOnly(
    "auto.create.topics.enable",
    "boolean",
    "true",
    any,
    "Whether a Metadata request creates missing topics.",
  ),
  readOnly(
    "auto.leader.rebalance.enable",
    "boolean",
    "true",
    any,
    "Whether leadership moves back to a node that returns, and to the preferred leader every five minutes.",
  ),
  readOnly("broker.id", "int", "-1", any, "The legacy name of node.id."),
  readOnly("broker.rack", "string", null, any, "Rack of the node, for rack-aware clients."),
  readOnly(
    "connections.max.idle.ms",
    "long",
    "600000",
    any,
    "Idle time after which a connection is closed.",
  ),
  readOnly(
    "connections.max.reauth.ms",
    "long",
    "0",
    any,
    "Time after which a SASL client must authenticate again. With 0, only tokens expire.",
  ),
  readOnly("default.replication.factor", "int", "1", atLeast(1), "Default replication factor."),
  readOnly("delete.topic.enable", "boolean", "true", any, "Whether topics can be deleted."),
  readOnly(
    "fetch.max.bytes",
    "int",
    String(fetchBytesMax),
    between(1024, fetchBytesMax),
    "Maximum bytes of records in one Fetch response.",
  ),
  readOnly(
    "group.consumer.min.assignment.interval.ms",
    "int",
    "0",
    atLeast(0),
    "Minimum assignment interval of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.max.assignment.interval.ms",
    "int",
    "15000",
    atLeast(0),
    "Maximum assignment interval of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.heartbeat.interval.ms",
    "int",
    "5000",
    atLeast(1),
    "Default heartbeat interval of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.min.heartbeat.interval.ms",
    "int",
    "5000",
    atLeast(1),
    "Minimum heartbeat interval of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.max.heartbeat.interval.ms",
    "int",
    "15000",
    atLeast(1),
    "Maximum heartbeat interval of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.session.timeout.ms",
    "int",
    "45000",
    atLeast(1),
    "Default session timeout of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.min.session.timeout.ms",
    "int",
    "45000",
    atLeast(1),
    "Minimum session timeout of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.max.session.timeout.ms",
    "int",
    "60000",
    atLeast(1),
    "Maximum session timeout of a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.assignors",
    "list",
    "uniform,range",
    {
      kind: "pattern",
      pattern: /^(uniform(\s*,\s*range)?|range(\s*,\s*uniform)?)$/,
      expected: "uniform, range or both",
    },
    "Server-side assignors. The first is the default.",
  ),
  readOnly(
    "group.consumer.max.size",
    "int",
    intMax,
    atLeast(1),
    "Maximum number of members in a KIP-848 group.",
  ),
  readOnly(
    "group.consumer.migration.policy",
    "string",
    "bidirectional",
    {
      kind: "pattern",
      pattern: /^(bidirectional|upgrade|downgrade|disabled)$/i,
      expected: "bidirectional, upgrade, downgrade or disabled",
    },
    "Directions in which a group with members may change its protocol.",
  ),
  ...shareDefault(
    "delivery.count.limit",
    [2, 5, 25],
    between(2, 25),
    "number of deliveries of a record in a share group",
  ),
  ...shareDefault(
    "heartbeat.interval.ms",
    [5000, 5000, 15_000],
    atLeast(1),
    "heartbeat interval of a share group",
  ),
  ...shareDefault(
    "partition.max.record.locks",
    [100, 2000, 4000],
    between(100, shareLocksMax),
    "limit of delivered but unfinished records per partition of a share group",
  ),
  ...shareDefault(
    "record.lock.duration.ms",
    [15_000, 30_000, 60_000],
    between(1000, 3_600_000),
    "duration of a record lock in a share group",
  ),
  ...shareDefault(
    "session.timeout.ms",
    [45_000, 45_000, 60_000],
    atLeast(1),
    "session timeout of a share group",
  ),
  readOnly(
    "group.share.max.size",
    "int",
    "200",
    between(1, 1000),
    "Maximum number of members in a share group.",
  ),
  readOnly(
    "group.share.max.share.sessions",
    "int",
    "2000",
    atLeast(1),
    "Maximum number of share sessions on a node.",
  ),
  readOnly(
    "group.initial.rebalance.delay.ms",
    "int",
    "3000",
    any,
    "How long a new group waits for more members before its first rebalance.",
  ),
  readOnly(
    "group.max.session.timeout.ms",
    "int",
    "1800000",
    any,
    "Maximum member session timeout.",
  ),
  readOnly("group.max.size", "int", intMax, atLeast(1), "Maximum number of members in a group."),
  readOnly("group.min.session.timeout.ms", "int", "6000", any, "Minimum member session timeout."),
  readOnly("listeners", "list", null, any, "Addresses that the node listens on."),
  readOnly("log.dirs", "list", null, any, "The data directory."),
  readOnly(
    "log.retention.check.interval.ms",
    "long",
    "300000",
    atLeast(1),
    "Interval between retention checks.",
  ),
  readOnly(
    "max.incremental.fetch.session.cache.slots",
    "int",
    "1000",
    between(0, fetchSessionsMax),
    "Maximum number of cached fetch sessions.",
  ),
  readOnly(
    "max.request.partition.size.limit",
    "int",
    "2000",
    atLeast(1),
    "Maximum partitions in one DescribeTopicPartitions response.",
  ),
  readOnly("node.id", "int", null, atLeast(0), "ID of the node, unique in the cluster."),
  readOnly("num.partitions", "int", "1", atLeast(1), "Default number of partitions."),
  readOnly(
    "offset.metadata.max.bytes",
    "int",
    "4096",
    any,
    "Maximum size of offset commit metadata.",
  ),
  readOnly(
    "offsets.retention.check.interval.ms",
    "long",
    "600000",
    atLeast(1),
    "Interval between checks for expired group offsets.",
  ),
  readOnly(
    "offsets.retention.minutes",
    "int",
    "10080",
    atLeast(1),
    "How long the offsets of an empty group are retained. Those of Pyralog's own consumers stay ten times as long, and until retention has passed them.",
  ),
  readOnly(
    "offsets.topic.num.partitions",
    "int",
    "50",
    atLeast(1),
    "Number of partitions of __consumer_offsets.",
  ),
  readOnly(
    "offsets.topic.replication.factor",
    "short",
    "3",
    atLeast(1),
    "Replication factor of __consumer_offsets.",
  ),
  readOnly(
    "quota.window.num",
    "int",
    "11",
    atLeast(1),
    "A client may burst by its quota for this many windows, less one.",
  ),
  readOnly("quota.window.size.seconds", "int", "1", atLeast(1), "Length of a quota window."),
  readOnly(
    "remote.log.storage.system.enable",
    "boolean",
    "false",
    any,
    "Whether storage.remote.url is set.",
  ),
  readOnly(
    "socket.request.max.bytes",
    "int",
    String(requestBytesMax),
    between(1, requestBytesMax),
    "Maximum request size.",
  ),
  readOnly(
    "transaction.max.timeout.ms",
    "int",
    "900000",
    atLeast(1),
    "Maximum transaction timeout that a producer may request.",
  ),
  readOnly(
    "transaction.state.log.num.partitions",
    "int",
    "50",
    atLeast(1),
    "Number of partitions of __transaction_state.",
  ),
  readOnly(
    "transaction.state.log.replication.factor",
    "short",
    "3",
    atLeast(1),
    "Replication factor of __transaction_state.",
  ),
  readOnly(
    "transactional.id.expiration.ms",
    "int",
    "604800000",
    atLeast(1),
    "Idle time after which a transactional ID expires.",
  ),
];

function dynamic(
  name: string,
  type: ConfigType,
  value: string | null,
  rule = any,
  documentation = "",
): ConfigSpec {
  return { ...readOnly(name, type, value, rule, documentation), update: "cluster-wide" };
}

/** Those without documentation have no effect; contracts/operations/ineffective_configs.ts has the reasons. */
const dynamicConfigs: readonly ConfigSpec[] = [
  dynamic(
    "max.connections",
    "int",
    intMax,
    atLeast(0),
    "Maximum Kafka connections. server.memory_limit and the open file limit also bound them.",
  ),
  dynamic("max.connections.per.ip", "int", intMax, atLeast(0), "Maximum connections per address."),
  dynamic(
    "max.connections.per.ip.overrides",
    "string",
    "",
    { kind: "pattern", pattern: /^([^,]+:\d+(,|$))*$/, expected: "a list of address:count pairs" },
    "Overrides of max.connections.per.ip, as address:count pairs.",
  ),
  dynamic("producer.id.expiration.ms", "int", "86400000", atLeast(1), "Idle producer state TTL."),
  { ...dynamic("cordoned.log.dirs", "list", ""), update: "per-broker" },
  dynamic("background.threads", "int", "10", atLeast(1)),
  dynamic("config.providers", "list", ""),
  dynamic(
    "errors.deadletterqueue.auto.create.topics.enable",
    "boolean",
    "false",
    any,
    "Whether a missing dead-letter topic is created.",
  ),
  dynamic(
    "errors.deadletterqueue.topic.name.prefix",
    "string",
    "dlq.",
    any,
    "Required prefix of a dead-letter topic.",
  ),
  dynamic("follower.fetch.last.tiered.offset.enable", "boolean", "false"),
  dynamic(
    "group.consumer.assignment.interval.ms",
    "int",
    "1000",
    atLeast(0),
    "Default interval between the assignments of a KIP-848 group.",
  ),
  dynamic("group.coordinator.cached.buffer.max.bytes", "int", "1048588", atLeast(524288)),
  dynamic("group.share.assignment.interval.ms", "int", "1000", atLeast(0)),
  dynamic("group.streams.assignment.interval.ms", "int", "1000", atLeast(0)),
  dynamic(
    "log.cleaner.backoff.ms",
    "long",
    "15000",
    atLeast(0),
    "How long the cleaner waits when no partition needs compaction.",
  ),
  dynamic(
    "log.cleaner.dedupe.buffer.size",
    "long",
    "134217728",
    any,
    "Memory for the cleaner's key maps, which take 30 bytes per key. Capped by the cleaner's share of server.memory_limit.",
  ),
  dynamic("log.cleaner.io.buffer.load.factor", "double", "0.9"),
  dynamic(
    "log.cleaner.io.buffer.size",
    "int",
    "524288",
    atLeast(0),
    "Size of the cleaner's reads, capped at 4 MiB.",
  ),
  dynamic(
    "log.cleaner.io.max.bytes.per.second",
    "double",
    "1.7976931348623157E308",
    any,
    "Limit on the bytes that the cleaner reads and writes.",
  ),
  dynamic(
    "pyralog.auto.rebalance.enable",
    "boolean",
    "true",
    any,
    "Whether the cluster rebalances after a node joins, returns or leaves.",
  ),
  dynamic(
    "pyralog.auto.rebalance.delay.ms",
    "long",
    "30000",
    atLeast(0),
    "How long the set of nodes must stay unchanged before that rebalance starts.",
  ),
  dynamic(
    "pyralog.copyset.nodeset.size",
    "int",
    "9",
    atLeast(2),
    "The most nodes, besides its leader, over which a striped partition spreads new records. It is at least the replication factor plus one. Existing partitions adopt a change when a node next joins, leaves or restarts.",
  ),
  dynamic(
    "pyralog.repair.rate",
    "long",
    String(repairBytesPerMs * 1000),
    atLeast(1),
    "Bytes per second that a node sends, and that it receives, to catch up, to repair corruption and to rebuild the replicas of a lost node.",
  ),
  dynamic(
    allDelaysPausedConfig,
    "boolean",
    "false",
    any,
    "While it is true, no topic gets its delayed records, and no schedule fires. Set it in a cluster that starts from the data of another one, as for staging.",
  ),
  dynamic(
    retentionPausedConfig,
    "boolean",
    "false",
    any,
    "Set by a recovery or a restore. While it is true, retention.ms does not apply to the topics that they brought back, and committed offsets do not expire.",
  ),
  dynamic(
    singleReplicaConfig,
    "string",
    "report",
    oneOf("report", "replicate", "keep"),
    "Decides about topics with one replica if the metadata does not say whether that was chosen: 'report' them in health, 'replicate' them to the default replication factor, or 'keep' them.",
  ),
  dynamic(
    "log.cleaner.threads",
    "int",
    "1",
    atLeast(0),
    "How many compaction passes with a large key map run at once. They divide its memory. 0 stops compaction.",
  ),
  dynamic(
    "max.connection.creation.rate",
    "int",
    intMax,
    atLeast(0),
    "New Kafka connections per second. The first request of further ones is delayed.",
  ),
  dynamic("metric.reporters", "list", "org.apache.kafka.common.metrics.JmxReporter"),
  dynamic("num.io.threads", "int", "8", atLeast(1)),
  dynamic("num.network.threads", "int", "3", atLeast(1)),
  dynamic("num.recovery.threads.per.data.dir", "int", "2", atLeast(1)),
  dynamic("num.replica.fetchers", "int", "1", atLeast(1)),
  dynamic(
    "remote.fetch.max.wait.ms",
    "int",
    "500",
    atLeast(1),
    "How long a fetch waits for the bucket before it returns its other partitions.",
  ),
  dynamic("remote.list.offsets.request.timeout.ms", "long", "30000", atLeast(1)),
  dynamic("remote.log.index.file.cache.total.size.bytes", "long", "1073741824", atLeast(1)),
  dynamic(
    "remote.log.manager.copier.thread.pool.size",
    "int",
    "10",
    atLeast(1),
    "Partitions that a node uploads at the same time, as far as server.memory_limit allows.",
  ),
  dynamic("remote.log.manager.copy.max.bytes.per.second", "long", longMax, atLeast(1)),
  dynamic("remote.log.manager.expiration.thread.pool.size", "int", "10", atLeast(1)),
  dynamic("remote.log.manager.fetch.max.bytes.per.second", "long", longMax, atLeast(1)),
  dynamic("remote.log.manager.follower.thread.pool.size", "int", "2", atLeast(1)),
  dynamic("remote.log.reader.threads", "int", "10", atLeast(1)),
  dynamic("share.coordinator.cached.buffer.max.bytes", "int", "1048588", atLeast(524288)),
  dynamic(
    "transaction.partition.verification.enable",
    "boolean",
    "true",
    any,
    "Reject transactional records for a partition that was not added to the transaction.",
  ),
  dynamic(
    "follower.replication.throttled.rate",
    "long",
    null,
    atLeast(0),
    "Bytes per second that a node receives for reassignments, drains and rebalances. If not set, they share pyralog.repair.rate.",
  ),
  dynamic(
    "leader.replication.throttled.rate",
    "long",
    null,
    atLeast(0),
    "Bytes per second that a node sends for reassignments, drains and rebalances. If not set, they share pyralog.repair.rate.",
  ),
  dynamic("replica.alter.log.dirs.io.max.bytes.per.second", "long", null, atLeast(0)),
];

/** Fallbacks that apply only when the corresponding millisecond config is not set. */
const coarseUnitConfigs: readonly ConfigSpec[] = [
  readOnly("log.retention.hours", "int", "168", any, "Default retention.ms for topics, in hours."),
  readOnly(
    "log.retention.minutes",
    "int",
    null,
    any,
    "Default retention.ms for topics, in minutes.",
  ),
  readOnly("log.roll.hours", "int", "168", atLeast(1), "Default segment.ms for topics, in hours."),
  readOnly(
    "log.roll.jitter.hours",
    "int",
    "0",
    atLeast(0),
    "Default segment.jitter.ms for topics, in hours.",
  ),
  readOnly(
    "log.flush.scheduler.interval.ms",
    "long",
    longMax,
    any,
    "Default flush.ms for topics if log.flush.interval.ms is not set.",
  ),
];

/** These have no default of their own; `coarseUnitConfigs` supplies it. */
const unsetByDefault = new Set([
  "log.retention.ms",
  "log.roll.ms",
  "log.roll.jitter.ms",
  "log.flush.interval.ms",
]);

const brokerRules: ReadonlyMap<string, ValueRule> = new Map([
  ["log.retention.ms", any],
  ["log.roll.ms", any],
  ["log.roll.jitter.ms", any],
  ["log.flush.interval.ms", any],
  ["pyralog.durability", oneOf("fsync", "os")],
]);

/** The broker configs that supply topic defaults, derived from the topic config table. */
function topicDefaultConfigs(): ConfigSpec[] {
  const specs: ConfigSpec[] = [];
  for (const topic of topicConfigs) {
    const nearest: Synonym | undefined = topic.synonyms[0];
    if (nearest === undefined) continue;
    specs.push({
      name: nearest.name,
      type: topic.type,
      default: unsetByDefault.has(nearest.name) ? null : topic.default,
      rule: brokerRules.get(nearest.name) ?? topic.rule,
      documentation: `Default for the topic config ${topic.name}. ${topic.documentation}`,
      synonyms: topic.synonyms,
      // Durability and copyset strategy defaults are set in [replication] and need a restart.
      update: nearest.name.startsWith("pyralog.") ? "read-only" : "cluster-wide",
    });
  }
  return specs;
}

function sorted(specs: ConfigSpec[]): readonly ConfigSpec[] {
  return specs.sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Sorted by name, which is the order of the DescribeConfigs response. */
export const brokerConfigs: readonly ConfigSpec[] = sorted([
  ...staticConfigs,
  ...dynamicConfigs,
  ...coarseUnitConfigs,
  ...topicDefaultConfigs(),
]);

export const brokerConfigByName: ReadonlyMap<string, ConfigSpec> = new Map(
  brokerConfigs.map((spec) => [spec.name, spec]),
);
