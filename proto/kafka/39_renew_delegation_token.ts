// RenewDelegationToken (39), from KIP-48. v2 flexible.

import { api, bytes, int16, int32, int64, int64Saturated } from "../schema.ts";

export const expiryResponse = {
  errorCode: int16,
  /** Unix ms. */
  expiryTimestampMs: int64,
  /** How long the request was throttled by a quota. */
  throttleTimeMs: int32,
};

export const RenewDelegationToken = api("RenewDelegationToken", {
  key: 39,
  versions: [1, 2],
  flexible: 2,
  request: { hmac: bytes, renewPeriodMs: int64Saturated },
  response: expiryResponse,
});
