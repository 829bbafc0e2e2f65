// Heartbeat (12): keeps a classic group member's session alive. v3 static members; v4 flexible.

import { type RequestOf, type ResponseOf, api, int16, int32, string } from "../schema.ts";

export const Heartbeat = api("Heartbeat", {
  key: 12,
  versions: [0, 4],
  flexible: 4,
  request: {
    groupId: string,
    generationId: int32,
    memberId: string,
    /** Null for a dynamic member. */
    groupInstanceId: string.since(3).nullable(3),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    /**
     * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
     * ILLEGAL_GENERATION, INVALID_GROUP_ID, UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS,
     * GROUP_AUTHORIZATION_FAILED or FENCED_INSTANCE_ID.
     */
    errorCode: int16,
  },
});
export type HeartbeatRequest = RequestOf<typeof Heartbeat>;
export type HeartbeatResponse = ResponseOf<typeof Heartbeat>;
