// DescribeBacklog (1021): what a consumer at the given offsets has yet to read, and what holds it up
// on one node. A Pyralog extension. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  float64,
  int32,
  int64,
  int64Saturated,
  partitionIndex,
  string,
} from "../schema.ts";

export const DescribeBacklog = api("DescribeBacklog", {
  key: 1021,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** An offset of -1 stands for the log start offset. */
    topics: array({
      name: string,
      partitions: array({ partition: partitionIndex, offset: int64 }),
    }),
    clients: array({ clientId: string, host: string }),
  },
  response: {
    /** Without the topics that do not exist or that the caller may not describe. */
    topics: array({
      name: string,
      partitionCount: int32,
      /** Negative if the limit does not apply. */
      retentionMs: int64,
      retentionBytes: int64,
      /** Only those that this node serves as the leader. */
      partitions: array({
        partition: partitionIndex,
        start: int64,
        /** The high watermark. */
        end: int64,
        /** The estimated size of [start, end), or -1 if unknown. */
        bytes: int64Saturated,
        /** The first unread record that is neither a marker nor aborted, or `end`. */
        unreadOffset: int64,
        /** The age of that record's timestamp: 0 without such a record, and -1 if unknown. */
        unreadAgeMs: int64,
        /** The oldest open transaction. Its first offset is -1 if there is none. */
        transactionOffset: int64,
        transactionProducerId: int64,
        transactionAgeMs: int64,
        /** The offsets [from, to) that a failover has left unused. */
        gaps: array({ from: int64, to: int64 }).tag(0),
      }),
      /** As in DescribeStorage. */
      problems: array({
        code: string,
        reason: string,
        remedy: string,
        partitions: array(partitionIndex),
      }),
    }),
    /** The requested clients that this node has recently throttled. */
    throttled: array({ clientId: string, host: string, quota: string, limit: float64 }),
  },
});
export type DescribeBacklogRequest = RequestOf<typeof DescribeBacklog>;
export type DescribeBacklogResponse = ResponseOf<typeof DescribeBacklog>;
