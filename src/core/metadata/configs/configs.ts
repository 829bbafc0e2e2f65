// The configs of topics, brokers, groups and client metrics subscriptions. Values are stored as
// strings. Those that the produce path needs are parsed when they change, and topics without
// overrides share one parsed object. Those of groups, and the broker's numbers, are parsed on their
// first use after a change, because a valid value can be padded to 32,767 bytes.
//
// Precedence, as in Kafka: topic override, dynamic per-broker config, dynamic cluster-wide default,
// static config from node.toml, built-in default. The defaults that delete records are the same on all
// nodes (deleting_defaults.ts).

import { resultGroupsConfig } from "../../../contracts/log/results.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { FileDefaults } from "../../../contracts/host/commands.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import { copysetStrategies, type CopysetStrategy } from "../../../contracts/log/copyset.ts";
import { batchBytesMax, configCharsPerResource, fitsInString } from "../../../limits/limits.ts";
import { retentionPausedConfig } from "../../../contracts/operations/disaster_recovery.ts";
import {
  keyCompactedConfig,
  keyErasureConfig,
  keyIndexConfig,
  keyPartitionerConfig,
} from "../../../contracts/operations/keys.ts";
import { Loggers } from "../../../contracts/operations/loggers.ts";
import {
  copiedDefaultOf,
  copiedDefaultsConfig,
  mirrorPromotionConfig,
  mirrorSourceConfig,
} from "../../../contracts/operations/mirror.ts";
import { largestBatchOf } from "../../../limits/memory_plan.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import { configWeightOf, resourceWeightOf } from "../metadata_weights.ts";
import { brokerConfigByName, brokerConfigs } from "./broker_configs.ts";
import {
  booleanOf,
  type ConfigSpec,
  listOf,
  numberOf,
  validateValue,
  type Synonym,
  valueTooLong,
} from "./config_spec.ts";
import {
  boundedGroupConfigs,
  clientMetricsConfigByName,
  clientMetricsConfigs,
  groupConfigByName,
  groupConfigs,
} from "./group_configs.ts";
import { deletingConfigs, safestOf } from "./deleting_defaults.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { holdsConfig } from "../../../contracts/operations/queue_holds.ts";
import { needsTracking, parseShareRules, type ShareRules } from "./share_rules.ts";
import { topicConfigByName, topicConfigs } from "./topic_configs.ts";
import {
  allDelaysPausedConfig,
  delayBytesMaxConfig,
  delayPausedConfig,
} from "../../../contracts/log/delays.ts";
import {
  type KeyBoundaries,
  keyBoundariesConfig,
  noKeyBoundaries,
  parseKeyBoundaries,
} from "../../../contracts/operations/key_boundaries.ts";
import { offsetGapsConfig } from "../../../contracts/operations/offset_gaps.ts";

/** Kafka's codes for the resource types whose configs are stored in the metadata log. */
export const ConfigResource = { topic: 2, broker: 4, clientMetrics: 16, group: 32 } as const;
export type ConfigResource = (typeof ConfigResource)[keyof typeof ConfigResource];

/** Kafka's `config_source` codes. */
export const ConfigSource = {
  topic: 1,
  dynamicBroker: 2,
  dynamicDefaultBroker: 3,
  staticBroker: 4,
  default: 5,
  brokerLogger: 6,
  clientMetrics: 7,
  group: 8,
} as const;
export type ConfigSource = (typeof ConfigSource)[keyof typeof ConfigSource];

export interface SourcedValue {
  readonly name: string;
  /** The value as it was set, in the unit of `name`. */
  readonly text: string;
  readonly source: ConfigSource;
}

