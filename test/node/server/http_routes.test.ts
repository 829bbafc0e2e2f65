// What the HTTP and RPC routes hold, charge and reject, on a node in this process.

import { expect, spyOn, test } from "bun:test";
import { Elysia } from "elysia";
import { lagFindingCodes } from "../../../src/admin/admin.ts";
import { lagPartitionBytes } from "../../../src/limits/limits.ts";
import { frameWithSchemaId } from "../../../src/contracts/log/schema_frame.ts";
import { Users } from "../../../src/core/metadata/metadata.ts";
import { Authenticator, type LoginAttempt } from "../../../src/server/access/auth/authenticator.ts";
import { anonymousIdentity } from "../../../src/server/access/auth/identity.ts";
import { newUser } from "../../../src/server/access/auth/scram.ts";
import { awaitCoordinator } from "../../../src/api/gateway/groups/requests.ts";
import { Problem } from "../../../src/api/gateway/problems.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { authentication } from "../../../src/api/http/authentication.ts";
import { toProblem } from "../../../src/api/http/errors.ts";
import { userRoutes } from "../../../src/api/http/routes/users.ts";
import { Rpc } from "../../../src/api/rpc/rpc.ts";
import { recordStats } from "../../../src/server/observability/record_stats.ts";
import { BodyWriter } from "../../harness/kafka/connection.ts";
import { generateDocument } from "../../../src/api/http/openapi/document.ts";
import { until } from "../../harness/until.ts";
import { startGateway } from "./in_process_gateway.ts";

const { node, host, requests, responses, connections, log, gateway, app, handle, post, writer } =
  await startGateway();

test("http: the OpenAPI document does not depend on which routes have been used", async () => {
  const generate = () => generateDocument(app.routes, "1");
  const before = await generate();
  for (const route of app.routes) route.compile();
  expect(await generate()).toEqual(before);
});

test("http: an NDJSON upload ends with its login", async () => {
  const body = new ReadableStream({ start: (to) => to.enqueue(Buffer.from('{"value":1}\n')) });
  const headers = { "content-type": "application/x-ndjson", accept: "application/x-ndjson" };
  const response = await handle("/v1/topics/narrow/records", { method: "POST", headers, body });
  const chunks = response.body?.pipeThrough(new TextDecoderStream()).values();
  expect((await chunks?.next())?.value).toEndWith("}\n");
  expect(responses.used).toBeGreaterThan(0);
  using isValid = spyOn(anonymousIdentity, "isValid");
  isValid.mockReturnValue(false);
  gateway.sweep(host.now(), Infinity);
  expect((await Array.fromAsync(chunks ?? [])).join("")).toContain("unauthenticated");
});

test("http: an NDJSON upload pauses while its owner has no request memory", async () => {
  using produced = spyOn(Session.prototype, "produce");
  const all = requests.reserve("", requests.limit, () => {});
  const headers = { "content-type": "application/x-ndjson" };
  const init = { method: "POST", headers, body: '{"value":1}\n' };
  const response = handle("/v1/topics/narrow/records", init);
  await until("it waits", () => requests.waitingCount > 0);
  expect(produced).not.toHaveBeenCalled();
  all.release();
  expect(await (await response).json()).toMatchObject({ done: true, lines: 1, failed: 0 });
  await until("it is released", () => requests.used + gateway.readAhead.used === 0);
});

test("http: unread events are charged as they were rendered", async () => {
  const headers = { accept: "text/event-stream" };
  const reader = (await handle("/v1/topics/wide/records?from=0:0", { headers })).body?.getReader();
  await reader?.read();
  await reader?.read();
  expect(responses.used).toBeGreaterThan(500_000);
  await reader?.cancel();
  expect(responses.used).toBe(0);
});

test("http: an event stream ends if its client leaves before the response starts", async () => {
  const client = new AbortController();
  const init = { headers: { accept: "text/event-stream" }, signal: client.signal };
  await handle("/v1/topics/narrow/records", init);
  expect(connections.used).toBeGreaterThan(0);
  client.abort();
  expect([gateway.polls.size, connections.used]).toEqual([0, 0]);
});

