// `pyralog acl ...`: add, list and delete ACLs. The same options select ACLs in all three commands.

import { parseArgs } from "node:util";
import {
  type Acl,
  type AclFilter,
  type AclOperation,
  aclOperations,
  clusterResource,
  type GuardedType,
  type NewAcl,
} from "../contracts/access/acls.ts";
import type { Client } from "../client/client.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { confirm, type Format, printMessage, show } from "./terminal.ts";

interface Options {
  readonly topic: readonly string[];
  readonly group: readonly string[];
  readonly transactionalId: readonly string[];
  readonly cluster?: boolean;
  readonly operation: readonly string[];
  readonly producer?: boolean;
  readonly consumer?: boolean;
  readonly host?: string;
  readonly deny?: boolean;
  readonly yes?: boolean;
  readonly force?: boolean;
}

type Pattern = { readonly resourceType: GuardedType; readonly resourceName: string };
type Role = Partial<Record<GuardedType, readonly AclOperation[]>>;

/** The shortcuts of kafka-acls.sh. */
const producerRole: Role = {
  Topic: ["Write", "Describe", "Create"],
  TransactionalId: ["Write", "Describe"],
};
const consumerRole: Role = { Topic: ["Read", "Describe"], Group: ["Read"] };
const example = "for example: pyralog acl add alice --consumer --topic orders --group billing";

function patternsOf({ topic, group, transactionalId, cluster }: Options): Pattern[] {
  const parse = (resourceType: GuardedType, names: readonly string[]) =>
    names.map((resourceName) => ({ resourceType, resourceName }));
  return [
    ...parse("Topic", topic),
    ...parse("Group", group),
    ...parse("TransactionalId", transactionalId),
    ...parse("Cluster", cluster ? [clusterResource] : []),
  ];
}

function parseOperation(text: string): AclOperation {
  const found = aclOperations.find(
    (name) => name.toLowerCase() === text.toLowerCase().replace(/[-_]/g, ""),
  );
  if (found !== undefined) return found;
  throw usageError(`unknown operation "${text}"`, `use ${aclOperations.join(", ")}`);
}

function namedOperations({ operation }: Options): AclOperation[] {
  return operation.flatMap((text) => text.split(",")).map(parseOperation);
}

/** Pairs each resource with its operations. */
function grantsOf(options: Options): (Pattern & Pick<Acl, "operation">)[] {
  const patterns = patternsOf(options);
  if (patterns.length === 0)
    throw usageError(
      "name a resource with --topic, --group, --transactional-id or --cluster",
      example,
    );
  const roles = [options.producer ? producerRole : {}, options.consumer ? consumerRole : {}];
  return patterns.flatMap((pattern) => {
    const operations = new Set([
      ...namedOperations(options),
      ...roles.flatMap((role) => role[pattern.resourceType] ?? []),
    ]);
    if (operations.size === 0)
      throw usageError(
        `no operation for ${pattern.resourceType} ${pattern.resourceName}; use --operation, --producer or --consumer`,
        example,
      );
    return [...operations].map((operation) => ({ ...pattern, operation }));
  });
}

function filtersOf(options: Options): Partial<AclFilter>[] {
  if (options.producer || options.consumer) return grantsOf(options);
  const orAny = (filters: Partial<AclFilter>[]) => (filters.length === 0 ? [{}] : filters);
  const operations = orAny(namedOperations(options).map((operation) => ({ operation })));
  return orAny(patternsOf(options)).flatMap((pattern) =>
    operations.map((each) => ({ ...pattern, ...each })),
  );
}

async function find(
  { admin }: Client,
  user: string | undefined,
  options: Options,
  overrides: Partial<AclFilter>,
): Promise<Acl[]> {
  const shared = { principal: user ?? null, host: options.host ?? null };
  const found = new Map<string, Acl>();
  for (const filter of filtersOf(options)) {
    // `--topic orders` must not select the prefix `orders*`.
    const patternType = filter.resourceName?.endsWith("*") === false ? "Literal" : null;
    for (const acl of await admin.acls.list({ ...filter, ...shared, patternType, ...overrides }))
      found.set(`${acl.principal} ${JSON.stringify(acl)}`, acl);
  }
  return [...found].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, acl]) => acl);
}

