// What a move between clusters must know about delay topics and results topics. A delay topic is copied like any compacted topic, and
// delivers nothing while it or its target is a mirror.

import { delayPausedConfig, fixedDelayConfigs, targetOf } from "../contracts/log/delays.ts";
import { mainTopicOf } from "../contracts/log/internal_topics.ts";
import { fixedResultsConfigs, jobsTopicOf, resultGroupsConfig } from "../contracts/log/results.ts";
import { ErrorCode } from "../base/error_code.ts";
import type { Promotion } from "../contracts/operations/mirror.ts";
import { type Cluster, ignoring } from "./cluster.ts";
import { type ConfigOverrides, valueOf } from "./configs.ts";

/** `--config` applies to every topic, but a companion cannot change some of its configs. */
export function overridesFor(topic: string, overrides: ConfigOverrides): ConfigOverrides {
  if (mainTopicOf(topic) === null) return overrides;
  const fixed = targetOf(topic) === null ? fixedResultsConfigs : fixedDelayConfigs;
  return Object.fromEntries(Object.entries(overrides).filter(([name]) => !fixed.has(name)));
}

/**
 * The first delayed record or result after a promotion creates a companion that the source lacks. This creates
 * it there, and adds it to `promotions` as if it had been promoted while it was empty.
 */
export async function adoptCompanions(
  source: Cluster,
  topics: readonly string[],
  promotions: Map<string, Promotion>,
): Promise<void> {
  const { id, topics: originals } = await source.topics(() => true);
  for (const name of topics) {
    const target = mainTopicOf(name);
    if (target === null || promotions.has(name)) continue;
    const promotion = promotions.get(target);
    const isReturning = promotion?.source === `${id}/${originals.get(target)?.topicId}`;
    if (!isReturning || promotion.rolledBackTo !== undefined) continue;
    await source.admin.createTopic({ name }).catch(ignoring(ErrorCode.TOPIC_ALREADY_EXISTS));
    const { topicId } = await source.admin.topic(name);
    promotions.set(name, { source: `${id}/${topicId}`, at: Date.now(), ends: [0] });
  }
}

/** Call before results go back, so that they are as hidden in `to` as they are in `from`. */
export async function copyResultGroups(
  from: Cluster,
  to: Cluster,
  topics: readonly string[],
): Promise<void> {
  const names = topics.filter((name) => jobsTopicOf(name) !== null);
  if (names.length === 0) return;
  const sides = await Promise.all([from.configs(names), to.configs(names)]);
  for (const name of names) {
    const lists = sides.map((configs) => valueOf(configs.get(name), resultGroupsConfig) ?? "");
    const groups = new Set(lists.flatMap((list) => list.split(",")).filter((each) => each !== ""));
    await to.admin.configureTopic(name, { [resultGroupsConfig]: [...groups].join() });
  }
}

/**
 * Returns why the topics cannot leave the cluster yet, or null. A cluster that went on delivering would
 * append the same records as the one that takes over.
 */
export async function findUnpaused(
  cluster: Cluster,
  side: "source" | "destination",
  topics: readonly string[],
): Promise<string | null> {
  const targets = topics.flatMap((name) => targetOf(name) ?? []);
  if (targets.length === 0) return null;
  const configs = await cluster.configs(targets);
  const errors = targets
    .filter((name) => valueOf(configs.get(name), delayPausedConfig) === "false")
    .map(
      (name) =>
        `${name} still delivers delayed records in the ${side}; run "pyralog topic config ${name} --set ${delayPausedConfig}=true" there`,
    );
  return errors.join("\n") || null;
}
