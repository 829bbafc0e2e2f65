// AlterJobs (1071): retries, rejects, cancels or clears jobs in one partition of a queue. A Pyralog extension.
// Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bytes,
  int8,
  int16,
  int32,
  int64,
  string,
  uuid,
} from "../schema.ts";
import { jobSelection } from "./1070_describe_jobs.ts";

export const AlterJobs = api("AlterJobs", {
  key: 1071,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** It must have IDs, offsets or a key, unless the request has `delayedIds` or is a clear. */
    ...jobSelection,
    /** A `JobAction`. It leaves the jobs alone that are in another state. */
    action: int8,
    /** For the dead letter of a rejected job. If it is empty, the job's last error is used. */
    reason: string,
    /** The caller has canceled a delayed job of each of these IDs. The queue records that as their outcome. */
    delayedIds: array(bytes),
    /** Random, or zero. The retry of a cancel with the same token counts the jobs of the first attempt. */
    token: uuid.tag(0),
    /**
     * For a cancel by IDs or by key, if ConfirmJobs has reported `ordersDelays`: 0 or `nextDelayedOffset`, to
     * cancel the delayed jobs first. That needs a token, and Write on the topic.
     */
    delayedFrom: int64.default(-1).tag(1),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    /** How many jobs have changed: for each ID and then for each offset, or once for the key or the clear. */
    counts: array(int32),
    /** The `fromOffset` of the next request for the key or the clear, or -1 after the last one. */
    nextOffset: int64,
    /** The `delayedFrom` of the next request for the key. */
    nextDelayedOffset: int64.default(-1).tag(0),
  },
});
export type AlterJobsRequest = RequestOf<typeof AlterJobs>;
export type AlterJobsResponse = ResponseOf<typeof AlterJobs>;
