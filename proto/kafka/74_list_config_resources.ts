// ListConfigResources (74): the resources that have configs (KIP-1142). Flexible from v0; v0 lists
// only client metrics, v1 any resource type.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int8,
  string,
} from "../schema.ts";

export const ListConfigResources = api("ListConfigResources", {
  key: 74,
  versions: [0, 1],
  flexible: 0,
  request: {
    /** As in DescribeConfigs; empty = all. */
    resourceTypes: array(int8).since(1),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** NONE, CLUSTER_AUTHORIZATION_FAILED or UNSUPPORTED_VERSION. */
    errorCode: int16,
    configResources: array({
      resourceName: string,
      /** In v0 always 16, client metrics. */
      resourceType: int8.since(1).default(16).ignorable(),
    }),
  },
});
export type ListConfigResourcesRequest = RequestOf<typeof ListConfigResources>;
export type ListConfigResourcesResponse = ResponseOf<typeof ListConfigResources>;
