// DescribeTopicPartitions (75): partitions of topics, page by page (KIP-966). Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  leaderEpoch,
  nodeId,
  partitionIndex,
  string,
  struct,
  uuid,
} from "../schema.ts";

export const DescribeTopicPartitions = api("DescribeTopicPartitions", {
  key: 75,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** Empty = all topics. */
    topics: array({ name: string }),
    /** Partitions per page; the node may lower it. */
    responsePartitionLimit: int32,
    /** `nextCursor` of the previous response, or null for the first page. */
    cursor: struct({ topicName: string, partitionIndex }).nullable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** Sorted by name. */
    topics: array({
      /**
       * NONE, UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION or TOPIC_AUTHORIZATION_FAILED.
       */
      errorCode: int16,
      name: string.nullable(),
      topicId: uuid,
      isInternal: bool,
      partitions: array({
        /** NONE or LEADER_NOT_AVAILABLE. */
        errorCode: int16,
        partitionIndex,
        /** -1 = none. */
        leaderId: nodeId,
        leaderEpoch,
        replicaNodes: array(nodeId),
        isrNodes: array(nodeId),
        /** Replicas outside the ISR that could lead without data loss; null if not tracked. */
        eligibleLeaderReplicas: array(nodeId).nullable(),
        lastKnownElr: array(nodeId).nullable(),
        offlineReplicas: array(nodeId),
      }),
      /** Bit per AclOperation. */
      topicAuthorizedOperations: int32.default(-2147483648),
    }),
    /** Where the next page starts; null = this was the last. */
    nextCursor: struct({ topicName: string, partitionIndex }).nullable(),
  },
});
export type DescribeTopicPartitionsRequest = RequestOf<typeof DescribeTopicPartitions>;
export type DescribeTopicPartitionsResponse = ResponseOf<typeof DescribeTopicPartitions>;
