// AlterUserScramCredentials (51): sets and deletes passwords (KIP-554). Flexible from v0.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bytes,
  int8,
  int16,
  int32,
  string,
} from "../schema.ts";

export const AlterUserScramCredentials = api("AlterUserScramCredentials", {
  key: 51,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** Mechanism 1 is SCRAM-SHA-256, and 2 is SCRAM-SHA-512. */
    deletions: array({ name: string, mechanism: int8 }),
    upsertions: array({
      name: string,
      mechanism: int8,
      iterations: int32,
      salt: bytes,
      /** PBKDF2 of the password. It is enough to log in, so it must never be stored or logged. */
      saltedPassword: bytes,
    }),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** One per distinct user. */
    results: array({ user: string, errorCode: int16, errorMessage: string.nullable() }),
  },
});
export type AlterUserScramCredentialsRequest = RequestOf<typeof AlterUserScramCredentials>;
export type AlterUserScramCredentialsResponse = ResponseOf<typeof AlterUserScramCredentials>;
