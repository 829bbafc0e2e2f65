// CancelDelayed (1052): cancels waiting records and schedules. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  bytes,
  int16,
  string,
  uuid,
} from "../schema.ts";

export const CancelDelayed = api("CancelDelayed", {
  key: 1052,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** The topic that the records wait for, not its delay topic. */
    topic: string,
    /** Random. A retry with the same token gets the same results. */
    token: uuid,
    records: array({ id: bytes }),
  },
  response: {
    errorCode: int16,
    /** In request order. */
    records: array({ wasWaiting: bool }),
  },
});
export type CancelDelayedRequest = RequestOf<typeof CancelDelayed>;
export type CancelDelayedResponse = ResponseOf<typeof CancelDelayed>;
