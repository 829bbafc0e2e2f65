// EndTxn (26): commits or aborts a transaction (KIP-98). v2 PRODUCER_FENCED; v3 flexible;
// v4 TRANSACTION_ABORTABLE; v5 bumps the producer epoch (KIP-890).

import {
  type RequestOf,
  type ResponseOf,
  api,
  bool,
  int16,
  int32,
  producerId,
  string,
} from "../schema.ts";

export const EndTxn = api("EndTxn", {
  key: 26,
  versions: [0, 5],
  flexible: 3,
  request: {
    transactionalId: string,
    producerId,
    producerEpoch: int16,
    /** False aborts. */
    committed: bool,
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
    /** The id and epoch for the next transaction; -1 on error. */
    producerId: producerId.since(5).default(-1).ignorable(),
    producerEpoch: int16.since(5).default(-1).ignorable(),
  },
});
export type EndTxnRequest = RequestOf<typeof EndTxn>;
export type EndTxnResponse = ResponseOf<typeof EndTxn>;
