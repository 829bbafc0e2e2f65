// CreateAcls (30), v1-3. ACLs succeed or fail independently, and creating an existing one succeeds.
//
// Errors per ACL: SECURITY_DISABLED, INVALID_REQUEST, POLICY_VIOLATION (too many), REQUEST_TIMED_OUT.

import type {
  CreateAclsRequest,
  CreateAclsResponse,
} from "../../../../proto/kafka/30_create_acls.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { decodeAcl } from "../../../wire/acls.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { invalidCode, securityDisabled } from "./acl_errors.ts";
import { mergeResults } from "./admin.ts";

function handle(broker: Broker, call: Call<CreateAclsRequest, CreateAclsResponse>): void {
  const reply = (all: readonly CommandResult[]): void => {
    const results = all.map(({ code, message }) => ({ errorCode: code, errorMessage: message }));
    broker.reply(call, { throttleTimeMs: 0, results });
  };
  const decoded = call.request.creations.map(decodeAcl);
  if (!broker.image.authorizer.isEnabled) return reply(decoded.map(() => securityDisabled));
  const errors = decoded.map((acl) => (acl === null ? invalidCode : null));
  const acls = decoded.filter((acl) => acl !== null);
  broker.clientProposals.propose(call, { kind: "create-acls", acls }, (outcome) => {
    const results = outcome.kind === "rejected" ? acls.map(() => outcome.result) : outcome.changes;
    reply(mergeResults(errors, results));
  });
}

export const createAcls = defineHandler("CreateAcls", handle);
