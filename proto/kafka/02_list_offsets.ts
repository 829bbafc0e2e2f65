// ListOffsets (2): look up offsets by timestamp. v2 isolation level; v4 leader epoch; v6 flexible;
// v7 max timestamp; v8 earliest local; v9 latest tiered; v10 timeout; v11 earliest pending upload
// (KIP-1023).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int64,
  int64Saturated,
  int8,
  leaderEpoch,
  nodeId,
  offset,
  partitionIndex,
  string,
} from "../schema.ts";

export const ListOffsets = api("ListOffsets", {
  key: 2,
  versions: [1, 11],
  flexible: 6,
  request: {
    /** -1 for a consumer, -2 for a debugging consumer. */
    replicaId: nodeId,
    /** 0 = read_uncommitted, 1 = read_committed: -1 (latest) is then the last stable offset. */
    isolationLevel: int8.since(2),
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /** The leader epoch known to the client, or -1 to skip the check. */
        currentLeaderEpoch: leaderEpoch.since(4).default(-1).ignorable(),
        /**
         * Unix time in milliseconds, or: -1 latest, -2 earliest, -3 record of the largest timestamp
         * (v7), -4 earliest on local disks (v8), -5 latest in tiered storage (v9), -6 earliest not
         * yet uploaded (v11). Beyond 2^53 it saturates and matches no record.
         */
        timestamp: int64Saturated,
      }),
    }),
    /** Timeout of a lookup in tiered storage. */
    timeoutMs: int32.since(10).ignorable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(2).ignorable(),
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /**
         * NONE, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, TOPIC_AUTHORIZATION_FAILED,
         * UNSUPPORTED_VERSION, KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH or
         * OFFSET_NOT_AVAILABLE.
         */
        errorCode: int16,
        /** Timestamp of the matching record; -1 for earliest, latest and no match. */
        timestamp: int64.since(1).default(-1),
        /** First offset whose timestamp is at or after the requested one, or -1. */
        offset: offset.since(1).default(-1),
        /** Epoch of the record found; -1 = unknown. */
        leaderEpoch: leaderEpoch.since(4).default(-1).ignorable(),
      }),
    }),
  },
});
export type ListOffsetsRequest = RequestOf<typeof ListOffsets>;
export type ListOffsetsResponse = ResponseOf<typeof ListOffsets>;