/** The parsed configs of a topic. "No limit" is MAX_SAFE_INTEGER unless noted otherwise. */
export interface TopicConfigs {
  readonly acceptsDeadLetters: boolean;
  readonly compacts: boolean;
  readonly deletes: boolean;
  /** compression.type as a `Codec`, or null for "producer". */
  readonly compressionCodec: number | null;
  readonly gzipLevel: number;
  readonly lz4Level: number;
  readonly zstdLevel: number;
  readonly copysetStrategy: CopysetStrategy;
  /** A list of topics. Not parsed, like `holds`. */
  readonly deadLetterSources: string;
  /** A list of groups, likewise. */
  readonly resultGroups: string;
  readonly delayBytesMax: number;
  /** From the broker config. */
  readonly areAllDelaysPaused: boolean;
  /** By the topic's config or by the broker's. */
  readonly isDelayPaused: boolean;
  readonly deleteRetentionMs: number;
  readonly durability: "fsync" | "os";
  /** Not parsed, which would multiply its size. See queue_holds.ts. */
  readonly holds: string;
  readonly hasHolds: boolean;
  /** Null for "auto". */
  readonly hasKeyIndex: boolean | null;
  readonly isErasable: boolean;
  readonly isKeyed: boolean;
  readonly keyBoundaries: KeyBoundaries;
  readonly keyBoundariesText: string;
  /** The topic, or the one that it was copied from, has been compacted. */
  readonly wasCompacted: boolean;
  readonly isMirrored: boolean;
  /** The text of a `Promotion`, or empty. */
  readonly promotion: string;
  /** Not parsed, like `holds`. See offset_gaps.ts. */
  readonly offsetGaps: string;
  readonly isTiered: boolean;
  /** From the broker config. It applies only to recovered topics. */
  readonly isRetentionPaused: boolean;
  readonly allowsUncleanElection: boolean;
  readonly overridesUncleanElection: boolean;
  readonly isRemoteCopyDisabled: boolean;
  readonly deletesRemoteOnDisable: boolean;
  /** -1 means no limit, and -2 the same as the total retention. */
  readonly localRetentionBytes: number;
  readonly localRetentionMs: number;
  readonly logAppendTime: boolean;
  readonly maxCompactionLagMs: number;
  readonly maxDecompressedBytes: number;
  readonly maxMessageBytes: number;
  readonly minCleanableRatio: number;
  readonly minCompactionLagMs: number;
  readonly minInsyncReplicas: number;
  /** The write quorum is at least a majority, even if min.insync.replicas is lower. */
  readonly hasMajorityFloor: boolean;
  /** The topic overrides min.insync.replicas, so it applies even above the replication factor. */
  readonly overridesMinInsyncReplicas: boolean;
  /** A limit that is set on the topic itself also deletes the unfinished jobs of queues. */
  readonly overridesRetentionBytes: boolean;
  readonly overridesRetentionMs: boolean;
  /** Negative means no limit. */
  readonly retentionBytes: number;
  /** Negative means no limit. */
  readonly retentionMs: number;
  readonly segmentBytes: number;
  readonly segmentMs: number;
  readonly timestampAfterMaxMs: number;
  readonly timestampBeforeMaxMs: number;
  readonly validatesKeySchema: boolean;
  readonly validatesValueSchema: boolean;
}

type Draft = { -readonly [K in keyof TopicConfigs]: TopicConfigs[K] };

const codecs: Readonly<Record<string, number>> = { ...Codec, uncompressed: Codec.none };

const parsers: ReadonlyMap<string, (draft: Draft, text: string) => void> = new Map([
  ["cleanup.policy", parseCleanupPolicy],
  ["compression.type", (draft, text) => (draft.compressionCodec = codecs[text.trim()] ?? null)],
  ["compression.gzip.level", (draft, text) => (draft.gzipLevel = numberOf(text))],
  ["compression.lz4.level", (draft, text) => (draft.lz4Level = numberOf(text))],
  ["compression.zstd.level", (draft, text) => (draft.zstdLevel = numberOf(text))],
  [
    "confluent.key.schema.validation",
    (draft, text) => (draft.validatesKeySchema = text.trim().toLowerCase() === "true"),
  ],
  [
    "confluent.value.schema.validation",
    (draft, text) => (draft.validatesValueSchema = text.trim().toLowerCase() === "true"),
  ],
  ["delete.retention.ms", (draft, text) => (draft.deleteRetentionMs = numberOf(text))],
  [
    "errors.deadletterqueue.group.enable",
    (draft, text) => (draft.acceptsDeadLetters = booleanOf(text)),
  ],
  ["max.compaction.lag.ms", (draft, text) => (draft.maxCompactionLagMs = numberOf(text))],
  [
    "max.decompressed.message.bytes",
    (draft, text) => (draft.maxDecompressedBytes = numberOf(text)),
  ],
  ["max.message.bytes", (draft, text) => (draft.maxMessageBytes = numberOf(text))],
  ["message.timestamp.after.max.ms", (draft, text) => (draft.timestampAfterMaxMs = numberOf(text))],
  [
    "message.timestamp.before.max.ms",
    (draft, text) => (draft.timestampBeforeMaxMs = numberOf(text)),
  ],
  [
    "message.timestamp.type",
    (draft, text) => (draft.logAppendTime = text.trim() === "LogAppendTime"),
  ],
  ["min.cleanable.dirty.ratio", (draft, text) => (draft.minCleanableRatio = numberOf(text))],
  ["min.compaction.lag.ms", (draft, text) => (draft.minCompactionLagMs = numberOf(text))],
  ["min.insync.replicas", (draft, text) => (draft.minInsyncReplicas = numberOf(text))],
  ["pyralog.copyset.strategy", (draft, text) => (draft.copysetStrategy = strategyOf(text.trim()))],
  [
    "pyralog.durability",
    (draft, text) => (draft.durability = text.trim() === "os" ? "os" : "fsync"),
  ],
  [QueueConfig.deadLetterSources, (draft, text) => (draft.deadLetterSources = text)],
  [resultGroupsConfig, (draft, text) => (draft.resultGroups = text)],
  [delayBytesMaxConfig, (draft, text) => (draft.delayBytesMax = numberOf(text))],
  [
    delayPausedConfig,
    (draft, text) => (draft.isDelayPaused = draft.areAllDelaysPaused || booleanOf(text)),
  ],
  [holdsConfig, (draft, text) => ([draft.holds, draft.hasHolds] = [text, /\S/.test(text)])],
  [
    keyIndexConfig,
    (draft, text) => (draft.hasKeyIndex = text.trim() === "auto" ? null : booleanOf(text)),
  ],
  [
    keyBoundariesConfig,
    (draft, text) => {
      draft.keyBoundaries = parseKeyBoundaries(text);
      draft.keyBoundariesText = text;
    },
  ],
  [keyCompactedConfig, (draft, text) => (draft.wasCompacted = booleanOf(text))],
  [keyErasureConfig, (draft, text) => (draft.isErasable = booleanOf(text))],
  [keyPartitionerConfig, (draft, text) => (draft.isKeyed = text.trim() === "murmur2")],
  [offsetGapsConfig, (draft, text) => (draft.offsetGaps = text)],
  [mirrorPromotionConfig, (draft, text) => (draft.promotion = text)],
  [mirrorSourceConfig, (draft, text) => (draft.isMirrored = text.trim() !== "")],
  [
    "pyralog.write.quorum.floor",
    (draft, text) => (draft.hasMajorityFloor = text.trim() !== "none"),
  ],
  ["local.retention.bytes", (draft, text) => (draft.localRetentionBytes = numberOf(text))],
  ["local.retention.ms", (draft, text) => (draft.localRetentionMs = numberOf(text))],
  ["remote.log.copy.disable", (draft, text) => (draft.isRemoteCopyDisabled = booleanOf(text))],
  [
    "remote.log.delete.on.disable",
    (draft, text) => (draft.deletesRemoteOnDisable = booleanOf(text)),
  ],
  ["remote.storage.enable", (draft, text) => (draft.isTiered = booleanOf(text))],
  [
    "unclean.leader.election.enable",
    (draft, text) => (draft.allowsUncleanElection = booleanOf(text)),
  ],
  ["retention.bytes", (draft, text) => (draft.retentionBytes = numberOf(text))],
  ["retention.ms", (draft, text) => (draft.retentionMs = numberOf(text))],
  ["segment.bytes", (draft, text) => (draft.segmentBytes = numberOf(text))],
  ["segment.ms", (draft, text) => (draft.segmentMs = numberOf(text))],
] as const satisfies readonly (readonly [string, (draft: Draft, text: string) => void])[]);