test.each([
  ["read", () => handle("/v1/topics/wide/records?from=earliest&limit=1&valueFormat=schema")],
  ["search", () => post("/v1/topics/wide/search", { partition: 0, limit: 1 })],
])("http: a %s whose ACL is removed while a worker runs returns no records", async (_, send) => {
  const taskCount = () => recordStats.tasks.render + recordStats.tasks.scan;
  const before = taskCount();
  using _acl = spyOn(Session.prototype, "isAllowed").mockImplementation(() => {
    // A session checks its permissions again only if the ACLs have changed.
    queueMicrotask(() => (gateway.authorizer.version += 1));
    return taskCount() === before;
  });
  expect((await send()).status).toBe(403);
});

test("http: a search has at most one range for each partition", async () => {
  const response = await post("/v1/topics/narrow/search", { ranges: "0:0-1,0:0-1" });
  expect(await response.text()).toContain("more entries than");
  const malformed = await post("/v1/topics/narrow/search", { ranges: "0:0-1;" });
  expect(await malformed.text()).toContain("ranges is malformed");
});

test("http: the member of a group poll is charged for its partitions", async () => {
  const { state } = host.budgets;
  const before = state.used;
  const response = await post("/v1/groups/g/poll", { topic: "wide", waitMs: 20_000 });
  expect(await response.text()).toContain('"offset":0');
  expect(state.used - before).toBeGreaterThan(100_000);
});

test("http: what a request builds from a small body is charged", async () => {
  const fields = [{ name: "n".repeat(1000), type: "null" }];
  const schema = JSON.stringify({ type: "array", items: { type: "record", name: "R", fields } });
  const { id } = (await (await post("/registry/subjects/r/versions", { schema })).json()) as {
    id: number;
  };
  const reservedBy = async (path: string, body: object): Promise<number> => {
    using reserve = spyOn(Session.prototype, "retain");
    expect(await (await post(path, body)).text()).not.toContain("https://pyralog.dev/problems");
    return reserve.mock.calls.reduce((sum, [bytes]) => sum + bytes, 0);
  };
  const thousand = frameWithSchemaId(id, Uint8Array.of(0xd0, 0x0f, 0)).toBase64();
  for (const [path, body, bytesMin] of [
    ["/v1/schemas/decode", { values: [thousand] }, 1e6],
    ["/v1/groups/h/reset?dryRun=true", { to: "latest", topics: ["wide"] }, 1e5],
  ] as const)
    expect(await reservedBy(path, body)).toBeGreaterThan(bytesMin);
});

test("http: a large encoded or decoded value is serialized in slices", async () => {
  // The slices end both within and between surrogate pairs.
  const text = 'a"😀😀😀'.repeat(50_000);
  const fields = [{ name: "a", type: "string" }];
  const schema = JSON.stringify({ type: "record", name: "R", fields });
  await (await post("/registry/subjects/long/versions", { schema })).text();
  const convert = async (action: string, body: object): Promise<unknown[]> => {
    using nextSlice = spyOn(gateway, "nextSlice");
    const response = await post(`/v1/schemas/${action}`, body);
    const { values } = (await response.json()) as { values: unknown[] };
    expect(nextSlice.mock.calls.length).toBeGreaterThan(5);
    return values;
  };
  const json = JSON.stringify({ a: text });
  const values = await convert("encode", { subject: "long", values: [json] });
  expect(await convert("decode", { values })).toMatchObject([{ json }]);
});

test("http: a lag report reserves its partitions and its text, and is built in slices", async () => {
  const topic = "n".repeat(249);
  node.createTopic(topic, 1000);
  await (await post("/v1/groups/lagging/reset", { to: "latest", topics: [topic] })).text();
  using reserve = spyOn(Session.prototype, "retain");
  using nextSlice = spyOn(gateway, "nextSlice");
  const text = await (await handle("/v1/groups/lagging/lag")).text();
  expect(JSON.parse(text).items[999]).toMatchObject({ topic, partition: 999, lag: 0 });
  expect(JSON.stringify(JSON.parse(text))).toBe(text);
  // The responses of the nodes come first, then the partitions, and then the text.
  const amounts = reserve.mock.calls.map(([bytes]) => bytes);
  expect(amounts).toContain(1000 * lagPartitionBytes);
  const forText = amounts.slice(amounts.indexOf(1000 * lagPartitionBytes) + 1);
  expect(forText.reduce((sum, bytes) => sum + bytes, 0) / text.length).toBeWithin(0.9, 1.1);
  // One for each rule, for the other passes, and for each part of the text.
  expect(nextSlice.mock.calls.length).toBeGreaterThanOrEqual(lagFindingCodes.length + 10);
});

