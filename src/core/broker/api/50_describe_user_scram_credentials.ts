// DescribeUserScramCredentials (50), v0: the mechanisms and iteration counts of the named users, or
// of all users. Salts and keys are never returned.
//
// Errors per user: RESOURCE_NOT_FOUND, DUPLICATE_RESOURCE.

import type {
  DescribeUserScramCredentialsRequest as Request,
  DescribeUserScramCredentialsResponse as Response,
} from "../../../../proto/kafka/50_describe_user_scram_credentials.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { duplicatesOf } from "./admin.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { users } = broker.image;
  const requested = call.request.users ?? [];
  const names = (requested.length === 0 ? users.sorted() : requested).map(({ name }) => name);
  const duplicates = duplicatesOf(names);
  const results = [...new Set(names)].map((user) => {
    const result = { user, errorCode: ErrorCode.NONE, errorMessage: null, credentialInfos: [] };
    const found = users.get(user);
    if (duplicates.has(user))
      return { ...result, errorCode: ErrorCode.DUPLICATE_RESOURCE, errorMessage: "listed twice" };
    if (found === undefined)
      return { ...result, errorCode: ErrorCode.RESOURCE_NOT_FOUND, errorMessage: "no such user" };
    const credentialInfos = found.credentials.map(({ mechanism, iterations }) => ({
      mechanism,
      iterations,
    }));
    return { ...result, credentialInfos };
  });
  broker.reply(call, { throttleTimeMs: 0, errorCode: ErrorCode.NONE, errorMessage: null, results });
}

export const describeUserScramCredentials = defineHandler("DescribeUserScramCredentials", handle);
