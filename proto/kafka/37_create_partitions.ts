// CreatePartitions (37): adds partitions (KIP-195). v2 flexible; v3 THROTTLING_QUOTA_EXCEEDED.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  nodeId,
  string,
} from "../schema.ts";

export const CreatePartitions = api("CreatePartitions", {
  key: 37,
  versions: [0, 3],
  flexible: 2,
  request: {
    topics: array({
      name: string,
      /** The new total partition count. */
      count: int32,
      /** Replica assignment of the new partitions; null lets the controller choose. */
      assignments: array({ brokerIds: array(nodeId) }).nullable(),
    }),
    timeoutMs: int32,
    /** Validate the request without applying it. */
    validateOnly: bool,
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    results: array({
      name: string,
      /**
       * NONE, UNKNOWN_TOPIC_OR_PARTITION, REQUEST_TIMED_OUT, INVALID_TOPIC_EXCEPTION,
       * TOPIC_AUTHORIZATION_FAILED, INVALID_PARTITIONS, INVALID_REPLICA_ASSIGNMENT, NOT_CONTROLLER,
       * INVALID_REQUEST, POLICY_VIOLATION or THROTTLING_QUOTA_EXCEEDED.
       */
      errorCode: int16,
      errorMessage: string.nullable(),
    }),
  },
});
export type CreatePartitionsRequest = RequestOf<typeof CreatePartitions>;
export type CreatePartitionsResponse = ResponseOf<typeof CreatePartitions>;
