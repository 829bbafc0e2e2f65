// Every HTTP route: without credentials, as a user who lacks one of the ACLs that it needs, and as a
// user who has only those.

import { afterAll, beforeAll, expect, test } from "bun:test";
import type { Acl } from "../../../src/contracts/access/acls.ts";
import { perResource, routeRules, unrestricted } from "../../../src/api/http/route_rules.ts";
import { Session } from "../../compat/differential/session.ts";
import {
  admin,
  basic,
  createUser,
  saslSettings,
  type User,
} from "../../harness/servers/secured.ts";
import { type HttpServer, jsonType, send, startHttp } from "../http/http.ts";
import { allow, createResources, type Need } from "./probes.ts";

/** In `query` and `body`, "$" stands for the name of the test's resources, and FRAMED for a value. */
interface Sample {
  readonly query?: string;
  readonly body?: unknown;
  readonly headers?: Record<string, string>;
  readonly params?: Record<string, string>;
  /** What the handler checks in addition to the route's rule. */
  readonly needs?: readonly Need[];
  readonly isListing?: true;
  /** The authorized user's status, if the request cannot succeed on this node. */
  readonly status?: number;
}

const publicRoutes = /^GET \/($|healthz|readyz|restartz|docs|openapi|problems|console)/;
const describeTopic: readonly Need[] = [["Describe", "Topic"]];
const readTopic: readonly Need[] = [["Read", "Topic"]];
const listing = (type: Need[1]): Sample => ({ needs: [["Describe", type]], isListing: true });
const records = { records: [{ value: 1 }] };
const proxyType = "application/vnd.kafka.json.v2+json";
const proxyProduce = { body: records, headers: { "content-type": proxyType } };
const schema = { body: { schema: '{"type":"enum","name":"$","symbols":["$"]}' } };
const unknownReceipt = {
  body: { receipts: [`${"0".repeat(16)}.${"A".repeat(21)}Q.0.0`] },
  status: 404,
};
const unknownNode = { params: { node: "99" }, status: 404 };

