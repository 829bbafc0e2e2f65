// What each HTTP route requires of its caller. `routeGroup` checks it before the handler runs, so a
// request is not denied halfway through. api.ts does not compile if a route is missing here. The
// API calls that a handler makes are also checked, against core/broker/access/api_rules.ts.

import type { AclOperation } from "../../contracts/access/acls.ts";
import { assert } from "../../base/assert.ts";
import type { QuotaKey } from "../../contracts/access/quotas.ts";
import { Problem } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { rejectFinalSlash } from "./path_parameters.ts";
import { checkConditions, kindOfRoute, type RouteWithKind } from "./route_conditions.ts";
import { copyValues } from "./schema_checks.ts";

export interface RouteRule {
  /** The operations needed on the cluster, and on the resources that the path names. */
  readonly requires: readonly (readonly [AclOperation, keyof typeof pathParameters])[];
  /** Checked in addition to the request quota. */
  readonly quota?: QuotaKey;
}

/** The path parameter that names each type of resource. */
const pathParameters = {
  Topic: "topic",
  Group: "group",
  TransactionalId: "id",
  Subject: "subject",
  Cluster: "",
} as const;

function on(type: keyof typeof pathParameters, ...operations: AclOperation[]): RouteRule {
  return { requires: operations.map((operation) => [operation, type]) };
}

/** No ACL applies. */
export const unrestricted: RouteRule = { requires: [] };
/** The path names no resource. The handler checks those in the body, or filters its listing. */
export const perResource: RouteRule = { requires: [] };

const produce: RouteRule = { ...on("Topic", "Write"), quota: "producer_byte_rate" };
const consume: RouteRule = { ...on("Topic", "Read"), quota: "consumer_byte_rate" };

