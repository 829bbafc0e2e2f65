// CreateDelegationToken (38), from KIP-48. v2 flexible; v3 tokens for other users (KIP-373).

import { api, array, bytes, int16, int32, int64, int64Saturated, string } from "../schema.ts";

export const principal = { principalType: string, principalName: string };

export const token = {
  ...principal,
  tokenRequesterPrincipalType: string.since(3),
  tokenRequesterPrincipalName: string.since(3),
};

export const CreateDelegationToken = api("CreateDelegationToken", {
  key: 38,
  versions: [1, 3],
  flexible: 2,
  request: {
    /** Null or empty = the caller. */
    ownerPrincipalType: string.since(3).nullable().default(""),
    ownerPrincipalName: string.since(3).nullable().default(""),
    renewers: array(principal),
    /** -1 = the broker's default. */
    maxLifetimeMs: int64Saturated,
  },
  response: {
    errorCode: int16,
    ...token,
    issueTimestampMs: int64,
    expiryTimestampMs: int64,
    maxTimestampMs: int64,
    tokenId: string,
    hmac: bytes,
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
  },
});
