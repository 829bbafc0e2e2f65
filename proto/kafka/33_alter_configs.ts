// AlterConfigs (33): replaces all configs of a resource; omitted ones revert to their defaults.
// Deprecated in favor of IncrementalAlterConfigs, but old clients still send it. v2 flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  int8,
  string,
} from "../schema.ts";

export const AlterConfigs = api("AlterConfigs", {
  key: 33,
  versions: [0, 2],
  flexible: 2,
  request: {
    resources: array({
      /** As in DescribeConfigs. */
      resourceType: int8,
      resourceName: string,
      configs: array({ name: string, value: string.nullable() }),
    }),
    /** Validate the request without applying it. */
    validateOnly: bool,
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    responses: array({
      /**
       * NONE, UNKNOWN_TOPIC_OR_PARTITION, REQUEST_TIMED_OUT, INVALID_TOPIC_EXCEPTION,
       * TOPIC_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED,
       * INVALID_CONFIG, NOT_CONTROLLER, INVALID_REQUEST or POLICY_VIOLATION.
       */
      errorCode: int16,
      errorMessage: string.nullable(),
      resourceType: int8,
      resourceName: string,
    }),
  },
});
export type AlterConfigsRequest = RequestOf<typeof AlterConfigs>;
export type AlterConfigsResponse = ResponseOf<typeof AlterConfigs>;
