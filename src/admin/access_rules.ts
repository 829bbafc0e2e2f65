// What the text of an ACL, a quota or a user name means, and which of them can never match. The Kafka
// protocol stores any text, so a stored rule may have a problem that a new one is rejected for.

import {
  type Acl,
  type AclFilter,
  type NewAcl,
  operationsByType,
} from "../contracts/access/acls.ts";
import { rangeBits } from "../contracts/access/ip_bits.ts";
import type { QuotaEntity } from "../contracts/access/quotas.ts";
import { delayTopicOf } from "../contracts/log/delays.ts";
import { mainTopicOf } from "../contracts/log/internal_topics.ts";
import { jobsTopicOf } from "../contracts/log/results.ts";

const userType = "User:";

/** A token's subject may contain colons, so only these count as an attempt to name a type. */
const principalType = /^(user|group|role):/i;

function principalOf(user: string): string {
  return principalType.test(user) ? user : userType + user;
}

function patternOf(name: string, type: Acl["patternType"] | undefined) {
  if (type === "Literal" || name === "*")
    return { resourceName: name, patternType: "Literal" } as const;
  if (name.endsWith("*"))
    return { resourceName: name.slice(0, -1), patternType: "Prefixed" } as const;
  return { resourceName: name, patternType: type ?? "Literal" } as const;
}

/** Fills in the defaults. `alice` is `User:alice`, and `logs.*` is a prefix unless it is Literal. */
export function aclOf(acl: NewAcl): Acl {
  return {
    resourceType: acl.resourceType,
    ...patternOf(acl.resourceName, acl.patternType),
    principal: principalOf(acl.principal),
    host: acl.host ?? "*",
    operation: acl.operation,
    permission: acl.permission ?? "Allow",
  };
}

/**
 * Returns the filters that select what `aclOf` makes of the same text, and what was stored with exactly
 * that text. A filter that gives every field of a stored ACL selects only that ACL.
 */
export function filtersOf(filter: Partial<AclFilter>): Partial<AclFilter>[] {
  const { principal = null, resourceName = null, patternType = null } = filter;
  const isExact = patternType === "Literal" || patternType === "Prefixed";
  const principals = new Set([principal]);
  if (principal !== null && !(isExact && principal.includes(":")))
    principals.add(principalOf(principal));
  const patterns: Partial<AclFilter>[] = [{}];
  if (!isExact && resourceName !== null && /.\*$/s.test(resourceName)) {
    const prefix = patternOf(resourceName, "Prefixed");
    patterns.push({ ...prefix, patternType: patternType ?? "Prefixed" });
  }
  return [...principals].flatMap((each) =>
    patterns.map((pattern) => ({ ...filter, ...pattern, principal: each })),
  );
}

/** Such a name looks like another one wherever it is shown. */
function findInvisibleText(what: string, name: string): string | null {
  if (name === name.trim() && !/[\p{Cc}\u200b\ufeff]/u.test(name)) return null;
  return `${what} ${JSON.stringify(name)} has a space at one end or an invisible character; remove it`;
}

function findNameProblem(name: string): string | null {
  if (name === "") return "the user name is empty";
  if (name.startsWith(userType))
    return `no user is named "${name}"; use "${name.slice(userType.length)}"`;
  return findInvisibleText("user", name);
}

/** `users` have a password, so a rule can match them whatever their names. */
function findUserProblem(name: string, users: readonly string[]): string | null {
  if (users.includes(name)) return null;
  // The subject of a certificate can have a wildcard, as in CN=*.example.com.
  if (name.endsWith("*") || (name.includes("*") && !name.includes("=")))
    return `user "${name}" is not a pattern; name one user, or "*" for all`;
  return findNameProblem(name);
}

/** Returns why a new user with this name could not log in with a password on every listener. */
export function findUserNameProblem(name: string): string | null {
  if (name.endsWith("*")) return `a user name cannot end in "*", which ACLs and quotas use for all`;
  const problem = findNameProblem(name);
  if (problem !== null || !name.includes(":")) return problem;
  return `user "${name}" could not log in over HTTP, where a colon ends the name; remove it`;
}

/** A name that ends in "*" is read as a prefix only if the caller gives no pattern type. */
function prefixRemedyFor(name: string): string {
  if (name.indexOf("*") === name.length - 1) return "for a prefix, omit the pattern type";
  return 'a name can match only by its prefix, so put "*" only at the end';
}

function findResourceProblem(acl: Acl): string | null {
  const { resourceType, resourceName: name, patternType } = acl;
  if (name === "*" && patternType === "Literal") return null;
  if (resourceType === "Topic") return findTopicProblem(acl) ?? findDelayTopicProblem(acl);
  if (name.includes("*"))
    return `${resourceType} ${JSON.stringify(name)} is not a pattern, because its "*" would match only a "*"; ${prefixRemedyFor(name)}`;
  // A prefix may end between two words.
  return findInvisibleText("the name", patternType === "Literal" ? name : name.trimEnd());
}

