// DescribeTransactions (65): the state of transactional ids (KIP-664).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int64,
  partitionIndex,
  producerId,
  string,
} from "../schema.ts";

export const DescribeTransactions = api("DescribeTransactions", {
  key: 65,
  versions: [0, 0],
  flexible: 0,
  request: {
    transactionalIds: array(string),
  },
  response: {
    throttleTimeMs: int32,
    transactionStates: array({
      errorCode: int16,
      transactionalId: string,
      transactionState: string,
      transactionTimeoutMs: int32,
      /** Unix ms; -1 before the producer's first transaction. */
      transactionStartTimeMs: int64,
      producerId,
      producerEpoch: int16,
      topics: array({ topic: string, partitions: array(partitionIndex) }),
    }),
  },
});
export type DescribeTransactionsRequest = RequestOf<typeof DescribeTransactions>;
export type DescribeTransactionsResponse = ResponseOf<typeof DescribeTransactions>;
