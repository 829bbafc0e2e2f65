// The config rules that keep the histories of a keyed topic, whichever tool changes the topic (ADR 378).

import { ErrorCode } from "../../../base/error_code.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import { keyCompactedConfig, unlimitedRetention } from "../../../contracts/operations/keys.ts";
import { ConfigResource } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import type { Topic } from "../image/topics.ts";

type Values = ReadonlyMap<string, string>;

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
  const hasLostRetention =
    isReplaced &&
    before !== undefined &&
    (before.overridesRetentionMs || before.overridesRetentionBytes);
  const needsRetention = next.isKeyed && (before?.isKeyed !== true || hasLostRetention);
  const hasRetention = next.overridesRetentionMs || next.overridesRetentionBytes;
  // A queue's finished jobs expire, and a mirror follows its source.
  if (needsRetention && !hasRetention && !next.hasHolds && !next.isMirrored)
    for (const [name, value] of Object.entries(unlimitedRetention)) after.set(name, value);

  if (topic === undefined || !topic.compacts || next.compacts) return;
  // The partitions remember their compaction, but a mirror copies only records and configs.
  const hasRemoved = [...topic.partitionSlots()].some((slot) => image.prefixOf(slot).cleanedAt > 0);
  if (hasRemoved && image.featureLevel >= release11Level) after.set(keyCompactedConfig, "true");
}

/** A queue has its own rule, and a mirror follows its source. */
function isLedger({ isKeyed, compacts, hasHolds, isMirrored }: Topic): boolean {
  return isKeyed && !compacts && !hasHolds && !isMirrored;
}

/** Returns why the topic may get the configs `after` only with force, or null. */
export function checkTopicCompaction(
  image: ClusterImage,
  topic: Topic,
  after: Values,
): CommandResult | null {
  if (!isLedger(topic) || !image.configs.topicConfigs(after).compacts) return null;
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
      !isLedger(topic) ||
      image.configs.of(ConfigResource.topic, topic.name).has("cleanup.policy")
    )
      continue;
    const message = `This default would compact the keyed topic ${topic.name}, and delete all but the newest record of every key; first run "pyralog topic config ${topic.name} --set cleanup.policy=delete"`;
    return { code: ErrorCode.POLICY_VIOLATION, message };
  }
  return null;
}
