// Group configs and client metrics subscription configs, as Kafka 4.4 defines them. Broker configs
// bound the values in `boundedGroupConfigs`. The others must stay within the default bounds of Kafka.

import { ratePeriodMsMax } from "../../../contracts/log/share.ts";
import {
  any,
  atLeast,
  between,
  type ConfigSpec,
  type ConfigType,
  oneOf,
  type ValueRule,
} from "./config_spec.ts";

/** The groups are the days, hours, minutes and seconds of an ISO 8601 duration. */
export const shareOffsetReset =
  /^(?:latest|earliest|by_duration:P(?!$)(?:(\d+)D)?(?:T(?!$)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d*)?)S)?)?)$/;

/** Configs that have no broker-level default. */
const withoutSynonym: ReadonlySet<string> = new Set([
  "errors.deadletterqueue.copy.record.enable",
  "errors.deadletterqueue.topic.name",
  "interval.ms",
  "match",
  "metrics",
  "pyralog.share.acquire.mode",
  "pyralog.share.allow.compaction",
  "pyralog.share.concurrency",
  "pyralog.share.concurrency.per.key",
  "pyralog.share.fair.by",
  "pyralog.share.order",
  "pyralog.share.paused",
  "pyralog.share.rate.limit.max",
  "pyralog.share.rate.limit.per.ms",
  "pyralog.share.repeat.after.crash",
  "pyralog.share.retry.backoff.max.ms",
  "pyralog.share.retry.backoff.ms",
  "pyralog.share.track.jobs",
  "pyralog.share.unattended.ms",
  "share.auto.offset.reset",
  "share.isolation.level",
  "share.renew.acknowledge.enable",
]);

/** For `a.b`, the broker has a default `group.a.b` and the bounds `group.a.min.b` and `group.a.max.b`. */
export const boundedGroupConfigs =
  /^(consumer\.|share\.(delivery|heartbeat|partition|record|session)\.)/;

function define(
  name: string,
  type: ConfigType,
  defaultValue: string | null,
  rule: ValueRule,
  documentation: string,
): ConfigSpec {
  const synonyms = withoutSynonym.has(name)
    ? []
    : [{ name: `group.${name.replace("assignor.name", "assignors")}`, factor: 1 }];
  return {
    name,
    type,
    default: defaultValue,
    rule,
    documentation,
    synonyms,
    update: "cluster-wide",
  };
}

