// DescribeAcls (29): lists ACLs (KIP-140). Flexible from v2.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  extensionTag,
  int8,
  int16,
  int32,
  string,
} from "../schema.ts";

/** Null and the code 1 match any value. src/contracts/access/acls.ts lists the other codes. */
export const aclFilter = {
  resourceTypeFilter: int8,
  resourceNameFilter: string.nullable(),
  patternTypeFilter: int8,
  principalFilter: string.nullable(),
  hostFilter: string.nullable(),
  operation: int8,
  permissionType: int8,
};

/** An ACL without its resource pattern. */
export const aclEntry = { principal: string, host: string, operation: int8, permissionType: int8 };

export const DescribeAcls = api("DescribeAcls", {
  key: 29,
  versions: [1, 3],
  flexible: 2,
  request: {
    ...aclFilter,
    /** A Pyralog extension. */
    includeSuperUsers: bool.since(2).tag(extensionTag).ignorable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    resources: array({
      resourceType: int8,
      resourceName: string,
      patternType: int8,
      acls: array(aclEntry),
    }),
    /** With `includeSuperUsers`: the principals to which no ACL applies. */
    superUsers: array(string).since(2).tag(extensionTag).ignorable(),
  },
});
export type DescribeAclsRequest = RequestOf<typeof DescribeAcls>;
export type DescribeAclsResponse = ResponseOf<typeof DescribeAcls>;