/** A route that is not listed is requested without a query or a body. */
const samples: Partial<Record<keyof typeof routeRules, Sample | Sample[]>> = {
  "GET /v1/topics": [listing("Topic"), { ...listing("Topic"), query: "stats=true" }],
  "POST /v1/topics": { body: { name: "$" }, needs: [["Create", "Topic"]], status: 409 },
  "PATCH /v1/topics/:topic": { body: { config: { "retention.ms": -1 } } },
  "PUT /v1/topics/:topic/config/:setting": { body: { value: -1 } },
  "POST /v1/topics/:topic/partitions": { body: { count: 2 } },
  "POST /v1/topics/:topic/records": [{ body: records }, { body: records, query: "acks=none" }],
  "GET /v1/topics/:topic/delayed/:id": { status: 404 },
  "POST /v1/topics/:topic/delayed-records/cancel": { body: { key: "a" } },
  // The topic cannot erase keys. test/node/http/erasures.test.ts covers one that can.
  "POST /v1/topics/:topic/erasures": { body: { keys: ["a"] }, status: 422 },
  // The status needs Read or Delete, so Describe is not enough.
  "GET /v1/topics/:topic/erasures": { query: "key=a", status: 403 },
  "POST /v1/topics/:topic/search": { body: { text: "1" } },
  "POST /v1/topics/:topic/links": { body: { key: "a" } },
  "DELETE /v1/topics/:topic/records": { query: "partition=0&before=1" },
  // test/cluster/access.test.ts covers the Consume RPC.
  "POST /pyralog.v1.PyralogService/:method": [
    {
      params: { method: "Produce" },
      body: { topic: "$", records: [{}] },
      needs: [["Write", "Topic"]],
    },
    {
      params: { method: "Erase" },
      body: { topic: "$", keys: ["YQ=="] },
      needs: [
        ["Write", "Topic"],
        ["Delete", "Topic"],
      ],
      status: 400,
    },
    { params: { method: "GetErasure" }, body: { topic: "$" }, needs: describeTopic, status: 403 },
    { params: { method: "GetMetadata" }, body: { topics: ["$"] }, needs: describeTopic },
    { params: { method: "GetMetadata" }, body: {}, ...listing("Topic") },
  ],
  // A login is no link. test/node/http/links.test.ts covers this route.
  "GET /links/records": { status: 401 },
  "GET /links/job": { status: 401 },
  "GET /v1/mirrors": { needs: [] },
  "GET /v1/groups": [listing("Group"), { ...listing("Group"), query: "lag=true&diagnose=true" }],
  "GET /v1/topics/:topic/groups": listing("Group"),
  "GET /": { status: 404 },
  "GET /console/assets/:file": { params: { file: "console.css" } },
  "PUT /v1/groups/:group/offsets": {
    body: { offsets: [{ topic: "$", partition: 0, offset: 1 }] },
    needs: readTopic,
  },
  "POST /v1/groups/:group/reset": { body: { to: "earliest", topics: ["$"] }, needs: readTopic },
  "DELETE /v1/groups/:group/offsets": { query: "topic=$", needs: readTopic },
  "PATCH /v1/cluster/config": { body: { config: { "log.retention.ms": null } } },
  "PATCH /v1/nodes/:node/config": { body: { config: { "log.retention.ms": null } } },
  "POST /v1/groups/:group/poll": { body: { topic: "$" }, needs: readTopic },
  "POST /v1/groups/:group/ack": { body: { lease: "forged" }, status: 422 },
  // The group has committed offsets, so it is not a share group.
  "POST /v1/groups/:group/receive": {
    body: { topic: "$", allowExpiry: true },
    needs: readTopic,
    status: 422,
  },
  // test/node/client/permissions.test.ts covers what it hides.
  "GET /v1/queues": { needs: [] },
  "GET /v1/groups/:group/dead-letters": { status: 422 },
  "PUT /v1/queues/:topic": {
    body: { allowExpiry: true },
    needs: [["AlterConfigs", "Group"], ...describeTopic],
    status: 422,
  },
  "POST /v1/groups/:group/accept": unknownReceipt,
  "POST /v1/groups/:group/release": unknownReceipt,
  "POST /v1/groups/:group/reject": unknownReceipt,
  "POST /v1/groups/:group/renew": unknownReceipt,
  "POST /v1/groups/:group/postpone": {
    ...unknownReceipt,
    body: { ...unknownReceipt.body, delayMs: 1 },
  },
  // The topic has no queue.
  "POST /v1/queues/:topic/clear": { body: {}, status: 404 },
  "DELETE /v1/queues/:topic": { needs: [["DescribeConfigs", "Group"]], status: 404 },
  "POST /v1/queues/:topic/end-hold": { status: 422 },
  "POST /v1/groups/:group/pause": { status: 422 },
  "POST /v1/groups/:group/resume": { status: 422 },
  "POST /v1/groups/:group/jobs": { body: { value: 1 }, needs: [["Write", "Topic"]] },
  "GET /v1/groups/:group/jobs": { needs: readTopic },
  // The queue is not tracked.
  "GET /v1/groups/:group/jobs/:id": { needs: readTopic, status: 422 },
  "DELETE /v1/groups/:group/jobs/:id": { needs: readTopic, status: 422 },
  "POST /v1/groups/:group/cancel-jobs": { body: { key: "a" }, needs: readTopic, status: 422 },
  "POST /v1/groups/:group/links": { body: { id: "a" }, needs: readTopic, status: 422 },
  "POST /v1/groups/:group/reject-jobs": { body: { key: "a" }, needs: readTopic },
  "POST /v1/groups/:group/retry": { body: {}, status: 422 },
  // Both also need Read on GROUP.redrive, which test/node/client/dead_jobs.test.ts covers.
  "POST /v1/groups/:group/redrive": { body: { all: false }, status: 422 },
  "POST /v1/groups/:group/delete-dead-jobs": { body: {}, status: 422 },
  "PATCH /v1/groups/:group/config": { body: { config: { "share.auto.offset.reset": null } } },
  "GET /v1/transactions": listing("TransactionalId"),
  // test/node/console/rules.test.ts covers what it hides.
  "GET /v1/hanging-transactions": { needs: [] },
  "POST /v1/transactions/:id/abort": { status: 409 },
  "POST /v1/nodes/:node/drain": unknownNode,
  "DELETE /v1/nodes/:node": unknownNode,
  "POST /v1/nodes/:node/shutdown": unknownNode,
  "POST /v1/topics/:topic/partitions/:partition/unclean-election": { needs: describeTopic },
  "PUT /v1/topics/:topic/replication-factor": {
    body: { replicationFactor: 1 },
    needs: describeTopic,
  },
  "POST /v1/acls": { body: { acls: [allow("bob", ["Read", "Topic"], "$")] } },
  "DELETE /v1/acls": { query: "principal=User:bob" },
  "PATCH /v1/quotas": { body: { entity: { user: "bob" }, values: { producer_byte_rate: 1 } } },
  "DELETE /v1/sessions": { status: 403 },
  "GET /v1/users/:name": { params: { name: "admin" } },
  "PUT /v1/users/:name": { body: { password: "password-of-$" } },
  "DELETE /v1/users/:name": { status: 404 },
  "GET /topics": listing("Topic"),
  "POST /topics/:topic": proxyProduce,
  "POST /topics/:topic/partitions/:partition": proxyProduce,
  "GET /topics/:topic/partitions/:partition/records": {
    query: "offset=0&timeout=0&max_bytes=1000",
    headers: { accept: proxyType },
  },
  "POST /v1/schemas/decode": { body: { values: ["FRAMED"] }, ...listing("Topic") },
  "POST /v1/schemas/encode": {
    body: { subject: "$-value", values: ['"$"'] },
    needs: describeTopic,
  },
  "POST /v1/cluster/restore": { body: {} },
  "GET /registry/subjects": listing("Topic"),
  "GET /registry/schemas": listing("Topic"),
  "GET /registry/schemas/ids/:id": { needs: describeTopic },
  "GET /registry/schemas/ids/:id/schema": { needs: describeTopic },
  "GET /registry/schemas/ids/:id/subjects": { needs: describeTopic },
  "GET /registry/schemas/ids/:id/versions": { needs: describeTopic },
  "GET /registry/schemas/guids/:guid": { needs: describeTopic },
  "POST /registry/subjects/:subject": schema,
  "POST /registry/subjects/:subject/versions": schema,
  "POST /registry/compatibility/subjects/:subject/versions": schema,
  "POST /registry/compatibility/subjects/:subject/versions/:version": schema,
  "PUT /registry/config": { body: { compatibility: "FULL" } },
  "PUT /registry/config/:subject": { body: { compatibility: "FULL" } },
  "GET /registry/config/:subject": { query: "defaultToGlobal=true" },
  "DELETE /registry/config/:subject": { status: 404 },
  "PUT /registry/mode": { body: { mode: "READWRITE" } },
  "PUT /registry/mode/:subject": { body: { mode: "READWRITE" } },
  "GET /registry/mode/:subject": { query: "defaultToGlobal=true" },
  "DELETE /registry/mode/:subject": { status: 404 },
};

