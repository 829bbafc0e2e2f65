// Metadata (3): brokers, topics and leaders. v4 auto-creation flag; v5 offline replicas; v7 leader
// epoch; v8 authorized operations; v9 flexible; v10 topic ids; v12 topics by id; v13 top-level
// error code (KIP-1102).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  extensionTag,
  int16,
  int32,
  int64,
  leaderEpoch,
  nodeId,
  partitionIndex,
  string,
  struct,
  uuid,
} from "../schema.ts";

/** src/contracts/operations/offset_marks.ts documents the fields of these two. */
export const recovery = struct({ mark: string, previousMark: string, ends: array(int64) });
export const truncations = array({
  mark: string,
  previousMark: string,
  partition: int32,
  epoch: int32,
  end: int64,
});

export const Metadata = api("Metadata", {
  key: 3,
  versions: [0, 13],
  flexible: 9,
  request: {
    /** Null = all topics (v1+); empty = all topics in v0, none from v1 on. */
    topics: array({
      topicId: uuid.since(10).ignorable(),
      /** Null if the topic is requested by id (allowed from v10, supported from v12). */
      name: string.nullable(10),
    }).nullable(1),
    /** Create missing topics if auto.create.topics.enable is set. */
    allowAutoTopicCreation: bool.since(4).default(true),
    includeClusterAuthorizedOperations: bool.since(8).until(10),
    includeTopicAuthorizedOperations: bool.since(8),
    /** A Pyralog extension. */
    includeOffsetHistory: bool.since(9).tag(extensionTag).ignorable(),
    /** A Pyralog extension: respond without the round trip to the leaders, one of which may have just failed. */
    skipsLeaderPings: bool
      .since(9)
      .tag(extensionTag + 1)
      .ignorable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(3).ignorable(),
    /** Nodes with the address of the listener that the client used. */
    brokers: array({
      nodeId,
      host: string,
      port: int32,
      rack: string.since(1).nullable(1).ignorable(),
    }),
    clusterId: string.since(2).nullable(2).ignorable(),
    /** -1 = unknown. */
    controllerId: nodeId.since(1).default(-1).ignorable(),
    topics: array({
      /**
       * NONE, UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, LEADER_NOT_AVAILABLE,
       * INVALID_TOPIC_EXCEPTION or TOPIC_AUTHORIZATION_FAILED.
       */
      errorCode: int16,
      /** Null if the topic was requested by id and not found. */
      name: string.nullable(12),
      /** All zero if the topic was requested by name and not found. */
      topicId: uuid.since(10).ignorable(),
      isInternal: bool.since(1).ignorable(),
      partitions: array({
        /** NONE, LEADER_NOT_AVAILABLE or LISTENER_NOT_FOUND. */
        errorCode: int16,
        partitionIndex,
        /** -1 = none. */
        leaderId: nodeId,
        leaderEpoch: leaderEpoch.since(7).default(-1).ignorable(),
        replicaNodes: array(nodeId),
        isrNodes: array(nodeId),
        offlineReplicas: array(nodeId).since(5).ignorable(),
      }),
      /** One bit per AclOperation, or -2^31 if not requested. */
      topicAuthorizedOperations: int32.since(8).default(-2147483648).ignorable(),
      /**
       * A Pyralog extension. Null unless it was requested, and the topic has lost or skipped offsets.
       * `gaps` is the value of pyralog.mirror.gaps.
       */
      offsetHistory: struct({ gaps: string, recovery: recovery.nullable(), truncations })
        .since(9)
        .nullable()
        .tag(extensionTag)
        .default(null)
        .ignorable(),
    }),
    /** One bit per AclOperation, or -2^31 if not requested. */
    clusterAuthorizedOperations: int32.since(8).until(10).default(-2147483648).ignorable(),
    /** NONE or REBOOTSTRAP_REQUIRED. */
    errorCode: int16.since(13).ignorable(),
  },
});
export type MetadataRequest = RequestOf<typeof Metadata>;
export type MetadataResponse = ResponseOf<typeof Metadata>;
