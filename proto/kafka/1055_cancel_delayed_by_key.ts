// CancelDelayedByKey (1055): cancels the waiting records and schedules of a key, in a bounded part of a
// delay topic. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bytes,
  int16,
  int32,
  int64,
  string,
  uuid,
} from "../schema.ts";

export const CancelDelayedByKey = api("CancelDelayedByKey", {
  key: 1055,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** The topic that the records wait for, not its delay topic. */
    topic: string,
    /** Random. A retry with the same token gets the same count. */
    token: uuid,
    /** The key with which the records would be delivered. */
    key: bytes,
    /** 0, or the `nextOffset` of the previous response. */
    fromOffset: int64,
    /** Up to 999 further keys, for an erasure. Below feature level 11, a node may ignore them. */
    otherKeys: array(bytes).tag(0),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    canceledCount: int32,
    /** The canceled IDs, if the caller may read the topic. A retry does not get those of the first attempt. */
    ids: array(bytes),
    /** Where the next request continues, or -1 at the end. */
    nextOffset: int64,
  },
});
export type CancelDelayedByKeyRequest = RequestOf<typeof CancelDelayedByKey>;
export type CancelDelayedByKeyResponse = ResponseOf<typeof CancelDelayedByKey>;
