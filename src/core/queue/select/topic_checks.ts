// What a selector needs of its topic. An ordered group needs all records of a key in one partition
// (ADR 236), and a tracked one needs all of its jobs there (ADR 300).

import { ErrorCode } from "../../../base/error_code.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../contracts/operations/keys.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import type { ClusterImage, Topic } from "../../metadata/metadata.ts";

/** Returns why the group cannot read the topic in order, or null. */
export function checkOrderedTopic({ configs }: ClusterImage, group: string, topic: Topic) {
  if (topic.isKeyed || !configs.shareRules(group).isOrdered) return null;
  const message = `group ${truncateGroupId(group)} has ${QueueConfig.order}=key, which needs ${keyPartitionerConfig}=murmur2 on topic ${topic.name}; run "pyralog queue declare" with --order-by key`;
  return { code: ErrorCode.INVALID_CONFIG, message };
}

/** Returns why the group cannot track the topic's jobs, or null. */
export function checkTrackedTopic(group: string, { name, slots }: Topic) {
  if (slots.length === 1) return null;
  const message = `group ${truncateGroupId(group)} has ${QueueConfig.tracksJobs}=true, which needs a topic with one partition, and ${name} has ${slots.length}; use several queues instead`;
  return { code: ErrorCode.INVALID_CONFIG, message };
}
