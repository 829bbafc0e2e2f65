// What each route does with the headers that make a request conditional. A request that changes
// something honors such a header or is rejected, because its sender relies on it (ADR 285).

import { expectedHeader, keyHeader } from "../gateway/conditions.ts";
import { Problem } from "../gateway/problems.ts";

const preconditions = ["if-match", "if-none-match"] as const;

/** The headers that each kind of route rejects. Its handler honors the others, or has no need to. */
const rejectedHeaders = {
  /** Changes nothing. */
  read: [],
  /** Appends records. The handler passes both of our headers to `conditionsOf`. */
  append: preconditions,
  /** A second attempt does no harm, or the handler recognizes it by its Idempotency-Key. */
  repeatable: [expectedHeader, ...preconditions],
  /** A second attempt can change something else than the first, such as the next version. */
  unrepeatable: [keyHeader, expectedHeader, ...preconditions],
} as const;

type Kind = keyof typeof rejectedHeaders;

/** Has every POST. Unless they are listed, a GET is a `read` and other methods are `repeatable`. */
const listedKinds = {
  "POST /v1/topics/:topic/records": "append",
  "POST /v1/groups/:group/jobs": "append",
  "POST /topics/:topic": "append",
  "POST /topics/:topic/partitions/:partition": "append",
  "POST /pyralog.v1.PyralogService/:method": "append",

  "POST /v1/topics/:topic/search": "read",
  "POST /v1/schemas/decode": "read",
  "POST /v1/schemas/encode": "read",
  "POST /registry": "read",
  "POST /registry/subjects/:subject": "read",
  "POST /registry/compatibility/subjects/:subject/versions": "read",
  "POST /registry/compatibility/subjects/:subject/versions/:version": "read",

  "POST /v1/topics": "repeatable",
  "POST /v1/topics/:topic/partitions": "repeatable",
  "POST /v1/topics/:topic/partitions/:partition/unclean-election": "repeatable",
  "POST /v1/topics/:topic/delayed-records/cancel": "repeatable",
  "POST /v1/topics/:topic/erasures": "repeatable",
  "POST /v1/topics/:topic/links": "repeatable",
  "POST /v1/groups/:group/poll": "repeatable",
  "POST /v1/groups/:group/ack": "repeatable",
  "POST /v1/groups/:group/receive": "repeatable",
  "POST /v1/groups/:group/accept": "repeatable",
  "POST /v1/groups/:group/release": "repeatable",
  "POST /v1/groups/:group/reject": "repeatable",
  "POST /v1/groups/:group/renew": "repeatable",
  "POST /v1/groups/:group/postpone": "repeatable",
  "POST /v1/queues/:topic/clear": "unrepeatable",
  "POST /v1/queues/:topic/end-hold": "repeatable",
  "POST /v1/groups/:group/pause": "repeatable",
  "POST /v1/groups/:group/resume": "repeatable",
  "POST /v1/groups/:group/links": "repeatable",
  "POST /v1/sessions": "repeatable",
  "POST /v1/acls": "repeatable",
  "POST /v1/cluster/upgrade/finalize": "repeatable",
  "POST /v1/cluster/restore": "repeatable",
  "POST /v1/cluster/rebalance": "repeatable",
  "POST /v1/nodes/:node/drain": "repeatable",
  "POST /v1/nodes/:node/undrain": "repeatable",
  "POST /registry/subjects/:subject/versions": "repeatable",

  "POST /v1/groups/:group/reset": "unrepeatable",
  "POST /v1/groups/:group/retry": "unrepeatable",
  "POST /v1/groups/:group/redrive": "unrepeatable",
  "POST /v1/groups/:group/delete-dead-jobs": "unrepeatable",
  "POST /v1/groups/:group/reject-jobs": "unrepeatable",
  "POST /v1/groups/:group/cancel-jobs": "unrepeatable",
  // The ID can have a newer job by then.
  "DELETE /v1/groups/:group/jobs/:id": "unrepeatable",
  "POST /v1/transactions/:id/abort": "unrepeatable",
  "POST /v1/nodes/:node/shutdown": "unrepeatable",
  // The version can be "latest".
  "DELETE /registry/subjects/:subject/versions/:version": "unrepeatable",
} as const;
const kinds: Readonly<Record<string, Kind>> = listedKinds;

export type RouteWithKind = keyof typeof listedKinds;

/** `name` is a key of `routeRules`. */
export function kindOfRoute(name: string): Kind {
  return kinds[name] ?? (name.startsWith("GET ") ? "read" : "repeatable");
}

/** Throws `precondition-unsupported` or `validation` for a header that the route cannot honor. */
export function checkConditions(kind: Kind, headers: Headers): void {
  for (const name of rejectedHeaders[kind]) if (headers.has(name)) throw rejectionOf(name);
}

function rejectionOf(header: string): Problem {
  if (header === keyHeader)
    return new Problem(
      "validation",
      "this request is not safe to repeat, and does not support Idempotency-Key. Remove the header, and check the outcome before you retry.",
    );
  if (header === expectedHeader)
    return new Problem(
      "validation",
      "Pyralog-Expected-Offset applies only to a write of records. Remove the header.",
    );
  // RFC 9110, 13.1: a request whose precondition is not known to hold must not run.
  return new Problem(
    "precondition-unsupported",
    `a request that changes something cannot have the header ${header}. To write only if a key has not changed, use the parameter ifVersion.`,
  );
}
