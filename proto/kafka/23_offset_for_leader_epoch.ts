// OffsetForLeaderEpoch (23): the end offset of a leader epoch, with which a consumer detects log
// truncation (KIP-101, KIP-320). v3 replica id; v4 flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  leaderEpoch,
  offset,
  partitionIndex,
  string,
} from "../schema.ts";

export const OffsetForLeaderEpoch = api("OffsetForLeaderEpoch", {
  key: 23,
  versions: [2, 4],
  flexible: 4,
  request: {
    /** -1 for a consumer, -2 for a debugging consumer. */
    replicaId: int32.since(3).default(-2).ignorable(),
    topics: array({
      topic: string,
      partitions: array({
        partition: partitionIndex,
        /** The leader epoch known to the client, or -1 to skip the check. */
        currentLeaderEpoch: leaderEpoch.since(2).default(-1).ignorable(),
        /** The epoch to look up. */
        leaderEpoch,
      }),
    }),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(2).ignorable(),
    topics: array({
      topic: string,
      partitions: array({
        /**
         * NONE, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, TOPIC_AUTHORIZATION_FAILED,
         * KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH.
         */
        errorCode: int16,
        partition: partitionIndex,
        /** The largest known epoch at or below the requested one, or -1. */
        leaderEpoch: leaderEpoch.since(1).default(-1).ignorable(),
        /** Its end, exclusive; -1 = unknown. */
        endOffset: offset.default(-1),
      }),
    }),
  },
});
export type OffsetForLeaderEpochRequest = RequestOf<typeof OffsetForLeaderEpoch>;
export type OffsetForLeaderEpochResponse = ResponseOf<typeof OffsetForLeaderEpoch>;
