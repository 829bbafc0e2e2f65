// ListPartitionReassignments (46): reassignments in progress (KIP-455). Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  nodeId,
  partitionIndex,
  string,
} from "../schema.ts";

export const ListPartitionReassignments = api("ListPartitionReassignments", {
  key: 46,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** How long the client waits for the response. */
    timeoutMs: int32.default(60_000),
    /** Null = all. */
    topics: array({ name: string, partitionIndexes: array(partitionIndex) })
      .nullable()
      .default(null),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    /** Only partitions that are being reassigned. */
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /** The target replicas, followed by those being removed. */
        replicas: array(nodeId),
        addingReplicas: array(nodeId),
        removingReplicas: array(nodeId),
      }),
    }),
  },
});
export type ListPartitionReassignmentsRequest = RequestOf<typeof ListPartitionReassignments>;
export type ListPartitionReassignmentsResponse = ResponseOf<typeof ListPartitionReassignments>;