/** A shorter prefix of the delay topics may be meant for other topics, such as `__debezium-heartbeat`. */
const delayPrefixMin = "__delay";

function findDelayTopicProblem({ resourceName: name, patternType }: Acl): string | null {
  const isPrefix = patternType === "Prefixed";
  const coversAll =
    isPrefix && name.startsWith(delayPrefixMin) && delayTopicOf("").startsWith(name);
  const target = coversAll ? "" : mainTopicOf(name);
  if (target === null) return null;
  const end = isPrefix ? "*" : "";
  const kind = jobsTopicOf(name) === null ? "a delay topic" : "a results topic";
  return `no ACL applies to "${name}${end}", because ${kind} has the ACLs of its topic; name "${target}${end}" instead`;
}

function findTopicProblem({ resourceName: name, patternType }: Acl): string | null {
  // A subject has the ACLs of the topic with its name, and an imported Protobuf file is a subject.
  const isPath = name.endsWith(patternType === "Literal" ? ".proto" : "/");
  const [illegal] = (isPath ? /[^\w./-]/u : /[^\w.-]/u).exec(name) ?? [];
  if (illegal === undefined) return null;
  const remedy =
    illegal === "*" ? prefixRemedyFor(name) : 'use only ASCII letters, digits, ".", "_" and "-"';
  return `no topic matches ${JSON.stringify(name)}, because a topic name cannot contain ${JSON.stringify(illegal)}; ${remedy}`;
}

function findPrincipalProblem(principal: string, users: readonly string[]): string | null {
  if (principal === `${userType}*`) return null;
  return principal.startsWith(userType)
    ? findUserProblem(principal.slice(userType.length), users)
    : `no login has the principal "${principal}"; use NAME or User:NAME`;
}

interface Principals {
  /** The names of the users that have a password. */
  readonly users: readonly string[];
  /** With their type, as in `User:admin`. */
  readonly superUsers: readonly string[];
}

/** A listener binds to these to accept any client, but no client has them as its address. */
const unspecifiedAddresses = ["0.0.0.0", "::"];

/** Returns, for each ACL, why it can never match, or null. */
export function findAclProblems(
  acls: readonly Acl[],
  { users, superUsers }: Principals,
): (string | null)[] {
  const operationsOf = new Map<string, readonly string[]>(Object.entries(operationsByType));
  const applies = ({ resourceType, operation }: Acl): boolean =>
    operationsOf.get(resourceType)?.includes(operation) ?? true;
  // `--operation read,write --topic t --group g` is fine, although nothing writes to a group.
  const subjectOf = (acl: Acl): string =>
    JSON.stringify([acl.permission, acl.principal, acl.resourceType, acl.resourceName]);
  const effective = new Set(acls.filter(applies).map(subjectOf));
  return acls.map((acl) => {
    const { host, operation, permission, resourceType } = acl;
    if (host !== "*" && (rangeBits(host) === null || unspecifiedAddresses.includes(host)))
      return `host ${JSON.stringify(host)} matches no client; use an IP address, a CIDR range or "*"`;
    if (permission === "Deny" && !effective.has(subjectOf(acl)))
      return `no request needs ${operation} on a ${resourceType}; deny one of ${operationsOf.get(resourceType)?.join(", ")}`;
    if (permission === "Deny" && superUsers.includes(acl.principal))
      return `${acl.principal} is a super user, to which no Deny applies; first remove it from security.super_users on every node`;
    return findPrincipalProblem(acl.principal, users) ?? findResourceProblem(acl);
  });
}

/** How our documentation and Kafka's tools write the default entity. */
function isDefaultName(name: string): boolean {
  return name === "*" || name === "<default>";
}

/** `*` is the default, like null, and `User:alice` is `alice`. */
export function quotaEntityOf(entity: QuotaEntity): QuotaEntity {
  return Object.fromEntries(
    Object.entries(entity).map(([field, text]: [string, string | null | undefined]) => {
      const name =
        field === "user" && text?.startsWith(userType) ? text.slice(userType.length) : text;
      return [field, typeof name === "string" && isDefaultName(name) ? null : name];
    }),
  );
}

/** Returns why a stored entity can never match, or null. The controller checks addresses. */
export function findQuotaProblem(
  { user, clientId }: QuotaEntity,
  users: readonly string[],
): string | null {
  for (const name of [user, clientId])
    if (typeof name === "string" && isDefaultName(name))
      return `"${name}" was stored as a name, not as the default; delete the quota and set it again`;
  const problem = typeof user === "string" ? findUserProblem(user, users) : null;
  if (problem !== null || typeof clientId !== "string") return problem;
  return clientId.includes("*")
    ? `client ID "${clientId}" is not a pattern; name one client ID, or "*" for the default`
    : findInvisibleText("client ID", clientId);
}
