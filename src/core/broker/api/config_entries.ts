// Builds the config entries of DescribeConfigs and CreateTopics responses: the effective value, its
// source and its synonyms.

import type { DescribeConfigsResponse } from "../../../../proto/kafka/32_describe_configs.ts";
import { loggerNames } from "../../../contracts/operations/loggers.ts";
import {
  brokerConfigByName,
  brokerConfigs,
  ConfigResource,
  type Configs,
  type ConfigSpec,
  ConfigSource,
  configTypeCodes,
  documentationOf,
  formatValue,
  type SourcedValue,
  specsOf,
  topicConfigs,
} from "../../metadata/metadata.ts";

export type ConfigEntry = DescribeConfigsResponse["results"][number]["configs"][number];

export interface EntryOptions {
  /** Empty selects all configs. */
  readonly keys: ReadonlySet<string>;
  readonly synonyms: boolean;
  readonly documentation: boolean;
  /** The entries of configs that are not set. The thousands of resources in a response share them. */
  readonly defaults: Map<ConfigSpec, ConfigEntry>;
}

/** Kafka omits the synonyms that precede the first value set under `name` itself. */
function brokerSynonyms(configs: Configs, name: string): SourcedValue[] {
  const values = configs.brokerValues(name);
  const first = values.findIndex((each) => each.name === name);
  return first < 0 ? [] : values.slice(first);
}

function isRequested(options: EntryOptions, name: string): boolean {
  return options.keys.size === 0 || options.keys.has(name);
}

function entryOf(
  spec: ConfigSpec,
  value: string | null,
  readOnly: boolean,
  values: readonly SourcedValue[],
  options: EntryOptions,
): ConfigEntry {
  const isSensitive = spec.type === "password";
  return {
    name: spec.name,
    value: value === null || isSensitive ? null : formatValue(spec, value),
    readOnly,
    configSource: values[0]?.source ?? ConfigSource.default,
    isSensitive,
    synonyms: options.synonyms ? synonymsOf(values, isSensitive) : [],
    configType: configTypeCodes[spec.type],
    documentation: options.documentation ? documentationOf(spec) : null,
  };
}

function synonymsOf(
  values: readonly SourcedValue[],
  isSensitive: boolean,
): ConfigEntry["synonyms"] {
  return values.map(({ name, text, source }) => ({
    name,
    value: isSensitive ? null : text,
    source,
  }));
}

export function topicEntries(
  configs: Configs,
  overrides: ReadonlyMap<string, string>,
  options: EntryOptions,
): ConfigEntry[] {
  return entriesOver(topicConfigs, overrides, ConfigSource.topic, options, (spec) => {
    const values = brokerSynonyms(configs, spec.synonyms[0]?.name ?? "");
    return entryOf(spec, configs.topicValue(new Map(), spec), false, values, options);
  });
}

/** The requested entries of a resource whose own configs are `overrides`. */
function entriesOver(
  specs: readonly ConfigSpec[],
  overrides: ReadonlyMap<string, string>,
  source: ConfigSource,
  options: EntryOptions,
  defaultOf: (spec: ConfigSpec) => ConfigEntry,
): ConfigEntry[] {
  return specs
    .filter(({ name }) => isRequested(options, name))
    .map((spec) => {
      const entry = options.defaults.get(spec) ?? defaultOf(spec);
      options.defaults.set(spec, entry);
      const text = overrides.get(spec.name);
      if (text === undefined) return entry;
      const value = entry.isSensitive ? null : formatValue(spec, text);
      const own = options.synonyms ? [{ name: spec.name, value, source }] : [];
      return { ...entry, value, configSource: source, synonyms: [...own, ...entry.synonyms] };
    });
}

/** Every config of this broker, plus dynamic configs with unknown names. */
export function brokerEntries(
  configs: Configs,
  node: string,
  options: EntryOptions,
): ConfigEntry[] {
  const entries: ConfigEntry[] = [];
  for (const spec of brokerConfigs) {
    if (!isRequested(options, spec.name)) continue;
    const values = brokerSynonyms(configs, spec.name);
    const value = configs.brokerValue(spec.name);
    const entry = entryOf(spec, value, spec.update === "read-only", values, options);
    // Kafka lists its replication quotas only while they are set, and does not parse them.
    if (!/throttled\.rate$|^replica\.alter/.test(spec.name)) entries.push(entry);
    else if (value !== null) entries.push({ ...entry, value });
  }
  const dynamicNames = new Set([
    ...configs.of(ConfigResource.broker, node).keys(),
    ...configs.of(ConfigResource.broker, "").keys(),
  ]);
  for (const name of dynamicNames) {
    if (brokerConfigByName.has(name) || !isRequested(options, name)) continue;
    entries.push(unknownEntry(name, configs.brokerValues(name), options));
  }
  return entries;
}

export function loggerEntries({ loggers }: Configs, options: EntryOptions): ConfigEntry[] {
  return loggerNames
    .filter((name) => isRequested(options, name))
    .map((name) => ({
      ...unknownEntry(name, [], options),
      value: loggers.levelOf(name),
      readOnly: false,
      isSensitive: false,
      configSource: ConfigSource.brokerLogger,
    }));
}

/** Only the cluster-wide dynamic defaults. Kafka returns these values exactly as they were set. */
export function clusterDefaultEntries(configs: Configs, options: EntryOptions): ConfigEntry[] {
  const entries: ConfigEntry[] = [];
  for (const [name, text] of configs.of(ConfigResource.broker, "")) {
    if (!isRequested(options, name)) continue;
    const values = configs
      .brokerValues(name)
      .filter((each) => each.source === ConfigSource.dynamicDefaultBroker);
    const spec = brokerConfigByName.get(name);
    if (spec === undefined) entries.push(unknownEntry(name, values, options));
    else entries.push({ ...entryOf(spec, text, false, values, options), value: text });
  }
  return entries;
}

/** A config with an unknown name might be a secret, so, as in Kafka, its value is withheld. */
function unknownEntry(
  name: string,
  values: readonly SourcedValue[],
  options: EntryOptions,
): ConfigEntry {
  return {
    name,
    value: null,
    readOnly: true,
    configSource: values[0]?.source ?? ConfigSource.default,
    isSensitive: true,
    synonyms: options.synonyms ? synonymsOf(values, true) : [],
    configType: 0,
    documentation: null,
  };
}

/**
 * The configs of a group or client metrics subscription. A group's defaults are reported under the
 * name of the corresponding broker config.
 */
export function plainEntries(
  configs: Configs,
  resource: number,
  resourceName: string,
  options: EntryOptions,
): ConfigEntry[] {
  const isGroup = resource === ConfigResource.group;
  const source = isGroup ? ConfigSource.group : ConfigSource.clientMetrics;
  const overrides = configs.of(resource, resourceName);
  return entriesOver(specsOf(resource), overrides, source, options, (spec) => {
    const values: SourcedValue[] = [];
    const name = spec.synonyms[0]?.name ?? spec.name;
    if (brokerConfigByName.has(name)) values.push(...configs.brokerValues(name));
    else if (isGroup && spec.default !== null)
      values.push({ name, text: spec.default, source: ConfigSource.default });
    return entryOf(spec, values[0]?.text ?? spec.default, false, values, options);
  });
}
