// DescribeDelays (1050): counts a topic's waiting records. A Pyralog extension. Flexible from v0.

import { type RequestOf, type ResponseOf, api, int16, int64, string } from "../schema.ts";

export const DescribeDelays = api("DescribeDelays", {
  key: 1050,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** The topic that the records wait for, not its delay topic. */
    topic: string,
  },
  response: {
    errorCode: int16,
    /** A schedule counts as one record. */
    count: int64,
    bytes: int64,
    bytesMax: int64,
    scheduleCount: int64,
    /** Unix ms, or -1 if no record is waiting. */
    nextDeliverAt: int64,
    /** For how long the next record has been due. */
    latenessMs: int64,
    /** Why due records are not delivered, or empty. */
    problem: string,
  },
});
export type DescribeDelaysRequest = RequestOf<typeof DescribeDelays>;
export type DescribeDelaysResponse = ResponseOf<typeof DescribeDelays>;
