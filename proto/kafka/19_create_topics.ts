// CreateTopics (19). v4 -1 selects the broker's default; v5 flexible, configs in the response; v6
// THROTTLING_QUOTA_EXCEEDED; v7 topic ids.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  int8,
  nodeId,
  partitionIndex,
  string,
  uuid,
} from "../schema.ts";

export const CreateTopics = api("CreateTopics", {
  key: 19,
  versions: [2, 7],
  flexible: 5,
  request: {
    topics: array({
      name: string,
      /** -1 = the broker's default (v4+), or given by `assignments`. */
      numPartitions: int32,
      /** -1 = the broker's default (v4+), or given by `assignments`. */
      replicationFactor: int16,
      /** Manual replica assignment; empty lets the controller choose. */
      assignments: array({ partitionIndex, brokerIds: array(nodeId) }),
      /** Topic config overrides. */
      configs: array({ name: string, value: string.nullable() }),
    }),
    timeoutMs: int32,
    /** Validate the request without applying it. */
    validateOnly: bool.since(1),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(2).ignorable(),
    topics: array({
      name: string,
      topicId: uuid.since(7).ignorable(),
      /**
       * NONE, REQUEST_TIMED_OUT, INVALID_TOPIC_EXCEPTION, TOPIC_AUTHORIZATION_FAILED,
       * TOPIC_ALREADY_EXISTS, INVALID_PARTITIONS, INVALID_REPLICATION_FACTOR,
       * INVALID_REPLICA_ASSIGNMENT, INVALID_CONFIG, NOT_CONTROLLER, INVALID_REQUEST,
       * POLICY_VIOLATION or THROTTLING_QUOTA_EXCEEDED.
       */
      errorCode: int16,
      errorMessage: string.since(1).nullable().ignorable(),
      /** Why `configs` is null: TOPIC_AUTHORIZATION_FAILED. */
      topicConfigErrorCode: int16.since(5).tag(0).ignorable(),
      /** -1 on error. */
      numPartitions: int32.since(5).default(-1).ignorable(),
      /** -1 on error. */
      replicationFactor: int16.since(5).default(-1).ignorable(),
      configs: array({
        name: string,
        value: string.nullable(),
        readOnly: bool,
        /** As in DescribeConfigs. */
        configSource: int8.default(-1),
        isSensitive: bool,
      })
        .since(5)
        .nullable(5)
        .ignorable(),
    }),
  },
});
export type CreateTopicsRequest = RequestOf<typeof CreateTopics>;
export type CreateTopicsResponse = ResponseOf<typeof CreateTopics>;