export const groupConfigs: readonly ConfigSpec[] = [
  define(
    "consumer.assignment.interval.ms",
    "int",
    "1000",
    atLeast(0),
    "Minimum interval between assignments in a consumer group.",
  ),
  define(
    "consumer.heartbeat.interval.ms",
    "int",
    "5000",
    atLeast(1),
    "Heartbeat interval of the members of a consumer group.",
  ),
  define(
    "consumer.session.timeout.ms",
    "int",
    "45000",
    atLeast(1),
    "Session timeout of the members of a consumer group.",
  ),
  define(
    "errors.deadletterqueue.copy.record.enable",
    "boolean",
    "false",
    any,
    "Whether the dead letter queue gets the key and value.",
  ),
  define(
    "errors.deadletterqueue.topic.name",
    "string",
    "",
    any,
    "Topic for records that a share group failed to process.",
  ),
  define(
    "pyralog.share.acquire.mode",
    "string",
    "client",
    oneOf("client", "record_limit"),
    "With 'record_limit', a share consumer never gets more records than it requested, even to complete a batch.",
  ),
  define(
    "pyralog.share.allow.compaction",
    "boolean",
    "false",
    any,
    "Whether the topic of this queue may be compacted, which deletes an unfinished job once its key has a newer one.",
  ),
  define(
    "pyralog.share.concurrency",
    "int",
    "0",
    atLeast(0),
    "Maximum running jobs of a tracked queue, over all workers. 0 is no limit.",
  ),
  define(
    "pyralog.share.concurrency.per.key",
    "int",
    "0",
    atLeast(0),
    "Maximum running jobs with the same key in a tracked queue. 0 is no limit.",
  ),
  define(
    "pyralog.share.fair.by",
    "string",
    "none",
    oneOf("none", "key"),
    "With 'key', a tracked queue starts a job of the key that has the fewest running jobs.",
  ),
  define(
    "pyralog.share.order",
    "string",
    "none",
    oneOf("none", "key"),
    "With 'key', a share group delivers the records of each key one at a time and in order.",
  ),
  define(
    "pyralog.share.paused",
    "boolean",
    "false",
    any,
    "Whether a share group delivers no records. Those that it has delivered can still be acknowledged.",
  ),
  define(
    "pyralog.share.rate.limit.max",
    "int",
    "0",
    atLeast(0),
    "Maximum jobs that a tracked queue starts within pyralog.share.rate.limit.per.ms. 0 is no limit.",
  ),
  define(
    "pyralog.share.rate.limit.per.ms",
    "long",
    "1000",
    between(1, ratePeriodMsMax),
    "The period of pyralog.share.rate.limit.max, up to 366 days.",
  ),
  define(
    "pyralog.share.repeat.after.crash",
    "boolean",
    "true",
    any,
    "Whether a job is delivered again after a delivery without an outcome. If false, it becomes a dead letter.",
  ),
  define(
    "pyralog.share.retry.backoff.max.ms",
    "int",
    "900000",
    atLeast(0),
    "Maximum delay before a share group redelivers a record.",
  ),
  define(
    "pyralog.share.retry.backoff.ms",
    "int",
    "0",
    atLeast(0),
    "Delay before a share group redelivers a record. It doubles with each delivery.",
  ),
  define(
    "pyralog.share.track.jobs",
    "boolean",
    "false",
    any,
    "Whether the jobs of a share group have IDs, priorities and outcomes. Its topic must have one partition.",
  ),
  define(
    "pyralog.share.unattended.ms",
    "long",
    "120000",
    atLeast(-1),
    "How long the jobs of a queue may wait without a worker before health reports that. -1 means forever.",
  ),
  define(
    "share.assignment.interval.ms",
    "int",
    "1000",
    between(0, 15_000),
    "Minimum interval between assignments in a share group.",
  ),
  define(
    "share.auto.offset.reset",
    "string",
    "latest",
    {
      kind: "pattern",
      pattern: shareOffsetReset,
      expected: "latest, earliest or by_duration:PnDTnHnMn.nS",
    },
    "Where a share group starts: latest, earliest or by_duration:PnDTnHnMn.nS.",
  ),
  define(
    "share.delivery.count.limit",
    "int",
    "5",
    atLeast(1),
    "Maximum delivery attempts for a record in a share group.",
  ),
  define(
    "share.heartbeat.interval.ms",
    "int",
    "5000",
    atLeast(1),
    "Heartbeat interval of the members of a share group.",
  ),
  define(
    "share.isolation.level",
    "string",
    "read_uncommitted",
    oneOf("read_committed", "read_uncommitted"),
    "Whether a share group sees records of open and aborted transactions.",
  ),
  define(
    "share.partition.max.record.locks",
    "int",
    "2000",
    atLeast(100),
    "Maximum record locks per partition of a share group.",
  ),
  define(
    "share.record.lock.duration.ms",
    "int",
    "30000",
    atLeast(1000),
    "Duration of a record lock in a share group.",
  ),
  define(
    "share.renew.acknowledge.enable",
    "boolean",
    "true",
    any,
    "Whether a member may renew a record lock.",
  ),
  define(
    "share.session.timeout.ms",
    "int",
    "45000",
    atLeast(1),
    "Session timeout of the members of a share group.",
  ),
  define(
    "streams.assignment.interval.ms",
    "int",
    "1000",
    between(0, 15_000),
    "Minimum interval between assignments in a streams group.",
  ),
  define(
    "streams.assignor.name",
    "string",
    "sticky",
    oneOf("sticky"),
    "Assignor of a streams group.",
  ),
  define(
    "streams.heartbeat.interval.ms",
    "int",
    "5000",
    between(5_000, 15_000),
    "Heartbeat interval of the members of a streams group.",
  ),
  define(
    "streams.initial.rebalance.delay.ms",
    "int",
    "3000",
    atLeast(0),
    "How long a new streams group waits for more members.",
  ),
  define(
    "streams.num.standby.replicas",
    "int",
    "0",
    between(0, 2),
    "Standby replicas of each streams task.",
  ),
  define(
    "streams.rack.aware.assignment.tags",
    "list",
    "",
    { kind: "distinct" },
    "Client tags over which standby replicas are spread.",
  ),
  define(
    "streams.session.timeout.ms",
    "int",
    "45000",
    between(45_000, 60_000),
    "Session timeout of the members of a streams group.",
  ),
];

export const clientMetricsConfigs: readonly ConfigSpec[] = [
  define(
    "interval.ms",
    "int",
    "300000",
    between(100, 3_600_000),
    "How often clients push their metrics.",
  ),
  define(
    "match",
    "list",
    "",
    {
      kind: "pattern",
      pattern:
        /^(client_(id|instance_id|software_(name|version)|source_(address|port))=[^,]+(,|$))*$/,
      expected: "a list of selector=regex pairs",
    },
    "Which clients push: selector=pattern pairs.",
  ),
  define("metrics", "list", "", any, "Name prefixes of the metrics that are pushed; '*' = all."),
];

export const groupConfigByName: ReadonlyMap<string, ConfigSpec> = new Map(
  groupConfigs.map((spec) => [spec.name, spec]),
);

export const clientMetricsConfigByName: ReadonlyMap<string, ConfigSpec> = new Map(
  clientMetricsConfigs.map((spec) => [spec.name, spec]),
);
