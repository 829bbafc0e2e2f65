// SaslAuthenticate (36): one round of a SASL exchange (KIP-152). Flexible from v2.

import { type RequestOf, type ResponseOf, api, bytes, int16, int64, string } from "../schema.ts";

export const SaslAuthenticate = api("SaslAuthenticate", {
  key: 36,
  versions: [0, 2],
  flexible: 2,
  request: { authBytes: bytes },
  response: {
    /** NONE, SASL_AUTHENTICATION_FAILED or ILLEGAL_SASL_STATE. */
    errorCode: int16,
    errorMessage: string.nullable(),
    authBytes: bytes,
    /** Time until the client must authenticate again, or 0 for never (KIP-368). */
    sessionLifetimeMs: int64.since(1).ignorable(),
  },
});
export type SaslAuthenticateRequest = RequestOf<typeof SaslAuthenticate>;
export type SaslAuthenticateResponse = ResponseOf<typeof SaslAuthenticate>;
