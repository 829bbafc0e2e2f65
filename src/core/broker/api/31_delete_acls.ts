// DeleteAcls (31), v1-3: deletes and returns the ACLs that match each filter.
//
// Errors, which all filters share: SECURITY_DISABLED, INVALID_REQUEST (unknown code in a filter),
// POLICY_VIOLATION (too many matches), REQUEST_TIMED_OUT.

import type {
  DeleteAclsRequest,
  DeleteAclsResponse,
} from "../../../../proto/kafka/31_delete_acls.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { decodeFilter, encodeAcl } from "../../../wire/acls.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { invalidCode, securityDisabled } from "./acl_errors.ts";

const noError = { errorCode: ErrorCode.NONE, errorMessage: null };

function handle(broker: Broker, call: Call<DeleteAclsRequest, DeleteAclsResponse>): void {
  const filters = call.request.filters.map(decodeFilter);
  const reject = ({ code, message }: CommandResult): void => {
    const result = { errorCode: code, errorMessage: message, matchingAcls: [] };
    broker.reply(call, { throttleTimeMs: 0, filterResults: filters.map(() => result) });
  };
  if (!broker.image.authorizer.isEnabled) return reject(securityDisabled);
  if (!filters.every((filter) => filter !== null)) return reject(invalidCode);
  broker.clientProposals.propose(call, { kind: "delete-acls", filters }, (outcome) => {
    if (outcome.kind === "rejected") return reject(outcome.result);
    const filterResults = outcome.matches.map((acls) => ({
      ...noError,
      matchingAcls: acls
        .map(encodeAcl)
        .map((acl) => ({ ...noError, ...acl, patternType: acl.resourcePatternType })),
    }));
    broker.reply(call, { throttleTimeMs: 0, filterResults });
  });
}

export const deleteAcls = defineHandler("DeleteAcls", handle);
