// The records of `__transaction_state`, in Kafka's format. Each starts with an int16 version.

import {
  array,
  int8,
  int16,
  int32,
  int64,
  message,
  partitionIndex,
  producerId,
  string,
  versionMax,
} from "../schema.ts";

export const TransactionLogKey = message("TransactionLogKey", {
  versions: [0, 0],
  flexible: versionMax,
  fields: { transactionalId: string },
});

export const TransactionLogValue = message("TransactionLogValue", {
  versions: [0, 1],
  flexible: 1,
  fields: {
    producerId,
    previousProducerId: producerId.since(1).tag(0).default(-1),
    nextProducerId: producerId.since(1).tag(1).default(-1),
    producerEpoch: int16,
    nextProducerEpoch: int16.since(1).tag(3).default(-1),
    transactionTimeoutMs: int32,
    transactionStatus: int8,
    /** Null in the state Empty. */
    transactionPartitions: array({ topic: string, partitionIds: array(partitionIndex) }).nullable(),
    transactionLastUpdateTimestampMs: int64,
    transactionStartTimestampMs: int64,
    clientTransactionVersion: int16.since(1).tag(2),
  },
});
