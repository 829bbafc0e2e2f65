// DescribeShareProgress (1030), v0, a Pyralog extension: counts the records of a share group by their
// state, and previews a reset or a deletion. The group's coordinator serves it.
//
// Errors: coordinator errors, GROUP_ID_NOT_FOUND (also for a group of another type).

import type {
  DescribeShareProgressRequest as Request,
  DescribeShareProgressResponse as Response,
} from "../../../../proto/kafka/1030_describe_share_progress.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  describeProgress,
  type PartitionProgress,
  previewReset,
  validateDeadLetterTopic,
} from "../../queue/queue.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId, deadLetterTopic, resets, previewsDeletion } = call.request;
  const reply = (errorCode: number, all: PartitionProgress[], effects: Response["effects"]) =>
    broker.reply(call, {
      errorCode,
      effects,
      isPaused: broker.shares.rulesOf(groupId).isPaused,
      ...visibleProgress(broker, call, groupId, all, deadLetterTopic),
    });
  const onDescribed = (code: number, all: PartitionProgress[] | null): void => {
    if (all === null) return reply(code || ErrorCode.GROUP_ID_NOT_FOUND, [], null);
    if (resets.length === 0 && !previewsDeletion) return reply(code, all, null);
    const targets = new Map(resets.map((each) => [`${each.topic}/${each.partition}`, each.offset]));
    broker.groups.execute(
      groupId,
      (shard) =>
        all.flatMap((each) => {
          const { topic, partition } = each;
          const target = previewsDeletion ? null : targets.get(`${topic}/${partition}`);
          if (target === undefined || !broker.access.isVisible(call, "Topic", topic)) return [];
          return { topic, partition, ...previewReset(broker.image, shard, groupId, each, target) };
        }),
      (previewed, effects) => reply(previewed, all, effects),
      call,
    );
  };
  describeProgress(broker, call, groupId, onDescribed, broker.shares.declarations.heldBy(groupId));
}

/** Leaves out what would describe a topic that the caller may not. */
export function visibleProgress(
  { access, image }: Broker,
  call: Call,
  group: string,
  all: readonly PartitionProgress[],
  deadLetterTopic = "",
): Pick<Response, "partitions" | "deadLetterProblem"> {
  const isVisible = (topic: string) => topic !== "" && access.isVisible(call, "Topic", topic);
  const own = image.configs.shareRules(group).deadLetterTopic;
  const name = deadLetterTopic || own;
  const hidden = isVisible(own) ? null : "the reason needs Describe on the dead-letter topic";
  return {
    partitions: all
      .filter(({ topic }) => isVisible(topic))
      .map(
        ({
          topicId: _id,
          leaderEpoch: _epoch,
          ageMs: _age,
          isPolled: _polled,
          deadLetterFailure: failure,
          ...counts
        }) => ({
          ...counts,
          deadLetterFailure: failure && (hidden ?? failure),
        }),
      ),
    deadLetterProblem: isVisible(name) ? (validateDeadLetterTopic(image, name) ?? "") : "",
  };
}

export const describeShareProgress = defineHandler<Request, Response>(
  "DescribeShareProgress",
  handle,
);
