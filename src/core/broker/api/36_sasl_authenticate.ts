// SaslAuthenticate (36), v0-2. The listener handles this API during a SASL exchange
// (server/access/auth/sasl_session.ts), so a request that reaches the broker is out of place.
//
// Errors: ILLEGAL_SASL_STATE.

import type {
  SaslAuthenticateRequest,
  SaslAuthenticateResponse,
} from "../../../../proto/kafka/36_sasl_authenticate.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { defineHandler } from "../broker.ts";

export const saslAuthenticate = defineHandler<SaslAuthenticateRequest, SaslAuthenticateResponse>(
  "SaslAuthenticate",
  (broker, call) =>
    broker.reply(call, {
      errorCode: ErrorCode.ILLEGAL_SASL_STATE,
      errorMessage: "no SASL exchange is in progress on this connection",
      authBytes: new Uint8Array(0),
      sessionLifetimeMs: 0,
    }),
);
