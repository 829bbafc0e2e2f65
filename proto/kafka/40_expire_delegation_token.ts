// ExpireDelegationToken (40), from KIP-48. v2 flexible.

import { api, bytes, int64Saturated } from "../schema.ts";
import { expiryResponse } from "./39_renew_delegation_token.ts";

export const ExpireDelegationToken = api("ExpireDelegationToken", {
  key: 40,
  versions: [1, 2],
  flexible: 2,
  request: { hmac: bytes, expiryTimePeriodMs: int64Saturated },
  response: expiryResponse,
});
