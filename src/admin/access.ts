// ACLs (KIP-140), client quotas (KIP-546) and SCRAM users (KIP-554).

import type { RequestOf } from "../../proto/schema.ts";
import { ErrorCode } from "../base/error_code.ts";
import type { Acl, AclFilter } from "../contracts/access/acls.ts";
import {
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
import { deletedAcls, describedAcls, encodeAcl, encodeFilter } from "../wire/acls.ts";
import type { apis } from "../wire/apis.ts";
import { checkResult, type Endpoint } from "./endpoint.ts";

export async function listAcls(node: Endpoint, filter: Partial<AclFilter> = {}): Promise<Acl[]> {
  return describedAcls(checkResult(node, await node.call("DescribeAcls", encodeFilter(filter))));
}

export async function createAcls(node: Endpoint, acls: readonly Acl[]): Promise<void> {
  const { results } = await node.call("CreateAcls", { creations: acls.map(encodeAcl) });
  for (const result of results) checkResult(node, result);
}

export async function deleteAcls(
  node: Endpoint,
  filters: readonly Partial<AclFilter>[],
): Promise<Acl[]> {
  const response = await node.call("DeleteAcls", { filters: filters.map(encodeFilter) });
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

export async function alterQuotas(
  node: Endpoint,
  entity: QuotaEntity,
  values: Partial<Record<QuotaKey, number | null>>,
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

export async function setPassword(node: Endpoint, name: string, password: string): Promise<void> {
  const upsertions = scramMechanisms.map(async (mechanism) => ({
    name,
    ...(await newUpsertion(mechanism, password)),
  }));
  await alterUsers(node, { deletions: [], upsertions: await Promise.all(upsertions) });
}

export async function deleteUser(node: Endpoint, name: string): Promise<void> {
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
