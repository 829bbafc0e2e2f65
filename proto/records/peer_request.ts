// The envelope of a request from one node to another, and of its response.

import { bool, bytes, int8, int16, int32, int64, message, offset, string } from "../schema.ts";

export const PeerRequestKind = {
  request: 0,
  /** The caller no longer wants the response. */
  cancel: 1,
  ping: 2,
  response: 3,
  /** The body is one byte, an index into `failureReasons`. */
  failure: 4,
  pong: 5,
} as const;

export const PeerRequest = message("PeerRequest", {
  versions: [0, 0],
  flexible: 0,
  fields: {
    kind: int8,
    /** Chosen by the caller and echoed in the response. */
    id: int64,
    /** This field and the next five are set in a request only; see `Call`. */
    apiKey: int16,
    apiVersion: int16,
    principal: string,
    clientAddress: string,
    expectedEnd: offset,
    atMostOnce: bool,
    /** A Kafka request or response without its header. */
    body: bytes,
    traceparent: string.tag(0),
    /**
     * ShareFetch only. In a request, the size of the records that the caller has room for, or 0 for any.
     * In a `busy` failure, the larger size that the leader has found and not acquired.
     */
    recordBytes: int32.tag(1),
  },
});
