// DescribeAcls (29), v1-3: the ACLs that match a filter, grouped by resource pattern.
//
// Errors: SECURITY_DISABLED, INVALID_REQUEST (unknown code in the filter).

import type {
  DescribeAclsRequest,
  DescribeAclsResponse,
} from "../../../../proto/kafka/29_describe_acls.ts";
import { elementAt } from "../../../base/arrays.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { decodeFilter, encodeAcl } from "../../../wire/acls.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { invalidCode, securityDisabled } from "./acl_errors.ts";

function handle(broker: Broker, call: Call<DescribeAclsRequest, DescribeAclsResponse>): void {
  const { authorizer } = broker.image;
  const reject = ({ code, message }: CommandResult): void =>
    broker.reply(call, {
      throttleTimeMs: 0,
      errorCode: code,
      errorMessage: message,
      resources: [],
      superUsers: [],
    });
  if (!authorizer.isEnabled) return reject(securityDisabled);
  const filter = decodeFilter(call.request);
  if (filter === null) return reject(invalidCode);
  const byPattern = Map.groupBy(
    authorizer.acls.find(filter).map(encodeAcl),
    (acl) => `${acl.resourceType} ${acl.resourcePatternType} ${acl.resourceName}`,
  );
  const resources = Array.from(byPattern.values(), (acls) => {
    const { resourceType, resourceName, resourcePatternType: patternType } = elementAt(acls, 0);
    return { resourceType, resourceName, patternType, acls };
  });
  broker.reply(call, {
    throttleTimeMs: 0,
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    resources,
    superUsers: call.request.includeSuperUsers ? authorizer.configuredSuperUsers : [],
  });
}

export const describeAcls = defineHandler("DescribeAcls", handle);
