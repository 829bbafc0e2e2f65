// A consumer group as ConsumerGroupDescribe reports it.

import { type ClusterView, withTopicNames } from "./cluster_view.ts";
import type { ConsumerGroup } from "./consumer_group.ts";
import { preferredAssignor } from "./target.ts";

export function describeConsumerGroup(cluster: ClusterView, group: ConsumerGroup) {
  return {
    groupState: group.state,
    groupEpoch: group.epoch,
    assignmentEpoch: group.targetEpoch,
    assignorName: preferredAssignor(cluster, group),
    members: [...group.members.values()].map(({ id, metadata, current, target }) => ({
      memberId: id,
      instanceId: metadata.instanceId,
      rackId: metadata.rackId,
      memberEpoch: current.epoch,
      clientId: metadata.clientId,
      clientHost: metadata.clientHost,
      subscribedTopicNames: metadata.subscribedTopicNames,
      subscribedTopicRegex: metadata.subscribedTopicRegex,
      assignment: {
        topicPartitions: withTopicNames(cluster, current.assigned.union(current.revoking)),
      },
      targetAssignment: { topicPartitions: withTopicNames(cluster, target) },
      memberType: metadata.classic === null ? 1 : 0,
    })),
  };
}
