// DescribeProgress (1020), v0, a Pyralog extension: what a group's coordinator knows about its lag. A
// group that does not exist or has not been sampled yet has no history and no partitions.
//
// Errors: coordinator errors.

import type {
  DescribeProgressRequest,
  DescribeProgressResponse,
} from "../../../../proto/kafka/1020_describe_progress.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(
  broker: Broker,
  call: Call<DescribeProgressRequest, DescribeProgressResponse>,
): void {
  const { groupId } = call.request;
  const isVisible = (topic: string): boolean => broker.access.isVisible(call, "Topic", topic);
  broker.groups.execute(
    groupId,
    (shard) => {
      const { isSubscribedTo } = shard.membershipOf(groupId);
      const topics = [...shard.allCommitted(groupId).keys()];
      const progress = broker.effects.recentActivity().progressOf(groupId);
      return { unsubscribed: topics.filter((topic) => !isSubscribedTo(topic)), progress };
    },
    (errorCode, result) => {
      const { unsubscribed, progress } = result ?? {};
      const partitions = progress?.partitions.filter(({ topic }) => isVisible(topic)) ?? [];
      broker.reply(call, {
        errorCode,
        coordinator: broker.settings.nodeId,
        unsubscribedTopics: unsubscribed?.filter(isVisible) ?? [],
        isStandalone: progress?.isStandalone ?? false,
        activeMs: progress?.activeMs ?? 0,
        rebalanceAgesMs: progress?.rebalanceAgesMs ?? [],
        history: partitions.length === progress?.partitions.length ? progress.history : [],
        partitions,
      });
    },
    call,
  );
}

export const describeProgress = defineHandler("DescribeProgress", handle);
