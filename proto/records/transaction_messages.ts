// Messages between a transaction coordinator and the leaders of a transaction's partitions. They do
// what AddPartitionsToTxn v4 and WriteTxnMarkers do between Kafka brokers.
//
// `stateOffset` is the high watermark of the coordinator's log when it made the decision. It orders
// the messages about one producer, also across coordinators.

import {
  type MessageOf,
  array,
  bool,
  int8,
  int16,
  int32,
  int64,
  message,
  partitionIndex,
  string,
  uuid,
} from "../schema.ts";

const flat = { versions: [0, 0], flexible: 0 } as const;
const partition = { topicId: uuid, partition: partitionIndex };
/** Echoed in the response. Together they identify a resend. */
const requestId = { bootId: int64, request: int64 };

const VerifyRequest = message("VerifyRequest", {
  ...flat,
  fields: {
    ...requestId,
    transactionalId: string,
    producerId: int64,
    producerEpoch: int16,
    /** False adds the partitions to the transaction. */
    verifyOnly: bool,
    partitions: array(partition),
    /** Who is charged if the transaction grows. */
    owner: string.tag(0),
  },
});

const VerifyResponse = message("VerifyResponse", {
  ...flat,
  fields: {
    ...requestId,
    stateOffset: int64,
    /** One error code per partition of the request. */
    codes: array(int16),
  },
});

const MarkerRequest = message("MarkerRequest", {
  ...flat,
  fields: {
    ...requestId,
    stateOffset: int64,
    producerId: int64,
    producerEpoch: int16,
    coordinatorEpoch: int32,
    isCommit: bool,
    transactionVersion: int8,
    /** Each marker may be appended only in this leader epoch. */
    partitions: array({ ...partition, leaderEpoch: int32 }),
  },
});

/** A request may get several responses, each for the partitions that have finished. */
const MarkerResponse = message("MarkerResponse", {
  ...flat,
  fields: { ...requestId, partitions: array({ ...partition, leaderEpoch: int32, code: int16 }) },
});

export const transactionTables = {
  "verify-request": { type: 0, table: VerifyRequest },
  "verify-response": { type: 1, table: VerifyResponse },
  "marker-request": { type: 2, table: MarkerRequest },
  "marker-response": { type: 3, table: MarkerResponse },
} as const;

type Tables = typeof transactionTables;
export type TransactionMessage<K extends keyof Tables = keyof Tables> = {
  [Kind in K]: { readonly kind: Kind } & MessageOf<Tables[Kind]["table"]>;
}[K];
