// An ordered group needs all records of a key in one partition (ADR 236).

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
