// TxnOffsetCommit (28): commits a group's offsets in a transaction. v2 leader epoch; v3 flexible,
// group membership (KIP-447); v4 TRANSACTION_ABORTABLE; v5 replaces AddOffsetsToTxn (KIP-890);
// v6 topics by id (KIP-1319).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  leaderEpoch,
  offsetSaturated,
  partitionIndex,
  producerId,
  string,
  uuid,
} from "../schema.ts";

export const TxnOffsetCommit = api("TxnOffsetCommit", {
  key: 28,
  versions: [0, 6],
  flexible: 3,
  request: {
    transactionalId: string,
    groupId: string,
    producerId,
    producerEpoch: int16,
    /** Generation of a classic group, member epoch of a KIP-848 group; -1 = not a member. */
    generationIdOrMemberEpoch: int32.since(3).default(-1),
    memberId: string.since(3),
    groupInstanceId: string.since(3).nullable(3),
    topics: array({
      name: string.until(5).ignorable(),
      topicId: uuid.since(6).ignorable(),
      partitions: array({
        partitionIndex,
        committedOffset: offsetSaturated,
        committedLeaderEpoch: leaderEpoch.since(2).default(-1).ignorable(),
        committedMetadata: string.nullable(),
      }),
    }),
  },
  response: {
    throttleTimeMs: int32,
    topics: array({
      name: string.until(5).ignorable(),
      topicId: uuid.since(6).ignorable(),
      partitions: array({ partitionIndex, errorCode: int16 }),
    }),
  },
});
export type TxnOffsetCommitRequest = RequestOf<typeof TxnOffsetCommit>;
export type TxnOffsetCommitResponse = ResponseOf<typeof TxnOffsetCommit>;
