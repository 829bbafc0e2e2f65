// WriteTxnMarkers (27): appends commit or abort markers. v2 the transaction version (KIP-1228).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int8,
  int16,
  int32,
  partitionIndex,
  producerId,
  string,
} from "../schema.ts";

export const WriteTxnMarkers = api("WriteTxnMarkers", {
  key: 27,
  versions: [1, 2],
  flexible: 1,
  request: {
    markers: array({
      producerId,
      producerEpoch: int16,
      /** True commits, false aborts. */
      transactionResult: bool,
      topics: array({ name: string, partitionIndexes: array(partitionIndex) }),
      coordinatorEpoch: int32,
      transactionVersion: int8.since(2).ignorable(),
    }),
  },
  response: {
    markers: array({
      producerId,
      topics: array({ name: string, partitions: array({ partitionIndex, errorCode: int16 }) }),
    }),
  },
});
export type WriteTxnMarkersRequest = RequestOf<typeof WriteTxnMarkers>;
export type WriteTxnMarkersResponse = ResponseOf<typeof WriteTxnMarkers>;
