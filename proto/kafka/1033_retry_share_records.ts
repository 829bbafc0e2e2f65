// RetryShareRecords (1033): ends the backoffs of a share group, so that its records are delivered again
// at once. A Pyralog extension. Flexible from v0.

import { type RequestOf, type ResponseOf, api, int16, int64, string } from "../schema.ts";

export const RetryShareRecords = api("RetryShareRecords", {
  key: 1033,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    /** Null for every topic of the group. */
    topic: string.nullable(),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    /** The records whose backoff has ended early, also if some partitions have failed. */
    count: int64,
  },
});
export type RetryShareRecordsRequest = RequestOf<typeof RetryShareRecords>;
export type RetryShareRecordsResponse = ResponseOf<typeof RetryShareRecords>;