export const routeRules = {
  "GET /v1/topics": perResource,
  "POST /v1/topics": perResource,
  "GET /v1/mirrors": perResource,
  "GET /v1/topics/:topic": on("Topic", "Describe", "DescribeConfigs"),
  "PATCH /v1/topics/:topic": on("Topic", "Describe", "AlterConfigs"),
  "DELETE /v1/topics/:topic": on("Topic", "Delete"),
  "GET /v1/topics/:topic/config": on("Topic", "Describe", "DescribeConfigs"),
  "GET /v1/topics/:topic/config/:setting": on("Topic", "Describe", "DescribeConfigs"),
  "PUT /v1/topics/:topic/config/:setting": on("Topic", "Describe", "AlterConfigs"),
  "GET /v1/topics/:topic/storage": on("Topic", "Describe"),
  "GET /v1/topics/:topic/traffic": on("Topic", "Describe"),
  "GET /v1/topics/:topic/offsets": on("Topic", "Describe"),
  "GET /v1/topics/:topic/groups": on("Topic", "Describe"),
  "GET /v1/topics/:topic/partitions/:partition/placement": on("Topic", "Describe"),
  "GET /v1/topics/:topic/partitions": on("Topic", "Describe"),
  "POST /v1/topics/:topic/partitions": on("Topic", "Alter"),
  "GET /v1/topics/:topic/partitions/:partition/producers": on("Topic", "Read"),

  "POST /v1/topics/:topic/records": produce,
  "GET /v1/topics/:topic/records": consume,
  "GET /v1/topics/:topic/delayed": on("Topic", "Describe"),
  "GET /v1/topics/:topic/delayed/:id": consume,
  "DELETE /v1/topics/:topic/delayed/:id": on("Topic", "Write"),
  "GET /v1/topics/:topic/delayed-records": consume,
  "POST /v1/topics/:topic/delayed-records/cancel": on("Topic", "Write"),
  "GET /v1/topics/:topic/schedules": on("Topic", "Read"),
  "POST /v1/topics/:topic/erasures": on("Topic", "Write", "Delete"),
  // The leader also requires Read or Delete.
  "GET /v1/topics/:topic/erasures": on("Topic", "Describe"),
  "POST /v1/topics/:topic/search": consume,
  "POST /v1/topics/:topic/links": on("Topic", "Read"),
  "DELETE /v1/links": on("Cluster", "Alter"),
  // The handler checks the topic that the link names.
  "GET /links/records": { requires: [], quota: "consumer_byte_rate" },
  "GET /links/job": { requires: [], quota: "consumer_byte_rate" },
  "DELETE /v1/topics/:topic/records": on("Topic", "Delete"),
  "GET /v1/topics/:topic/partitions/:partition/records/:offset": consume,
  "GET /v1/topics/:topic/partitions/:partition/records/:offset/copies": consume,
  "POST /pyralog.v1.PyralogService/:method": perResource,

  // The group is in the body, and what the topic needs depends on whether it exists.
  "GET /v1/queues": perResource,
  "PUT /v1/queues/:topic": perResource,
  "GET /v1/groups": perResource,
  "GET /v1/groups/:group": on("Group", "Describe"),
  "GET /v1/groups/:group/lag": on("Group", "Describe"),
  "GET /v1/groups/:group/dead-letters": on("Group", "Describe", "DescribeConfigs"),
  "PUT /v1/groups/:group/offsets": on("Group", "Read"),
  "DELETE /v1/groups/:group/offsets": on("Group", "Delete"),
  "POST /v1/groups/:group/reset": on("Group", "Read"),
  "POST /v1/groups/:group/poll": { ...on("Group", "Read"), quota: "consumer_byte_rate" },
  "POST /v1/groups/:group/ack": on("Group", "Read"),
  "POST /v1/groups/:group/receive": { ...on("Group", "Read"), quota: "consumer_byte_rate" },
  "POST /v1/groups/:group/accept": on("Group", "Read"),
  "POST /v1/groups/:group/release": on("Group", "Read"),
  "POST /v1/groups/:group/reject": on("Group", "Read"),
  "POST /v1/groups/:group/renew": on("Group", "Read"),
  "POST /v1/groups/:group/postpone": on("Group", "Read"),
  // The requests of these two check the queue's group, before they change anything.
  "POST /v1/queues/:topic/clear": on("Topic", "Read"),
  "DELETE /v1/queues/:topic": on("Topic", "Describe"),
  "POST /v1/queues/:topic/end-hold": on("Topic", "Describe", "AlterConfigs"),
  "POST /v1/groups/:group/pause": on("Group", "Describe", "AlterConfigs"),
  "POST /v1/groups/:group/resume": on("Group", "Describe", "AlterConfigs"),
  // The handlers of these seven check the queue's topic.
  "POST /v1/groups/:group/jobs": { requires: [], quota: "producer_byte_rate" },
  "GET /v1/groups/:group/jobs": { ...on("Group", "Read"), quota: "consumer_byte_rate" },
  "GET /v1/groups/:group/jobs/:id": { ...on("Group", "Read"), quota: "consumer_byte_rate" },
  "DELETE /v1/groups/:group/jobs/:id": on("Group", "Read"),
  "POST /v1/groups/:group/cancel-jobs": on("Group", "Read"),
  "POST /v1/groups/:group/reject-jobs": on("Group", "Read"),
  "POST /v1/groups/:group/links": on("Group", "Read"),
  "POST /v1/groups/:group/retry": on("Group", "Read"),
  "POST /v1/groups/:group/redrive": on("Group", "Read", "DescribeConfigs"),
  "POST /v1/groups/:group/delete-dead-jobs": on("Group", "Read", "DescribeConfigs"),
  "GET /v1/groups/:group/config": on("Group", "DescribeConfigs"),
  "PATCH /v1/groups/:group/config": on("Group", "AlterConfigs"),
  "DELETE /v1/groups/:group": on("Group", "Delete"),

  "GET /v1/whoami": unrestricted,
  "POST /v1/sessions": unrestricted,
  "DELETE /v1/sessions": unrestricted,
  "GET /v1/users": on("Cluster", "Describe"),
  "GET /v1/users/:name": on("Cluster", "Describe"),
  "PUT /v1/users/:name": on("Cluster", "Alter"),
  "DELETE /v1/users/:name": on("Cluster", "Alter"),

  "GET /v1/transactions": perResource,
  "GET /v1/hanging-transactions": perResource,
  "GET /v1/transactions/:id": on("TransactionalId", "Describe"),
  "POST /v1/transactions/:id/abort": on("TransactionalId", "Write"),

  "GET /v1/cluster": on("Cluster", "Describe"),
  "GET /v1/cluster/upgrade": on("Cluster", "Describe"),
  "POST /v1/cluster/upgrade/finalize": on("Cluster", "Alter"),
  "GET /v1/cluster/restore": on("Cluster", "Alter"),
  "POST /v1/cluster/restore": on("Cluster", "Alter"),
  "GET /v1/cluster/health": on("Cluster", "Describe"),
  "GET /v1/cluster/rebalance": on("Cluster", "Describe"),
  "POST /v1/cluster/rebalance": on("Cluster", "Alter"),
  "DELETE /v1/cluster/rebalance": on("Cluster", "Alter"),
  // Like AlterPartitionReassignments.
  "PUT /v1/topics/:topic/replication-factor": on("Cluster", "Alter"),
  "POST /v1/topics/:topic/partitions/:partition/unclean-election": on("Cluster", "Alter"),
  "GET /v1/cluster/traffic": on("Cluster", "Describe"),
  "GET /v1/cluster/config": on("Cluster", "DescribeConfigs"),
  "PATCH /v1/cluster/config": on("Cluster", "AlterConfigs"),
  "GET /v1/nodes/:node/config": on("Cluster", "DescribeConfigs"),
  "PATCH /v1/nodes/:node/config": on("Cluster", "AlterConfigs"),
  "GET /v1/nodes": on("Cluster", "Describe"),
  "GET /v1/nodes/:node": on("Cluster", "Describe"),
  "GET /v1/nodes/:node/restart-check": on("Cluster", "Describe"),
  "POST /v1/nodes/:node/shutdown": on("Cluster", "Alter"),
  "POST /v1/nodes/:node/drain": on("Cluster", "Alter"),
  "POST /v1/nodes/:node/undrain": on("Cluster", "Alter"),
  "DELETE /v1/nodes/:node": on("Cluster", "Alter"),

  "GET /v1/acls": on("Cluster", "Describe"),
  "POST /v1/acls": on("Cluster", "Alter"),
  "DELETE /v1/acls": on("Cluster", "Alter"),
  "GET /v1/quotas": on("Cluster", "DescribeConfigs"),
  "PATCH /v1/quotas": on("Cluster", "AlterConfigs"),

  "GET /registry": unrestricted,
  "POST /registry": unrestricted,
  "GET /registry/contexts": unrestricted,
  "GET /registry/v1/metadata/id": unrestricted,
  "GET /registry/v1/metadata/version": unrestricted,
  "GET /registry/schemas/types": unrestricted,
  "GET /registry/schemas": perResource,
  "GET /registry/schemas/ids/:id": perResource,
  "GET /registry/schemas/ids/:id/schema": perResource,
  "GET /registry/schemas/ids/:id/subjects": perResource,
  "GET /registry/schemas/ids/:id/versions": perResource,
  "GET /registry/schemas/guids/:guid": perResource,
  "GET /registry/subjects": perResource,
  "POST /registry/subjects/:subject": on("Subject", "Describe"),
  "DELETE /registry/subjects/:subject": on("Subject", "Delete"),
  "GET /registry/subjects/:subject/metadata": on("Subject", "Describe"),
  "GET /registry/subjects/:subject/versions": on("Subject", "Describe"),
  "POST /registry/subjects/:subject/versions": on("Subject", "Write"),
  "GET /registry/subjects/:subject/versions/:version": on("Subject", "Describe"),
  "DELETE /registry/subjects/:subject/versions/:version": on("Subject", "Delete"),
  "GET /registry/subjects/:subject/versions/:version/schema": on("Subject", "Describe"),
  "GET /registry/subjects/:subject/versions/:version/referencedby": on("Subject", "Describe"),
  "POST /registry/compatibility/subjects/:subject/versions": on("Subject", "Describe"),
  "POST /registry/compatibility/subjects/:subject/versions/:version": on("Subject", "Describe"),
  "GET /registry/config": unrestricted,
  "PUT /registry/config": on("Cluster", "AlterConfigs"),
  "DELETE /registry/config": on("Cluster", "AlterConfigs"),
  "GET /registry/config/:subject": on("Subject", "Describe"),
  "PUT /registry/config/:subject": on("Subject", "AlterConfigs"),
  "DELETE /registry/config/:subject": on("Subject", "AlterConfigs"),
  "GET /registry/mode": unrestricted,
  "PUT /registry/mode": on("Cluster", "AlterConfigs"),
  "DELETE /registry/mode": on("Cluster", "AlterConfigs"),
  "GET /registry/mode/:subject": on("Subject", "Describe"),
  "PUT /registry/mode/:subject": on("Subject", "AlterConfigs"),
  "DELETE /registry/mode/:subject": on("Subject", "AlterConfigs"),
  "POST /v1/schemas/decode": perResource,
  "POST /v1/schemas/encode": perResource,

  "GET /brokers": unrestricted,
  "GET /topics": perResource,
  "GET /topics/:topic": on("Topic", "Describe", "DescribeConfigs"),
  "POST /topics/:topic": produce,
  "GET /topics/:topic/partitions": on("Topic", "Describe"),
  "GET /topics/:topic/partitions/:partition": on("Topic", "Describe"),
  "POST /topics/:topic/partitions/:partition": produce,
  "GET /topics/:topic/partitions/:partition/offsets": on("Topic", "Describe"),
  "GET /topics/:topic/partitions/:partition/records": consume,

  // Metrics are labeled with topic names.
  "GET /metrics": on("Cluster", "Describe"),
  "GET /healthz": unrestricted,
  "GET /readyz": unrestricted,
  "GET /restartz": unrestricted,
  "GET /": unrestricted,
  "GET /console": unrestricted,
  "GET /console/login.json": unrestricted,
  "GET /console/callback": unrestricted,
  "GET /console/*": unrestricted,
  "GET /console/assets/:file": unrestricted,
  "GET /openapi.json": unrestricted,
  "GET /docs": unrestricted,
  "GET /docs/page.json": unrestricted,
  "GET /docs/start.js": unrestricted,
  "GET /docs/ui.js": unrestricted,
  "GET /docs/ui.css": unrestricted,
  "GET /problems/:slug": unrestricted,
} satisfies Record<string, RouteRule>;

