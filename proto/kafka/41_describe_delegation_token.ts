// DescribeDelegationToken (41), from KIP-48. v2 flexible; v3 the requester of a token (KIP-373).

import { api, array, bytes, int16, int32, int64, string } from "../schema.ts";
import { principal, token } from "./38_create_delegation_token.ts";

export const DescribeDelegationToken = api("DescribeDelegationToken", {
  key: 41,
  versions: [1, 3],
  flexible: 2,
  request: {
    /** Null = all owners. */
    owners: array(principal).nullable(),
  },
  response: {
    errorCode: int16,
    tokens: array({
      ...token,
      issueTimestamp: int64,
      expiryTimestamp: int64,
      maxTimestamp: int64,
      tokenId: string,
      hmac: bytes,
      renewers: array(principal),
    }),
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
  },
});
