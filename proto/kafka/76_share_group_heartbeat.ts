// ShareGroupHeartbeat (76): joins, stays in or leaves a share group (KIP-932).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  extensionTag,
  int16,
  int32,
  string,
  struct,
  uuid,
} from "../schema.ts";

export const ShareGroupHeartbeat = api("ShareGroupHeartbeat", {
  key: 76,
  versions: [1, 1],
  flexible: 0,
  request: {
    groupId: string,
    /** Chosen by the client. */
    memberId: string,
    /** 0 joins and -1 leaves. */
    memberEpoch: int32,
    // In the remaining fields, null means unchanged since the last heartbeat.
    rackId: string.nullable(),
    subscribedTopicNames: array(string).nullable(),
    /** A Pyralog extension: the response may set `nodesDigest`. */
    includeNodesDigest: bool.tag(extensionTag),
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    memberId: string.nullable(),
    memberEpoch: int32,
    heartbeatIntervalMs: int32,
    /** The partitions that the member should fetch from, or null if they have not changed. */
    assignment: struct({
      topicPartitions: array({ topicId: uuid, partitions: array(int32) }),
    }).nullable(),
    /** A Pyralog extension: not 0, and changes when a node fails or returns. */
    nodesDigest: int32.tag(extensionTag),
  },
});
export type ShareGroupHeartbeatRequest = RequestOf<typeof ShareGroupHeartbeat>;
export type ShareGroupHeartbeatResponse = ResponseOf<typeof ShareGroupHeartbeat>;
