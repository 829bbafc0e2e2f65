// DescribeTopicPartitions (75), v0: topics sorted by name, in pages (KIP-966). A page has at most
// max.request.partition.size.limit partitions and a cursor for the next page. A topic deleted
// between pages is skipped.
//
// Errors per topic: UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION, INVALID_REQUEST (the
// cursor has a negative partition or a topic that was not requested).

import type {
  DescribeTopicPartitionsRequest,
  DescribeTopicPartitionsResponse,
} from "../../../../proto/kafka/75_describe_topic_partitions.ts";
import { countLeading, elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { noTopicId, partitionIndex } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { isInternalTopic, validateTopicName } from "../../metadata/metadata.ts";
import { describeTopic, operationsNotRequested } from "./admin.ts";
import { type Broker, defineHandler } from "../broker.ts";

type TopicResponse = DescribeTopicPartitionsResponse["topics"][number];
type Cursor = DescribeTopicPartitionsResponse["nextCursor"];

function handle(
  broker: Broker,
  call: Call<DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse>,
): void {
  const { request } = call;
  const { cursor } = request;
  const reply = (topics: readonly TopicResponse[], nextCursor: Cursor): void => {
    broker.reply(call, { throttleTimeMs: 0, topics, nextCursor });
  };
  const requested = new Set(request.topics.map((topic) => topic.name));
  if (cursor !== null && !isValidCursor(cursor, requested)) {
    return reply(
      [...requested].map((name) =>
        errorResponse(name, ErrorCode.INVALID_REQUEST, operationsNotRequested),
      ),
      null,
    );
  }
  const names = requested.size === 0 ? broker.image.topicNames() : [...requested].sort();
  const limit = broker.image.configs.brokerNumber("max.request.partition.size.limit");
  let remaining = Math.max(1, Math.min(limit, request.responsePartitionLimit));
  const statuses = broker.availability.statuses();
  const topics: TopicResponse[] = [];
  for (
    let i = cursor === null ? 0 : firstAtOrAfter(names, cursor.topicName);
    i < names.length;
    i += 1
  ) {
    const name = names[i] ?? "";
    if (requested.size === 0 && !broker.access.isVisible(call, "Topic", name)) continue;
    const denial = broker.access.check(call, "Topic", name);
    if (denial !== null) {
      topics.push(errorResponse(name, denial.code, operationsNotRequested));
      continue;
    }
    const operations = broker.access.authorizedOperations(call, "Topic", name);
    const from = cursor !== null && cursor.topicName === name ? cursor.partitionIndex : 0;
    if (remaining === 0)
      return reply(topics, { topicName: name, partitionIndex: partitionIndex(from) });
    const topic = broker.image.topicByName(name);
    if (topic === undefined) {
      topics.push(errorResponse(name, unknownCode(name), operations));
      continue;
    }
    const to = Math.min(topic.slots.length, from + remaining);
    topics.push(
      describeTopic(broker.image, topic, statuses, operations, topic.slots.subarray(from, to)),
    );
    remaining -= Math.max(0, to - from);
    if (to < topic.slots.length)
      return reply(topics, { topicName: name, partitionIndex: partitionIndex(to) });
  }
  reply(topics, null);
}

function isValidCursor(
  cursor: { topicName: string; partitionIndex: number },
  requested: ReadonlySet<string>,
): boolean {
  return cursor.partitionIndex >= 0 && (requested.size === 0 || requested.has(cursor.topicName));
}

/** Index of the first name that is not below `name`. */
function firstAtOrAfter(names: readonly string[], name: string): number {
  return countLeading(names.length, (at) => elementAt(names, at) < name);
}

function unknownCode(name: string): number {
  return validateTopicName(name) === null
    ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    : ErrorCode.INVALID_TOPIC_EXCEPTION;
}

function errorResponse(
  name: string,
  errorCode: number,
  topicAuthorizedOperations: number,
): TopicResponse {
  return {
    errorCode,
    name,
    topicId: noTopicId,
    isInternal: isInternalTopic(name),
    partitions: [],
    topicAuthorizedOperations,
  };
}

export const describeTopicPartitions = defineHandler("DescribeTopicPartitions", handle);
