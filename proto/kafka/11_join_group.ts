// JoinGroup (11): become a member of a classic group, or stay one through a rebalance. v1 rebalance
// timeout; v4 member id required first (KIP-394); v5 static members (KIP-345); v6 flexible; v7
// protocol type; v8 reason; v9 the leader may skip the assignment.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  bytes,
  int16,
  int32,
  string,
} from "../schema.ts";

export const JoinGroup = api("JoinGroup", {
  key: 11,
  versions: [0, 9],
  flexible: 6,
  request: {
    groupId: string,
    /** The coordinator removes a member that sends no heartbeat for this long. */
    sessionTimeoutMs: int32,
    /** How long a rebalance waits for the member; -1 (v0) uses the session timeout. */
    rebalanceTimeoutMs: int32.since(1).default(-1).ignorable(),
    /** Empty on the first join. */
    memberId: string,
    /** Null for a dynamic member. */
    groupInstanceId: string.since(5).nullable(5),
    /** For example "consumer" or "connect". All members of a group use the same type. */
    protocolType: string,
    /** Supported assignors in order of preference, each with its subscription. */
    protocols: array({ name: string, metadata: bytes }),
    /** Why the member joins, for the log. */
    reason: string.since(8).nullable(8).ignorable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(2).ignorable(),
    /**
     * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
     * INCONSISTENT_GROUP_PROTOCOL, INVALID_GROUP_ID, UNKNOWN_MEMBER_ID, INVALID_SESSION_TIMEOUT,
     * REBALANCE_IN_PROGRESS, GROUP_AUTHORIZATION_FAILED, MEMBER_ID_REQUIRED, GROUP_MAX_SIZE_REACHED
     * or FENCED_INSTANCE_ID.
     */
    errorCode: int16,
    generationId: int32.default(-1),
    protocolType: string.since(7).nullable(7).ignorable(),
    /** The selected assignor. On error it is null from v7 and empty before. */
    protocolName: string.nullable(7),
    /** Member id of the group's leader. */
    leader: string,
    /** Tells a returning static leader to keep the existing assignment (KIP-814). */
    skipAssignment: bool.since(9),
    memberId: string,
    /** All members with their subscriptions, for the leader only. */
    members: array({
      memberId: string,
      groupInstanceId: string.since(5).nullable(5).ignorable(),
      metadata: bytes,
    }),
  },
});
export type JoinGroupRequest = RequestOf<typeof JoinGroup>;
export type JoinGroupResponse = ResponseOf<typeof JoinGroup>;
