// ShareAcknowledge (79): accepts, releases or rejects acquired records (KIP-932). v2 can also renew
// their locks (KIP-1222).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  bytes,
  extensionTag,
  int8,
  int16,
  int32,
  leaderEpoch,
  nodeId,
  offsetSaturated,
  partitionIndex,
  string,
  struct,
  uuid,
} from "../schema.ts";

export const shareSession = {
  groupId: string.nullable(),
  memberId: string.nullable(),
  /** 0 opens a session and -1 closes it. Each request in between adds one. */
  shareSessionEpoch: int32,
};

export const acknowledgedTopics = array({
  topicId: uuid,
  partitions: array({
    partitionIndex,
    /** Ascending, inclusive ranges. Each has one type, or one per offset. */
    acknowledgementBatches: array({
      firstOffset: offsetSaturated,
      lastOffset: offsetSaturated,
      acknowledgeTypes: array(int8),
      /** A Pyralog extension: why the records were released or rejected, for their dead letters. */
      failure: string.tag(extensionTag),
      /** A Pyralog extension: how long released records wait. If negative, the group's backoff applies. */
      delayMs: int32.default(-1).tag(extensionTag + 1),
      /** A Pyralog extension: the `PostponeScope` of postponed records. */
      postponeScope: int8.tag(extensionTag + 2),
      /** A Pyralog extension: what a tracked queue stores with accepted records. */
      result: bytes
        .nullable()
        .default(null)
        .tag(extensionTag + 3),
      /** A Pyralog extension: what a tracked queue shows for renewed records. Null keeps the last value. */
      progress: bytes
        .nullable()
        .default(null)
        .tag(extensionTag + 4),
    }),
  }),
});

/** Set with NOT_LEADER_OR_FOLLOWER. */
export const currentLeader = struct({ leaderId: nodeId, leaderEpoch });

/** The addresses of the leaders in `currentLeader`. */
export const nodeEndpoints = array({ nodeId, host: string, port: int32, rack: string.nullable() });

export const ShareAcknowledge = api("ShareAcknowledge", {
  key: 79,
  versions: [1, 2],
  flexible: 0,
  request: {
    ...shareSession,
    /** Must be set if a lock is renewed. */
    isRenewAck: bool.since(2),
    topics: acknowledgedTopics,
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    acquisitionLockTimeoutMs: int32.since(2).ignorable(),
    responses: array({
      topicId: uuid,
      partitions: array({
        partitionIndex,
        errorCode: int16,
        errorMessage: string.nullable(),
        currentLeader,
      }),
    }),
    nodeEndpoints,
  },
});
export type ShareAcknowledgeRequest = RequestOf<typeof ShareAcknowledge>;
export type ShareAcknowledgeResponse = ResponseOf<typeof ShareAcknowledge>;
