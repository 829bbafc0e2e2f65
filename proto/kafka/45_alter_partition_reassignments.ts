// AlterPartitionReassignments (45): moves a partition's replicas (KIP-455). Flexible from v0; v1
// can forbid a change of the replication factor (KIP-860).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  partitionIndex,
  string,
} from "../schema.ts";

export const AlterPartitionReassignments = api("AlterPartitionReassignments", {
  key: 45,
  versions: [0, 1],
  flexible: 0,
  request: {
    /** How long the client waits for the response. */
    timeoutMs: int32.default(60_000),
    allowReplicationFactorChange: bool.since(1).default(true),
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /** The preferred leader comes first. Null cancels a reassignment in progress. */
        replicas: array(int32).nullable().default(null),
      }),
    }),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** Echoed from the request. */
    allowReplicationFactorChange: bool.since(1).default(true).ignorable(),
    /** Top-level error code. */
    errorCode: int16,
    errorMessage: string.nullable(),
    responses: array({
      name: string,
      partitions: array({
        partitionIndex,
        /**
         * NONE, UNKNOWN_TOPIC_OR_PARTITION, INVALID_REPLICATION_FACTOR, INVALID_REPLICA_ASSIGNMENT
         * or NO_REASSIGNMENT_IN_PROGRESS.
         */
        errorCode: int16,
        errorMessage: string.nullable(),
      }),
    }),
  },
});
export type AlterPartitionReassignmentsRequest = RequestOf<typeof AlterPartitionReassignments>;
export type AlterPartitionReassignmentsResponse = ResponseOf<typeof AlterPartitionReassignments>;
