// CreateAcls (30): adds ACLs (KIP-140). Flexible from v2.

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
import { aclEntry } from "./29_describe_acls.ts";

export const CreateAcls = api("CreateAcls", {
  key: 30,
  versions: [1, 3],
  flexible: 2,
  request: {
    creations: array({
      resourceType: int8,
      resourceName: string,
      resourcePatternType: int8,
      ...aclEntry,
    }),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** In request order. */
    results: array({ errorCode: int16, errorMessage: string.nullable() }),
  },
});
export type CreateAclsRequest = RequestOf<typeof CreateAcls>;
export type CreateAclsResponse = ResponseOf<typeof CreateAcls>;
