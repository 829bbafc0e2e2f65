// UnregisterBroker (64): permanently removes a broker (KIP-631). Flexible from v0.

import { type RequestOf, type ResponseOf, api, int16, int32, string } from "../schema.ts";

export const UnregisterBroker = api("UnregisterBroker", {
  key: 64,
  versions: [0, 0],
  flexible: 0,
  request: { brokerId: int32 },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** NONE, BROKER_ID_NOT_REGISTERED, or INVALID_REQUEST if the broker is still running. */
    errorCode: int16,
    errorMessage: string.nullable(),
  },
});
export type UnregisterBrokerRequest = RequestOf<typeof UnregisterBroker>;
export type UnregisterBrokerResponse = ResponseOf<typeof UnregisterBroker>;
