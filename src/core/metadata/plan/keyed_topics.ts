// The config rules that keep the histories of a keyed topic, whichever tool changes the topic (ADR 378).

import { ErrorCode } from "../../../base/error_code.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import { keyCompactedConfig } from "../../../contracts/operations/keys.ts";
import { ConfigResource, type TopicConfigs } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import type { Topic } from "../image/topics.ts";
import { pinCleanupPolicy } from "./erasable_topics.ts";

type Values = ReadonlyMap<string, string>;

const limits = [
  ["retention.ms", "overridesRetentionMs"],
  ["retention.bytes", "overridesRetentionBytes"],
] as const;

/**
 * Whether readers rely on the whole history of each key. A mirror follows its source, and a queue's finished
 * jobs expire, unless their topic keeps its records forever. Clients apply this rule in `keyRulesOf`.
 */
function isLedger(configs: TopicConfigs): boolean {
  const keepsForever = configs.overridesRetentionMs && configs.retentionMs < 0;
  return configs.isKeyed && !configs.isMirrored && (!configs.hasHolds || keepsForever);
}

/**
 * Adds what the controller stores unasked to `after`, the valid configs of a new or changed topic.
 * `isReplaced` means that the request has replaced all configs.
 */
export function addKeyedConfigs(
  image: ClusterImage,
  topic: Topic | undefined,
  after: Map<string, string>,
  isReplaced = false,
): void {
  const before = topic?.configs;
  const next = image.configs.topicConfigs(after);
  const becomesLedger = before?.isKeyed !== true && isLedger(next);
  const isReplacedLedger = isReplaced && before !== undefined && isLedger(before) && next.isKeyed;
  for (const [name, overrides] of limits) {
    const isLost = isReplacedLedger && before[overrides];
    if ((becomesLedger || isLost) && !next[overrides]) after.set(name, "-1");
  }

  pinCleanupPolicy(image, after);
  if (topic === undefined || topic.configs.isErasable || next.compacts) return;
  if (!topic.compacts && !next.isErasable) return;
  // The partitions remember their compaction, but a mirror copies only records and configs, and the
  // passes of an erasable topic leave the same trace.
  const hasRemoved = [...topic.partitionSlots()].some((slot) => image.prefixOf(slot).cleanedAt > 0);
  if (hasRemoved && image.featureLevel >= release11Level) after.set(keyCompactedConfig, "true");
}

function isUncompactedLedger({ configs }: Topic): boolean {
  return isLedger(configs) && !configs.compacts;
}

/** Returns why the topic may get the configs `after` only with force, or null. */
export function checkTopicCompaction(
  image: ClusterImage,
  topic: Topic,
  after: Values,
): CommandResult | null {
  if (!isUncompactedLedger(topic) || !image.configs.topicConfigs(after).compacts) return null;
  const message = `Topic ${topic.name} is keyed, and compaction would delete all but the newest record of every key; to accept that, run "pyralog topic config ${topic.name} --set cleanup.policy=compact --force"`;
  return { code: ErrorCode.POLICY_VIOLATION, message };
}

/** Returns why the brokers cannot get the defaults of `next`, or null. */
export function checkDefaultCompaction(
  image: ClusterImage,
  next: ClusterImage["configs"],
): CommandResult | null {
  if (!next.topicConfigs(new Map()).compacts) return null;
  for (const topic of image.topics()) {
    if (
      !isUncompactedLedger(topic) ||
      image.configs.of(ConfigResource.topic, topic.name).has("cleanup.policy")
    )
      continue;
    const message = `This default would compact the keyed topic ${topic.name}, and delete all but the newest record of every key; first run "pyralog topic config ${topic.name} --set cleanup.policy=delete"`;
    return { code: ErrorCode.POLICY_VIOLATION, message };
  }
  return null;
}
