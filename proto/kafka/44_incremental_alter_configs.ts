// IncrementalAlterConfigs (44): changes individual configs (KIP-339). v1 flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  extensionTag,
  int16,
  int32,
  int8,
  string,
} from "../schema.ts";

export const IncrementalAlterConfigs = api("IncrementalAlterConfigs", {
  key: 44,
  versions: [0, 1],
  flexible: 1,
  request: {
    resources: array({
      /** As in DescribeConfigs. */
      resourceType: int8,
      resourceName: string,
      configs: array({
        name: string,
        /** 0 set, 1 delete (back to the default), 2 append to a list, 3 subtract from a list. */
        configOperation: int8,
        /** Null for a delete. */
        value: string.nullable(),
      }),
    }),
    /** Validate the request without applying it. */
    validateOnly: bool,
    /** A Pyralog extension: also start the compaction of a keyed topic. */
    force: bool.since(1).tag(extensionTag).ignorable(),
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
export type IncrementalAlterConfigsRequest = RequestOf<typeof IncrementalAlterConfigs>;
export type IncrementalAlterConfigsResponse = ResponseOf<typeof IncrementalAlterConfigs>;
