// What a config change does to the keys of a topic, and which keyed topics lose records by default.

import { keyRuleConfigs, keyRulesOf, retentionLimits } from "../contracts/operations/key_rules.ts";
import { keyPartitionerConfig } from "../contracts/operations/keys.ts";
import {
  describeKeyCompaction,
  describeKeying,
  describeKeyLoss,
  describeUnkeying,
} from "../text/keyed_topics.ts";
import { type ConfigChanges, configValuesOf, describeConfigsOfTopics } from "./configs.ts";
import type { Endpoint } from "./endpoint.ts";

/** Topics whose configs the user may not describe are left out. */
async function describeKeyRules(node: Endpoint, topics: readonly string[]) {
  const all = await describeConfigsOfTopics(node, topics, keyRuleConfigs, () => {});
  return Array.from(all, ([name, configs]) => ({ name, ...keyRulesOf(configs) }));
}

/** Returns a few sentences for the user who is about to make the changes. */
export async function describeKeyChanges(
  node: Endpoint,
  topic: string,
  changes: ConfigChanges,
): Promise<string[]> {
  const values = new Map(configValuesOf(changes).map(({ name, value }) => [name, value?.trim()]));
  const [now] = keyRuleConfigs.some((name) => values.has(name))
    ? await describeKeyRules(node, [topic])
    : [];
  if (now === undefined) return [];
  const isKeyed = values.has(keyPartitionerConfig)
    ? values.get(keyPartitionerConfig) === "murmur2"
    : now.isKeyed;
  if (!isKeyed) return now.isKeyed ? [describeUnkeying(topic)] : [];
  // A limit that is reset becomes the cluster's default.
  const isLimited = (name: string) =>
    values.has(name) && Number(values.get(name) ?? (now.isKeyed ? 0 : -1)) >= 0;
  const setsLimit = retentionLimits.some(isLimited);
  const keepsForever = !now.isManaged && !now.hasOwnLimit && !setsLimit;
  const notes = now.isKeyed ? [] : [describeKeying(topic, keepsForever)];
  if (now.isManaged) return notes;
  if (setsLimit) notes.push(describeKeyLoss(topic));
  if (!now.compacts && values.get("cleanup.policy")?.includes("compact"))
    notes.push(describeKeyCompaction(topic));
  return notes;
}

/** Returns what deleting records does to the topic's keys, or null if the topic has no histories. */
export async function describeKeyTrim(node: Endpoint, topic: string): Promise<string | null> {
  const [now] = await describeKeyRules(node, [topic]);
  return now?.isKeyed === true && !now.isManaged ? describeKeyLoss(topic) : null;
}

/** Returns the keyed topics whose records expire by the cluster's default. */
export async function findExpiringKeyedTopics(
  node: Endpoint,
  topics: readonly string[],
): Promise<string[]> {
  return (await describeKeyRules(node, topics))
    .filter((each) => each.isKeyed && each.expiresByDefault && !each.isManaged)
    .map(({ name }) => name)
    .sort();
}