/** These reveal no other resource. Confluent's clients read the global settings with an empty subject. */
const readsWithSlash: ReadonlySet<string> = new Set<keyof typeof routeRules>([
  "GET /console",
  "GET /registry",
  "POST /registry",
  "GET /registry/config",
  "GET /registry/mode",
]);

/** By path and method, so that a request does not build and hash a key. */
const routes = new Map<string, Record<string, ReturnType<typeof describeRoute>>>();
for (const [name, rule] of Object.entries(routeRules)) {
  const [method = "", path = ""] = name.split(" ");
  routes.set(path, { ...routes.get(path), [method]: describeRoute(name, rule) });
}

function describeRoute(name: string, rule: RouteRule) {
  const kind = kindOfRoute(name);
  // A URL makes a final slash of a name that is empty or ".", and of ".." with the segment before it.
  const rest = kind === "read" ? /^\/([^/]+\/)?:\w+$/ : /^\/(.+\/)?:\w+$/;
  const hasNameBelow = Object.keys(routeRules).some(
    (other) => other.startsWith(name) && rest.test(other.slice(name.length)),
  );
  return { rule, kind, rejectsFinalSlash: hasNameBelow && !readsWithSlash.has(name) };
}

function routeOf(method: string, path: string) {
  const route = routes.get(path)?.[method === "HEAD" ? "GET" : method];
  assert(route !== undefined, "every route has an access rule");
  return route;
}

