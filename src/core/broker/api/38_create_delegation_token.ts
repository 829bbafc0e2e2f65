// CreateDelegationToken (38), v1-3. Pyralog has no delegation tokens, and responds like a Kafka
// without delegation.token.secret.key. Tools infer the Kafka version from the presence of this API.
//
// Errors: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED (no login), DELEGATION_TOKEN_AUTHORIZATION_FAILED
// (for another owner), INVALID_PRINCIPAL_TYPE, and otherwise DELEGATION_TOKEN_AUTH_DISABLED.

import type { RequestOf } from "../../../../proto/schema.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { anonymous } from "../../../base/principals.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { apis } from "../../../wire/apis.ts";
import { type Broker, defineHandler } from "../broker.ts";

type CreateCall = Call<RequestOf<typeof apis.CreateDelegationToken>>;

/** `invalid` is the error of a request that Kafka's broker would not forward to its controller. */
export function tokenError({ principal }: Call, invalid: number | null = null) {
  const early = principal === anonymous ? ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED : invalid;
  const errorCode = early ?? ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED;
  return { errorCode, throttleTimeMs: 0, expiryTimestampMs: early === null ? 0 : -1 };
}

function validate({ image }: Broker, call: CreateCall, owner: string): number | null {
  if (owner !== call.principal && !image.authorizer.isAllowed(call, "CreateTokens", "User", owner))
    return ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED;
  const isValid = call.request.renewers.every(({ principalType }) => principalType === "User");
  return isValid ? null : ErrorCode.INVALID_PRINCIPAL_TYPE;
}

function create(broker: Broker, call: CreateCall): void {
  const { request, principal, version } = call;
  const colon = principal.indexOf(":");
  const type = principal.slice(0, colon);
  const name = principal.slice(colon + 1);
  const principalType = request.ownerPrincipalName ? (request.ownerPrincipalType ?? "") : type;
  const principalName = request.ownerPrincipalName || name;
  const error = tokenError(call, validate(broker, call, `${principalType}:${principalName}`));
  broker.reply(call, {
    ...error,
    principalType,
    principalName,
    tokenRequesterPrincipalType: version >= 3 ? type : "",
    tokenRequesterPrincipalName: version >= 3 ? name : "",
    issueTimestampMs: error.expiryTimestampMs,
    maxTimestampMs: error.expiryTimestampMs,
    tokenId: "",
    hmac: new Uint8Array(0),
  });
}

export const createDelegationToken = defineHandler("CreateDelegationToken", create);
