// Plans the creation and deletion of ACLs. Each command is one record, so it applies atomically.

import { type Acl, type AclFilter, clusterResource } from "../../../contracts/access/acls.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { rangeBits } from "../../../contracts/access/ip_bits.ts";
import {
  accessNameCharsMax,
  aclNameCharsMax,
  aclsMax,
  aclsPerCommandMax,
} from "../../../limits/limits.ts";
import { type AclSet, aclWeightOf, isExact, nameCharsOf } from "../access/acl_set.ts";
import type { ClusterImage } from "../image/image.ts";
import { MetadataSpace } from "./metadata_space.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

/** Filters times ACLs in one command, which runs on the thread that sends heartbeats. */
const comparisonsMax = 2_000_000;

const tooMany: Plan = {
  records: [],
  outcome: {
    kind: "rejected",
    result: errorResult(
      ErrorCode.POLICY_VIOLATION,
      "the request covers too many ACLs; split it into smaller requests",
    ),
  },
};

export function planCreateAcls(image: ClusterImage, acls: readonly Acl[]): Plan {
  if (acls.length > aclsPerCommandMax) return tooMany;
  const existing = image.authorizer.acls;
  const space = new MetadataSpace(image, "acls");
  const added: Acl[] = [];
  let { nameChars } = existing;
  const changes = acls.map((acl) => {
    const reason = validate(acl);
    if (reason !== null) return errorResult(ErrorCode.INVALID_REQUEST, reason);
    if (existing.has(acl)) return success;
    if (existing.size + added.length >= aclsMax)
      return errorResult(
        ErrorCode.POLICY_VIOLATION,
        `the cluster has ${aclsMax} ACLs; delete some or use prefixes`,
      );
    if (nameChars + nameCharsOf(acl) > accessNameCharsMax)
      return errorResult(
        ErrorCode.POLICY_VIOLATION,
        `the names in all ACLs are limited to ${accessNameCharsMax} characters; delete some or use prefixes`,
      );
    const full = space.reserve(aclWeightOf(acl));
    if (full !== null) return full;
    nameChars += nameCharsOf(acl);
    added.push(acl);
    return success;
  });
  return {
    records: added.length === 0 ? [] : [{ kind: "acls", added, removed: [] }],
    outcome: { kind: "create-acls", changes },
  };
}

function validate({ resourceType, resourceName, principal, host }: Acl): string | null {
  if (Math.max(resourceName.length, principal.length, host.length) > aclNameCharsMax)
    return `the resource name, principal and host are limited to ${aclNameCharsMax} characters each`;
  if (resourceName === "") return 'the resource name is empty; use "*" for all resources';
  if (resourceType === "Cluster" && resourceName !== clusterResource)
    return `the cluster resource must be named ${clusterResource}`;
  if (!principal.includes(":"))
    return `principal "${principal}" has no type; use User:${principal}`;
  if (host === "" || (host.includes("/") && rangeBits(host) === null))
    return `host "${host}" is not valid; use an IP address, a CIDR range or "*"`;
  return null;
}

export function planDeleteAcls(existing: AclSet, filters: readonly AclFilter[]): Plan {
  if (filters.length > aclsPerCommandMax) return tooMany;
  if (filters.filter((filter) => !isExact(filter)).length * existing.size > comparisonsMax)
    return tooMany;
  const matches = filters.map((filter) => existing.find(filter));
  // The record repeats an ACL that several filters match, so its size limit also bounds the outcome.
  const removed = matches.flat();
  if (removed.length > aclsPerCommandMax) return tooMany;
  return {
    records: removed.length === 0 ? [] : [{ kind: "acls", added: [], removed }],
    outcome: { kind: "delete-acls", matches },
  };
}
