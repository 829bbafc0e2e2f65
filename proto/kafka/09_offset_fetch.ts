// OffsetFetch (9): committed offsets of groups. v2 all topics; v5 leader epoch; v6 flexible; v7
// require_stable (KIP-447); v8 many groups (KIP-709); v9 member epoch; v10 topics by id.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  leaderEpoch,
  offset,
  partitionIndex,
  string,
  uuid,
} from "../schema.ts";

export const OffsetFetch = api("OffsetFetch", {
  key: 9,
  versions: [1, 10],
  flexible: 6,
  request: {
    /** v1-7 request a single group. */
    groupId: string.until(7),
    /** Null requests all topics (v2+). From v8, `groups` replaces this field. */
    topics: array({ name: string, partitionIndexes: array(partitionIndex) })
      .until(7)
      .nullable(2)
      .default([]),
    groups: array({
      groupId: string,
      /** Null: not a member. */
      memberId: string.since(9).nullable(9).ignorable(),
      /** Member epoch of a KIP-848 group; -1 = do not check. */
      memberEpoch: int32.since(9).default(-1).ignorable(),
      /** Null = all topics. */
      topics: array({
        name: string.until(9).ignorable(),
        topicId: uuid.since(10).ignorable(),
        partitionIndexes: array(partitionIndex),
      }).nullable(8),
    }).since(8),
    /** Return UNSTABLE_OFFSET_COMMIT for an offset that an open transaction may still change. */
    requireStable: bool.since(7),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(3).ignorable(),
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /** -1 = nothing committed. */
        committedOffset: offset,
        committedLeaderEpoch: leaderEpoch.since(5).default(-1).ignorable(),
        metadata: string.nullable(),
        /** As in `groups`; below v2 also the errors of the group. */
        errorCode: int16,
      }),
    }).until(7),
    /**
     * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
     * INVALID_GROUP_ID or GROUP_AUTHORIZATION_FAILED.
     */
    errorCode: int16.since(2).until(7).ignorable(),
    groups: array({
      groupId: string,
      topics: array({
        name: string.until(9).ignorable(),
        topicId: uuid.since(10).ignorable(),
        partitions: array({
          partitionIndex,
          /** -1 = nothing committed. */
          committedOffset: offset,
          committedLeaderEpoch: leaderEpoch.default(-1).ignorable(),
          metadata: string.nullable(),
          /**
           * NONE, UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, TOPIC_AUTHORIZATION_FAILED or
           * UNSTABLE_OFFSET_COMMIT.
           */
          errorCode: int16,
        }),
      }),
      /**
       * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
       * INVALID_GROUP_ID, UNKNOWN_MEMBER_ID, GROUP_AUTHORIZATION_FAILED or STALE_MEMBER_EPOCH.
       */
      errorCode: int16,
    }).since(8),
  },
});
export type OffsetFetchRequest = RequestOf<typeof OffsetFetch>;
export type OffsetFetchResponse = ResponseOf<typeof OffsetFetch>;
