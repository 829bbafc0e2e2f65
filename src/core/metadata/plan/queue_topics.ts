// The changes of a topic's configs that its queues rule out.

import { resultGroupsConfig } from "../../../contracts/log/results.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../contracts/operations/keys.ts";
import { listOf } from "../configs/config_spec.ts";
import { parseHolds } from "../configs/queue_holds.ts";
import type { ClusterImage } from "../image/image.ts";

/** Returns why the topic cannot have the configs `after`, or null. */
export function validateQueueChange(
  image: ClusterImage,
  name: string,
  after: ReadonlyMap<string, string>,
): string | null {
  const before = image.topicByName(name)?.configs;
  if (before === undefined) return null;
  const next = image.configs.topicConfigs(after);
  const findQueue = (matches: (rules: ReturnType<typeof image.configs.shareRules>) => boolean) =>
    parseHolds(next.holds)
      .keys()
      .find((group) => matches(image.configs.shareRules(group)));

  const ordered = before.isKeyed && !next.isKeyed && findQueue((rules) => rules.isOrdered);
  if (ordered)
    return `The ordered queue ${ordered} needs ${keyPartitionerConfig}=murmur2; delete its group first`;

  // A mirror follows its source, which has applied this rule.
  const startsCompaction = next.compacts && !before.compacts && !before.isMirrored;
  const unwilling = startsCompaction && findQueue((rules) => !rules.allowsCompaction);
  if (unwilling)
    return `Compaction would delete unfinished jobs of queue ${unwilling}; to accept that, first declare the queue with allowCompaction (--allow-compaction)`;

  const groups = new Set(listOf(next.resultGroups));
  const exposed = listOf(before.resultGroups).find((group) => !groups.has(group));
  if (exposed !== undefined)
    return `${resultGroupsConfig} must keep ${exposed}, because the topic may hold its results`;

  // Otherwise AlterConfigs on a dead-letter topic would lift a Deny on the topic of its queue.
  const sources = new Set(listOf(next.deadLetterSources));
  const removed = listOf(before.deadLetterSources).find((source) => !sources.has(source));
  return removed === undefined
    ? null
    : `${QueueConfig.deadLetterSources} must keep ${removed}, because the topic may hold its dead letters`;
}
