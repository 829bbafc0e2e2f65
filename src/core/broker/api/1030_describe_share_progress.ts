// DescribeShareProgress (1030), v0, a Pyralog extension: counts the records of a share group by their
// state. The group's coordinator serves it.
//
// Errors: coordinator errors, GROUP_ID_NOT_FOUND (also for a group of another type).

import type {
  DescribeShareProgressRequest as Request,
  DescribeShareProgressResponse as Response,
} from "../../../../proto/kafka/1030_describe_share_progress.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import {
  describeProgress,
  type PartitionProgress,
  validateDeadLetterTopic,
} from "../../queue/queue.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId, deadLetterTopic } = call.request;
  const { offsetReset, deadLetterTopic: own } = broker.image.configs.shareRules(groupId);
  const queueTopics = offsetReset === "earliest" ? broker.shares.declarations.heldBy(groupId) : [];
  const reply = (code: number, all: PartitionProgress[] | null): void => {
    const isMissing = code === ErrorCode.NONE && all === null;
    const name = deadLetterTopic || own;
    const isVisible = (topic: string) =>
      topic !== "" && broker.access.isVisible(call, "Topic", topic);
    const hidden = isVisible(own) ? null : "the reason needs Describe on the dead-letter topic";
    const partitions = (all ?? [])
      .filter(({ topic }) => isVisible(topic))
      .map(({ topicId: _id, leaderEpoch: _epoch, deadLetterFailure: failure, ...counts }) => ({
        ...counts,
        deadLetterFailure: failure && (hidden ?? failure),
      }));
    broker.reply(call, {
      errorCode: isMissing ? ErrorCode.GROUP_ID_NOT_FOUND : code,
      partitions,
      deadLetterProblem: isVisible(name) ? (validateDeadLetterTopic(broker.image, name) ?? "") : "",
    });
  };
  describeProgress(broker, call, groupId, reply, queueTopics);
}

export const describeShareProgress = defineHandler<Request, Response>(
  "DescribeShareProgress",
  handle,
);
