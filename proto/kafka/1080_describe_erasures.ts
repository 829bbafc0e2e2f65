// DescribeErasures (1080): how far the erasure of some keys has come in one partition. A Pyralog
// extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  bytes,
  int16,
  int32,
  int64,
  int8,
  string,
} from "../schema.ts";

export const DescribeErasures = api("DescribeErasures", {
  key: 1080,
  versions: [0, 0],
  flexible: 0,
  request: {
    topic: string,
    partition: int32,
    /** At most `erasureKeysMax`. Without keys, the request only checks the topic and returns its layout. */
    keys: array(bytes),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    partitionCount: int32,
    /** The topic has a key's records only in the partition that murmur2 selects. */
    wasAlwaysKeyed: bool,
    /** In the order of the keys. src/contracts/operations/erasures.ts documents the fields. */
    erasures: array({
      state: int8,
      markerOffset: int64,
      markerTimestamp: int64,
      hasRecords: bool,
      waitsFor: string.nullable(),
      deadline: int64,
    }),
  },
});
export type DescribeErasuresRequest = RequestOf<typeof DescribeErasures>;
export type DescribeErasuresResponse = ResponseOf<typeof DescribeErasures>;
