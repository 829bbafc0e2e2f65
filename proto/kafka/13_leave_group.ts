// LeaveGroup (13): members leave a classic group. v3 many members, static ones too (KIP-345); v4
// flexible; v5 reason.

import { type RequestOf, type ResponseOf, api, array, int16, int32, string } from "../schema.ts";

export const LeaveGroup = api("LeaveGroup", {
  key: 13,
  versions: [0, 5],
  flexible: 4,
  request: {
    groupId: string,
    /** v0-2 remove a single member. */
    memberId: string.until(2),
    members: array({
      /** Empty if an administrator removes the member by its instance id. */
      memberId: string,
      groupInstanceId: string.nullable(3),
      /** Why the member leaves, for the log. */
      reason: string.since(5).nullable(5).ignorable(),
    }).since(3),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    /**
     * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
     * INVALID_GROUP_ID or GROUP_AUTHORIZATION_FAILED. Before v3 it also carries the member's error.
     */
    errorCode: int16,
    members: array({
      memberId: string,
      groupInstanceId: string.nullable(3),
      /** NONE, UNKNOWN_MEMBER_ID or FENCED_INSTANCE_ID. */
      errorCode: int16,
    }).since(3),
  },
});
export type LeaveGroupRequest = RequestOf<typeof LeaveGroup>;
export type LeaveGroupResponse = ResponseOf<typeof LeaveGroup>;
