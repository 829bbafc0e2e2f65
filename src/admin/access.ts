// ACLs (KIP-140), client quotas (KIP-546) and SCRAM users (KIP-554).

import type { RequestOf } from "../../proto/schema.ts";
import { ErrorCode } from "../base/error_code.ts";
import type { Acl, AclFilter, NewAcl } from "../contracts/access/acls.ts";
import {
  componentsOf,
  entityOf,
  quotaChangeOf,
  type QuotaEntity,
  type QuotaKey,
} from "../contracts/access/quotas.ts";
import {
  findScramMechanism,
  type ScramCredential,
  type ScramMechanism,
  scramIterations,
  scramMechanisms,
  scramSaltBytes,
} from "../contracts/access/sasl.ts";
import { unknownUserWarning } from "../text/suggestion.ts";
import { deletedAcls, describedAcls, encodeAcl, encodeFilter } from "../wire/acls.ts";
import type { apis } from "../wire/apis.ts";
import {
  aclOf,
  filtersOf,
  findAclProblems,
  findQuotaProblem,
  findUserNameProblem,
  quotaEntityOf,
} from "./access_rules.ts";
import { checkResult, type Endpoint } from "./endpoint.ts";
import { passwordCharsMin } from "../limits/limits.ts";

/** Only a rule that can never match has a problem. */
type Reviewed<T> = T & { readonly problem?: string };

function reviewed<T extends object>(rule: T, problem: string | null | undefined): Reviewed<T> {
  return typeof problem === "string" ? { ...rule, problem } : rule;
}

/** A caller who may not list the users still gets the other checks. */
function userNames(node: Endpoint): Promise<string[]> {
  return listUsers(node).then(
    (users) => users.map(({ name }) => name),
    () => [],
  );
}

/** Only a Deny needs them. Apache Kafka names none, and neither does a node that denies the request. */
async function superUsersFor(node: Endpoint, acls: readonly Acl[]): Promise<readonly string[]> {
  const deny = acls.find(({ permission }) => permission === "Deny");
  if (deny === undefined) return [];
  const request = { ...encodeFilter(deny), includeSuperUsers: true };
  return (await node.call("DescribeAcls", request)).superUsers;
}

function rejectProblem(node: Endpoint, problem: string | null | undefined): void {
  if (typeof problem === "string") throw node.errorOf(ErrorCode.INVALID_REQUEST, "", problem);
}

/** Each warning compares its name with every user's. */
const warnedNamesMax = 10;

function warningsFor(principals: readonly string[], users: readonly string[]): string[] {
  const names = [...new Set(principals)].slice(0, warnedNamesMax);
  return names.flatMap((each) => unknownUserWarning(each, users) ?? []);
}

export async function listAcls(node: Endpoint, filter: Partial<AclFilter> = {}): Promise<Acl[]> {
  const lists: Acl[][] = [];
  for (const each of filtersOf(filter)) {
    const request = { ...encodeFilter(each), includeSuperUsers: false };
    lists.push(describedAcls(checkResult(node, await node.call("DescribeAcls", request))));
  }
  if (lists.length === 1) return lists.flat();
  return [...new Map(lists.flat().map((acl) => [JSON.stringify(acl), acl])).values()];
}

/** Like `listAcls`, and says why an ACL can never match. */
export async function reviewAcls(
  node: Endpoint,
  filter: Partial<AclFilter> = {},
): Promise<Reviewed<Acl>[]> {
  const acls = await listAcls(node, filter);
  const superUsers = await superUsersFor(node, acls);
  if (findAclProblems(acls, { users: [], superUsers }).every((each) => each === null)) return acls;
  const problems = findAclProblems(acls, { users: await userNames(node), superUsers });
  return acls.map((acl, i) => reviewed(acl, problems[i]));
}

/**
 * Returns the ACLs as they are stored, with a warning for a user that does not exist yet. Fails with
 * INVALID_REQUEST, and creates none, if one of them can never match.
 */
export async function createAcls(
  node: Endpoint,
  given: readonly NewAcl[],
): Promise<{ acls: Acl[]; warnings: string[] }> {
  const acls = given.map(aclOf);
  const users = await userNames(node);
  const superUsers = await superUsersFor(node, acls);
  for (const problem of findAclProblems(acls, { users, superUsers })) rejectProblem(node, problem);
  await storeAcls(node, acls);
  const principals = acls.map(({ principal }) => principal);
  return { acls, warnings: warningsFor(principals, users) };
}

