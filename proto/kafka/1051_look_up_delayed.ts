// LookUpDelayed (1051): returns the waiting record of an ID. A Pyralog extension. Flexible from v0.

import { type RequestOf, type ResponseOf, api, bool, bytes, int16, string } from "../schema.ts";

export const LookUpDelayed = api("LookUpDelayed", {
  key: 1051,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** The topic that the records wait for, not its delay topic. */
    topic: string,
    id: bytes,
    /** If no record waits, respond only once the topic has the records that are being delivered to it. */
    awaitsDeliveries: bool.tag(0),
  },
  response: {
    errorCode: int16,
    /** Its key, value and headers in the delay topic, as a record batch encodes them. Null if there is none. */
    payload: bytes.nullable(),
  },
});
export type LookUpDelayedRequest = RequestOf<typeof LookUpDelayed>;
export type LookUpDelayedResponse = ResponseOf<typeof LookUpDelayed>;
