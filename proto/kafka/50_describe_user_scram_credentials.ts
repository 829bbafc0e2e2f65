// DescribeUserScramCredentials (50): lists users and their mechanisms (KIP-554). Flexible from v0.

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

export const DescribeUserScramCredentials = api("DescribeUserScramCredentials", {
  key: 50,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** Null or empty selects all users. */
    users: array({ name: string }).nullable(),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    results: array({
      user: string,
      /** NONE, RESOURCE_NOT_FOUND or DUPLICATE_RESOURCE. */
      errorCode: int16,
      errorMessage: string.nullable(),
      /** Mechanism 1 is SCRAM-SHA-256, and 2 is SCRAM-SHA-512. */
      credentialInfos: array({ mechanism: int8, iterations: int32 }),
    }),
  },
});
export type DescribeUserScramCredentialsRequest = RequestOf<typeof DescribeUserScramCredentials>;
export type DescribeUserScramCredentialsResponse = ResponseOf<typeof DescribeUserScramCredentials>;