/** Stores exactly these ACLs, as a copy of another cluster's needs. */
export async function storeAcls(node: Endpoint, acls: readonly Acl[]): Promise<void> {
  const { results } = await node.call("CreateAcls", { creations: acls.map(encodeAcl) });
  for (const result of results) checkResult(node, result);
}

/** For a deletion that could leave the cluster without an administrator. */
interface Deleter {
  /** The name of the user that sends the request, if it is known. */
  readonly caller: string | null;
  readonly force?: boolean | undefined;
}

const forceAdvice = "or use the force option of the CLI or the API";

/** Whether the filters select every ACL that lets a user change ACLs, and one is the caller's. */
async function isLockout(
  node: Endpoint,
  filters: readonly Partial<AclFilter>[],
  caller: string | null,
): Promise<boolean> {
  const ofCluster = { resourceType: "Cluster" } as const;
  const relevant = filters.filter(({ resourceType }) => (resourceType ?? "Cluster") === "Cluster");
  if (relevant.length === 0) return false;
  const grants = (await listAcls(node, { ...ofCluster, permission: "Allow" })).filter(
    ({ operation }) => operation === "Alter" || operation === "All",
  );
  const principals = ["User:*", `User:${caller ?? "*"}`];
  if (!grants.some(({ principal }) => principals.includes(principal))) return false;
  const selected = new Set<string>();
  for (const filter of relevant)
    for (const acl of await listAcls(node, { ...filter, ...ofCluster }))
      selected.add(JSON.stringify(acl));
  return grants.every((acl) => selected.has(JSON.stringify(acl)));
}

/**
 * Returns the deleted ACLs. Unless it is forced, fails with INVALID_REQUEST if only the super users
 * could change ACLs afterward.
 */
export async function deleteAcls(
  node: Endpoint,
  filters: readonly Partial<AclFilter>[],
  { caller, force = false }: Deleter,
): Promise<Acl[]> {
  if (!force && (await isLockout(node, filters, caller)))
    rejectProblem(
      node,
      `this deletes the last ACL that allows Alter on the cluster, and only a super user could create it again; allow another user first, ${forceAdvice}`,
    );
  const response = await node.call("DeleteAcls", {
    filters: filters.flatMap(filtersOf).map(encodeFilter),
  });
  for (const result of response.filterResults) checkResult(node, result);
  return deletedAcls(response);
}

export interface EntityQuotas {
  readonly entity: QuotaEntity;
  /** Per node: bytes or connections per second, or percent of one thread. */
  readonly values: Partial<Record<QuotaKey, number>>;
}

export async function listQuotas(node: Endpoint): Promise<EntityQuotas[]> {
  const response = await node.call("DescribeClientQuotas", { components: [], strict: false });
  return (checkResult(node, response).entries ?? []).map(({ entity, values }) => ({
    entity: entityOf(entity),
    values: Object.fromEntries(values.map(({ key, value }) => [key, value])),
  }));
}

/** Like `listQuotas`, and says why an entity can never match. */
export async function reviewQuotas(node: Endpoint): Promise<Reviewed<EntityQuotas>[]> {
  const quotas = await listQuotas(node);
  if (quotas.every(({ entity }) => findQuotaProblem(entity, []) === null)) return quotas;
  const users = await userNames(node);
  return quotas.map((each) => reviewed(each, findQuotaProblem(each.entity, users)));
}

type QuotaChanges = Partial<Record<QuotaKey, number | null>>;

/**
 * Returns the entity as it is stored, with a warning for a user that does not exist yet. Fails with
 * INVALID_REQUEST if it can never match. A removal prefers an entity that is stored with exactly the
 * given text, so that deleting a quota of the name "*" leaves the default alone.
 */
export async function alterQuotas(
  node: Endpoint,
  given: QuotaEntity,
  values: QuotaChanges,
): Promise<{ entity: QuotaEntity; warnings: string[] }> {
  let entity = quotaEntityOf(given);
  let warnings: string[] = [];
  const keyOf = (each: QuotaEntity): string => JSON.stringify(componentsOf(each));
  if (Object.values(values).some((value) => value !== null)) {
    const names = typeof entity.user === "string" ? [entity.user] : [];
    const users = names.length > 0 ? await userNames(node) : [];
    rejectProblem(node, findQuotaProblem(entity, users));
    warnings = warningsFor(names, users);
  } else if (keyOf(entity) !== keyOf(given)) {
    if ((await listQuotas(node)).some((each) => keyOf(each.entity) === keyOf(given)))
      entity = given;
  }
  await storeQuotas(node, entity, values);
  return { entity, warnings };
}

