// The configs that make a share group a declared queue, and a topic its dead-letter topic (ADR 209). A
// default applies only to a config that is not set, so each can be turned off explicitly. The exception is
// the size limit of a dead-letter topic, which grows with that of the queue's topic.

import { deadLetterNameOf, QueueConfig } from "../../../contracts/log/share.ts";
import { deadLetterRoomBytes, topicNameMax } from "../../../limits/limits.ts";
import { type ClusterImage, ConfigResource } from "../../metadata/metadata.ts";

export type Values = ReadonlyMap<string, string>;

export function defaultDeadLetterTopic(
  { configs }: ClusterImage,
  group: string,
  topic: string,
): string {
  const prefix = configs.brokerValue("errors.deadletterqueue.topic.name.prefix") || "dlq.";
  const name = deadLetterNameOf(group, prefix);
  return (name === topic ? prefix + name : name).slice(0, topicNameMax);
}

/**
 * The changes for a group that has the configs `own`. A group that already reads the topic may be a Kafka
 * client's, so without `isComplete` it gets only what keeps a failed job from being dropped.
 */
export function groupDefaults(own: Values, deadLetterTopic: string, isComplete: boolean): Values {
  if (!isComplete && own.has(QueueConfig.deadLetterTopic)) return new Map();
  return unsetIn(own, {
    [QueueConfig.deadLetterTopic]: deadLetterTopic,
    [QueueConfig.copiesRecords]: "true",
    ...(isComplete && {
      [QueueConfig.offsetReset]: "earliest",
      [QueueConfig.isolation]: "read_committed",
      [QueueConfig.backoffMs]: "1000",
      [QueueConfig.acquireMode]: "record_limit",
    }),
  });
}

/** The changes that keep dead letters without a limit, and make room for a record of `recordBytes`. */
export function deadLetterDefaults(
  { configs }: ClusterImage,
  name: string,
  recordBytes: number,
): Values {
  const own = configs.of(ConfigResource.topic, name);
  const changes = unsetIn(own, { "retention.ms": "-1", "retention.bytes": "-1" });
  const bytes = recordBytes + deadLetterRoomBytes;
  const bytesMax = Number(own.get("max.message.bytes") ?? configs.topicDefaults.maxMessageBytes);
  if (bytesMax < bytes) changes.set("max.message.bytes", String(bytes));
  return changes;
}

function unsetIn(own: Values, defaults: Record<string, string>): Map<string, string> {
  return new Map(Object.entries(defaults).filter(([name]) => !own.has(name)));
}