test("rpc: a call that is canceled before its response is read leaves no timer", async () => {
  using started = spyOn(globalThis, "setTimeout");
  using cleared = spyOn(globalThis, "clearTimeout");
  const cancel = new AbortController();
  const response = await new Rpc(true).call(
    {
      httpVersion: "2.0",
      method: "POST",
      url: "http://localhost/pyralog.v1.PyralogService/Consume",
      header: new Headers({ "content-type": "application/grpc", "grpc-timeout": "1H" }),
      body: new Blob(["\0\0\0\0\x06\n\x04wide"]).stream(),
      signal: cancel.signal,
    },
    { session: writer, disableTimeout() {} },
  );
  await response?.body?.[Symbol.asyncIterator]().next();
  const timer = started.mock.results[started.mock.calls.findIndex(([, ms]) => ms === 3_600_000)];
  const isCleared = () => cleared.mock.calls.some(([each]) => each === timer?.value);
  expect([timer?.type, isCleared()]).toEqual(["return", false]);
  cancel.abort();
  expect(isCleared()).toBe(true);
});

test("http: no route lets Elysia parse cookies", async () => {
  using parse = spyOn(JSON, "parse");
  const headers = { cookie: 'a={"999":0}' };
  for (const { method, path } of app.routes) {
    // This node has no monitoring.
    if (["/readyz", "/restartz", "/metrics"].includes(path)) continue;
    const init = { method: method === "ALL" ? "TRACE" : method, headers };
    await (await handle(`${path.replace(/:\w+/g, "99")}?unknown`, init)).body?.cancel();
    expect([path, parse.mock.calls.join().includes('"999"')]).toEqual([path, false]);
  }
});

test("http: no route lets Elysia read a body", async () => {
  for (const { method, path } of app.routes) {
    if (["GET", "HEAD", "ALL"].includes(method) || path.startsWith("/pyralog")) continue;
    const init = { method, headers: { "content-type": "text/plain" }, body: "x" };
    const request = new Request(`http://localhost${path.replace(/:\w+/g, "99")}?unknown`, init);
    await (await app.handle(request)).text();
    expect([method, path, request.bodyUsed]).toEqual([method, path, false]);
  }
});

test("http: a JSON response that cannot fit in its pool is not built", async () => {
  const { capacity } = responses;
  responses.capacity = 10_000;
  const response = await handle("/v1/topics/wide/partitions");
  responses.capacity = capacity;
  expect([response.status, await response.text()]).toEqual([
    413,
    expect.stringContaining("exceeds"),
  ]);
});

test("http: only the start of an Accept header is parsed", async () => {
  const headers = { accept: `${"a/b,".repeat(1000)}application/json` };
  expect((await handle("/v1/topics/narrow/records", { headers })).status).toBe(406);
});

test("http: a request that waits during a password change starts no session", async () => {
  const users = new Users();
  users.set(await newUser("alice", "old"));
  const changed = await newUser("alice", "new");
  const authenticator = new Authenticator({
    cachedMax: 100,
    users,
    mechanisms: ["PLAIN"],
    oidc: { issuer: "", audience: "", audienceClaim: "aud", jwksUrl: null, principalClaim: "sub" },
    clusterSecrets: () => ["t"],
    decoySecret: () => "s",
    memory: gateway.budgets.logins,
    log,
    onLogin() {},
  });
  const sasl = { mechanisms: ["PLAIN"], authenticator } as never;
  const guarded = new Elysia()
    .use(authentication(sasl))
    .onError(({ error, path }) => toProblem(error, log).response(path))
    .use(userRoutes(gateway, sasl));
  const startSession = async (password: string) => {
    const headers = { authorization: `Basic ${btoa(`alice:${password}`)}` };
    const request = new Request("http://localhost/v1/sessions", { method: "POST", headers });
    return (await guarded.handle(request)).status;
  };
  using _slice = spyOn(gateway, "nextSlice").mockImplementationOnce(() =>
    Promise.resolve().then(() => users.set(changed)),
  );
  expect([await startSession("old"), await startSession("new")]).toEqual([403, 200]);
});