let node: HttpServer;
let base: string;
let root: Session;
let alice: User;

beforeAll(async () => {
  node = await startHttp({
    node: saslSettings,
    kafka: { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 },
  });
  base = node.base();
  root = new Session({ name: "pyralog", address: node.server.address, user: admin });
  alice = await createUser(node.server, "alice");
});
afterAll(() => node.server.dispose());

function asAdmin(method: string, path: string, body?: unknown) {
  return send(base + path, method, body, { ...jsonType, ...basic(admin) });
}

async function setAcls(acls: readonly Acl[]): Promise<void> {
  expect((await asAdmin("DELETE", "/v1/acls?patternType=Match")).status).toBe(200);
  if (acls.length > 0) expect((await asAdmin("POST", "/v1/acls", { acls })).status).toBe(201);
}

/** Creates the resources that a route names, and returns a function that requests it. */
async function prepare(route: string, sample: Sample, name: string) {
  const [method = "", pattern = ""] = route.split(" ");
  const expand = (body: unknown) => JSON.stringify(body)?.replaceAll("$", name);
  const params: Record<string, string> = {
    partition: "0",
    offset: "0",
    node: "1",
    version: "1",
    setting: "retention.ms",
    slug: "forbidden",
    subject: `${name}-value`,
    ...sample.params,
  };
  await createResources(root, name);
  await asAdmin("POST", `/v1/topics/${name}/records`, records);
  if (/registry|schemas/.test(route)) {
    const path = `/registry/subjects/${name}-value/versions`;
    Object.assign(params, (await asAdmin("POST", path, expand(schema.body))).body);
  }
  const url = `${base}${pattern.replace(/:(\w+)/g, (_, key) => params[key] ?? name)}?${sample.query?.replaceAll("$", name) ?? ""}`;
  const framed = Buffer.of(0, 0, 0, 0, Number(params["id"]), 0).toString("base64");
  const body = expand(sample.body)?.replace("FRAMED", framed) ?? null;
  return async (user?: User) => {
    const response = await fetch(url, {
      method,
      body,
      headers: { ...(body && jsonType), ...sample.headers, ...(user && basic(user)) },
    });
    return { status: response.status, text: await response.text() };
  };
}