function showAcls(format: Format, acls: readonly Acl[]): Promise<void> {
  return show(format, acls, acls, [
    { header: "PRINCIPAL", value: ({ principal }) => principal },
    { header: "PERMISSION", value: ({ permission }) => permission },
    { header: "OPERATION", value: ({ operation }) => operation },
    { header: "RESOURCE", value: ({ resourceType }) => resourceType },
    { header: "NAME", value: ({ resourceName }) => resourceName },
    { header: "PATTERN", value: ({ patternType }) => patternType },
    { header: "HOST", value: ({ host }) => host },
  ]);
}

function aclsOf(principal: string, options: Options): NewAcl[] {
  const { host = "*", deny } = options;
  const permission = deny ? "Deny" : "Allow";
  return grantsOf(options).map((grant) => ({ ...grant, principal, host, permission }));
}

/** Parses the arguments of `pyralog acl add`, for the `--acl` of a dev or test cluster. */
export function parseAcls([user = "", ...args]: readonly string[]): NewAcl[] {
  const list = { type: "string", multiple: true } as const;
  const flag = { type: "boolean" } as const;
  const options = {
    topic: list,
    group: list,
    "transactional-id": list,
    operation: list,
    cluster: flag,
    producer: flag,
    consumer: flag,
    deny: flag,
    host: { type: "string" },
  } as const;
  try {
    const { values } = parseArgs({ args, options });
    const transactionalId = values["transactional-id"] ?? [];
    return aclsOf(user, { topic: [], group: [], operation: [], ...values, transactionalId });
  } catch (error) {
    if (!(error instanceof Error)) throw error;
    const next = 'for example: "alice --consumer --topic orders --group billing"';
    throw usageError(`--acl "${[user, ...args].join(" ")}": ${error.message}`, next);
  }
}

export async function add(
  target: Target,
  format: Format,
  user: string,
  options: Options,
): Promise<void> {
  const given = aclsOf(user, options);
  await withClient(target, async ({ admin }) => {
    const { acls, warnings } = await admin.acls.create(given);
    await showAcls(format, acls);
    if (options.consumer && !options.deny && options.group.length === 0) {
      const principal = acls[0]?.principal;
      // The ACLs exist now, so a check that fails must not fail the command.
      const filter = { resourceType: "Group", permission: "Allow" } as const;
      const groupAcls = await admin.acls.list(filter).catch(() => null);
      if (groupAcls?.every((each) => ![principal, "User:*"].includes(each.principal)))
        warnings.push(
          `${principal} has no ACL for a group, so it cannot join one; add --group NAME`,
        );
    }
    for (const warning of warnings) printMessage(`pyralog: warning: ${warning}`);
  });
}

export async function list(
  target: Target,
  format: Format,
  user: string | undefined,
  options: Options,
): Promise<void> {
  const overrides = { patternType: "Match", permission: options.deny ? "Deny" : null } as const;
  await showAcls(
    format,
    await withClient(target, (client) => find(client, user, options, overrides)),
  );
}

/** Deleting a Deny grants access, so it is never selected without --deny. */
export async function remove(
  target: Target,
  format: Format,
  user: string | undefined,
  options: Options,
): Promise<void> {
  if (user === undefined && patternsOf(options).length === 0)
    throw usageError("name a user or a resource", "pyralog acl delete --help");
  const permission = options.deny ? "Deny" : "Allow";
  const acls = await withClient(target, (client) => find(client, user, options, { permission }));
  if (acls.length === 0)
    throw new CommandError(
      CommandExit.notFound,
      `no ${permission} ACL matches`,
      "list the ACLs: pyralog acl list",
    );
  await showAcls(format, acls);
  await confirm("Delete these ACLs?", options.yes === true);
  const { force = false } = options;
  const { length } = await withClient(target, ({ admin }) => admin.acls.delete(acls, { force }));
  printMessage(`deleted ${length} ${length === 1 ? "ACL" : "ACLs"}`);
}
