// DescribeShareProgress (1030): counts the records of a share group by their state. A Pyralog extension.
// Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int64,
  partitionIndex,
  string,
} from "../schema.ts";

export const partitionProgress = array({
  topic: string,
  partition: partitionIndex,
  /** The first unfinished record. */
  startOffset: int64,
  /** All unfinished records, or -1 if the leader did not respond. */
  lag: int64,
  /** Of those, the ones that a consumer holds. */
  inFlight: int64,
  /** The ones with a failed delivery, which are waiting or in flight again. */
  retried: int64,
  /** The ones whose dead letter is not written yet. */
  archiving: int64,
  /** The records that were rejected or ran out of deliveries since the last reset. */
  dead: int64,
  /** The offsets that were deleted from the log while unfinished, since the last reset. */
  deleted: int64.tag(0),
  /** Why the leader's last write of dead letters failed, or empty. */
  deadLetterFailure: string.tag(1),
  /** So many records wait for a retry that the leader delivers no new one. */
  isFull: bool.tag(2),
});

export const DescribeShareProgress = api("DescribeShareProgress", {
  key: 1030,
  versions: [0, 0],
  flexible: 0,
  request: {
    groupId: string,
    /** A dead-letter topic to validate instead of the group's. */
    deadLetterTopic: string.tag(0),
    /** Start offsets to preview. A partition's reset skips ahead if its offset is above the current one. */
    resets: array({ topic: string, partition: partitionIndex, offset: int64 }).tag(1),
    /** Preview the deletion of the group's state instead. */
    previewsDeletion: bool.tag(2),
  },
  response: {
    errorCode: int16,
    /** The partitions that the group has used or holds, in the topics that the caller may describe. */
    partitions: partitionProgress,
    /** Why the dead-letter topic cannot be used, or empty. The group need not exist. */
    deadLetterProblem: string.tag(0),
    /** What the previewed change would do, for each of `partitions` that it affects. Null without a preview. */
    effects: array({
      topic: string,
      partition: partitionIndex,
      /** Finished records that would run again, and unfinished ones that would never run. */
      repeated: int64,
      skipped: int64,
      isUpperBound: bool,
      /** Canceled jobs and duplicates may be among the repeated ones. */
      mayRunCanceled: bool.tag(0),
    })
      .nullable()
      .default(null)
      .tag(1),
    isPaused: bool.tag(2),
  },
});
export type DescribeShareProgressRequest = RequestOf<typeof DescribeShareProgress>;
export type DescribeShareProgressResponse = ResponseOf<typeof DescribeShareProgress>;
