// Converts ACLs and their filters to and from the numeric codes of the ACL APIs.

import type {
  DescribeAclsRequest,
  DescribeAclsResponse,
} from "../../proto/kafka/29_describe_acls.ts";
import type { CreateAclsRequest } from "../../proto/kafka/30_create_acls.ts";
import type { DeleteAclsResponse } from "../../proto/kafka/31_delete_acls.ts";
import {
  type Acl,
  type AclFilter,
  aclOperations,
  patternTypes,
  permissions,
  resourceTypes,
} from "../contracts/access/acls.ts";

type WireAcl = CreateAclsRequest["creations"][number];

/** In every enumeration, 0 is UNKNOWN and 1 is ANY. */
const anyCode = 1;
const firstCode = 2;

export function codeOf<T>(names: readonly T[], name: T | null | undefined): number {
  return name === null || name === undefined ? anyCode : firstCode + names.indexOf(name);
}

function nameOf<T>(names: readonly T[], code: number): T | null | undefined {
  return code === anyCode ? null : names[code - firstCode];
}

const namesByField: Readonly<Record<string, readonly string[]>> = {
  resourceType: resourceTypes,
  resourceTypeFilter: resourceTypes,
  resourcePatternType: patternTypes,
  patternType: patternTypes,
  patternTypeFilter: patternTypes,
  operation: aclOperations,
  permissionType: permissions,
};

/** Returns an encoded ACL or filter with names in place of its codes. An unknown code stays. */
export function withCodeNames(wire: object): Record<string, unknown> {
  const named: Record<string, unknown> = { ...wire };
  for (const [field, names] of Object.entries(namesByField)) {
    const code = named[field];
    if (typeof code !== "number") continue;
    named[field] = code === anyCode ? "Any" : (nameOf(names, code) ?? code);
  }
  return named;
}

export function encodeAcl(acl: Acl): WireAcl {
  return {
    resourceType: codeOf(resourceTypes, acl.resourceType),
    resourceName: acl.resourceName,
    resourcePatternType: codeOf(patternTypes, acl.patternType),
    principal: acl.principal,
    host: acl.host,
    operation: codeOf(aclOperations, acl.operation),
    permissionType: codeOf(permissions, acl.permission),
  };
}

/** Returns null if a code is unknown, or valid only in a filter. */
export function decodeAcl(wire: WireAcl): Acl | null {
  const { resourceName, principal, host } = wire;
  const resourceType = nameOf(resourceTypes, wire.resourceType);
  const patternType = nameOf(patternTypes, wire.resourcePatternType);
  const operation = nameOf(aclOperations, wire.operation);
  const permission = nameOf(permissions, wire.permissionType);
  if (!resourceType || !patternType || patternType === "Match" || !operation || !permission)
    return null;
  return { resourceType, resourceName, patternType, principal, host, operation, permission };
}

type WireFilter = Omit<DescribeAclsRequest, "includeSuperUsers">;

export function encodeFilter(filter: Partial<AclFilter>): WireFilter {
  return {
    resourceTypeFilter: codeOf(resourceTypes, filter.resourceType),
    resourceNameFilter: filter.resourceName ?? null,
    patternTypeFilter: codeOf(patternTypes, filter.patternType),
    principalFilter: filter.principal ?? null,
    hostFilter: filter.host ?? null,
    operation: codeOf(aclOperations, filter.operation),
    permissionType: codeOf(permissions, filter.permission),
  };
}

/** Returns null if a code is unknown. */
export function decodeFilter(wire: WireFilter): AclFilter | null {
  const { resourceNameFilter: resourceName, principalFilter: principal, hostFilter: host } = wire;
  const resourceType = nameOf(resourceTypes, wire.resourceTypeFilter);
  const patternType = nameOf(patternTypes, wire.patternTypeFilter);
  const operation = nameOf(aclOperations, wire.operation);
  const permission = nameOf(permissions, wire.permissionType);
  if (resourceType === undefined || patternType === undefined) return null;
  if (operation === undefined || permission === undefined) return null;
  return { resourceType, resourceName, patternType, principal, host, operation, permission };
}

export function describedAcls({ resources }: Pick<DescribeAclsResponse, "resources">): Acl[] {
  return resources.flatMap((resource) =>
    resource.acls.flatMap(
      (entry) =>
        decodeAcl({ ...resource, ...entry, resourcePatternType: resource.patternType }) ?? [],
    ),
  );
}

export function deletedAcls({ filterResults }: DeleteAclsResponse): Acl[] {
  return filterResults
    .flatMap(({ matchingAcls }) => matchingAcls)
    .flatMap((acl) => decodeAcl({ ...acl, resourcePatternType: acl.patternType }) ?? []);
}
