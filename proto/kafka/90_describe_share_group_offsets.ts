// DescribeShareGroupOffsets (90): the start offsets of share groups (KIP-932). v1 adds their lag
// (KIP-1226).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int64,
  partitionIndex,
  string,
  uuid,
} from "../schema.ts";

export const DescribeShareGroupOffsets = api("DescribeShareGroupOffsets", {
  key: 90,
  versions: [0, 1],
  flexible: 0,
  request: {
    groups: array({
      groupId: string,
      /** Null selects all topics of the group. */
      topics: array({ topicName: string, partitions: array(partitionIndex) }).nullable(),
    }),
  },
  response: {
    throttleTimeMs: int32,
    groups: array({
      groupId: string,
      topics: array({
        topicName: string,
        topicId: uuid,
        partitions: array({
          partitionIndex,
          /** The first unfinished record, or -1 if the group has not used the partition. */
          startOffset: int64,
          leaderEpoch: int32,
          /** The number of unfinished records, or -1 if it is unknown. */
          lag: int64.since(1).default(-1).ignorable(),
          errorCode: int16,
          errorMessage: string.nullable(),
        }),
      }),
      errorCode: int16,
      errorMessage: string.nullable(),
    }),
  },
});
export type DescribeShareGroupOffsetsRequest = RequestOf<typeof DescribeShareGroupOffsets>;
export type DescribeShareGroupOffsetsResponse = ResponseOf<typeof DescribeShareGroupOffsets>;
