// Which topic configs a mirror copies. It copies effective values, including the source's broker
// defaults, because a different default retention or cleanup policy would delete records.

import type { ConfigEntry } from "../admin/admin.ts";
import { ignoredReason } from "../contracts/operations/ineffective_configs.ts";

export type ConfigOverrides = Readonly<Record<string, string>>;

/** Returns why a config of the source is not copied, or null if it is. */
export function omissionReason(name: string, isKnown: boolean): string | null {
  if (!isKnown) return "Pyralog does not have it";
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
