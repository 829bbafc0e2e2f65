// Output of `pyralog config`: the template, the JSON schema, and the effective values with their
// origins. All derive from the tables that the node uses to load its configuration.

import { brokerConfigByName, documentationOf } from "../../core/metadata/metadata.ts";
import {
  describeDefault,
  listenerLimits,
  explainConfig,
  inheritedDefaults,
  kafkaPaths,
  locate,
  type Origin,
  redactUrl,
} from "./config.ts";
import { documentedKeys, keyByPath, listenerKeys, valueAt } from "./config_keys.ts";
import { describeOpenPorts } from "./exposure.ts";
import { openToNetwork } from "../../contracts/operations/health.ts";
import { replacedKafkaConfigs } from "./kafka_properties.ts";
import { readTextFile } from "./text_file.ts";

export { convertProperties } from "./kafka_properties.ts";

const width = 96;

/** Wraps text into TOML comment lines. */
function comment(text: string): string {
  const lines: string[] = [];
  let line = "#";
  for (const word of text.split(/\s+/)) {
    if (line.length + word.length + 1 > width) {
      lines.push(line);
      line = "#";
    }
    line += ` ${word}`;
  }
  return `${[...lines, line].join("\n")}\n`;
}

/** A default that depends on the cluster size is only described, so it cannot be uncommented. */
function setting(path: string, value: unknown, documentation: string): string {
  const name = path.slice(path.lastIndexOf(".") + 1);
  const unset = value === null || value === undefined || describeDefault(path) !== null;
  const about = comment(documentation + defaultNote(path));
  return `${about}# ${name} =${unset ? "" : ` ${JSON.stringify(value)}`}\n\n`;
}

function defaultNote(path: string): string {
  const description = describeDefault(path);
  return description === null ? "" : ` Default: ${description}.`;
}

/** Kafka's defaults are strings. Numeric ones are written as TOML numbers. */
function kafkaValue(text: string | null | undefined): unknown {
  if (text === null || text === undefined) return null;
  const number = Number(text);
  return text !== "" && Number.isSafeInteger(number) && String(number) === text ? number : text;
}

/** Returns a file with every key, its description and its default, all commented out. */
export function template(): string {
  const bySection = Map.groupBy(documentedKeys, ([path]) => path.slice(0, path.lastIndexOf(".")));
  const sections = [...bySection].map(([section, keys]) => {
    const lines = keys.map(([path, key]) => {
      const noEffectReason =
        key.noEffectReason === null ? "" : ` Has no effect: ${key.noEffectReason}.`;
      return setting(path, key.default, key.documentation + noEffectReason);
    });
    return `${section === "listeners.NAME" ? "# " : ""}[${section}]\n${lines.join("")}`;
  });
  const kafka = [...kafkaPaths]
    .filter(([, name]) => !replacedKafkaConfigs.has(name))
    .map(([path, name]) => {
      const spec = brokerConfigByName.get(name);
      return setting(
        path,
        kafkaValue(spec?.default),
        spec === undefined ? name : documentationOf(spec),
      );
    });
  return (
    "# Configuration of a Pyralog node: pyralog --config THIS-FILE\n" +
    "# The commented-out values are the defaults. PYRALOG_SECTION_KEY environment variables override\n" +
    "# this file, and --set section.key=value overrides both.\n" +
    "# For editor support, run `pyralog config schema > node.schema.json` and make this the first line:\n" +
    "#   #:schema ./node.schema.json\n\n" +
    `${sections.join("")}# Kafka broker configs, with "_" in place of ".".\n[kafka]\n${kafka.join("")}`
  );
}

type Schema = Record<string, unknown>;

const reloadNote = "Reloaded on SIGHUP.";

function objectOf(properties: Schema): Schema {
  return { type: "object", additionalProperties: false, properties };
}

