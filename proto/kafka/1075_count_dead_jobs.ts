// CountDeadJobs (1075): counts what DescribeDeadJobs would list, for many queues. Any node serves it. A
// Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int64,
  string,
} from "../schema.ts";

export const CountDeadJobs = api("CountDeadJobs", {
  key: 1075,
  versions: [0, 0],
  flexible: 0,
  request: {
    queues: array({
      groupId: string,
      /** Null stands for all topics of the group. */
      topic: string.nullable(),
      /**
       * From ListQueues: the offsets of each partition of the dead-letter topic, and the commit of
       * GROUP.redrive for it. If the list is empty, the node looks them up.
       */
      logs: array({ partition: int32, start: int64, end: int64, offset: int64, metadata: string }),
    }),
  },
  response: {
    errorCode: int16,
    errorMessage: string.nullable(),
    /** One for each queue. */
    counts: array({
      count: int64,
      /**
       * The offsets that the node has not read yet, each of which may be another dead job. -1 if the caller
       * may not describe the queue, or a leader is unavailable.
       */
      unread: int64,
    }),
  },
});
export type CountDeadJobsRequest = RequestOf<typeof CountDeadJobs>;
export type CountDeadJobsResponse = ResponseOf<typeof CountDeadJobs>;
