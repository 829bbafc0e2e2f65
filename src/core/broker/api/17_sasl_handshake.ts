// SaslHandshake (17), v0-1. A SASL listener handles this API itself (server/access/auth/sasl_session.ts),
// so a request that reaches the broker came from a listener without SASL.
//
// Errors: ILLEGAL_SASL_STATE.

import type {
  SaslHandshakeRequest,
  SaslHandshakeResponse,
} from "../../../../proto/kafka/17_sasl_handshake.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { defineHandler } from "../broker.ts";

export const saslHandshake = defineHandler<SaslHandshakeRequest, SaslHandshakeResponse>(
  "SaslHandshake",
  (broker, call) => broker.reply(call, { errorCode: ErrorCode.ILLEGAL_SASL_STATE, mechanisms: [] }),
);
