// DescribeDelegationToken (41), v1-3. Responds like a Kafka with delegation tokens disabled.
//
// Errors: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED (no login), DELEGATION_TOKEN_AUTH_DISABLED.

import { defineHandler } from "../broker.ts";
import { tokenError } from "./38_create_delegation_token.ts";

export const describeDelegationToken = defineHandler("DescribeDelegationToken", (broker, call) =>
  broker.reply(call, { ...tokenError(call), tokens: [] }),
);