const samplesByRoute = new Map(Object.entries(samples));
for (const [route, rule] of Object.entries(routeRules))
  for (const sample of [samplesByRoute.get(route) ?? {}].flat())
    test(`access: ${route}`, async () => {
      if (rule === perResource) expect(sample).toHaveProperty("needs");
      const name = `r${crypto.randomUUID().slice(-12)}`;
      const request = await prepare(route, sample, name);
      expect((await request()).status === 401).toBe(!publicRoutes.test(route));

      const required = rule.requires.map(
        ([operation, type]): Need => [operation, type === "Subject" ? "Topic" : type],
      );
      const granted = [...required, ...(sample.needs ?? [])].map((need) =>
        allow("alice", need, name),
      );
      for (const [i, acl] of granted.entries()) {
        const overruled: Acl[] = [
          ...granted,
          { ...acl, operation: "All" },
          { ...acl, permission: "Deny" },
        ];
        for (const acls of [granted.with(i, { ...acl, principal: "User:bob" }), overruled]) {
          await setAcls(acls);
          const isHidden = sample.isListing && i >= required.length;
          expect(await request(alice)).toMatchObject(
            isHidden ? { status: 200, text: expect.not.stringContaining(name) } : { status: 403 },
          );
        }
      }

      await setAcls(granted);
      const { status, text } = await request(alice);
      expect(status < 300 ? "success" : status, text).toBe(sample.status ?? "success");
      if (sample.isListing) expect(text).toContain(name);
      if (rule === unrestricted && status < 300) expect(text).not.toContain(name);
    });

test("access: the table lists every documented route", async () => {
  const { paths } = (await asAdmin("GET", "/openapi.json")).body;
  const documented = Object.entries<object>(paths).flatMap(([path, methods]) =>
    Object.keys(methods).map(
      (method) => `${method.toUpperCase()} ${path.replace(/\{(\w+)\}/g, ":$1")}`,
    ),
  );
  expect(documented.filter((route) => !(route.replace(/^HEAD/, "GET") in routeRules))).toEqual([]);
});

test("access: another spelling of a name or a path does not evade a Deny", async () => {
  await createResources(root, "private");
  await setAcls([
    allow("alice", ["All", "Topic"], "*"),
    { ...allow("alice", ["All", "Topic"], "private"), permission: "Deny" },
  ]);
  for (const path of [
    "/v1/topics/%70rivate",
    "/v1/topics/private/",
    "/v1/topics/private/records/",
    "/metrics/",
    "/registry/subjects/private%2Dvalue/versions",
  ])
    expect([path, (await fetch(base + path, { headers: basic(alice) })).status]).toEqual([
      path,
      403,
    ]);
});

test("access: a route with a body checks the ACLs of a name that has a slash", async () => {
  await createResources(root, "slash");
  await setAcls([
    allow("alice", ["Read", "Group"], "a/b"),
    allow("alice", ["Read", "Topic"], "slash"),
  ]);
  const poll = (group: string) =>
    send(
      `${base}/v1/groups/${encodeURIComponent(group)}/poll`,
      "POST",
      { topic: "slash" },
      { ...jsonType, ...basic(alice) },
    );
  expect([(await poll("a/b")).status, (await poll("a%2Fb")).status]).toEqual([200, 403]);
});
