// The records of share groups in `__consumer_offsets` (ADR 91). A key starts with the int16 record type,
// and a value with its int16 version. Kafka has none of these types, and its tools skip them.

import {
  type Fields,
  array,
  bytes,
  int8,
  int16,
  int32,
  int64,
  message,
  partitionIndex,
  string,
  struct,
  uuid,
  versionMax,
} from "../schema.ts";

function recordType<K extends Fields, V extends Fields>(
  name: string,
  type: number,
  key: K,
  value: V,
) {
  return {
    type,
    key: message(`Share${name}Key`, { versions: [type, type], flexible: versionMax, fields: key }),
    value: message(`Share${name}Value`, { versions: [0, 0], flexible: 0, fields: value }),
  };
}

/** See `DeliveryState` in src/contracts/log/share.ts. */
export const deliveryState = {
  startOffset: int64,
  runs: array({ length: int64, state: int8, count: int8 }),
  deadCount: int64,
  /** The partition's leader epoch when the leader saved this state, or -1. */
  logEpoch: int32,
  /** A stored record has either this or `runs`. See `packRuns`. */
  packedRuns: array(int16).tag(0),
  deletedCount: int64.tag(1),
  backoffs: struct({ count: int32, end: int64 }).nullable().default(null).tag(2),
  locks: array({ from: int64, to: int64, holder: string }).tag(3),
  errors: array({ text: string, offsets: array(int64) }).tag(5),
  ordered: struct({
    scanOffset: int64,
    unfinished: int64,
    retried: int32,
    archiving: int32,
    keys: bytes,
    holders: array(string),
  })
    .nullable()
    .default(null)
    .tag(20),
  tracked: struct({
    secret: array(int32),
    replayOffset: int64,
    recovery: int64,
    decidedOffset: int64.tag(0),
    droppedFrom: int64.default(-1).tag(1),
    order: struct({
      delayTopicId: uuid,
      checksFrom: int64,
      epoch: int32,
      request: int64,
      place: int64,
      decidedTo: int64,
    })
      .nullable()
      .default(null)
      .tag(2),
    skippedFrom: int64.default(-1).tag(3),
  })
    .nullable()
    .default(null)
    .tag(21),
};

/** Orders the loads and saves of one partition. `request` increases within a leader epoch. */
export const fence = { leaderEpoch: int32, request: int64 };

export const shareRecordTypes = {
  "share-group": recordType(
    "Group",
    1000,
    { group: string },
    {
      epoch: int32,
      /** About when it last had a worker, in Unix ms. 0 unless it has had a hold. */
      usedAt: int64.tag(0),
      /** In Unix ms. 0 in a record that lacks it, and 1 once `OldQueues` has examined such a group. */
      createdAt: int64.tag(1),
    },
  ),
  "share-member": recordType(
    "Member",
    1001,
    { group: string, memberId: string },
    {
      epoch: int32,
      previousEpoch: int32,
      rackId: string.nullable(),
      clientId: string,
      clientHost: string,
      subscribedTopicNames: array(string),
      assignment: array({ topicId: uuid, partitions: array(int32) }),
    },
  ),
  "share-partition": recordType(
    "Partition",
    1002,
    { group: string, topicId: uuid, partition: partitionIndex },
    {
      /** Random, and replaced by a reset. A save must name it. */
      stateId: string,
      /** The topic's size when the group first used it. Later partitions start at offset 0. */
      partitionCount: int32,
      ...fence,
      ...deliveryState,
      /** The process that has loaded the state and not sent its last save, or 0. */
      bootId: int64.tag(10),
    },
  ),
  /**
   * One page of a partition's backoffs (src/core/queue/store/backoff_page.ts).
   * A page with a negative number belongs to a tracked queue.
   */
  "share-backoffs": recordType(
    "Backoffs",
    1003,
    { group: string, topicId: uuid, partition: partitionIndex, page: int32 },
    { bytes },
  ),
};
