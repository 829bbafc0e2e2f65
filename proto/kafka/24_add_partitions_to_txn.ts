// AddPartitionsToTxn (24): adds partitions to a transaction (KIP-98). v2 PRODUCER_FENCED; v3
// flexible; v4 several transactions and verification (KIP-890); v5 TRANSACTION_ABORTABLE.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  partitionIndex,
  producerId,
  string,
} from "../schema.ts";

const topics = array({ name: string, partitions: array(partitionIndex) });
const topicResults = array({
  name: string,
  resultsByPartition: array({ partitionIndex, partitionErrorCode: int16 }),
});

export const AddPartitionsToTxn = api("AddPartitionsToTxn", {
  key: 24,
  versions: [0, 5],
  flexible: 3,
  request: {
    transactions: array({
      transactionalId: string,
      producerId,
      producerEpoch: int16,
      /** Only check that the partitions are in the transaction. */
      verifyOnly: bool,
      topics,
    }).since(4),
    v3AndBelowTransactionalId: string.until(3),
    v3AndBelowProducerId: producerId.until(3),
    v3AndBelowProducerEpoch: int16.until(3),
    v3AndBelowTopics: topics.until(3),
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16.since(4).ignorable(),
    resultsByTransaction: array({ transactionalId: string, topicResults }).since(4),
    resultsByTopicV3AndBelow: topicResults.until(3),
  },
});
export type AddPartitionsToTxnRequest = RequestOf<typeof AddPartitionsToTxn>;
export type AddPartitionsToTxnResponse = ResponseOf<typeof AddPartitionsToTxn>;
