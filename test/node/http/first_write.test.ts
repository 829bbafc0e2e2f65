// A write to a topic that does not exist, and calls from a web page on another origin.

import { afterAll, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { cli } from "../../harness/process/cli.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { admin, basic, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { root } from "../../harness/tools/tools.ts";
import { get, jsonType, linesType, send, slugOf, startHttp } from "./http.ts";

const origin = "http://localhost:5173";
const guide = await Bun.file(`${root}/docs/clients/http_setup.md`).text();
const origins = /^cors_origins = (.*)$/m.exec(guide)?.[1] ?? "";
const node = await startHttp({ node: { ...saslSettings, "server.cors_origins": origins } });
afterAll(() => node.server.dispose());
const base = node.base();
const asAdmin = { ...jsonType, ...basic(admin) };

/** Each returns the status of a write through one route. */
const writers: Record<string, (topic: string, login: object) => Promise<{ status: number }>> = {
  json: (topic, login) =>
    send(`${base}/v1/topics/${topic}/records`, "POST", { value: 1 }, { ...login, ...jsonType }),
  ndjson: (topic, login) =>
    send(`${base}/v1/topics/${topic}/records`, "POST", { value: 1 }, { ...login, ...linesType }),
  proxy: (topic, login) =>
    send(
      `${base}/topics/${topic}`,
      "POST",
      { records: [{ value: 1 }] },
      { ...login, "content-type": "application/vnd.kafka.json.v2+json" },
    ),
  rpc: (topic, login) =>
    send(
      `${base}/pyralog.v1.PyralogService/Produce`,
      "POST",
      { topic, records: [{}] },
      { ...login, ...jsonType },
    ),
};
const read = (topic: string) => get(`${base}/v1/topics/${topic}/records`, asAdmin);

test.each(Object.entries(writers))(
  "http: a first write needs Write and Create (%s)",
  async (name, write) => {
    const login = basic(await createUser(node.server, name));
    const allow = (operation: string, resourceName: string) => {
      const acls = [{ principal: `User:${name}`, operation, resourceType: "Topic", resourceName }];
      return send(`${base}/v1/acls`, "POST", { acls }, asAdmin);
    };
    await allow("Write", name);
    await allow("Create", `${name}-2`);
    await allow("Describe", `${name}-2`);
    for (const topic of [name, `${name}-2`])
      expect([(await write(topic, login)).status, (await read(topic)).status]).toEqual([403, 404]);
    await allow("Create", name);
    const results = await Promise.all([1, 2, 3].map(() => write(name, login)));
    expect(results.map(({ status }) => status)).toEqual([200, 200, 200]);
    expect((await read(name)).body.records).toHaveLength(3);
  },
);

test.each([
  ["application/json", "/v1/topics/typo/records", '{"valeu":1}'],
  ["application/x-ndjson", "/v1/topics/typo/records", '{"valeu":1}\n'],
  ["application/msgpack", "/v1/topics/typo/records", "x"],
  ["text/plain", "/v1/topics/typo/records?timestamp=today", "x"],
  ["application/vnd.pyralog.batch", "/v1/topics/typo/records?partition=0", "x"],
  ["application/vnd.kafka.json.v2+json", "/topics/typo", '{"records":[]}'],
  ["application/json", "/pyralog.v1.PyralogService/Produce", '{"topic":"typo"}'],
])("http: a malformed write creates no topic (%s, %s)", async (type, path, body) => {
  const headers = { ...asAdmin, "content-type": type };
  const response = await fetch(base + path, { method: "POST", headers, body });
  expect([207, 400, 422]).toContain(response.status);
  expect((await read("typo")).status).toBe(404);
});

test("http: a listed origin passes its preflight without a login, and can read every response", async () => {
  const url = `${base}/v1/topics/web/records`;
  const preflight = {
    "access-control-request-method": "POST",
    "access-control-request-headers": "authorization",
  };
  const allowed = await send(url, "OPTIONS", undefined, { ...preflight, origin });
  expect([allowed.status, allowed.headers.get("access-control-allow-headers")]).toEqual([
    204,
    "authorization",
  ]);
  const headers = { ...asAdmin, origin };
  const responses = [
    allowed,
    await get(url, { origin }),
    await send(url, "POST", { value: "x".repeat(100_000) }, headers),
    await get(url, headers),
    await fetch(url, { headers: { ...headers, accept: "text/event-stream" } }),
    await get(`${base}/nowhere`, headers),
  ];
  expect(responses.map(({ status }) => status)).toEqual([204, 401, 200, 200, 200, 404]);
  for (const each of responses) {
    expect(each.headers.get("access-control-allow-origin")).toBe(origin);
    expect(each.headers.get("vary")).toContain("origin");
  }
  expect(responses[3]?.headers.get("access-control-expose-headers")).toContain("pyralog-next");

  for (const other of [`${origin}0`, "https://localhost:5173", "null"]) {
    const result = await send(url, "OPTIONS", undefined, { ...preflight, origin: other });
    expect([slugOf(result), result.headers.has("access-control-allow-origin")]).toEqual([
      "cross-origin",
      false,
    ]);
  }
  expect(slugOf(await get(url, { ...headers, host: "evil.example" }))).toBe("cross-origin");
});

test("http: topics that writes create count toward the mutation quota", async () => {
  const user = await createUser(node.server, "hasty");
  const acl = { principal: "User:hasty", operation: "All", resourceType: "Topic" };
  await send(`${base}/v1/acls`, "POST", { acls: [{ ...acl, resourceName: "*" }] }, asAdmin);
  const { address } = node.server;
  const quota = ["quota", "set", "user=hasty", "--mutations", "0.001", "-b", address];
  const env = { PYRALOG_PASSWORD: admin.password };
  expect(await cli([...quota, "--username", admin.username], { env })).toMatchObject({ code: 0 });
  const statuses: number[] = [];
  for (const [name, write] of Object.entries(writers))
    statuses.push((await write(`hasty-${name}`, basic(user))).status);
  expect(statuses).toEqual([200, 429, 429, 429]);
  expect((await writers["json"]?.("hasty-json", basic(user)))?.status).toBe(200);

  await using client = new Client({
    bootstrap: [address],
    sasl: { mechanism: "SCRAM-SHA-256", ...user },
    retryMs: 300,
  });
  await rejectionOf(
    client.producer({ deliveryTimeoutMs: 500 }).send({ topic: "hasty-kafka", value: "1" }),
  );
  for (const name of ["ndjson", "proxy", "rpc", "kafka"])
    expect((await read(`hasty-${name}`)).status).toBe(404);
});