test("http: a request that waits for its login is charged for its head", async () => {
  let chargedBytes = 0;
  const authenticator = {
    checkPassword({ requestBytes = 0 }: LoginAttempt) {
      chargedBytes = requestBytes;
      return { kind: "accepted", identity: anonymousIdentity };
    },
  };
  const sasl = { mechanisms: ["PLAIN"], authenticator } as never;
  const headers = { authorization: `Basic ${btoa("a:b")}`, padding: "x".repeat(8000) };
  const request = new Request(`http://localhost/v1/whoami?${"x".repeat(8000)}`, { headers });
  await new Elysia().use(authentication(sasl)).handle(request);
  expect(chargedBytes).toBeGreaterThan(16_000);
});

test("http: no route leaves a check to Elysia, whose errors print the value", () => {
  const unchecked = app.routes.filter(({ hooks }) => {
    const responses = Object.values<{ noValidate?: boolean }>(hooks.response ?? {});
    const parameters = [hooks.headers, hooks.params, hooks.query].map((each) => each?.properties);
    // Elysia checks parameters of these types again after it has converted them.
    const isConverted = /"type":"(number|array|object)"/.test(JSON.stringify(parameters));
    return isConverted || responses.some(({ noValidate }) => noValidate !== true);
  });
  expect(unchecked.map(({ method, path }) => `${method} ${path}`)).toEqual([]);
});

test.each([
  ["application/json", "connect-timeout-ms", "9999999999", "{}"],
  ["application/grpc-web", "grpc-timeout", "99999999H", "\0".repeat(5)],
])("rpc: a deadline that no timer can hold is ignored (%s)", async (type, name, timeout, body) => {
  using started = spyOn(globalThis, "setTimeout");
  const init = { method: "POST", headers: { "content-type": type, [name]: timeout }, body };
  const response = await handle("/pyralog.v1.PyralogService/GetMetadata", init);
  expect(await response.text()).toContain("narrow");
  expect(started.mock.calls.filter(([, ms = 0]) => ms >= 2 ** 31)).toEqual([]);
});

test("http: a very long field name is rejected without building its path", async () => {
  const body = { subject: "s", values: [], ["~".repeat(100_000)]: 1 };
  expect(await (await post("/v1/schemas/encode", body)).text()).toContain(
    "name in the body is too",
  );
});

test.each(["GET", "HEAD"])("http: a %s checks access again before it responds", async (method) => {
  expect((await handle("/v1/topics/narrow", { method })).status).toBe(200);
  using _access = spyOn(Session.prototype, "checkAccess").mockImplementation(() => {
    throw new Problem("forbidden", "the ACL was removed.");
  });
  expect((await handle("/v1/whoami", { method })).status).toBe(403);
});

test("http: a lag report looks up the topics of an assignment in slices", async () => {
  const session = new Session(gateway, writer.caller);
  const assignment = new BodyWriter().int16(0).int32(300);
  for (let i = 0; i < 300; i += 1) assignment.string(`missing-${i}`).int32(1).int32(0);
  await awaitCoordinator(session, "assigned");
  const group = { groupId: "assigned", groupInstanceId: null };
  const protocols = [{ name: "range", metadata: new Uint8Array(10) }];
  const timeouts = { sessionTimeoutMs: 30_000, rebalanceTimeoutMs: 1 };
  const join = { ...group, ...timeouts, memberId: "", protocolType: "consumer", protocols };
  // Skips group.initial.rebalance.delay.ms.
  const clock = setInterval(() => node.tick(200), 1);
  const { memberId, generationId } = await session.call("JoinGroup", { ...join, reason: null }, 3);
  clearInterval(clock);
  const assignments = [{ memberId, assignment: assignment.done() }];
  const sync = { ...group, memberId, generationId, assignments };
  await session.call("SyncGroup", { ...sync, protocolType: null, protocolName: null }, 3);
  session.release();
  using nextSlice = spyOn(gateway, "nextSlice");
  expect(await (await handle("/v1/groups/assigned/lag")).json()).toMatchObject({ items: [] });
  expect(nextSlice.mock.calls.length).toBeGreaterThan(300);
});

test("http: a reset does not look up its topic for each partition", async () => {
  using lookups = spyOn(gateway, "describeTopic");
  const response = await post("/v1/groups/once/reset", { to: "latest", topics: ["wide"] });
  expect(await response.json()).toMatchObject({ lag: 0 });
  expect(lookups.mock.calls.length).toBeLessThan(10);
});
