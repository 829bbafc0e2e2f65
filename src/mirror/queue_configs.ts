// The topic configs that protect a queue's jobs, and that a mirror cannot copy value for value (ADR 261).

import type { ConfigEntry } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { KafkaError } from "../client/client.ts";
import { QueueConfig } from "../contracts/log/share.ts";
import { copiedDefaultOf, copiedDefaultsConfig } from "../contracts/operations/mirror.ts";
import { formatHold, holdsConfig, parseHolds } from "../contracts/operations/queue_holds.ts";
import { type Clusters, forEachConcurrently, messageOf, type Selector } from "./cluster.ts";
import { type ConfigOverrides, valueOf } from "./configs.ts";
import type { Log } from "./partition_copy.ts";

type Configs = readonly ConfigEntry[];

const retentionConfigs = ["retention.bytes", "retention.ms"];

function listOf(configs: Configs, name: string): string[] {
  return valueOf(configs, name)
    .split(",")
    .map((each) => each.trim())
    .filter(Boolean);
}

/** Whether the limit is a default, of this cluster or of one that the topic was copied from. */
function isDefault(configs: Configs, name: string): boolean {
  const entry = configs.find((each) => each.name === name);
  const copied = listOf(configs, copiedDefaultsConfig);
  return entry?.source !== "topic" || copied.includes(copiedDefaultOf(name, entry.value ?? ""));
}

/** Whether this limit of a topic spares the group's unfinished jobs. */
export function isHeldAgainst(configs: Configs, group: string, limit: string): boolean {
  return parseHolds(valueOf(configs, holdsConfig)).has(group) && isDefault(configs, limit);
}

/**
 * Returns the changes that give the destination's topic the protections of the source's. The source decides
 * whether the `owned` groups have a hold, and any other group keeps one that it has in either cluster.
 * `changes` are about to be applied to the destination, and `overrides` are the user's among them.
 */
export function queueConfigChanges(
  source: Configs,
  destination: Configs,
  owned: Selector,
  { changes = {}, overrides = {} }: { changes?: ConfigOverrides; overrides?: ConfigOverrides } = {},
): Record<string, string>[] {
  const has = (configs: Configs, name: string) => configs.some((each) => each.name === name);
  if (!has(destination, holdsConfig)) return [];
  const kept = [...parseHolds(valueOf(destination, holdsConfig))].filter(
    ([group]) => !has(source, holdsConfig) || !owned(group),
  );
  const holds = [...kept, ...parseHolds(valueOf(source, holdsConfig))].map((each) =>
    formatHold(...each),
  );
  const defaults = retentionConfigs.flatMap((name) => {
    const ours = destination.find((each) => each.name === name);
    const value = changes[name] ?? (ours?.source === "topic" ? ours.value : null);
    const isCopied = value === valueOf(source, name) && !(name in overrides);
    return isCopied && isDefault(source, name) ? [copiedDefaultOf(name, value)] : [];
  });
  const sources = [source, destination].flatMap((each) =>
    listOf(each, QueueConfig.deadLetterSources),
  );
  const lists = [
    [holdsConfig, holds],
    [QueueConfig.deadLetterSources, sources],
    [copiedDefaultsConfig, defaults],
  ] as const;
  // One each, because the last two need a feature level that the first does not.
  return lists.flatMap(([name, elements]) => {
    const value = [...new Set(elements)].sort().join();
    return value === listOf(destination, name).sort().join() ? [] : [{ [name]: value }];
  });
}

/**
 * Brings the protections up to date right before applications move. Returns why a queue would lack one, or
 * null. A topic without a hold or dead letters is left to the mirror.
 *
 * A rollback leaves the retention as it is. It must also work with a cluster that was never upgraded, where
 * no Deny has ever covered dead letters, and where finalizing the upgrade adds that.
 */
export async function copyQueueConfigs(
  { source, destination, kind }: Clusters & { readonly kind: "promotion" | "rollback" },
  topics: readonly string[],
  owned: Selector,
  log: Log,
): Promise<string | null> {
  const theirs = await source.configs(topics);
  const ours = await destination.configs(topics);
  const errors: string[] = [];
  await forEachConcurrently(topics, async (topic) => {
    const wanted = theirs.get(topic) ?? [];
    if ([holdsConfig, QueueConfig.deadLetterSources].every((name) => valueOf(wanted, name) === ""))
      return;
    for (const change of queueConfigChanges(wanted, ours.get(topic) ?? [], owned))
      if (kind === "promotion" || !(copiedDefaultsConfig in change))
        await destination.admin.configureTopic(topic, change).catch((error: unknown) => {
          if (
            kind === "rollback" &&
            isUnsupported(error) &&
            QueueConfig.deadLetterSources in change
          )
            log(
              `warning: a Deny ACL on a queue's topic covers ${topic} in the source only once its upgrade is finalized`,
            );
          else errors.push(`cannot protect the jobs in ${topic}: ${messageOf(error)}`);
        });
  });
  return errors.sort().join("\n") || null;
}

/** Whether the cluster's release or feature level lacks a config. */
function isUnsupported(error: unknown): boolean {
  return error instanceof KafkaError && error.code === ErrorCode.INVALID_CONFIG;
}
