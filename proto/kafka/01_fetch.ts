// Fetch (1): read record batches. v4 isolation level; v7 sessions (KIP-227); v9 leader epoch
// (KIP-320); v11 rack; v12 flexible, divergence; v13 topics by id; v15 replica state tagged; v16
// leader hint (KIP-951); v17 replica directory; v18 the replica's high watermark (KIP-1166).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  bytes,
  extensionTag,
  int16,
  int32,
  int64,
  int64Saturated,
  int8,
  leaderEpoch,
  nodeId,
  offset,
  offsetOrAbsent,
  offsetSaturated,
  partitionIndex,
  producerId,
  records,
  string,
  struct,
  uuid,
} from "../schema.ts";

export const Fetch = api("Fetch", {
  key: 1,
  versions: [4, 18],
  flexible: 12,
  request: {
    /** Sent by replicas that join a cluster; consumers leave it out. */
    clusterId: string.since(12).nullable(12).tag(0).ignorable(),
    /** -1 for a consumer. */
    replicaId: nodeId.until(14).default(-1),
    replicaState: struct({
      /** -1 for a consumer. */
      replicaId: nodeId.default(-1),
      replicaEpoch: int64Saturated.default(-1),
    })
      .since(15)
      .tag(1),
    /** How long to wait for `minBytes` to accumulate. */
    maxWaitMs: int32,
    minBytes: int32,
    /** Size limit of the response; the first batch may exceed it (KIP-74). */
    maxBytes: int32.since(3).default(0x7fffffff).ignorable(),
    /** 0 = read_uncommitted, 1 = read_committed: only below the last stable offset. */
    isolationLevel: int8.since(4).ignorable(),
    /** 0 for a sessionless fetch or to create a session. */
    sessionId: int32.since(7).ignorable(),
    /**
     * 0 creates a session, -1 closes it or fetches without one, and any other value continues it.
     */
    sessionEpoch: int32.since(7).default(-1).ignorable(),
    topics: array({
      topic: string.until(12).ignorable(),
      topicId: uuid.since(13).ignorable(),
      partitions: array({
        partition: partitionIndex,
        /** The leader epoch known to the client, or -1 to skip the check. */
        currentLeaderEpoch: leaderEpoch.since(9).default(-1).ignorable(),
        /** First offset to fetch. A value beyond 2^53 saturates and is simply out of range. */
        fetchOffset: offsetSaturated,
        /** Epoch of the last record that the client has, for truncation; -1 = none. */
        lastFetchedEpoch: leaderEpoch.since(12).default(-1),
        /** The follower's log start offset; -1 from a consumer. */
        logStartOffset: offsetSaturated.since(5).default(-1).ignorable(),
        /** Limit for this partition; the first batch may exceed it (KIP-74). */
        partitionMaxBytes: int32,
        /** The follower's log directory. */
        replicaDirectoryId: uuid.since(17).tag(0).ignorable(),
        /** The follower's high watermark; -1 if unknown, null if it does not support KIP-1166. */
        highWatermark: offsetOrAbsent.since(18).default(null).tag(1).ignorable(),
      }),
    }),
    /** Partitions to remove from the session. */
    forgottenTopicsData: array({
      topic: string.until(12).ignorable(),
      topicId: uuid.since(13).ignorable(),
      partitions: array(partitionIndex),
    }).since(7),
    /** The consumer's rack, for fetching from a follower (KIP-392); empty if unset. */
    rackId: string.since(11).ignorable(),
    /** The node may leave out the records that have another key (ADR 246). */
    key: bytes.since(12).nullable(12).default(null).tag(extensionTag).ignorable(),
    /** Like `key`, for up to 256 keys. Leave out `key`, which is all that an older node knows. */
    keys: array(bytes)
      .since(12)
      .tag(extensionTag + 1)
      .ignorable(),
    /** With keys and one partition: the reader wants only the last records of each key, this many. */
    keyLast: int32
      .since(12)
      .tag(extensionTag + 2)
      .ignorable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    /**
     * NONE, FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or
     * FETCH_SESSION_TOPIC_ID_ERROR.
     */
    errorCode: int16.since(7).ignorable(),
    /** 0: this fetch belongs to no session. */
    sessionId: int32.since(7),
    responses: array({
      topic: string.until(12).ignorable(),
      topicId: uuid.since(13).ignorable(),
      partitions: array({
        partitionIndex,
        /**
         * NONE, OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID,
         * NOT_LEADER_OR_FOLLOWER, TOPIC_AUTHORIZATION_FAILED, KAFKA_STORAGE_ERROR,
         * FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, UNSUPPORTED_COMPRESSION_TYPE,
         * OFFSET_NOT_AVAILABLE or INCONSISTENT_TOPIC_ID.
         */
        errorCode: int16,
        highWatermark: offset,
        /** Limit of read_committed; -1 = unknown. */
        lastStableOffset: offset.since(4).default(-1).ignorable(),
        logStartOffset: offset.since(5).default(-1).ignorable(),
        /** End of the largest epoch that both logs share. The fetcher truncates to it. */
        divergingEpoch: struct({ epoch: leaderEpoch.default(-1), endOffset: offset.default(-1) })
          .since(12)
          .tag(0)
          .ignorable(),
        /** The current leader, with NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH. */
        currentLeader: struct({
          leaderId: nodeId.default(-1),
          leaderEpoch: leaderEpoch.default(-1),
        })
          .since(12)
          .tag(1)
          .ignorable(),
        /** Snapshot to load below the log start; only Kafka's own metadata topic uses it. */
        snapshotId: struct({ endOffset: offset.default(-1), epoch: leaderEpoch.default(-1) })
          .since(12)
          .tag(2)
          .ignorable(),
        /** Aborted transactions that overlap the range; null or empty unless read_committed. */
        abortedTransactions: array({ producerId, firstOffset: offset })
          .since(4)
          .nullable(4)
          .ignorable(),
        /** The broker that the consumer should fetch from next, or -1 to keep this one. */
        preferredReadReplica: nodeId.since(11).default(-1),
        /** Whole batches; the first may start below the fetch offset. */
        records: records.nullable(),
      }),
    }),
    /** Addresses of all leaders named in `currentLeader`. */
    nodeEndpoints: array({ nodeId, host: string, port: int32, rack: string.nullable() })
      .since(16)
      .tag(0)
      .ignorable(),
    /** With `key`: the stored bytes that were left out. They count toward the consumer's quota. */
    skippedBytes: int32.since(12).tag(extensionTag).ignorable(),
    /** With `key`: the topic has that key's records only in the partition that murmur2 selects. */
    wasAlwaysKeyed: bool
      .since(12)
      .tag(extensionTag + 1)
      .ignorable(),
    /**
     * With `keyLast`: for each key, the offset below which the node may have left out its records, or none
     * if it has left out none. The reader must ask again if too few records follow that offset.
     */
    keyStarts: array(offset)
      .since(12)
      .tag(extensionTag + 3)
      .ignorable(),
    /** With `key`: the topic has pyralog.key.partitioner=murmur2 now. */
    isKeyed: bool
      .since(12)
      .tag(extensionTag + 2)
      .ignorable(),
    /** With `key`, for one topic: what has happened to its keys. Null if nothing has. */
    keyHistory: struct({
      isCompacted: bool,
      /** The value of pyralog.key.boundaries. */
      boundaries: string,
      growths: array({ fromCount: int32, wall: int64 }),
    })
      .since(12)
      .nullable(12)
      .default(null)
      .tag(extensionTag + 4)
      .ignorable(),
  },
});
export type FetchRequest = RequestOf<typeof Fetch>;
export type FetchResponse = ResponseOf<typeof Fetch>;
