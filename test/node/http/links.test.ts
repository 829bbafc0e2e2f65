// Signed links: what they allow, what ends them, and what a forged one gets.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { startIssuer } from "../../harness/servers/oidc_issuer.ts";
import { admin, basic, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { allow } from "../access/probes.ts";
import { openEvents } from "./event_stream.ts";
import { get, type HttpServer, jsonType, send, slugOf, startHttp } from "./http.ts";

let node: HttpServer;
let issuer: Awaited<ReturnType<typeof startIssuer>>;

type Login = Readonly<{ authorization: string }>;

const asAdmin = (method: string, path: string, body?: unknown) =>
  send(node.base() + path, method, body, { ...jsonType, ...basic(admin) });
const write = (topic: string, ...records: object[]) =>
  asAdmin("POST", `/v1/topics/${topic}/records`, { records });
const allKeys = { allKeys: true };
const requestLink = (login: Login, topic: string, body: object = allKeys) =>
  send(`${node.base()}/v1/topics/${topic}/links`, "POST", body, { ...jsonType, ...login });

async function makeLink(login: Login, topic: string, body?: object): Promise<string> {
  const response = await requestLink(login, topic, body);
  expect(response).toMatchObject({ status: 201 });
  return node.base() + response.body.path;
}

/** Returns the login of a new user that may read the topic of the same name. */
async function createMaker(name: string): Promise<Login> {
  await write(name, { key: "mine", value: "a" }, { key: "theirs", value: "hidden" });
  await asAdmin("POST", "/v1/acls", { acls: [allow(name, ["Read", "Topic"], name)] });
  return basic(await createUser(node.server, name));
}

const valuesOf = async (url: string): Promise<unknown[]> =>
  (await get(url)).body.records.map(({ value }: { value: unknown }) => value);
const metrics = async (): Promise<string> => (await asAdmin("GET", "/metrics")).body;

beforeAll(async () => {
  issuer = await startIssuer();
  const mechanisms = { "security.authentication": "SCRAM-SHA-256,OAUTHBEARER" };
  const logging = { "observability.log_level": "debug" };
  node = await startHttp({
    node: { ...saslSettings, ...issuer.settings, ...mechanisms, ...logging },
  });
});
afterAll(() => Promise.all([node.server.dispose(), issuer.stop()]));

test("links: a link to a job needs its maker's Read on the topic and on the group", async () => {
  await asAdmin("PUT", "/v1/queues/reports", { trackJobs: true });
  const maker = await createMaker("reports");
  await asAdmin("POST", "/v1/groups/reports/jobs?id=a", { value: "hidden" });
  const request = () =>
    send(`${node.base()}/v1/groups/reports/links`, "POST", { id: "a" }, { ...jsonType, ...maker });
  expect((await request()).status).toBe(403);
  await asAdmin("POST", "/v1/acls", { acls: [allow("reports", ["Read", "Group"], "reports")] });
  const link = node.base() + (await request()).body.path;
  expect((await get(link)).body).toEqual({ state: "waiting", isResultDropped: false });
  using events = await openEvents(link);
  expect((await events.next())?.data.state).toBe("waiting");
  await asAdmin("DELETE", "/v1/acls?resourceType=Group&resourceName=reports");
  expect(await events.next()).toMatchObject({ event: "error", data: { status: 403 } });
  expect((await get(link)).status).toBe(403);
});

test("links: a link reads and follows its topic or its key, from any origin", async () => {
  const maker = await createMaker("reads");
  expect(await valuesOf(await makeLink(maker, "reads"))).toEqual(["a", "hidden"]);
  expect(await valuesOf(`${await makeLink(maker, "reads")}&key=theirs`)).toEqual(["hidden"]);
  const link = await makeLink(maker, "reads", { key: "mine" });
  const foreign = { origin: "https://shop.example", host: "live.example" };
  using events = await openEvents(`${link}&from=earliest`, foreign);
  await write("reads", { key: "theirs", value: "hidden" }, { key: "mine", value: "b" });
  expect(await events.values(2)).toEqual(["a", "b"]);
  const preflight = { ...foreign, "access-control-request-method": "GET" };
  for (const [status, response] of [
    [200, events],
    [401, await get(`${link}x`, foreign)],
    [204, await send(link, "OPTIONS", undefined, preflight)],
  ] as const)
    expect([response.status, response.headers.get("access-control-allow-origin")]).toEqual([
      status,
      "*",
    ]);
  expect((await get(link)).headers.get("cache-control")).toBe("no-store");
  expect((await requestLink(maker, "another")).status).toBe(403);
  const tooLong = { ...allKeys, lifetimeMs: 8 * 86_400_000 };
  for (const body of [tooLong, {}, { key: null }, { key: "\ud800" }, { ...allKeys, key: "mine" }])
    expect((await requestLink(maker, "reads", body)).status).toBe(422);
});

test("links: a link for one key reveals only the offsets of other keys", async () => {
  const link = await makeLink(await createMaker("private"), "private", { key: "mine" });
  await write("private", { value: "hidden" }, { key: "mine2", value: "hidden" });
  for (const accept of ["json", "x-ndjson", "vnd.msgpack", "octet-stream"])
    for (const query of ["", "&from=-1", "&from=0:1", "&limit=1&partition=0", "&key=mine"]) {
      const response = await fetch(link + query, { headers: { accept: `application/${accept}` } });
      expect([response.status, /hidden|theirs|mine2/.test(await response.text())]).toEqual([
        200,
        false,
      ]);
    }
  // The position after a time or after some bytes would reveal the other records' times or sizes.
  const time = "time:2020-01-01T00:00:00Z";
  for (const query of ["key=theirs", "key=", `from=${time}`, "maxBytes=100", "topic=reads"])
    expect((await get(`${link}&${query}`)).status, query).toBeOneOf([403, 422]);
  using events = await openEvents(link, { "last-event-id": time });
  expect(events.status).toBe(403);
});

test("links: a changed or foreign link is rejected, and is not a failed login", async () => {
  const maker = await createMaker("forged");
  const link = new URL(await makeLink(maker, "forged", { key: "mine" }));
  const [header = "", payload = "", signature = ""] = `${link.searchParams.get("token")}`.split(
    ".",
  );
  const claims = JSON.parse(Buffer.from(payload, "base64url").toString());
  const encode = (value: unknown) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const changed = (change: object) =>
    [header, encode({ ...claims, ...change }), signature].join(".");

  const other = await startHttp();
  const foreign = await send(`${other.base()}/v1/topics/forged/links`, "POST", allKeys);
  expect((await get(other.base() + link.pathname + link.search)).status).toBe(401);
  await other.server.dispose();

  const failedLogins = async () =>
    (await metrics()).match(/^pyralog_logins_total.*rejected.*/m)?.[0];
  const before = await failedLogins();
  expect((await get(`${node.base()}/links/records?token=${changed({})}`)).status).toBe(200);
  for (const token of [
    ...[{ topic: "reads" }, { key: "theirs" }, { key: undefined }].map(changed),
    ...[{ exp: claims.exp + 1 }, { sub: "admin" }, { pwd: false }, { sub: {} }].map(changed),
    [header, payload, signature.slice(1) + signature.slice(0, 1)].join("."),
    [header, payload, ""].join("."),
    [encode({ alg: "none" }), payload, ""].join("."),
    [header, encode(null), signature].join("."),
    foreign.body.path.split("token=")[1],
    await issuer.token(),
    "",
  ]) {
    const response = await get(`${node.base()}/links/records?token=${token}`, basic(admin));
    expect([slugOf(response), response.headers.has("www-authenticate")], token).toEqual([
      "unauthenticated",
      false,
    ]);
  }
  expect(await failedLogins()).toBe(before);
  expect(node.server.log()).not.toContain("authentication-failed");
  expect(node.server.log() + (await metrics())).not.toContain(signature);
});

test("links: a link is no login for another route", async () => {
  const link = new URL(await makeLink(basic(admin), "reads"));
  const token = link.searchParams.get("token");
  for (const [method, path] of [
    ["GET", "/v1/topics/reads/records"],
    ["POST", "/v1/topics/reads/links"],
    ["DELETE", "/v1/topics/reads"],
  ] as const) {
    const url = node.base() + path + link.search;
    expect((await send(url, method)).status).toBe(401);
    for (const scheme of ["Bearer", "Session", "Link"]) {
      const response = await send(url, method, undefined, { authorization: `${scheme} ${token}` });
      expect(response.status).toBeOneOf([401, 429]);
    }
  }
  for (const method of ["POST", "DELETE"])
    expect((await send(link.href, method)).status).toBeOneOf([401, 405]);
}, 60_000);

const endings: Record<string, (name: string) => Promise<unknown>> = {
  "a new password": (name) => asAdmin("PUT", `/v1/users/${name}`, { password: "a-new-password" }),
  "the deletion of its user": (name) => asAdmin("DELETE", `/v1/users/${name}`),
  "the loss of the permission": (name) => asAdmin("DELETE", `/v1/acls?principal=User:${name}`),
  "an operator": () => asAdmin("DELETE", "/v1/links"),
};

test.each(Object.entries(endings))(
  "links: %s ends a link and its idle streams",
  async (by, end) => {
    const name = by.replaceAll(" ", "-");
    const link = await makeLink(await createMaker(name), name, { key: "mine" });
    using events = await openEvents(link);
    await events.nextOf("position");
    await end(name);
    const status = by.includes("permission") ? 403 : 401;
    expect(await events.next()).toMatchObject({ event: "error", data: { status } });
    expect(await events.next()).toBeUndefined();
    expect((await get(link)).status).toBe(status);
    expect(await valuesOf(await makeLink(basic(admin), name, { key: "mine" }))).toEqual(["a"]);
  },
);

test("links: a link ends with its lifetime, and with the token of its maker", async () => {
  const exp = Math.ceil(Date.now() / 1000) + 2;
  const bearer = { authorization: `Bearer ${await issuer.token({ exp })}` };
  const { body } = await requestLink(bearer, "reads");
  expect(Date.parse(body.expiresAt)).toBe(exp * 1000);
  const links = [
    node.base() + body.path,
    await makeLink(basic(admin), "reads", { ...allKeys, lifetimeMs: 2000 }),
  ];
  for (const [i, events] of (await Promise.all(links.map((link) => openEvents(link)))).entries()) {
    expect(await events.nextOf("error")).toMatchObject({ data: { status: 401 } });
    expect((await get(`${links[i]}`)).status).toBe(401);
  }
}, 30_000);

test("links: holders have a quota and memory of their own", async () => {
  const maker = await createMaker("quota");
  await write("quota", { value: "x".repeat(500_000) });
  const quota = { entity: { user: "quota" }, values: { consumer_byte_rate: 1000 } };
  await asAdmin("PATCH", "/v1/quotas", quota);
  const link = await makeLink(maker, "quota");
  expect([(await get(`${link}&from=0:2`)).status, (await get(link)).status]).toEqual([200, 429]);
  using events = await openEvents(link);
  expect([events.status, await events.next()]).toEqual([200, { retry: expect.any(String) }]);
  expect((await get(`${node.base()}/v1/topics/quota/records?limit=1`, maker)).status).toBe(200);

  using _ = await openEvents(await makeLink(basic(admin), "reads"));
  expect(JSON.stringify((await asAdmin("GET", "/v1/cluster/health")).body)).toContain("Link:admin");
});

test("links: a link works after a restart, and only the audit log knows of a new key", async () => {
  const { path } = (await requestLink(basic(admin), "reads", { key: "mine" })).body;
  expect(node.server.log()).toMatch(/admin-change.*EndLinks|EndLinks.*admin-change/);
  expect(node.server.log()).not.toContain("secret");
  await node.server.kill9();
  await node.server.start();
  expect(await valuesOf(node.base() + path)).toEqual(["a", "b"]);
}, 60_000);
