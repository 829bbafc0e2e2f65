import { heapStats } from "bun:jsc";
import { expect, spyOn, test } from "bun:test";
import { Type } from "@sinclair/typebox";
import { Elysia } from "elysia";
import type { Fields } from "../../server/observability/log.ts";
import { toProblem } from "./errors.ts";
import { addSchemaChecks } from "./schema_checks.ts";
import { partitionSchema, responseSchema, strictObject } from "./schemas.ts";

const long = "x".repeat(10_000);

function createApp() {
  const lines: Fields[] = [];
  const write = (event: string, fields: Fields) => void lines.push({ event, ...fields });
  const log = { debug: write, info: write, warn: write, error: write };
  const name = Type.Optional(Type.String({ maxLength: 5 }));
  const listing = responseSchema(Type.Object({ name, partition: partitionSchema }), "A listing.");
  const app = new Elysia({ normalize: false })
    .onError(({ error, path }) => toProblem(error, log).response(path))
    .post("/echo/:name", ({ query }) => query, {
      headers: Type.Object({ name }),
      params: Type.Object({ name }),
      query: strictObject({ name, dryRun: Type.Optional(Type.Boolean()) }),
      body: strictObject({ name }),
    })
    .get("/stored", ({ status }) => status(201, { partition: -1 }), { response: { 201: listing } })
    .get("/bug", () => {
      throw new Error(long);
    });
  addSchemaChecks(app.routes, log);
  const get = (path: string) => app.handle(new Request(`http://localhost${path}`));
  const post = (path: string, body: string, headers = {}) =>
    app.handle(
      new Request(`http://localhost/echo/${path}`, {
        method: "POST",
        headers: { "content-type": "application/json", ...headers },
        body,
      }),
    );
  return { lines, get, post };
}

test.each([
  ["header", "a", "{}", { name: long }, 422],
  ["path", long, "{}", {}, 404],
  ["query", `a?name=${long}`, "{}", {}, 422],
  ["query name", `a?${long}=1`, "{}", {}, 422],
  ["boolean", `a?dryRun=${long}`, "{}", {}, 422],
  ["body", "a", `{"name":"${long}"}`, {}, 422],
  ["field name", "a", `{"${long}":1}`, {}, 422],
  ["object that cannot become a string", "a", '{"name":{"toString":1}}', {}, 422],
])("http: an invalid request is not printed (%s)", async (_, path, body, headers, status) => {
  const { post } = createApp();
  using stringify = spyOn(JSON, "stringify");
  const response = await post(path, body, headers);
  const printed = stringify.mock.results.map(({ value }) => String(value));
  expect(response.status).toBe(status);
  // A problem's `instance` is the path.
  const texts = printed.map((text) => text.replace(`"instance":"/echo/${long}"`, ""));
  expect(Math.max(...texts.map((text) => text.length))).toBeLessThan(2000);
});

test("http: a boolean parameter is converted", async () => {
  const echo = async (query: string) => (await createApp().post(`a?${query}`, "{}")).json();
  expect(await echo("dryRun=true")).toEqual({ dryRun: true });
  expect(await echo("dryRun=false")).toEqual({ dryRun: false });
  expect(await echo("")).toEqual({});
  expect(await echo("dryRun=yes")).toMatchObject({
    detail: '"dryRun" in the query is invalid. Use true or false.',
  });
});

test("http: a response that violates its schema is sent, and logged once per route", async () => {
  const { lines, get } = createApp();
  for (const response of [await get("/stored"), await get("/stored")])
    expect([response.status, await response.json()]).toEqual([201, { partition: -1 }]);
  expect(lines).toMatchObject([
    { event: "http-response-invalid", route: "GET /stored", pointer: "/partition" },
  ]);
});

test("http: the logged stack of a bug is abbreviated", async () => {
  const { lines, get } = createApp();
  expect((await get("/bug")).status).toBe(500);
  expect(String(lines[0]?.["error"]).length).toBeLessThanOrEqual(4096);
});

test("http: a query value that is kept does not keep its URL", async () => {
  const kept: string[] = [];
  const query = strictObject({ name: Type.String() });
  const app = new Elysia().get("/keep", ({ query }) => kept.push(query.name), { query });
  addSchemaChecks(app.routes, { debug() {}, info() {}, warn() {}, error() {} });
  const keep = (i: number) =>
    app.handle(
      new Request(`http://localhost/keep?name=${"n".repeat(40)}${i}${"&".repeat(15_000)}`),
    );
  await keep(0);
  const heapBytes = () => (Bun.gc(true), heapStats().heapSize);
  const before = heapBytes();
  for (let i = 1; i < 1000; i += 1) await keep(i);
  expect(heapBytes() - before).toBeLessThan(5_000_000);
  expect(kept).toHaveLength(1000);
});
