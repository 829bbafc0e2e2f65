// DescribeConfigs (32): topic, broker and group configs with their sources. v1 source and synonyms
// (KIP-226); v3 type and documentation; v4 flexible.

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

export const DescribeConfigs = api("DescribeConfigs", {
  key: 32,
  versions: [1, 4],
  flexible: 4,
  request: {
    resources: array({
      /** 2 = topic, 4 = broker, 8 = broker logger, 16 = client metrics, 32 = group. */
      resourceType: int8,
      /** Empty for resource type 4: the cluster's defaults. */
      resourceName: string,
      /** Null = all. */
      configurationKeys: array(string).nullable(),
    }),
    includeSynonyms: bool.since(1),
    includeDocumentation: bool.since(3),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    results: array({
      /**
       * NONE, UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION, TOPIC_AUTHORIZATION_FAILED,
       * GROUP_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED or INVALID_REQUEST.
       */
      errorCode: int16,
      errorMessage: string.nullable(),
      resourceType: int8,
      resourceName: string,
      configs: array({
        name: string,
        /** Null: sensitive, or not set. */
        value: string.nullable(),
        readOnly: bool,
        /**
         * 1 topic, 2 dynamic broker, 3 dynamic cluster default, 4 static broker, 5 default, 6
         * broker logger, 7 client metrics, 8 group; -1 unknown.
         */
        configSource: int8.since(1).default(-1).ignorable(),
        isSensitive: bool,
        /** The configs that can supply this value, in order of precedence. */
        synonyms: array({ name: string, value: string.nullable(), source: int8 })
          .since(1)
          .ignorable(),
        /**
         * 0 unknown, 1 boolean, 2 string, 3 int, 4 short, 5 long, 6 double, 7 list, 8 class,
         * 9 password.
         */
        configType: int8.since(3).ignorable(),
        documentation: string.since(3).nullable().ignorable(),
      }),
    }),
  },
});
export type DescribeConfigsRequest = RequestOf<typeof DescribeConfigs>;
export type DescribeConfigsResponse = ResponseOf<typeof DescribeConfigs>;
