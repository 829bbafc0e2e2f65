// ConfirmJobs (1072): tells a sender, which may lack the right to read, whether a queue is tracked and has
// kept the jobs that it has sent. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int8,
  int16,
  int64,
  string,
} from "../schema.ts";

export const ConfirmJobs = api("ConfirmJobs", {
  key: 1072,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    topic: string,
    /** In partition 0. Without any, the response has only the queue's settings. */
    offsets: array(int64),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    /** For each offset: 1 if the job was dropped as a duplicate, 0 if it was kept, and -1 if that is unknown. */
    duplicates: array(int8),
    isTracked: bool,
    isOrdered: bool,
    /** The queue and its delayed jobs have one order, so a sender leaves the delay leader to it (ADR 400). */
    ordersDelays: bool.tag(0),
  },
});
export type ConfirmJobsRequest = RequestOf<typeof ConfirmJobs>;
export type ConfirmJobsResponse = ResponseOf<typeof ConfirmJobs>;
