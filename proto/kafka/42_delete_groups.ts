// DeleteGroups (42): deletes empty groups and their offsets (KIP-229). v2 flexible; v3 messages.

import { type RequestOf, type ResponseOf, api, array, int16, int32, string } from "../schema.ts";

export const DeleteGroups = api("DeleteGroups", {
  key: 42,
  versions: [0, 3],
  flexible: 2,
  request: {
    groupsNames: array(string),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    results: array({
      groupId: string,
      /**
       * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
       * INVALID_GROUP_ID, GROUP_AUTHORIZATION_FAILED, NON_EMPTY_GROUP or GROUP_ID_NOT_FOUND.
       */
      errorCode: int16,
      errorMessage: string.since(3).nullable(3).ignorable(),
    }),
  },
});
export type DeleteGroupsRequest = RequestOf<typeof DeleteGroups>;
export type DeleteGroupsResponse = ResponseOf<typeof DeleteGroups>;