/** A limit that a mirror has copied from its source's default remains a default (ADR 261). */
function isExplicit(overrides: ReadonlyMap<string, string>, name: string): boolean {
  const value = overrides.get(name);
  const copied = listOf(overrides.get(copiedDefaultsConfig) ?? "");
  return value !== undefined && !copied.includes(copiedDefaultOf(name, value));
}

function strategyOf(text: string): CopysetStrategy {
  return copysetStrategies.find((each) => each === text) ?? "per_partition";
}

function parseCleanupPolicy(draft: Draft, text: string): void {
  const policies = listOf(text);
  draft.compacts = policies.includes("compact");
  draft.deletes = policies.includes("delete");
}

const blank: TopicConfigs = {
  acceptsDeadLetters: false,
  compacts: false,
  deletes: true,
  compressionCodec: null,
  gzipLevel: 0,
  lz4Level: 0,
  zstdLevel: 0,
  copysetStrategy: "per_partition",
  deleteRetentionMs: 0,
  durability: "fsync",
  deadLetterSources: "",
  resultGroups: "",
  holds: "",
  delayBytesMax: 0,
  areAllDelaysPaused: false,
  isDelayPaused: false,
  hasHolds: false,
  hasKeyIndex: null,
  isErasable: false,
  isKeyed: false,
  keyBoundaries: noKeyBoundaries,
  keyBoundariesText: "",
  wasCompacted: false,
  isMirrored: false,
  promotion: "",
  offsetGaps: "",
  isTiered: false,
  isRetentionPaused: false,
  allowsUncleanElection: false,
  overridesUncleanElection: false,
  isRemoteCopyDisabled: false,
  deletesRemoteOnDisable: false,
  localRetentionBytes: -2,
  localRetentionMs: -2,
  logAppendTime: false,
  maxCompactionLagMs: 0,
  maxDecompressedBytes: 0,
  maxMessageBytes: 0,
  minCleanableRatio: 0,
  minCompactionLagMs: 0,
  minInsyncReplicas: 1,
  hasMajorityFloor: true,
  overridesMinInsyncReplicas: false,
  overridesRetentionBytes: false,
  overridesRetentionMs: false,
  retentionBytes: -1,
  retentionMs: -1,
  segmentBytes: 0,
  segmentMs: 0,
  timestampAfterMaxMs: 0,
  timestampBeforeMaxMs: 0,
  validatesKeySchema: false,
  validatesValueSchema: false,
};