/** Whether the handler reads the body, and charges it as it arrives. */
export function readsOwnBody(method: string, path: string): boolean {
  const quota = routes.get(path)?.[method]?.rule.quota;
  return quota === "producer_byte_rate" || path.startsWith("/pyralog.v1.");
}

/**
 * Throws a problem if the route would do something else than the request says (ADR 285, ADR 352). `path` is the
 * route's pattern.
 */
export function checkRequest(request: Request, path: string): void {
  const { kind, rejectsFinalSlash } = routeOf(request.method, path);
  if (rejectsFinalSlash) rejectFinalSlash(request);
  checkConditions(kind, request.headers);
}

/**
 * `path` is the route's pattern. Throws `not-found`, `forbidden` or `quota-exceeded`. Replaces the
 * values of `params` with copies, because the ACL cache and the handlers keep them.
 */
export function checkRoute(
  session: Session,
  method: string,
  path: string,
  params: Record<string, unknown> = {},
): void {
  const { rule } = routeOf(method, path);
  // Elysia routes what Bun does not, such as a trailing slash, and decodes an invalid escape to null.
  if (Object.values(params).includes(null))
    throw new Problem("not-found", "the path has an invalid escape. Percent-encode it as UTF-8.");
  copyValues(params);
  session.reportsChange =
    method !== "GET" && method !== "HEAD" && rule.quota !== "consumer_byte_rate";
  if (rule === unrestricted) return;
  for (const [operation, type] of rule.requires)
    session.authorize(
      operation,
      type,
      type === "Cluster" ? undefined : String(params[pathParameters[type]]),
    );
  session.throttle.admit("request_percentage");
  if (rule.quota !== undefined) session.throttle.admit(rule.quota);
}

/** "METHOD /path" for each route in Elysia's route tree. HEAD counts as GET. */
type RouteNames<Tree, Path extends string = ""> = {
  [K in keyof Tree & string]: Tree[K] extends { response: unknown }
    ? `${K extends "head" ? "GET" : Uppercase<K>} ${Path extends "" ? "/" : Path}`
    : RouteNames<Tree[K], `${Path}/${K}`>;
}[keyof Tree & string];

/** Has a required property for each route without a rule, so that the compiler names it. */
export type EveryRouteHasRule<Tree> = Record<
  Exclude<RouteNames<Tree>, keyof typeof routeRules>,
  "add this route to route_rules.ts"
> &
  Record<
    Exclude<Extract<RouteNames<Tree>, `POST ${string}`>, RouteWithKind>,
    "add this route to route_conditions.ts"
  >;
