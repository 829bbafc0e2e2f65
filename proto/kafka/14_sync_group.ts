// SyncGroup (14): a classic group's leader submits the assignments, and each member gets its own.
// v3 static members; v4 flexible; v5 protocol type and name (KIP-559).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bytes,
  int16,
  int32,
  string,
} from "../schema.ts";

export const SyncGroup = api("SyncGroup", {
  key: 14,
  versions: [0, 5],
  flexible: 4,
  request: {
    groupId: string,
    generationId: int32,
    memberId: string,
    /** Null for a dynamic member. */
    groupInstanceId: string.since(3).nullable(3),
    /** Must match the group's if present. */
    protocolType: string.since(5).nullable(5).ignorable(),
    protocolName: string.since(5).nullable(5).ignorable(),
    /** Sent by the group leader; empty from other members. */
    assignments: array({ memberId: string, assignment: bytes }),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    /**
     * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
     * ILLEGAL_GENERATION, INCONSISTENT_GROUP_PROTOCOL, INVALID_GROUP_ID, UNKNOWN_MEMBER_ID,
     * REBALANCE_IN_PROGRESS, GROUP_AUTHORIZATION_FAILED or FENCED_INSTANCE_ID.
     */
    errorCode: int16,
    protocolType: string.since(5).nullable(5).ignorable(),
    protocolName: string.since(5).nullable(5).ignorable(),
    /** The member's assignment; empty if it has none. */
    assignment: bytes,
  },
});
export type SyncGroupRequest = RequestOf<typeof SyncGroup>;
export type SyncGroupResponse = ResponseOf<typeof SyncGroup>;
