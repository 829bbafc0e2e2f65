// Produce (0): append record batches. v3 record batch v2; v7 zstd; v8 errors per record; v9
// flexible; v10 leader hint (KIP-951); v12 transactions of KIP-890; v13 topics by id (KIP-516).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  extensionTag,
  int16,
  int32,
  int64,
  leaderEpoch,
  nodeId,
  offset,
  partitionIndex,
  records,
  string,
  struct,
  uuid,
} from "../schema.ts";

export const Produce = api("Produce", {
  key: 0,
  versions: [3, 13],
  flexible: 9,
  request: {
    /** Null: the producer is not transactional. */
    transactionalId: string.since(3).nullable(3),
    /** -1 waits for the write quorum, 1 for the leader only, and 0 gets no response. */
    acks: int16,
    /** How long acks=-1 may wait for replication. */
    timeoutMs: int32,
    topics: array({
      name: string.until(12).ignorable(),
      topicId: uuid.since(13).ignorable(),
      partitions: array({
        index: partitionIndex,
        /** Exactly one record batch of magic 2; a view of the request. */
        records: records.nullable(),
      }),
    }),
    /**
     * A Pyralog extension: a batch is appended only if the keys of its conditions have not changed
     * (ADR 237). OFFSET_OUT_OF_RANGE lists the conflicts in `recordErrors`, and OFFSET_NOT_AVAILABLE the
     * conditions that must be sent again. A request that is read in pieces loses them, so the client sends
     * one batch per request: if that is large enough to be split, it is rejected for its size.
     */
    conditions: array({
      /** The index of the batch among those of all topics in the request. */
      entry: int32,
      /** The first record that depends on the condition. */
      batchIndex: int32,
      version: struct({
        topicId: uuid,
        partition: int32,
        leaderEpoch: int32,
        position: int64,
        keyDigest: int64,
        generation: int32.tag(0).default(-1),
      }),
    })
      .since(9)
      .tag(extensionTag),
    /**
     * A Pyralog extension: the records [from, to) of a batch have options that only the group's tracked queue
     * applies (ADR 327). Unless that queue holds the topic, GROUP_ID_NOT_FOUND lists them in `recordErrors`.
     * The ranges of a batch ascend. A request that is read in pieces loses them.
     */
    trackedJobs: array({ entry: int32, groupId: string, from: int32, to: int32 })
      .since(9)
      .tag(extensionTag + 1),
  },
  response: {
    topics: array({
      name: string.until(12).ignorable(),
      topicId: uuid.since(13).ignorable(),
      partitions: array({
        index: partitionIndex,
        /**
         * NONE, CORRUPT_MESSAGE, UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID,
         * NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, MESSAGE_TOO_LARGE, INVALID_TOPIC_EXCEPTION,
         * RECORD_LIST_TOO_LARGE, NOT_ENOUGH_REPLICAS, NOT_ENOUGH_REPLICAS_AFTER_APPEND,
         * INVALID_REQUIRED_ACKS, TOPIC_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
         * INVALID_TIMESTAMP, OUT_OF_ORDER_SEQUENCE_NUMBER, INVALID_PRODUCER_EPOCH,
         * INVALID_TXN_STATE, TRANSACTION_ABORTABLE, INVALID_PRODUCER_ID_MAPPING,
         * KAFKA_STORAGE_ERROR, UNSUPPORTED_COMPRESSION_TYPE or INVALID_RECORD.
         */
        errorCode: int16,
        /** Offset of the first record. A duplicate gets its original offset. -1 on error. */
        baseOffset: offset,
        /** The broker's append time if the topic uses LogAppendTime, otherwise -1. */
        logAppendTimeMs: int64.since(2).default(-1).ignorable(),
        logStartOffset: offset.since(5).default(-1).ignorable(),
        /** The records that caused the batch to be rejected. */
        recordErrors: array({
          /** Index of the record in its batch. */
          batchIndex: int32,
          message: string.nullable(),
        })
          .since(8)
          .ignorable(),
        /** Why the batch was rejected. */
        errorMessage: string.since(8).nullable(8).ignorable(),
        /** The current leader, with NOT_LEADER_OR_FOLLOWER. */
        currentLeader: struct({
          leaderId: nodeId.default(-1),
          leaderEpoch: leaderEpoch.default(-1),
        })
          .since(10)
          .tag(0)
          .ignorable(),
        /** A Pyralog extension for keyed topics: with an offset, this gives the version of a key. */
        keyedLog: struct({ topicId: uuid, leaderEpoch: int32 })
          .since(9)
          .nullable(9)
          .default(null)
          .tag(extensionTag)
          .ignorable(),
        /**
         * A Pyralog extension for a delay topic: for each record, the due time in Unix ms of its ID's
         * schedule (ADR 276), or of the record that it has left waiting (ADR 400), or -1.
         */
        scheduleTimes: array(int64)
          .since(9)
          .nullable(9)
          .default(null)
          .tag(extensionTag + 1)
          .ignorable(),
      }),
    }),
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    /** Addresses of all leaders named in `currentLeader`. */
    nodeEndpoints: array({ nodeId, host: string, port: int32, rack: string.nullable() })
      .since(10)
      .tag(0)
      .ignorable(),
  },
});
export type ProduceRequest = RequestOf<typeof Produce>;
export type ProduceResponse = ResponseOf<typeof Produce>;
