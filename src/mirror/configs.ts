// Which topic configs a mirror copies. It copies effective values, including the source's broker
// defaults, because a different default retention or cleanup policy would delete records.

import { resultGroupsConfig } from "../contracts/log/results.ts";
import type { ConfigEntry } from "../admin/admin.ts";
import { ignoredReason } from "../contracts/operations/ineffective_configs.ts";
import { delayBytesMaxConfig } from "../contracts/log/delays.ts";
import { QueueConfig } from "../contracts/log/share.ts";
import { keyBoundariesConfig } from "../contracts/operations/key_boundaries.ts";
import {
  keyCompactedConfig,
  keyErasureConfig,
  keyIndexConfig,
  keyPartitionerConfig,
} from "../contracts/operations/keys.ts";
import { copiedDefaultsConfig } from "../contracts/operations/mirror.ts";
import { holdsConfig } from "../contracts/operations/queue_holds.ts";

export type ConfigOverrides = Readonly<Record<string, string>>;

/** queue_configs.ts copies these. */
export const queueConfigs: ReadonlySet<string> = new Set([
  holdsConfig,
  QueueConfig.deadLetterSources,
  copiedDefaultsConfig,
]);

/** Pyralog's own configs that describe a topic's data, and not its cluster. */
const copiedConfigs: ReadonlySet<string> = new Set([
  delayBytesMaxConfig,
  keyBoundariesConfig,
  keyCompactedConfig,
  keyErasureConfig,
  keyIndexConfig,
  keyPartitionerConfig,
  resultGroupsConfig,
]);

/** Returns why a config of the source is not copied, or null if it is. */
export function omissionReason(name: string, isKnown: boolean): string | null {
  if (!isKnown) return "Pyralog does not have it";
  if (copiedConfigs.has(name)) return null;
  const ignored = ignoredReason(name);
  if (ignored !== null) return `it has no effect: ${ignored}`;
  return /^(min\.insync\.replicas$|remote\.|local\.retention\.|pyralog\.)/.test(name)
    ? "it depends on the destination's nodes and bucket; set it with --config"
    : null;
}

/** Returns the changes that give the destination's topic the configs of the source's. */
export function configChanges(
  source: readonly ConfigEntry[],
  destination: readonly ConfigEntry[],
  overrides: ConfigOverrides = {},
): Record<string, string> {
  const current = new Map(destination.map((entry) => [entry.name, entry]));
  const changes: Record<string, string> = {};
  for (const { name, value, source: origin } of source) {
    const ours = current.get(name);
    if (value === null || name in overrides || omissionReason(name, ours !== undefined) !== null)
      continue;
    if (value !== ours?.value || (origin === "topic" && ours.source !== "topic"))
      changes[name] = value;
  }
  for (const [name, value] of Object.entries(overrides))
    if (current.get(name)?.value !== value) changes[name] = value;
  return changes;
}

/** Empty if the config is unknown or not set. */
export function valueOf(configs: readonly ConfigEntry[] | undefined, name: string): string {
  return configs?.find((each) => each.name === name)?.value ?? "";
}

export function isCompacted(configs?: readonly ConfigEntry[]): boolean {
  return valueOf(configs, "cleanup.policy").includes("compact");
}

export function erasesKeys(configs?: readonly ConfigEntry[]): boolean {
  return valueOf(configs, keyErasureConfig) === "true";
}

/** The limits and expiry times of a broker that a client can notice, and its defaults for new topics. */
const brokerLimits = [
  /^(transaction\.max\.timeout|(transactional|producer)\.id\.expiration|connections\.max\.idle)\.ms$/,
  /^group\.((min|max|consumer|share)\.session\.timeout\.ms|(consumer\.|share\.)?max\.size)$/,
  /^group\.share\.(max\.share\.sessions|partition\.max\.record\.locks)$/,
  /^((socket\.request|offset\.metadata|message)\.max\.bytes|max\.connections\.per\.ip)$/,
  /^(offsets\.retention\.minutes|log\.retention\.(ms|bytes)|num\.partitions)$/,
  /^(auto\.create\.topics|delete\.topic)\.enable$/,
];

/** `room` is higher for a more generous value, and NaN if the broker lacks the config. */
function limitOf(configs: readonly ConfigEntry[], name: string) {
  const retention = (unit: string) => parseInt(valueOf(configs, `log.retention.${unit}`), 10);
  const retentionMs = Math.max(-1, 60_000 * (retention("minutes") || 60 * retention("hours")));
  const text = valueOf(configs, name) || (name === "log.retention.ms" ? `${retentionMs}` : "");
  const value = name.endsWith(".enable") ? Number(text === "true") : parseInt(text, 10);
  return { text, room: name.includes(".min.") ? -value : value < 0 ? Infinity : value };
}

/** Compares two brokers' configs, and says how to raise each limit that `after` has made stricter. */
export function findStricter(before: readonly ConfigEntry[], after: readonly ConfigEntry[]) {
  const isPyralog = after.some(({ name }) => name.startsWith("pyralog."));
  return after.flatMap(({ name, readOnly }) => {
    const was = limitOf(before, name);
    const is = limitOf(after, name);
    if (!(brokerLimits.some((each) => each.test(name)) && is.room < was.room)) return [];
    const remedy = readOnly
      ? `set ${isPyralog ? `kafka.${name.replaceAll(".", "_")}` : name}=${was.text} there, and restart`
      : `run "pyralog cluster config --set ${name}=${was.text}" there`;
    return `has ${name}=${is.text}, which can break clients that rely on ${was.text}; ${remedy}`;
  });
}
