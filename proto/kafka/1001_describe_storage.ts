// DescribeStorage (1001): one node's disk usage, and the state of the partitions of a topic that it
// leads. A Pyralog extension, like DescribeCopysets. Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int64,
  int64Saturated,
  int8,
  partitionIndex,
  string,
} from "../schema.ts";

export const DescribeStorage = api("DescribeStorage", {
  key: 1001,
  versions: [0, 0],
  flexible: 0,
  request: {
    topic: string,
  },
  response: {
    /** NONE or UNKNOWN_TOPIC_OR_PARTITION. */
    errorCode: int16,
    /** The topic's retained data on this node, in segments and chunks. */
    topicBytes: int64,
    /** Retained data in the node's segments, which all topics share. */
    liveBytes: int64,
    /** Space in those segments that a merge can free. */
    reclaimableBytes: int64,
    /** Empty unless the topic is compacted. */
    partitions: array({
      partition: partitionIndex,
      /** Offsets below this one have been compacted. */
      firstDirtyOffset: int64,
      cleanBytes: int64,
      /** An estimate, which includes records that are too recent to compact. */
      dirtyBytes: int64,
      /** When the last pass finished, in Unix ms; -1 before the first. */
      cleanedAt: int64,
      /** -1 unless a pass is running. */
      progressPercent: int8,
      /** Why the last pass failed, or null. */
      error: string.nullable(),
    }),
    /** Empty unless the topic is tiered. src/admin/storage.ts documents the fields. */
    remote: array({
      partition: partitionIndex,
      logStartOffset: int64,
      localStartOffset: int64,
      remoteEndOffset: int64,
      remoteBytes: int64,
      objects: int64,
      backlogRecords: int64,
      backlogBytes: int64Saturated,
      error: string.nullable(),
    }),
    /** The topic's unavailable partitions by cause, as this node sees them. */
    problems: array({
      code: string,
      reason: string,
      remedy: string,
      partitions: array(partitionIndex),
    }).tag(0),
    isWithoutController: bool.tag(1),
    /** Empty unless the topic has a key index. src/admin/storage.ts documents the fields. */
    keyIndex: array({
      partition: partitionIndex,
      unindexedOffsets: int64,
      bytes: int64,
      error: string.nullable(),
    }).tag(2),
  },
});
export type DescribeStorageRequest = RequestOf<typeof DescribeStorage>;
export type DescribeStorageResponse = ResponseOf<typeof DescribeStorage>;
