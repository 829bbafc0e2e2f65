// How an ACL's resource is shown, and which ACLs a search finds.

import type { ItemOf } from "../api/request.ts";
import { contains } from "../ui/format.ts";

type Acl = ItemOf<"GET /v1/acls">;

/** As the form takes it: a prefix ends in "*". */
export function resourceOf({ resourceType, resourceName, patternType }: Acl): string {
  return `${resourceType} ${resourceName}${patternType === "Prefixed" ? "*" : ""}`;
}

function covers({ resourceName, patternType }: Acl, name: string): boolean {
  return patternType === "Prefixed" ? name.startsWith(resourceName) : resourceName === "*";
}

/** A search that names no user, operation or the like also finds the prefixes and wildcards that cover it. */
export function searchAcls(acls: readonly Acl[], search: string): Acl[] {
  const hasOtherMatch = ({
    principal,
    permission,
    operation,
    resourceType,
    patternType,
    host,
  }: Acl) =>
    contains([principal, permission, operation, resourceType, patternType, host].join(" "), search);
  const isName = !acls.some(hasOtherMatch);
  return acls.filter(
    (acl) =>
      hasOtherMatch(acl) || contains(resourceOf(acl), search) || (isName && covers(acl, search)),
  );
}