function parseOnto(base: TopicConfigs, values: Iterable<readonly [string, string]>): TopicConfigs {
  const draft: Draft = { ...base };
  for (const [name, text] of values) parsers.get(name)?.(draft, text);
  return draft;
}

interface ParsedGroup {
  readonly numbers: Map<string, number>;
  shareRules: ShareRules | null;
}

const noValues: ReadonlyMap<string, string> = new Map();
const brokerDefaults = new Map(brokerConfigs.map((spec) => [spec.name, spec.default]));

export class Configs {
  /** Local to this node. The server replaces it with the instance that filters its log. */
  loggers = new Loggers();
  readonly #settings: Settings;
  readonly #node: string;
  readonly #static: Map<string, string>;
  /** Dynamic configs by resource type and resource name, in insertion order. */
  readonly #dynamic = new Map<number, Map<string, Map<string, string>>>();
  /** The registered nodes. This node's file stands in for one that is not reported. */
  readonly #files = new Map<NodeId, ReadonlyMap<string, string>>();
  /** The defaults of the `deletingConfigs` that all nodes use. */
  readonly #deletingDefaults = new Map<ConfigSpec, string>();
  #topicDefaults: TopicConfigs = blank;
  readonly #brokerNumbers = new Map<string, number>();
  /** By a group's overrides, so groups without any share one entry. */
  #parsedGroups = new WeakMap<ReadonlyMap<string, string>, ParsedGroup>();
  /** The sum of `excessCharsOf` over all resources. */
  excessChars = 0;
  /** The sum of `configsWeightOf` over all resources. */
  weight = 0;

  constructor(settings: Settings) {
    this.#settings = settings;
    this.#node = String(settings.nodeId);
    this.#static = staticValues(settings);
    this.#reparse();
  }

  /** Updates static configs after node.toml was reloaded. A null value removes the config. */
  updateStatic(values: ReadonlyMap<string, string | null>): void {
    for (const [name, text] of values) {
      if (text === null) this.#static.delete(name);
      else this.#static.set(name, text);
    }
    this.#reparse();
  }

  /** Adds, updates or removes a registered node. Returns whether that has changed `topicDefaults`. */
  setNode(id: NodeId, node: { readonly fileDefaults: FileDefaults | null } | undefined): boolean {
    const pairs = node?.fileDefaults?.map(({ name, value }) => [name, value] as const);
    if (node === undefined) this.#files.delete(id);
    else this.#files.set(id, pairs === undefined ? this.#static : new Map(pairs));
    const hasChanged = this.#chooseDeletingDefaults();
    if (hasChanged) this.#reparse();
    return hasChanged;
  }

  /** The deleting defaults in which the nodes differ: the value in use, and that of each node. */
  *differingDefaults(): Iterable<{ name: string; used: string; nodes: Map<NodeId, string> }> {
    for (const [spec, used] of this.#deletingDefaults) {
      const nodes = this.#defaultsByNode(spec);
      // Values can differ in their spelling alone.
      if (nodes.values().some((own) => safestOf(spec, own, used) !== safestOf(spec, own, own)))
        yield { name: spec.name, used, nodes };
    }
  }

  #defaultsByNode(spec: ConfigSpec): Map<NodeId, string> {
    const defaults = new Map<NodeId, string>();
    for (const [node, file] of this.#files) {
      const text = inTopicUnit(spec, this.#brokerValues(spec.synonyms, String(node), file)[0]);
      if (text !== null) defaults.set(node, text);
    }
    return defaults;
  }

  /** Returns whether any has changed. */
  #chooseDeletingDefaults(): boolean {
    const before = [...this.#deletingDefaults.values()].join(";");
    this.#deletingDefaults.clear();
    for (const spec of deletingConfigs)
      for (const text of this.#defaultsByNode(spec).values())
        this.#deletingDefaults.set(
          spec,
          safestOf(spec, this.#deletingDefaults.get(spec) ?? text, text),
        );
    return [...this.#deletingDefaults.values()].join(";") !== before;
  }

  /** The configs of a topic without overrides. A new object after every change. */
  get topicDefaults(): TopicConfigs {
    return this.#topicDefaults;
  }

  topicConfigs(overrides: ReadonlyMap<string, string>): TopicConfigs {
    return this.#parse(this.#topicDefaults, overrides, overrides);
  }

  /** Equals `topicConfigs(overrides)`, but parses only the configs that have changed since `before`. */
  changedTopicConfigs(
    before: TopicConfigs,
    overrides: ReadonlyMap<string, string>,
    changes: readonly { readonly name: string }[],
  ): TopicConfigs {
    const values = changes.flatMap(({ name }) => {
      const spec = topicConfigByName.get(name);
      const text = spec === undefined ? null : this.topicValue(overrides, spec);
      return text === null ? [] : [[name, text] as const];
    });
    const next = this.#parse(before, overrides, values);
    // A mirror does not keep its max.message.bytes. A topic stops being one only once.
    return next.isMirrored === before.isMirrored ? next : this.topicConfigs(overrides);
  }

  #parse(
    base: TopicConfigs,
    overrides: ReadonlyMap<string, string>,
    values: Iterable<readonly [string, string]>,
  ): TopicConfigs {
    if (overrides.size === 0) return this.#topicDefaults;
    const overridesMinInsyncReplicas = overrides.has("min.insync.replicas");
    return {
      ...this.#capBatchSize(parseOnto(base, values)),
      overridesMinInsyncReplicas,
      overridesRetentionBytes: isExplicit(overrides, "retention.bytes"),
      overridesRetentionMs: isExplicit(overrides, "retention.ms"),
      overridesUncleanElection: overrides.has("unclean.leader.election.enable"),
    };
  }

  /**
   * As in Kafka, max.message.bytes may be set higher than the broker can accept. It does not apply to a
   * mirror, whose source may have batches from before the limit was lowered.
   */
  #capBatchSize(configs: TopicConfigs): TopicConfigs {
    const storable = this.storableBatchBytes;
    const limit = configs.isMirrored ? storable : configs.maxMessageBytes;
    return { ...configs, maxMessageBytes: Math.min(limit, storable) };
  }

