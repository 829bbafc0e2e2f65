// Builds the config entries of DescribeConfigs and CreateTopics responses: the effective value, its
// source and its synonyms.

import type { DescribeConfigsResponse } from "../../../../proto/kafka/32_describe_configs.ts";
import { loggerNames } from "../../../base/loggers.ts";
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
  /** Null or empty selects all configs. */
  readonly keys: readonly string[] | null;
  readonly synonyms: boolean;
  readonly documentation: boolean;
}

export const allEntries: EntryOptions = { keys: null, synonyms: false, documentation: false };

/** Kafka omits the synonyms that precede the first value set under `name` itself. */
function brokerSynonyms(configs: Configs, name: string): SourcedValue[] {
  const texts = configs.brokerValues(name);
  const first = texts.findIndex((each) => each.name === name);
  return first < 0 ? [] : texts.slice(first);
}

function isRequested(options: EntryOptions, name: string): boolean {
  return options.keys === null || options.keys.length === 0 || options.keys.includes(name);
}

function entryOf(
  spec: ConfigSpec,
  value: string | null,
  readOnly: boolean,
  texts: readonly SourcedValue[],
  options: EntryOptions,
): ConfigEntry {
  const isSensitive = spec.type === "password";
  return {
    name: spec.name,
    value: value === null || isSensitive ? null : formatValue(spec, value),
    readOnly,
    configSource: texts[0]?.source ?? ConfigSource.default,
    isSensitive,
    synonyms: options.synonyms ? synonymsOf(texts, isSensitive) : [],
    configType: configTypeCodes[spec.type],
    documentation: options.documentation ? documentationOf(spec) : null,
  };
}

function synonymsOf(texts: readonly SourcedValue[], isSensitive: boolean): ConfigEntry["synonyms"] {
  return texts.map(({ name, text, source }) => ({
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
  const entries: ConfigEntry[] = [];
  for (const spec of topicConfigs) {
    if (!isRequested(options, spec.name)) continue;
    const texts = brokerSynonyms(configs, spec.synonyms[0]?.name ?? "");
    const text = overrides.get(spec.name);
    if (text !== undefined)
      texts.unshift({ name: spec.name, text: formatValue(spec, text), source: ConfigSource.topic });
    entries.push(entryOf(spec, configs.topicValue(overrides, spec), false, texts, options));
  }
  return entries;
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
    const texts = brokerSynonyms(configs, spec.name);
    // Kafka lists its replication quotas only while they are set.
    if (/throttled\.rate$|^replica\.alter/.test(spec.name) && texts.length === 0) continue;
    entries.push(
      entryOf(spec, configs.brokerValue(spec.name), spec.update === "read-only", texts, options),
    );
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
    const texts = configs
      .brokerValues(name)
      .filter((each) => each.source === ConfigSource.dynamicDefaultBroker);
    const spec = brokerConfigByName.get(name);
    if (spec === undefined) entries.push(unknownEntry(name, texts, options));
    else entries.push({ ...entryOf(spec, text, false, texts, options), value: text });
  }
  return entries;
}

/** A config with an unknown name might be a secret, so, as in Kafka, its value is withheld. */
function unknownEntry(
  name: string,
  texts: readonly SourcedValue[],
  options: EntryOptions,
): ConfigEntry {
  return {
    name,
    value: null,
    readOnly: true,
    configSource: texts[0]?.source ?? ConfigSource.default,
    isSensitive: true,
    synonyms: options.synonyms ? synonymsOf(texts, true) : [],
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
  const set = configs.of(resource, resourceName);
  const entries: ConfigEntry[] = [];
  for (const spec of specsOf(resource)) {
    if (!isRequested(options, spec.name)) continue;
    const text = set.get(spec.name);
    const texts: SourcedValue[] = [];
    if (text !== undefined) texts.push({ name: spec.name, text: formatValue(spec, text), source });
    const name = spec.synonyms[0]?.name ?? spec.name;
    if (brokerConfigByName.has(name)) texts.push(...configs.brokerValues(name));
    else if (isGroup && spec.default !== null)
      texts.push({ name, text: spec.default, source: ConfigSource.default });
    entries.push(entryOf(spec, texts[0]?.text ?? spec.default, false, texts, options));
  }
  return entries;
}
