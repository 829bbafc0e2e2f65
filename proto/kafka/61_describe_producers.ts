// DescribeProducers (61): the producers that a partition knows, and their open transactions (KIP-664).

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
} from "../schema.ts";

export const DescribeProducers = api("DescribeProducers", {
  key: 61,
  versions: [0, 0],
  flexible: 0,
  request: {
    topics: array({ name: string, partitionIndexes: array(partitionIndex) }),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        errorCode: int16,
        errorMessage: string.nullable().default(null),
        activeProducers: array({
          producerId: int64,
          producerEpoch: int32,
          /** -1 if the producer has written no batch in this epoch. */
          lastSequence: int32.default(-1),
          /** Of its last batch or marker, in Unix ms. */
          lastTimestamp: int64.default(-1),
          /** Of its last marker, or -1. */
          coordinatorEpoch: int32,
          /** -1 if no transaction is open. */
          currentTxnStartOffset: int64.default(-1),
        }),
      }),
    }),
  },
});
export type DescribeProducersRequest = RequestOf<typeof DescribeProducers>;
export type DescribeProducersResponse = ResponseOf<typeof DescribeProducers>;
