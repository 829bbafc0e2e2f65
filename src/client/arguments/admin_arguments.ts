// Checks the admin client's arguments that have optional fields. A misspelled field would otherwise count as
// absent, and a filter without a field matches every value. The node validates what the values mean.

import {
  aclOperations,
  patternTypes,
  permissions,
  resourceTypes,
} from "../../contracts/access/acls.ts";
import { quotaKeys } from "../../contracts/access/quotas.ts";
import {
  checkArgument,
  checkOptions,
  flag,
  int32From,
  integerFrom,
  listOf,
  object,
  oneOf,
  orNull,
  type Rule,
  text,
} from "./arguments.ts";
import { UsageError } from "../errors.ts";

const count: Rule = ["an integer", int32From(-(2 ** 31))[1]];
const number: Rule = ["a number", (value) => typeof value === "number"];
const aclRules = {
  resourceType: oneOf(...resourceTypes),
  resourceName: text,
  patternType: oneOf(...patternTypes),
  principal: text,
  host: text,
  operation: oneOf(...aclOperations),
  permission: oneOf(...permissions),
};
const filterRules = Object.fromEntries(
  Object.entries(aclRules).map(([name, rule]) => [name, orNull(rule)]),
);

export function checkNewTopic(topic: object): void {
  const rules = { name: text, partitions: count, replicas: count, configs: object, dryRun: flag };
  checkOptions("createTopic", topic, { ...rules, orderBy: oneOf("key") }, ["name"]);
}

export function checkAcls(acls: readonly object[]): void {
  checkArgument("acls.create", "the ACLs", acls, listOf(object));
  const required = ["principal", "operation", "resourceType", "resourceName"];
  for (const acl of acls) checkOptions("acls.create", acl, aclRules, required);
}

export function checkAclFilter(filter: object = {}): void {
  checkOptions("acls.list", filter, filterRules);
}

export function checkAclFilters(filters: readonly object[]): void {
  checkArgument("acls.delete", "the filters", filters, listOf(object));
  for (const filter of filters) checkOptions("acls.delete", filter, filterRules);
}

export function checkQuotaChange(entity: object, values: object): void {
  const name = orNull(text);
  checkOptions("quotas.alter", entity, { user: name, clientId: name, ip: name });
  const rules = Object.fromEntries(quotaKeys.map((key) => [key, orNull(number)]));
  checkOptions("quotas.alter", values, rules);
}

export function checkConfigChange(
  owner: object,
  changes: object,
  _validateOnly?: boolean,
  options: object = {},
): void {
  checkOptions("configure", options, { force: flag });
  checkOptions("configure", owner, { topic: text, group: text, node: orNull(count) });
  if (Object.keys(owner).length !== 1 || Object.values(owner).includes(undefined))
    throw new UsageError("configure: name either a topic, a group or a node");
  checkArgument("configure", "the changes", changes, object);
}

export function checkReset(request: { readonly to: string | readonly object[] }): void {
  const to: Rule = [
    "a position or a list of offsets",
    (value) => typeof value === "string" || Array.isArray(value),
  ];
  checkOptions(
    "groups.reset",
    request,
    { to, topics: listOf(text), dryRun: flag, runCanceled: flag },
    ["to"],
  );
  const offset = integerFrom(0);
  const rules = {
    topic: text,
    partition: int32From(0),
    offset,
    before: orNull(offset),
    end: offset,
    jobs: object,
  };
  if (typeof request.to !== "string")
    for (const each of request.to)
      checkOptions("groups.reset", each, rules, ["topic", "partition", "offset"]);
}
