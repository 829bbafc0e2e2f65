// AlterDeadJobs (1074): sends dead jobs back to their queue, or deletes them. The coordinator of the group
// GROUP.redrive serves it. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int32,
  int64,
  string,
} from "../schema.ts";
import { deadJobSelection, deadJobsResult } from "./1073_describe_dead_jobs.ts";

export const AlterDeadJobs = api("AlterDeadJobs", {
  key: 1074,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    /** The topics whose jobs may change. If it is empty, the group must have state for exactly one. */
    topics: array(string),
    /** If false, a redrive fails at a dead letter of another topic. */
    skipsOtherTopics: bool,
    /** If false, the request is a redrive. */
    deletes: bool,
    /** It only counts the selected jobs, whatever `limit` is. */
    dryRun: bool,
    ...deadJobSelection,
  },
  response: {
    ...deadJobsResult,
    /** The dead letters that the request has handled, or would handle. */
    count: int32,
    /** Those of a redrive, by their outcome. `sent` includes `withoutHeaders`. */
    sent: int32,
    withoutHeaders: int32,
    superseded: int32,
    missing: int32,
    /** The jobs that were not deleted, because an interrupted redrive may still send them. */
    inDoubt: int32,
    /** Of `deadLetters`, those that were handled before, and those that the queue does not have. */
    handledBefore: int32,
    unknown: int32,
    /** The offsets in `rest` that are not handled yet. They include the dead letters of other queues. */
    restCount: int64,
  },
});
export type AlterDeadJobsRequest = RequestOf<typeof AlterDeadJobs>;
export type AlterDeadJobsResponse = ResponseOf<typeof AlterDeadJobs>;
