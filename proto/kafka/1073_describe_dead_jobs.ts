// DescribeDeadJobs (1073): lists a queue's dead letters that were neither sent back nor deleted. Any node
// serves it. A Pyralog extension. Flexible from v0.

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

const position = { partition: int32, offset: int64 };

/** The offsets [start, end) of partitions of the dead-letter topic, with one entry for each. */
const letterRanges = array({ partition: int32, start: int64, end: int64 });

/** A request sets at most one of the first four fields. Without any, it is about all dead jobs. */
export const deadJobSelection = {
  id: string.nullable(),
  key: bytes.nullable(),
  /** The job's position in the queue's topic. */
  positions: array(position),
  /** Positions in the dead-letter topic. Each also selects the other dead letters of its job. */
  deadLetters: array(position),
  /** Empty in the first request, and then the `rest` of the previous response. */
  ranges: letterRanges,
  /** From 1 to 1,000 jobs. */
  limit: int32.default(100),
};

export const deadJobsResult = {
  errorCode: int16,
  errorMessage: string.nullable(),
  /** With an error, its problem type in the HTTP API, or empty. */
  problem: string,
  /** What is left to examine. It never has a dead letter that is newer than the first request. */
  rest: letterRanges,
};

export const DescribeDeadJobs = api("DescribeDeadJobs", {
  key: 1073,
  versions: [0, 0],
  flexible: 0,
  request: { groupId: string, topic: string, ...deadJobSelection, isNewestFirst: bool },
  response: {
    ...deadJobsResult,
    /** The queue has no dead-letter topic. */
    dropsFailedJobs: bool,
    /** About 1 MiB at most. It may be empty before the end. */
    jobs: array({
      /** In the queue's topic, or -1 if the dead letter does not say. */
      ...position,
      letterPartition: int32,
      letterOffset: int64,
      attempt: int32,
      error: string,
      /** Unix ms. */
      finishedAt: int64,
      id: string.nullable(),
      key: bytes.nullable(),
      /** False if the dead letter has no copy of the job, or that exceeds 1 MiB. */
      hasRecord: bool,
      value: bytes.nullable(),
      headers: array({ key: bytes, value: bytes.nullable() }),
    }),
  },
});
export type DescribeDeadJobsRequest = RequestOf<typeof DescribeDeadJobs>;
export type DescribeDeadJobsResponse = ResponseOf<typeof DescribeDeadJobs>;
