// AddOffsetsToTxn (25): adds a group's `__consumer_offsets` partition to a transaction (KIP-98).
// v2 PRODUCER_FENCED; v3 flexible; v4 TRANSACTION_ABORTABLE.

import {
  type RequestOf,
  type ResponseOf,
  api,
  int16,
  int32,
  producerId,
  string,
} from "../schema.ts";

export const AddOffsetsToTxn = api("AddOffsetsToTxn", {
  key: 25,
  versions: [0, 4],
  flexible: 3,
  request: {
    transactionalId: string,
    producerId,
    producerEpoch: int16,
    groupId: string,
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
  },
});
export type AddOffsetsToTxnRequest = RequestOf<typeof AddOffsetsToTxn>;
export type AddOffsetsToTxnResponse = ResponseOf<typeof AddOffsetsToTxn>;