/** Returns the file's JSON schema, for completion and validation in editors. */
export function schema(): object {
  const root: Schema = {};
  for (const [path, key] of keyByPath) {
    const { default: value, documentation, noEffectReason, reloadable } = key;
    const notes = [
      ...(noEffectReason === null ? [] : [`Has no effect: ${noEffectReason}.`]),
      ...(reloadable ? [reloadNote] : []),
    ];
    put(root, path.split("."), {
      ...key.schema,
      description: [documentation + defaultNote(path), ...notes].join(" "),
      ...(value === null || describeDefault(path) !== null ? {} : { default: value }),
    });
  }
  const listener: Schema = {};
  for (const [name, key] of Object.entries(listenerKeys))
    listener[name] = { ...key.schema, description: key.documentation };
  root["listeners"] = { type: "object", additionalProperties: objectOf(listener) };
  for (const [path, name] of kafkaPaths) {
    if (replacedKafkaConfigs.has(name)) continue;
    const spec = brokerConfigByName.get(name);
    const value = kafkaValue(spec?.default);
    put(root, path.split("."), {
      type: ["string", "number", "boolean", "array"],
      description: [
        (spec === undefined ? name : documentationOf(spec)) + defaultNote(path),
        ...(listenerLimits.has(name) ? [reloadNote] : []),
      ].join(" "),
      ...(value === null || describeDefault(path) !== null ? {} : { default: value }),
    });
  }
  return {
    $schema: "https://json-schema.org/draft/2020-12/schema",
    title: "Configuration of a Pyralog node",
    ...objectOf(root),
  };
}

/** Sets a nested property, creating its parent objects as needed. */
function put(properties: Schema, [name = "", ...rest]: readonly string[], leaf: Schema): void {
  if (rest.length === 0) {
    properties[name] = leaf;
    return;
  }
  const existing = properties[name];
  const inner: Schema = isObject(existing) ? existing.properties : {};
  properties[name] = objectOf(inner);
  put(inner, rest, leaf);
}

function isObject(value: unknown): value is { readonly properties: Schema } {
  return typeof value === "object" && value !== null && "properties" in value;
}

export interface ValueOrigin {
  readonly path: string;
  readonly value: unknown;
  readonly origin: string;
}

/** @throws ConfigError if the node would fail to start with this configuration. */
export function origins(
  file: string | null,
  set: readonly string[],
  warn: (line: string) => void,
): readonly ValueOrigin[] {
  const input = { file, set, env: process.env, readFile: readTextFile, warn };
  const { config, origins: found } = explainConfig(input);
  const open = describeOpenPorts(config, config.clientListeners);
  if (open !== null) warn(`the node is ${open}; ${openToNetwork.remedy}`);
  const text = file === null ? "" : readTextFile(file);
  const origin = (path: string): string => locationOf(found.get(path), file, text);
  const own = [...keyByPath].map(([path, { isSecret }]) => {
    const value = redactUrl(valueAt(config, path));
    return { path, value: isSecret && value !== null ? "(secret)" : value, origin: origin(path) };
  });
  const kafka = [...kafkaPaths]
    .filter(([, name]) => !replacedKafkaConfigs.has(name))
    .map(([path, name]) => {
      const configured = config.kafkaSettings.get(name);
      const inherited = inheritedDefaults.get(path);
      if (configured === undefined && inherited !== undefined)
        return { path, value: valueAt(config, inherited), origin: origin(inherited) };
      const value = kafkaValue(configured ?? brokerConfigByName.get(name)?.default);
      return { path, value, origin: origin(path) };
    });
  const listeners = [...found.keys()]
    .filter((path) => path.startsWith("listeners."))
    .map((path) => ({ path, value: valueAt(config, path), origin: origin(path) }));
  return [...own, ...listeners, ...kafka];
}

function locationOf(origin: Origin | undefined, file: string | null, text: string): string {
  if (origin === undefined) return "default";
  if (origin.source !== file) return origin.source;
  return `${file}:${locate(file, text, origin.key.split(".")).line}`;
}