  /** The largest batch that this node can store, whatever max.message.bytes is. */
  get storableBatchBytes(): number {
    const { segmentBytes, memory } = this.#settings;
    const affordable = memory === undefined ? Infinity : largestBatchOf(memory);
    return Math.min(batchBytesMax, segmentBytes / 2, affordable);
  }

  /** Returns a copy of the broker configs with `changes` applied to the broker resource `name`. */
  withBrokerChanges(name: string, changes: Parameters<Configs["change"]>[2]): Configs {
    const next = new Configs(this.#settings);
    next.#static.clear();
    next.updateStatic(this.#static);
    for (const [node, file] of this.#files) next.#files.set(node, file);
    const resource = ConfigResource.broker;
    for (const each of this.names(resource)) {
      const values = [...this.of(resource, each)];
      next.change(
        resource,
        each,
        values.map(([setting, value]) => ({ name: setting, value })),
      );
    }
    next.change(resource, name, changes);
    return next;
  }

  /** Returns the dynamic configs of one resource. */
  of(resource: number, name: string): ReadonlyMap<string, string> {
    return this.#dynamic.get(resource)?.get(name) ?? noValues;
  }

  *declaredGroups(): Iterable<string> {
    for (const [group, overrides] of this.#dynamic.get(ConfigResource.group) ?? [])
      if (this.shareRulesOf(overrides).isDeclared) yield group;
  }

  /** Counts the resources of a type that have dynamic configs. */
  count(resource: number): number {
    return this.#dynamic.get(resource)?.size ?? 0;
  }

  /** Lists the resources of a type that have dynamic configs. */
  names(resource: number): string[] {
    return [...(this.#dynamic.get(resource)?.keys() ?? [])];
  }

  /**
   * Applies changes to one resource. A null value deletes the config. The texts of its other configs
   * are not read, because the log is replayed in slices that count only the size of a change.
   */
  change(
    resource: number,
    name: string,
    changes: readonly { readonly name: string; readonly value: string | null }[],
  ): void {
    let byName = this.#dynamic.get(resource);
    if (byName === undefined) {
      byName = new Map();
      this.#dynamic.set(resource, byName);
    }
    const values = byName.get(name) ?? new Map<string, string>();
    this.#parsedGroups.delete(values);
    this.#addToTotals(name, values, -1);
    for (const change of changes) {
      this.weight -= configWeightOf(change.name, values.get(change.name) ?? null);
      this.weight += configWeightOf(change.name, change.value);
      if (change.value === null) values.delete(change.name);
      else values.set(change.name, change.value);
    }
    this.#addToTotals(name, values, 1);
    if (values.size === 0) byName.delete(name);
    else byName.set(name, values);
    if (resource === ConfigResource.broker) this.#reparse();
  }

  drop(resource: number, name: string): void {
    const names = [...this.of(resource, name).keys()];
    this.change(
      resource,
      name,
      names.map((each) => ({ name: each, value: null })),
    );
  }

  #addToTotals(name: string, values: ReadonlyMap<string, string>, sign: 1 | -1): void {
    this.excessChars += sign * excessCharsOf(name, values);
    this.weight += sign * resourceWeightOf(name, values);
  }

  /** Returns the effective value of a broker config, or null if it is unset and has no default. */
  brokerValue(name: string): string | null {
    // The levels of `#brokerValues`, without its allocations, because ticks read configs.
    return (
      this.of(ConfigResource.broker, this.#node).get(name) ??
      this.of(ConfigResource.broker, "").get(name) ??
      this.#static.get(name) ??
      brokerDefaults.get(name) ??
      null
    );
  }

  /** Returns the effective value of a numeric broker config that has a default. */
  brokerNumber(name: string): number {
    const known = this.#brokerNumbers.get(name);
    if (known !== undefined) return known;
    const value = numberOf(this.brokerValue(name) ?? "0");
    this.#brokerNumbers.set(name, value);
    return value;
  }

  brokerBoolean(name: string): boolean {
    return booleanOf(this.brokerValue(name) ?? "false");
  }

  /** Returns every value of a broker config and its synonyms, in order of precedence. */
  brokerValues(name: string): SourcedValue[] {
    const spec = brokerConfigByName.get(name);
    const synonyms =
      spec === undefined || spec.synonyms.length === 0 ? [{ name, factor: 1 }] : spec.synonyms;
    return this.#brokerValues(synonyms);
  }

  /** Returns every value of a topic config and its synonyms, in order of precedence. */
  topicValues(overrides: ReadonlyMap<string, string>, spec: ConfigSpec): SourcedValue[] {
    const values = this.#brokerValues(spec.synonyms);
    const text = overrides.get(spec.name);
    if (text !== undefined) values.unshift({ name: spec.name, text, source: ConfigSource.topic });
    return values;
  }

  /** Returns the effective value of a topic config, in the unit of the topic config. */
  topicValue(overrides: ReadonlyMap<string, string>, spec: ConfigSpec): string | null {
    return (
      overrides.get(spec.name) ??
      this.#deletingDefaults.get(spec) ??
      inTopicUnit(spec, this.topicValues(overrides, spec)[0])
    );
  }

  /** Returns an error message if these topic overrides are invalid, otherwise null. */
  validateTopicConfigs(overrides: ReadonlyMap<string, string>): string | null {
    const error = validateAll(topicConfigByName, overrides, "topic");
    if (error !== null) return error;
    const configs = this.topicConfigs(overrides);
    const { minCompactionLagMs, maxCompactionLagMs } = configs;
    if (minCompactionLagMs > maxCompactionLagMs) {
      const min = minCompactionLagMs;
      const max = maxCompactionLagMs;
      return `min.compaction.lag.ms (${min}) exceeds max.compaction.lag.ms (${max})`;
    }
    if (configs.isKeyed && configs.acceptsDeadLetters)
      return `${keyPartitionerConfig}=murmur2 excludes errors.deadletterqueue.group.enable, because a dead letter's partition follows from that of its job`;
    const conflict = configs.isErasable ? findErasureConflict(configs, overrides) : null;
    if (conflict !== null) return `${keyErasureConfig}=true excludes ${conflict}`;
    if (!configs.isTiered) return null;
    if (this.#settings.remote === undefined)
      return "remote.storage.enable requires a bucket; set storage.remote.url on every node";
    return validateLocalRetention(configs);
  }

  /** Returns a group's value of one of the `boundedGroupConfigs`, or else the broker's default for it. */
  groupNumber(groupId: string, name: string): number {
    const overrides = this.of(ConfigResource.group, groupId);
    const { numbers } = this.#parsedGroup(overrides);
    const value = numbers.get(name) ?? this.#groupNumber(overrides, name);
    numbers.set(name, value);
    return value;
  }

  shareRules(groupId: string): ShareRules {
    return this.shareRulesOf(this.of(ConfigResource.group, groupId));
  }

  /** The rules of a group with these configs, which must not change afterward. */
  shareRulesOf(overrides: ReadonlyMap<string, string>): ShareRules {
    const parsed = this.#parsedGroup(overrides);
    parsed.shareRules ??= parseShareRules(
      (name) => (overrides.get(name) ?? groupConfigByName.get(name)?.default ?? "").trim(),
      (name) => this.#groupNumber(overrides, name),
    );
    return parsed.shareRules;
  }

  #parsedGroup(overrides: ReadonlyMap<string, string>): ParsedGroup {
    const parsed = this.#parsedGroups.get(overrides) ?? { numbers: new Map(), shareRules: null };
    this.#parsedGroups.set(overrides, parsed);
    return parsed;
  }

  /** Returns an error message if these group overrides are invalid, otherwise null. */
  validateGroupConfigs(overrides: ReadonlyMap<string, string>): string | null {
    const error = validateAll(groupConfigByName, overrides, "group");
    if (error !== null) return error;
    for (const [name, text] of overrides) {
      if (boundedGroupConfigs.test(name) && this.#groupNumber(overrides, name) !== numberOf(text))
        return `Invalid value ${text} for ${name}: it must be between ${this.#groupBounds(name).join(" and ")}`;
    }
    for (const type of ["consumer", "share"]) {
      const interval = `${type}.heartbeat.interval.ms`;
      const timeout = `${type}.session.timeout.ms`;
      if (!overrides.has(interval) && !overrides.has(timeout)) continue;
      if (this.#groupNumber(overrides, interval) >= this.#groupNumber(overrides, timeout))
        return `${interval} must be less than ${timeout}`;
    }
    const limit = needsTracking(overrides);
    if (limit !== null && overrides.get(QueueConfig.tracksJobs)?.trim().toLowerCase() !== "true")
      return `${limit} needs ${QueueConfig.tracksJobs}=true; declare the queue with trackJobs (--track-jobs), or remove the limit`;
    const deadLetterTopic = overrides.get("errors.deadletterqueue.topic.name")?.trim() ?? "";
    return deadLetterTopic.startsWith("__")
      ? `errors.deadletterqueue.topic.name must not start with "__", as ${deadLetterTopic} does`
      : null;
  }

  /** An override is clamped, because the broker's bounds may have changed since it was set. */
  #groupNumber(overrides: ReadonlyMap<string, string>, name: string): number {
    const text = overrides.get(name);
    if (text === undefined) return this.brokerNumber(`group.${name}`);
    const [min, max] = this.#groupBounds(name);
    return Math.min(Math.max(numberOf(text), min), max);
  }

  #groupBounds(name: string): [min: number, max: number] {
    const bound = (side: string) => this.brokerNumber(`group.${name.replace(".", `.${side}.`)}`);
    // Kafka's lowest minimum is 2, which must not rule out a single attempt.
    const allowsOne = name === QueueConfig.attempts && bound("min") === 2;
    return [allowsOne ? 1 : bound("min"), bound("max")];
  }

  /** Returns the maximum number of connections from one IP address. */
  connectionLimitOf(address: string): number {
    for (const override of listOf(this.brokerValue("max.connections.per.ip.overrides") ?? "")) {
      const colon = override.lastIndexOf(":");
      if (override.slice(0, colon).replace(/^\[|\]$/g, "") === address)
        return numberOf(override.slice(colon + 1));
    }
    return this.brokerNumber("max.connections.per.ip");
  }

  #reparse(): void {
    this.#chooseDeletingDefaults();
    this.#brokerNumbers.clear();
    this.#parsedGroups = new WeakMap();
    const values: [string, string][] = [];
    for (const spec of topicConfigs) {
      const text = this.topicValue(noValues, spec);
      if (text !== null) values.push([spec.name, text]);
    }
    const isRetentionPaused = this.brokerBoolean(retentionPausedConfig);
    const areAllDelaysPaused = this.brokerBoolean(allDelaysPausedConfig);
    const draft = { ...blank, isRetentionPaused, areAllDelaysPaused };
    this.#topicDefaults = this.#capBatchSize(parseOnto(draft, values));
  }

  #brokerValues(
    names: readonly Synonym[],
    node = this.#node,
    file: ReadonlyMap<string, string> = this.#static,
  ): SourcedValue[] {
    const levels = [
      { values: this.of(ConfigResource.broker, node), source: ConfigSource.dynamicBroker },
      { values: this.of(ConfigResource.broker, ""), source: ConfigSource.dynamicDefaultBroker },
      { values: file, source: ConfigSource.staticBroker },
      { values: brokerDefaults, source: ConfigSource.default },
    ];
    const found: SourcedValue[] = [];
    for (const { values, source } of levels) {
      for (const { name } of names) {
        const text = values.get(name) ?? null;
        if (text !== null) found.push({ name, text, source });
      }
    }
    return found;
  }
}

/** The characters that a resource with these configs stores beyond `configCharsPerResource`. */
export function excessCharsOf(resourceName: string, values: ReadonlyMap<string, string>): number {
  let chars = values.size === 0 ? 0 : resourceName.length;
  for (const [name, text] of values) chars += name.length + text.length;
  return Math.max(0, chars - configCharsPerResource);
}

/** Returns what an erasable topic with these configs cannot have, and why (ADR 415). */
function findErasureConflict(
  configs: TopicConfigs,
  overrides: ReadonlyMap<string, string>,
): string | null {
  if (configs.compacts)
    return "compaction; set cleanup.policy=delete, or delete a key of a compacted topic with a null value";
  if (configs.hasHolds)
    return "queues, because a queue keeps state and dead letters of its jobs; use another topic";
  if (configs.acceptsDeadLetters)
    return `the dead letters of a queue (${QueueConfig.acceptsDeadLetters}); use another topic`;
  if (configs.hasKeyIndex === false)
    return `${keyIndexConfig}=false, because reads find a key's erasure in the index; remove that config`;
  // A default of the brokers does not apply to the topic, as for a compacted one.
  const limit = ["local.retention.ms", "local.retention.bytes"].find(
    (name) => numberOf(overrides.get(name) ?? "-2") >= 0,
  );
  return limit === undefined
    ? null
    : `${limit}, because the nodes store the whole topic; check that it fits on their disks, and remove that config`;
}

/** Source: KIP-405 and KIP-950. */
function validateLocalRetention(configs: TopicConfigs): string | null {
  for (const [name, local, total] of [
    ["retention.bytes", configs.localRetentionBytes, configs.retentionBytes],
    ["retention.ms", configs.localRetentionMs, configs.retentionMs],
  ] as const) {
    if (local === -2 || local === total) continue;
    if (total >= 0 && (local === -1 || local > total))
      return `local.${name} (${local}) exceeds ${name} (${total})`;
    if (configs.isRemoteCopyDisabled)
      return `local.${name} does not apply with remote.log.copy.disable; set it to -2`;
  }
  return null;
}

/** A negative value means "no limit" in any unit. */
function inTopicUnit(spec: ConfigSpec, effective: SourcedValue | undefined): string | null {
  if (effective === undefined) return spec.default;
  const { name, text } = effective;
  const factor = spec.synonyms.find((synonym) => synonym.name === name)?.factor ?? 1;
  if (factor === 1) return text;
  const value = numberOf(text);
  return value < 0 ? "-1" : String(value * factor);
}

/** The `[kafka]` section, plus the broker configs that other sections of node.toml imply. */
function staticValues(settings: Settings): Map<string, string> {
  const values = new Map(settings.kafka);
  const derived: readonly (readonly [string, string])[] = [
    ["node.id", String(settings.nodeId)],
    ["broker.id", String(settings.nodeId)],
    ["default.replication.factor", String(settings.replicationFactor)],
    ["offsets.topic.replication.factor", String(settings.replicationFactor)],
    ["transaction.state.log.replication.factor", String(settings.replicationFactor)],
    ["min.insync.replicas", String(settings.writeQuorum)],
    ["pyralog.copyset.strategy", settings.copysetStrategy],
    ["pyralog.durability", settings.durability],
    ["remote.log.storage.system.enable", String(settings.remote !== undefined)],
  ];
  for (const [name, text] of derived) {
    if (!values.has(name) && brokerConfigByName.get(name)?.default !== text) values.set(name, text);
  }
  return values;
}

function validateAll(
  specs: ReadonlyMap<string, ConfigSpec>,
  values: ReadonlyMap<string, string>,
  resourceType: string,
): string | null {
  for (const [name, text] of values) {
    const spec = specs.get(name);
    if (spec === undefined) return `Unknown ${resourceType} config name: ${name}`;
    const error = validateValue(spec, text);
    if (error !== null) return error;
  }
  return null;
}

export function validateClientMetricsConfigs(values: ReadonlyMap<string, string>): string | null {
  return validateAll(clientMetricsConfigByName, values, "client metrics");
}

/**
 * Returns an error message if a broker config cannot be set dynamically to `text`, otherwise null.
 * As in Kafka, an unknown name is accepted because it may belong to a plugin.
 */
export function validateDynamicBrokerConfig(
  name: string,
  text: string,
  perNode: boolean,
): string | null {
  // Accepting and ignoring one of these would leave the operator believing that a node is secured.
  // Kerberos tuning secures nothing, so it gets only the warning for an unknown config.
  if (/^(listeners?|ssl|sasl|principal)\b/.test(name) && !name.startsWith("sasl.kerberos."))
    return `Cannot update ${name} dynamically; configure listeners and security in node.toml`;
  const spec = brokerConfigByName.get(name);
  if (spec === undefined) return fitsInString(text) ? null : valueTooLong(name);
  if (spec.update === "read-only")
    return `Cannot update ${name} dynamically; set it in node.toml and restart the node`;
  if (spec.update === "per-broker" && !perNode)
    return `Cannot update ${name} as a cluster-wide default; specify a broker ID`;
  if (name === "max.connections" && numberOf(text) === 0)
    return "max.connections=0 would also lock out the client that reverts it; use at least 1";
  return validateValue(spec, text);
}

/**
 * Returns an error message if this is not a valid entry of the `[kafka]` section, otherwise null.
 */
export function validateStaticBrokerConfig(name: string, text: string): string | null {
  const spec = brokerConfigByName.get(name);
  if (spec === undefined) return `Unknown broker config name: ${name}`;
  return validateValue(spec, text);
}

/** The names that the `[kafka]` section accepts. */
export const brokerConfigNames: readonly string[] = brokerConfigs.map((spec) => spec.name);

/** Returns the definition of a config of this resource type, if there is one. */
export function specOf(resource: number, name: string): ConfigSpec | undefined {
  switch (resource) {
    case ConfigResource.topic:
      return topicConfigByName.get(name);
    case ConfigResource.broker:
      return brokerConfigByName.get(name);
    case ConfigResource.group:
      return groupConfigByName.get(name);
    default:
      return clientMetricsConfigByName.get(name);
  }
}

export function specsOf(resource: number): readonly ConfigSpec[] {
  switch (resource) {
    case ConfigResource.topic:
      return topicConfigs;
    case ConfigResource.broker:
      return brokerConfigs;
    case ConfigResource.group:
      return groupConfigs;
    default:
      return clientMetricsConfigs;
  }
}

/** The configured partition count and replication factor of an internal topic. */
export function internalTopicLayout(
  configs: Configs,
  topic: string,
): { readonly partitions: number; readonly replicationFactor: number } {
  const prefix = topic === "__transaction_state" ? "transaction.state.log" : "offsets.topic";
  return {
    partitions: configs.brokerNumber(`${prefix}.num.partitions`),
    replicationFactor: configs.brokerNumber(`${prefix}.replication.factor`),
  };
}
