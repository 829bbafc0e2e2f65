// DescribeGroups (15): state and members of classic groups. v3 authorized operations; v4 static
// members; v5 flexible; v6 GROUP_ID_NOT_FOUND for a missing group, which earlier versions report as
// "Dead" without an error.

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

export const DescribeGroups = api("DescribeGroups", {
  key: 15,
  versions: [0, 6],
  flexible: 5,
  request: {
    /** Group ids. */
    groups: array(string),
    includeAuthorizedOperations: bool.since(3),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    groups: array({
      /**
       * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
       * INVALID_GROUP_ID, GROUP_AUTHORIZATION_FAILED or GROUP_ID_NOT_FOUND.
       */
      errorCode: int16,
      errorMessage: string.since(6).nullable(6).ignorable(),
      groupId: string,
      /** "PreparingRebalance", "CompletingRebalance", "Stable", "Dead" or "Empty". */
      groupState: string,
      protocolType: string,
      /** The assignor in use; empty unless the group is stable. */
      protocolData: string,
      members: array({
        memberId: string,
        groupInstanceId: string.since(4).nullable(4).ignorable(),
        clientId: string,
        /** "/" and the address that the member joined from. */
        clientHost: string,
        /** Its subscription for the assignor in use. */
        memberMetadata: bytes,
        memberAssignment: bytes,
      }),
      /** One bit per AclOperation, or -2^31 if not requested. */
      authorizedOperations: int32.since(3).default(-2147483648).ignorable(),
    }),
  },
});
export type DescribeGroupsRequest = RequestOf<typeof DescribeGroups>;
export type DescribeGroupsResponse = ResponseOf<typeof DescribeGroups>;