/** Changes the quotas of exactly this entity, as a copy of another cluster's needs. */
export async function storeQuotas(
  node: Endpoint,
  entity: QuotaEntity,
  values: QuotaChanges,
): Promise<void> {
  const request = { entries: [quotaChangeOf(entity, values)], validateOnly: false };
  checkResult(node, (await node.call("AlterClientQuotas", request)).entries[0]);
}

export interface User {
  readonly name: string;
  readonly mechanisms: { readonly mechanism: string; readonly iterations: number }[];
}

/** Returns the named user, or all users. Fails with RESOURCE_NOT_FOUND if there is no such user. */
export async function listUsers(node: Endpoint, name?: string): Promise<User[]> {
  const users = name === undefined ? null : [{ name }];
  const response = await node.call("DescribeUserScramCredentials", { users });
  return checkResult(node, response, "users").results.map((result) => ({
    name: result.user,
    mechanisms: checkResult(node, result, `user ${result.user}`).credentialInfos.map((each) => ({
      mechanism: findScramMechanism(each.mechanism)?.name ?? "UNKNOWN",
      iterations: each.iterations,
    })),
  }));
}

/** Fails with INVALID_REQUEST for a short password, and like `setTestPassword`. */
export async function setPassword(node: Endpoint, name: string, password: string): Promise<void> {
  if (Array.from(password).length < passwordCharsMin)
    rejectProblem(node, `a password needs at least ${passwordCharsMin} characters`);
  await setTestPassword(node, name, password);
}

/**
 * Accepts a password of any length, for the users of a development or test cluster. Fails with
 * INVALID_REQUEST for a new user whose name would keep it from logging in.
 */
export async function setTestPassword(node: Endpoint, name: string, password: string) {
  const problem = findUserNameProblem(name);
  if (problem !== null && !(await userNames(node)).includes(name)) rejectProblem(node, problem);
  const upsertions = scramMechanisms.map(async (mechanism) => ({
    name,
    ...(await newUpsertion(mechanism, password)),
  }));
  await alterUsers(node, { deletions: [], upsertions: await Promise.all(upsertions) });
}

/**
 * Only an administrator deletes users, so the last one is lost only by deleting itself. That fails with
 * INVALID_REQUEST unless it is forced. `caller` is the user whose password the request was sent with.
 */
export async function deleteUser(
  node: Endpoint,
  name: string,
  { caller, force = false }: Deleter,
): Promise<void> {
  if (name === caller && !force)
    rejectProblem(
      node,
      `you are logged in as "${name}", which may be the last administrator; log in as another administrator to delete it, ${forceAdvice}`,
    );
  const names = (await listUsers(node, name))[0]?.mechanisms.map((each) => each.mechanism) ?? [];
  const deletions = scramMechanisms
    .filter((each) => names.includes(each.name))
    .map(({ code }) => ({ name, mechanism: code }));
  await alterUsers(node, { deletions, upsertions: [] });
}

async function alterUsers(
  node: Endpoint,
  request: RequestOf<typeof apis.AlterUserScramCredentials>,
): Promise<void> {
  const { deletions, upsertions } = request;
  const { results } = await node.call("AlterUserScramCredentials", request);
  if (
    results[0]?.errorCode !== ErrorCode.DUPLICATE_RESOURCE ||
    deletions.length + upsertions.length < 2
  ) {
    for (const result of results) checkResult(node, result, `user ${result.user}`);
    return;
  }
  // Apache Kafka accepts only one change per user in a request.
  for (const each of deletions) await alterUsers(node, { deletions: [each], upsertions: [] });
  for (const each of upsertions) await alterUsers(node, { deletions: [], upsertions: [each] });
}

/** Returns an AlterUserScramCredentials upsertion with a random salt, without the user name. */
export async function newUpsertion(mechanism: ScramMechanism, password: string) {
  const salt = crypto.getRandomValues(new Uint8Array(scramSaltBytes));
  const parameters = { salt, iterations: scramIterations.default };
  const saltedPassword = await saltPassword(mechanism, password, parameters);
  return { mechanism: mechanism.code, ...parameters, saltedPassword };
}

/** Runs on the thread pool. Like Kafka, it applies no SASLprep to the password. */
export async function saltPassword(
  { hash, keyBytes }: ScramMechanism,
  password: string,
  { salt, iterations }: Pick<ScramCredential, "salt" | "iterations">,
): Promise<Uint8Array> {
  // Most commands never need this module, which is slow to load.
  const { pbkdf2 } = await import("node:crypto");
  return new Promise((resolve, reject) =>
    pbkdf2(password, salt, iterations, keyBytes, hash, (error, key) =>
      error === null ? resolve(key) : reject(error),
    ),
  );
}
