// ListDelayed (1054): lists waiting records from a bounded part of a delay topic. A Pyralog extension.
// Flexible from v0.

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
  string,
} from "../schema.ts";

export const ListDelayed = api("ListDelayed", {
  key: 1054,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** The topic that the records wait for, not its delay topic. */
    topic: string,
    /** Only the records that are delivered with this key. */
    key: bytes.nullable(),
    /** 0, or the `nextOffset` of the previous response. */
    fromOffset: int64,
    /** From 1 to 1,000. A response also ends at about 1 MiB. */
    limit: int32,
    /**
     * If true, the response has the first records of (after, until] in the order of delivery, and the
     * client merges the responses of a whole scan. Otherwise it has them in the order of the log.
     */
    isByDueTime: bool,
    afterDeliverAt: int64,
    afterOrder: int64,
    untilDeliverAt: int64,
    untilOrder: int64,
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    records: array({
      /** Unix ms. */
      deliverAt: int64,
      /** Orders the records that have the same due time. */
      order: int64,
      /** Its key, value and headers in the delay topic, as a record batch encodes them. */
      payload: bytes,
    }),
    /** Where the scan continues, or -1 at its end. */
    nextOffset: int64,
    /** Whether the scanned part has further records of the range, after the last one. */
    isTruncated: bool,
  },
});
export type ListDelayedRequest = RequestOf<typeof ListDelayed>;
export type ListDelayedResponse = ResponseOf<typeof ListDelayed>;
