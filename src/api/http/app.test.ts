// Properties of all routes of the API. No test here reaches one of its handlers.

import { expect, test } from "bun:test";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { KindGuard, type TSchema, Type } from "@sinclair/typebox";
import { Elysia } from "elysia";
import { createApi } from "./app.ts";
import { toProblem } from "./errors.ts";
import { listen } from "./listen.ts";
import { allowsNull } from "./null_fields.ts";
import { decodeSlashes } from "./path_parameters.ts";
import { kindOfRoute } from "./route_conditions.ts";
import { checkRequest, routeRules } from "./route_rules.ts";
import { addSchemaChecks } from "./schema_checks.ts";

const log = { debug() {}, info() {}, warn() {}, error() {} };
const api = createApi({ log, budgets: {} } as never, {} as never, {} as never, () => {});
const routes = api.routes.filter(({ method, path }) => `${method} ${path}` in routeRules);

test("http: no route makes Elysia walk a schema for each request", () => {
  // A default or a transform does that, and Elysia adds both to a boolean, number or array of a query.
  const walks = /applySchemaDefaults\(|cloneSchemaInput\(|validator\.\w+\.Decode\(/;
  const compiled = routes.map((route) => ({
    name: `${route.method} ${route.path}`,
    source: String(route.compile()),
  }));
  expect(compiled.filter(({ source }) => source.includes("validator.query"))).not.toBeEmpty();
  expect(compiled.filter(({ source }) => walks.test(source)).map(({ name }) => name)).toEqual([]);
});

test("http: null is a value only in a record's key or value, and in a map", () => {
  const nullable = new Set<string>();
  const visit = (schema: TSchema): void => {
    if (KindGuard.IsArray(schema)) visit(schema.items);
    if (KindGuard.IsUnion(schema)) schema.anyOf.forEach(visit);
    // Generated clients fill in null only for the fields of a model.
    if (!KindGuard.IsObject(schema) || "documentedAs" in schema) return;
    for (const [name, field] of Object.entries(schema.properties)) {
      if (allowsNull(field)) nullable.add(`${schema.title}.${name}`);
      visit(field);
    }
  };
  // The registry's handlers take null for a missing field themselves, as Confluent's do.
  for (const { path, hooks } of routes) {
    const body = hooks.body ?? hooks.detail?.requestBody?.content["application/json"].schema;
    if (body !== undefined && path.startsWith("/v1/")) visit(body);
  }
  expect([...nullable].sort()).toEqual([
    ...["ProduceRequest.key", "ProduceRequest.value", "ProducerHeader.value"],
    ...["ProducerRecord.key", "ProducerRecord.value"],
  ]);
});

/** Serves the paths of the API, and responds with the route that a request has selected. */
function serveRouter() {
  const app = new Elysia({ normalize: false }).onError(({ error, path }) =>
    toProblem(error, log).response(path),
  );
  for (const { method, path, hooks } of routes)
    app.route(
      method,
      path,
      ({ request, params }) => {
        decodeSlashes(request, path, params);
        checkRequest(request, path);
        return { route: `${method} ${path}`, params: { ...params } };
      },
      { parse: "none", ...(hooks.query && { query: asText(hooks.query) }) },
    );
  addSchemaChecks(app.routes, log);
  const server = listen(app, { hostname: "127.0.0.1", port: 0 });
  const { origin, host, port } = server.url;
  return {
    /** `fetch` resolves dot segments. */
    fetch: async (method: string, target: string, headers: Record<string, string> = {}) => {
      const response = await fetch(origin + target, { method, headers });
      return { status: response.status, body: await response.text() };
    },
    /** Go's client and `curl --path-as-is` leave them to the server. */
    sendAsIs: async (method: string, target: string) => {
      const socket = connect(Number(port), "127.0.0.1");
      socket.write(`${method} ${target} HTTP/1.1\r\nhost: ${host}\r\nconnection: close\r\n\r\n`);
      const [head = "", body = ""] = (await text(socket)).split("\r\n\r\n");
      return { status: Number(head.split(" ")[1]), body };
    },
    [Symbol.asyncDispose]: () => server.stop(true),
  };
}

/** Keeps which parameters a query allows and requires. */
function asText(query: TSchema): TSchema {
  const fields = Object.keys(query["properties"]).map((name) => [
    name,
    query["required"]?.includes(name) ? Type.String() : Type.Optional(Type.String()),
  ]);
  const { additionalProperties = true } = query;
  return Type.Object(Object.fromEntries(fields), { additionalProperties });
}

function targetOf({ path, hooks }: (typeof routes)[number], params: Record<string, string>) {
  const required: string[] = hooks.query?.required ?? [];
  const query = required.length === 0 ? "" : `?${required.map((name) => `${name}=1`).join("&")}`;
  return path.replace(/:(\w+)/g, (_, name) => encodeURIComponent(params[name] ?? "x")) + query;
}

const changes = routes.filter(({ method, path }) => kindOfRoute(`${method} ${path}`) !== "read");
const dots = ["", ".", ".."];
const texts = [
  ...dots,
  "x",
  "...",
  "/",
  "a/",
  "a/b",
  "../..",
  "a%2Fb",
  "%2e%2e",
  "a\\..",
  "?",
  "#",
  " ",
];

test("http: no text in a path makes a change select another route, or another name", async () => {
  await using router = serveRouter();
  const faults: string[] = [];
  let selectedCount = 0;
  for (const route of changes) {
    const names = [...route.path.matchAll(/:(\w+)/g)].map(([, name = ""]) => name);
    // Each name has each text in turn, while the others are ordinary or are all dots too.
    const cases = names.flatMap((name) =>
      texts.flatMap((each) =>
        (names.length > 1 && dots.includes(each) ? ["x", ...dots] : ["x"]).map((other) =>
          Object.fromEntries(names.map((at) => [at, at === name ? each : other])),
        ),
      ),
    );
    for (const params of cases) {
      const target = targetOf(route, params);
      const hasDots = Object.values(params).some((each) => dots.includes(each));
      for (const send of hasDots ? [router.fetch, router.sendAsIs] : [router.fetch]) {
        const { status, body } = await send(route.method, target);
        if (status !== 200 && hasDots) continue;
        const selected = JSON.parse(body);
        if (Bun.deepEquals(selected, { route: `${route.method} ${route.path}`, params }))
          selectedCount += 1;
        // A client removes a dot in the middle without a trace. It may then reach a read.
        else if (status !== 200 || kindOfRoute(selected.route) !== "read")
          faults.push(`${route.method} ${target}: ${body}`);
      }
    }
  }
  expect(faults).toEqual([]);
  expect(selectedCount).toBeGreaterThan(500);
});

test("http: a read of a name that is empty or dots returns no other resource", async () => {
  await using router = serveRouter();
  const reads = routes.filter(({ method, path }) => method === "GET" && /\/:\w+$/.test(path));
  const others = new Set<string>();
  for (const route of reads)
    for (const text of dots)
      for (const send of [router.fetch, router.sendAsIs]) {
        const name = route.path.slice(route.path.lastIndexOf(":") + 1);
        const { status, body } = await send("GET", targetOf(route, { [name]: text }));
        const selected = status === 200 ? JSON.parse(body).route : null;
        if (selected !== null && selected !== `GET ${route.path}`) others.add(selected);
      }
  expect(reads.length).toBeGreaterThan(15);
  expect(
    [...others].filter((route) => !/^GET \/(console.*|registry(\/config|\/mode)?)?$/.test(route)),
  ).toEqual([]);
});

test.each([
  ["DELETE", "/v1/topics/a/delayed/..", 400],
  ["DELETE", "/v1/topics/a/?", 400],
  ["DELETE", "/v1/topics/a?force=a/", 200],
  ["GET", "/v1/topics/", 400],
  ["GET", "/v1/topics/a/?", 400],
  ["GET", "/v1/topics/a/records/", 200],
  ["GET", "/registry/", 200],
  ["GET", "/registry/subjects/", 200],
  ["PUT", "/registry/config/", 400],
  ["GET", "/registry/config/", 200],
  ["POST", "/registry/subjects/a/versions/", 200],
  ["POST", "/v1/topics/a/records/", 200],
])(
  "http: a request rejects a final slash that can be a name (%s %s)",
  async (method, path, status) => {
    await using router = serveRouter();
    expect((await router.fetch(method, path)).status).toBe(status);
  },
);

test("http: every change rejects the conditions that it cannot honor, and reads ignore them", async () => {
  await using router = serveRouter();
  const headers = ["idempotency-key", "pyralog-expected-offset", "if-match", "if-none-match"];
  const statuses: Record<string, string> = {};
  for (const route of routes.filter(({ path }) => !path.includes("*"))) {
    const send = (name: string) => router.fetch(route.method, targetOf(route, {}), { [name]: "1" });
    const responses = await Promise.all(headers.map(send));
    statuses[`${route.method} ${route.path}`] = responses.map(({ status }) => status).join(" ");
  }
  for (const { method, path } of changes)
    expect(statuses[`${method} ${path}`]).toEndWith("412 412");
  expect(statuses).toMatchObject({
    "GET /v1/topics/:topic/records": "200 200 200 200",
    "POST /v1/topics/:topic/search": "200 200 200 200",
    "POST /v1/topics/:topic/records": "200 200 412 412",
    "POST /v1/groups/:group/accept": "200 422 412 412",
    "DELETE /v1/topics/:topic": "200 422 412 412",
    "POST /v1/groups/:group/redrive": "422 422 412 412",
  });
});
