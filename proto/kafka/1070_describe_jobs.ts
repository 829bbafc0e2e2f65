// DescribeJobs (1070): looks up or lists the jobs of one partition of a queue. A Pyralog extension. Flexible
// from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  bytes,
  int8,
  int16,
  int32,
  int64,
  partitionIndex,
  string,
  struct,
} from "../schema.ts";

/** With `ids` or `offsets`, a request is about those jobs. Otherwise it is about one page of the queue. */
export const jobSelection = {
  groupId: string,
  topic: string,
  partition: partitionIndex,
  /** Only for a tracked queue. */
  ids: array(bytes),
  offsets: array(int64),
  /** Only the jobs of the page that have exactly this key. */
  key: bytes.nullable(),
  /** 0, or the `nextOffset` of the previous response. */
  fromOffset: int64,
};

export const DescribeJobs = api("DescribeJobs", {
  key: 1070,
  versions: [0, 1],
  flexible: 0,
  request: {
    ...jobSelection,
    /** The sum of the `JobState` bits that a page has. 0 selects waiting, running and retrying jobs. */
    states: int8,
    /** Of a page, from 1 to 1,000. */
    limit: int32.default(100),
    /** Whether each job has its `record`, for which a lookup must read the log. */
    includesRecords: bool,
    /** While none of the `ids` has finished, the leader holds the request this long, or at most 5 seconds. */
    waitMs: int32.since(1).ignorable(),
    /** Unless it is 0, this request ends the wait of the caller's earlier request with the same number. */
    waiterId: int64.since(1).ignorable(),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    /**
     * A page is ascending by offset, and may be empty before the end. A lookup has one entry for each ID, and
     * then one for each offset. A response ends at about 1 MiB, so a lookup may lack its last entries.
     */
    jobs: array({
      /** -1 for an unknown ID. */
      offset: int64,
      /** A `JobState`. A client that does not know `removed` takes it for canceled. */
      state: int8,
      /** The deliveries that count, including a running one. */
      attempt: int8,
      /** 0 if the job has finished. */
      attemptsMax: int8,
      /** 0 if the job has finished, or the queue is not tracked. */
      priority: int8,
      /** The last error of a retrying or dead job, or empty. */
      error: string,
      /** Unix ms, or -1 unless the job is retrying. */
      nextAttemptAt: int64,
      /** The `PostponeScope` of a retrying job that was postponed, or -1. */
      postponeScope: int8,
      /** In an ordered queue, how many later jobs of its key are known to wait for this job. */
      behind: int64,
      /** Unix ms, or -1. */
      finishedAt: int64,
      progress: bytes.nullable(),
      result: bytes.nullable(),
      /** The size of a result that is missing, or 0. Above 16 KiB, it was too large. Otherwise it was deleted. */
      droppedResultBytes: int32,
      /** These three are set in a page, and with `includesRecords`, while the log has the job. */
      id: bytes.nullable(),
      key: bytes.nullable(),
      timestamp: int64,
      /** Its key, value and headers, as a record batch encodes them. Null if they exceed 1 MiB. A delayed job has them as in LookUpDelayed. */
      record: bytes.nullable(),
      /** Unix ms, or -1 unless the job is delayed. */
      deliverAt: int64.since(1).default(-1).ignorable(),
      /** Of a delayed job that is a schedule. It has either an interval, or an expression and a zone. */
      schedule: struct({ everyMs: int64, cron: string.nullable(), timeZone: string.nullable() })
        .nullable()
        .default(null)
        .since(1)
        .ignorable(),
      /** The state of a schedule's latest run. The fields from `offset` to `droppedResultBytes` are that run's. */
      runState: int8.since(1).ignorable(),
    }),
    /** Where the next page starts, or -1 after the last one. */
    nextOffset: int64,
    isTracked: bool,
    isPaused: bool,
    /** Whether a lookup by IDs has covered the delayed jobs. Otherwise the caller must ask the delay leader. */
    includesDelayed: bool.since(1).ignorable(),
  },
});
export type DescribeJobsRequest = RequestOf<typeof DescribeJobs>;
export type DescribeJobsResponse = ResponseOf<typeof DescribeJobs>;
