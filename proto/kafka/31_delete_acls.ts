// DeleteAcls (31): deletes the ACLs that match filters (KIP-140). Flexible from v2.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int8,
  int16,
  int32,
  string,
} from "../schema.ts";
import { aclEntry, aclFilter } from "./29_describe_acls.ts";

export const DeleteAcls = api("DeleteAcls", {
  key: 31,
  versions: [1, 3],
  flexible: 2,
  request: { filters: array(aclFilter) },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** In request order. */
    filterResults: array({
      errorCode: int16,
      errorMessage: string.nullable(),
      matchingAcls: array({
        errorCode: int16,
        errorMessage: string.nullable(),
        resourceType: int8,
        resourceName: string,
        patternType: int8,
        ...aclEntry,
      }),
    }),
  },
});
export type DeleteAclsRequest = RequestOf<typeof DeleteAcls>;
export type DeleteAclsResponse = ResponseOf<typeof DeleteAcls>;
