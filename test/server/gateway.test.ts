// What the gateway and the HTTP routes hold and charge, on a node in this process.

import { heapStats } from "bun:jsc";
import { afterAll, expect, spyOn, test } from "bun:test";
import { Elysia } from "elysia";
import { connect } from "node:net";
import { describeGroup, lagFindingCodes } from "../../src/admin/admin.ts";
import { nodeId, partitionIndex } from "../../src/base/ids.ts";
import { lagPartitionBytes } from "../../src/base/limits.ts";
import { frameWithSchemaId } from "../../src/contracts/log/schema_frame.ts";
import { Users } from "../../src/core/metadata/metadata.ts";
import { RegistryState } from "../../src/registry/state.ts";
import { Authenticator } from "../../src/server/access/auth/authenticator.ts";
import { anonymousIdentity } from "../../src/server/access/auth/identity.ts";
import { newUser } from "../../src/server/access/auth/scram.ts";
import { TimeSlices } from "../../src/server/access/time_slices.ts";
import { Gateway } from "../../src/server/gateway/gateway.ts";
import { LeaseMember } from "../../src/server/gateway/groups/lease_member.ts";
import { Receive } from "../../src/server/gateway/groups/receive.ts";
import { awaitCoordinator } from "../../src/server/gateway/groups/requests.ts";
import { chargedRecordsOf, Page } from "../../src/server/gateway/page.ts";
import { Poll } from "../../src/server/gateway/poll.ts";
import { busy, shuttingDown } from "../../src/server/gateway/problems.ts";
import { ProduceQueue } from "../../src/server/gateway/produce_queue.ts";
import { RecordBatcher, sendRecords } from "../../src/server/gateway/record_batcher.ts";
import { Session } from "../../src/server/gateway/session.ts";
import { createApi } from "../../src/server/listeners/http/api.ts";
import { authentication } from "../../src/server/listeners/http/authentication.ts";
import { toProblem } from "../../src/server/listeners/http/errors.ts";
import { Coalescer } from "../../src/server/listeners/http/ingest/coalescer.ts";
import { userRoutes } from "../../src/server/listeners/http/routes/users.ts";
import { rawMessages } from "../../src/server/listeners/http/routes/websocket.ts";
import { Rpc } from "../../src/server/listeners/rpc/rpc.ts";
import { recordStats } from "../../src/server/observability/record_stats.ts";
import { renderPage } from "../../src/server/records/record_workers.ts";
import { registryOf } from "../../src/server/registry/loader.ts";
import { Dispatcher } from "../../src/server/requests/dispatcher.ts";
import * as scheduler from "../../src/server/validation/task_scheduler.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { InProcessNode } from "../fuzz/in_process_node.ts";
import { rejectionOf } from "../harness/rejection.ts";
import { until } from "../harness/until.ts";

const node = new InProcessNode({ "offsets.topic.num.partitions": "1" });
node.createTopic("narrow", 1);
node.createTopic("wide", 500);
const { host } = node;
const { requests, responses, connections } = host.budgets;
const warn = (event: string) => expect(event).not.toBe("http-response-invalid");
const log = { debug() {}, info() {}, warn, error: console.error };
const gateway = new Gateway(host, new Dispatcher(host, { host: "", port: 0 }), null, log);
const app = createApi(gateway, {} as never, () => {}).listen({
  hostname: "127.0.0.1",
  port: 0,
  websocket: rawMessages,
});
// A request from `app.handle` has no connection, and would look like one that has been reset.
const { server } = app;
if (server === null) throw new Error("the server did not start");
const requestIP = server.requestIP.bind(server);
server.requestIP = (request) => requestIP(request) ?? { address: "", port: 0, family: "IPv4" };
const clock = setInterval(() => node.tick(10), 10);

afterAll(async () => {
  gateway.stop();
  await app.stop(true);
  clearInterval(clock);
});

const caller = { principal: anonymousIdentity.principal, clientAddress: "127.0.0.1" };
const recordOf = (bytes: number) => ({ key: null, value: new Uint8Array(bytes), timestamp: 1 });
const produce = (session: Session) =>
  session.produce(session.topic("narrow"), partitionIndex(0), buildBatch([recordOf(1)]), -1);
const handle = (path: string, init: RequestInit = {}) =>
  app.handle(new Request(`http://localhost${path}`, init));
const post = (path: string, body: object) =>
  handle(path, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
  });

const writer = new Session(gateway, caller);
writer.release();
await sendRecords(
  new RecordBatcher(writer, writer.topic("wide"), -1),
  Array.from({ length: 10_000 }, () => recordOf(1)),
  0,
);

test("gateway: a batcher keeps no buffer for the partitions that it has written", async () => {
  const session = new Session(gateway, caller);
  session.release();
  // The simulated disk would keep the batches in this heap.
  session.produce = () => Promise.resolve({ baseOffset: 0, logAppendTimeMs: -1 } as never);
  const batcher = new RecordBatcher(session, session.topic("wide"), -1);
  const bufferBytes = () => (Bun.gc(true), heapStats().extraMemorySize);
  const before = bufferBytes();
  for (let partition = 0; partition < 100; partition += 1)
    await sendRecords(batcher, [recordOf(500_000)], partition);
  expect(bufferBytes() - before).toBeLessThan(10_000_000);
  expect(batcher.bytesInFlight).toBe(0);
});

test("gateway: a session keeps a partition's queue only while it has batches in flight", async () => {
  const session = new Session(gateway, caller);
  using submit = spyOn(ProduceQueue.prototype, "submit");
  await Promise.all([produce(session), produce(session)]);
  await produce(session);
  const [first, second, third] = submit.mock.contexts;
  expect([first === second, first === third]).toEqual([true, false]);
});

test("gateway: in a long turn, each owner skips a time slice at most 16 times", async () => {
  const skips = (owner: string) =>
    Array.from({ length: 20 }, () => gateway.trySkipSlice(owner)).filter(Boolean).length;
  await gateway.endOfTurn;
  const start = performance.now();
  {
    using now = spyOn(performance, "now").mockReturnValue(start);
    expect(skips("a")).toBe(20);
    now.mockReturnValue(start + 1000);
    expect([skips("a"), skips("a"), skips("b")]).toEqual([16, 0, 16]);
  }
  await gateway.endOfTurn;
  expect(skips("a")).toBeGreaterThanOrEqual(16);
});

test("gateway: a request whose connection has been reset does not run", async () => {
  using _reset = spyOn(server, "requestIP").mockReturnValue(null);
  using authorize = spyOn(Session.prototype, "authorize");
  const response = await handle("/v1/topics/narrow");
  expect([response.status, await response.text()]).toEqual([503, ""]);
  expect(authorize).not.toHaveBeenCalled();
});

/** The node's own slices have a clock that stands still. */
function useRealSlices(): Disposable {
  const { slices } = host;
  host.slices = new TimeSlices({ now: () => host.now(), defer: (run) => void setImmediate(run) });
  return { [Symbol.dispose]: () => void (host.slices = slices) };
}

test("gateway: the only owner's loop of local requests lets the event loop run", async () => {
  using _slices = useRealSlices();
  const session = new Session(gateway, caller);
  const state = { hasYielded: false };
  setImmediate(() => (state.hasYielded = true));
  for (let i = 0; i < 100_000 && !state.hasYielded; i += 1)
    await session.request("ListTopics", { from: "" });
  expect(state.hasYielded).toBe(true);
});

test("gateway: the results that an owner's requests hold stay within its share", async () => {
  const sessions = Array.from({ length: 20 }, () => new Session(gateway, caller));
  const owner = sessions[0]?.owner ?? "";
  const held = requests.roomFor(owner) - 500_000;
  requests.charge(owner, held);
  const body = {
    topics: null,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
  };
  const results = await Promise.allSettled(sessions.map((each) => each.request("Metadata", body)));
  const { used } = requests;
  for (const each of sessions) each.release();
  requests.charge(owner, -held);
  expect(new Set(results.map(({ status }) => status)).size).toBe(2);
  expect(used).toBeLessThanOrEqual(requests.shareMaxOf(owner));
});

test("gateway: routes whose responses arrive together continue in time slices", async () => {
  const response = Promise.withResolvers<object>();
  using _admit = spyOn(gateway, "admit").mockReturnValue(response.promise);
  const sessions = Array.from({ length: 100 }, () => new Session(gateway, caller));
  const results = sessions.map((each) => each.requestAt(nodeId(1), "ListGroups", {} as never));
  response.resolve({});
  for (let i = 0; i < 20; i += 1) await Promise.resolve();
  const continued = results.filter((each) => Bun.peek.status(each) === "fulfilled").length;
  await Promise.all(results);
  for (const session of sessions) session.release();
  expect(continued).toBeLessThanOrEqual(8);
});

test("gateway: a result is withheld if the login ends while the route waits for a slice", async () => {
  const identity = { ...anonymousIdentity, isValid: () => true };
  const session = new Session(gateway, caller, identity);
  using _admit = spyOn(gateway, "admit").mockResolvedValue({});
  using _slice = spyOn(gateway, "nextSlice").mockImplementation(async () => {
    identity.isValid = () => false;
  });
  const [result] = await Promise.allSettled([
    session.requestAt(nodeId(1), "ListGroups", {} as never),
  ]);
  session.release();
  expect(result).toMatchObject({ reason: { slug: "unauthenticated" } });
});

test("gateway: a full pool rejects the result of a read, but not that of a ShareFetch", async () => {
  const session = new Session(gateway, caller);
  const result = { responses: ["x".repeat(100_000)] };
  // The pool has filled up while the request was in flight.
  using _admit = spyOn(gateway, "admit").mockResolvedValue(result);
  const held = requests.roomFor(session.owner);
  requests.charge(session.owner, held);
  const { used } = requests;
  const send = (api: "Metadata" | "ShareFetch") => session.requestAt(nodeId(1), api, {} as never);
  const results = await Promise.allSettled([send("Metadata"), send("ShareFetch")]);
  const charged = requests.used - used;
  session.release();
  requests.charge(session.owner, -held);
  expect(results).toMatchObject([{ reason: { slug: "busy" } }, { value: result }]);
  expect(charged).toBeGreaterThan(100_000);
});

test("gateway: batches that span several turns keep their order", async () => {
  const session = new Session(gateway, caller);
  const results = await Promise.all(Array.from({ length: 300 }, () => produce(session)));
  const offsets = results.map(({ baseOffset }) => baseOffset);
  expect(offsets).toEqual(offsets.toSorted((a, b) => a - b));
});

test("gateway: a batch that waits for the disk is not appended after its login has ended", async () => {
  let isValid = true;
  const session = new Session(gateway, caller, { ...anonymousIdentity, isValid: () => isValid });
  const { baseOffset } = await produce(session);
  const canAppend = spyOn(host, "canAppend").mockReturnValue(false);
  const waiting = rejectionOf(produce(session));
  await until("the batch waits", () => canAppend.mock.calls.length > 0);
  isValid = false;
  canAppend.mockRestore();
  expect(await waiting).toMatchObject({ slug: "unauthenticated" });
  expect<number>((await produce(writer)).baseOffset).toBe(baseOffset + 1);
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

test("http: an NDJSON upload is charged for each group of lines, and for its late failure", async () => {
  const appended = Promise.withResolvers<never>();
  using produced = spyOn(Session.prototype, "produce").mockReturnValue(appended.promise);
  const { readable: body, writable } = new TransformStream();
  const lines = writable.getWriter();
  const headers = { "content-type": "application/x-ndjson", accept: "application/x-ndjson" };
  const before = requests.used;
  const responding = handle("/v1/topics/narrow/records", { method: "POST", headers, body });
  const send = async (count: number): Promise<number> => {
    while (produced.mock.calls.length < count) {
      await lines.write(Buffer.from('{"value":1}\n'));
      await new Promise(setImmediate);
    }
    return requests.used;
  };
  const [few, many] = [await send(10), await send(210)];
  expect(many - few).toBeGreaterThan(150_000);
  appended.reject(busy());
  await until("the failures are charged", () => requests.used - many > 200_000);
  await lines.close();
  expect(await (await responding).text()).toContain('"done":true');
  expect(requests.used).toBe(before);
});

test("gateway: a request is charged for the failures of its batches", async () => {
  const session = new Session(gateway, caller);
  session.produce = () => Promise.reject(shuttingDown());
  const before = requests.used;
  const records = Array.from({ length: 100 }, (_, partition) => ({ ...recordOf(1), partition }));
  await sendRecords(new RecordBatcher(session, session.topic("wide"), -1), records);
  expect(requests.used - before).toBeGreaterThan(100_000);
  session.release();
});

test("gateway: the batches beyond an owner's share have one problem together", async () => {
  const session = new Session(gateway, caller);
  const held = requests.roomFor(session.owner) - 100_000;
  requests.charge(session.owner, held);
  const before = requests.used;
  const records = Array.from({ length: 500 }, (_, partition) => ({ ...recordOf(1), partition }));
  const { problems } = await sendRecords(
    new RecordBatcher(session, session.topic("wide"), -1),
    records,
  );
  const charged = requests.used - before;
  session.release();
  requests.charge(session.owner, -held);
  expect(problems.size).toBeGreaterThan(400);
  expect([new Set(problems.values()).size, charged < 100_000]).toEqual([1, true]);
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
  expect(gateway.polls.size).toBe(1);
  client.abort();
  expect([gateway.polls.size, connections.used]).toEqual([0, 0]);
});

test("http: a WebSocket that does not read is charged for its page and its request", async () => {
  const socket = connect(app.server?.port ?? 0, "127.0.0.1");
  const upgrade = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13";
  const key = `Sec-WebSocket-Key: ${Buffer.alloc(16).toString("base64")}`;
  socket.write(`GET /v1/stream HTTP/1.1\r\nHost: localhost\r\n${upgrade}\r\n${key}\r\n\r\n`);
  await new Promise((resolve) => socket.once("data", resolve));
  socket.pause();
  const from = Array(1500).fill("0000000000:0000000000000000").join();
  const message = Buffer.from(JSON.stringify({ op: "consume", id: 1, topic: "wide", from }));
  // A text frame with a 16-bit length and a mask of zeros.
  socket.write(Buffer.from([0x81, 0xfe, message.length >> 8, message.length & 255, 0, 0, 0, 0]));
  socket.write(message);
  await until("the page is charged", () => responses.used > 1_500_000);
  expect(requests.used).toBeGreaterThan(3 * from.length);
  socket.destroy();
  await until("it is released", () => responses.used === 0 && requests.used < from.length);
});

test.each([
  ["read", () => handle("/v1/topics/wide/records?from=earliest&limit=1&valueFormat=schema")],
  ["search", () => post("/v1/topics/wide/search", { partition: 0, limit: 1 })],
])("http: a %s whose ACL is removed while a worker runs returns no records", async (_, send) => {
  const taskCount = () => recordStats.tasks.render + recordStats.tasks.scan;
  const before = taskCount();
  using _acl = spyOn(Session.prototype, "isAllowed").mockImplementation(
    () => taskCount() === before,
  );
  expect((await send()).status).toBe(403);
});

test("http: a search has at most one range for each partition", async () => {
  const response = await post("/v1/topics/narrow/search", { ranges: "0:0-1,0:0-1" });
  expect(await response.text()).toContain("more entries than");
  const malformed = await post("/v1/topics/narrow/search", { ranges: "0:0-1;" });
  expect(await malformed.text()).toContain("ranges is malformed");
});

test("http: a serialized schema is charged in full", async () => {
  const fields = Array.from({ length: 3000 }, (_, i) => `int32 field_number_${i} = ${i + 1};`);
  const schema = `syntax = "proto3"; message M { ${fields.join("\n")} }`;
  await post("/registry/subjects/s/versions", { schema, schemaType: "PROTOBUF" });
  const reader = (await handle("/registry/schemas/ids/1?format=serialized")).body?.getReader();
  await reader?.read();
  expect(responses.used).toBeGreaterThan(100_000);
  await reader?.cancel();
});

test("http: a large schema is charged once while any response holds it", async () => {
  const size = 900_000;
  const metadata = { properties: { p: "x".repeat(size) } };
  const registered = await post("/registry/subjects/large/versions", { schema: '"int"', metadata });
  const { id } = (await registered.json()) as { id: number };
  const readers = [];
  for (let i = 0; i < 5; i += 1) {
    const reader = (await handle(`/registry/schemas/ids/${id}`)).body?.getReader();
    await reader?.read();
    readers.push(reader);
  }
  expect(await (await handle(`/registry/schemas/ids/${id}`)).json()).toMatchObject({ metadata });
  for (const query of ["", "?permanent=true"])
    expect((await handle(`/registry/subjects/large${query}`, { method: "DELETE" })).ok).toBe(true);
  for (const reader of readers) {
    expect(responses.used).toBeWithin(size, 1.5 * size);
    await reader?.cancel();
  }
  expect(responses.used).toBe(0);
});

test("http: the member of a group poll is charged for its partitions", async () => {
  const response = await post("/v1/groups/g/poll", { topic: "wide", waitMs: 20_000 });
  expect(await response.text()).toContain('"offset":0');
  expect(connections.used).toBeGreaterThan(100_000);
});

test("http: what a request builds from a small body is charged", async () => {
  const fields = [{ name: "n".repeat(1000), type: "null" }];
  const schema = JSON.stringify({ type: "array", items: { type: "record", name: "R", fields } });
  const { id } = (await (await post("/registry/subjects/r/versions", { schema })).json()) as {
    id: number;
  };
  const reservedBy = async (path: string, body: object): Promise<number> => {
    using reserve = spyOn(Session.prototype, "reserve");
    expect(await (await post(path, body)).text()).not.toContain("https://pyralog.dev/problems");
    return reserve.mock.calls.reduce((sum, [bytes]) => sum + bytes, 0);
  };
  const thousand = frameWithSchemaId(id, Uint8Array.of(0xd0, 0x0f, 0)).toBase64();
  const many = new Array(1000).fill({ value: 1 });
  for (const [path, body, bytesMin] of [
    ["/v1/schemas/decode", { values: [thousand] }, 1e6],
    ["/registry/subjects/r", { schema, padding: many }, 2e5],
    ["/v1/topics/narrow/records", { records: many }, 1e5],
    ["/v1/groups/h/reset?dryRun=true", { to: "latest", topics: ["wide"] }, 1e5],
  ] as const)
    expect(await reservedBy(path, body)).toBeGreaterThan(bytesMin);
});

test("gateway: only a request that could fit on an idle node gets a retriable error", async () => {
  const sessionOf = () => new Session(gateway, { ...caller, principal: "User:large" });
  const [first, second] = [sessionOf(), sessionOf()];
  const bytesMax = requests.shareMaxOf(first.owner);
  const half = Math.ceil(bytesMax / 2) + 1;
  first.reserve(half);
  expect(() => second.reserve(half)).toThrow("Retry after");
  expect(() => first.reserve(half)).toThrow("a retry cannot succeed");
  // Each of these requests fits, but both do not.
  first.retain(bytesMax - half - 300_000);
  using admit = spyOn(gateway, "admit").mockResolvedValue({});
  const body = { topics: [{ name: "t".repeat(100_000), partitions: [] }], clients: [] };
  const send = () => first.requestAt(nodeId(1), "DescribeBacklog", body);
  const [sent, excess] = [send(), send()];
  expect(await rejectionOf(excess)).toMatchObject({ slug: "too-expensive" });
  await sent;
  await send();
  expect(admit.mock.calls.filter(([owner]) => owner === first.owner)).toHaveLength(2);
  first.release();
});

test("http: a lag report reserves its partitions and its text, and is built in slices", async () => {
  const topic = "n".repeat(249);
  node.createTopic(topic, 1000);
  await (await post("/v1/groups/lagging/reset", { to: "latest", topics: [topic] })).text();
  using reserve = spyOn(Session.prototype, "reserve");
  using nextSlice = spyOn(gateway, "nextSlice");
  const text = await (await handle("/v1/groups/lagging/lag")).text();
  expect(JSON.parse(text).items[999]).toMatchObject({ topic, partition: 999, lag: 0 });
  expect(JSON.stringify(JSON.parse(text))).toBe(text);
  const reserved = reserve.mock.calls.reduce((sum, [bytes]) => sum + bytes, 0);
  expect((reserved - 1000 * lagPartitionBytes) / text.length).toBeWithin(0.8, 1.1);
  // One for each rule, for the other passes, and for each part of the text.
  expect(nextSlice.mock.calls.length).toBeGreaterThanOrEqual(lagFindingCodes.length + 10);
});

test("http: a request is charged for the headers of a record that it decodes", async () => {
  const headers = new Array(5000).fill({ key: "k", value: null });
  const batch = buildBatch([{ ...recordOf(1), headers }]);
  const { baseOffset } = await writer.produce(writer.topic("narrow"), partitionIndex(0), batch, -1);
  using reserve = spyOn(Session.prototype, "reserve");
  const response = await handle(`/v1/topics/narrow/partitions/0/records/${baseOffset}`);
  expect(await response.json()).toMatchObject({ offset: baseOffset });
  expect(Math.max(...reserve.mock.calls.flat())).toBeGreaterThan(500_000);
});

test("rpc: a call that is canceled before its response is read leaves no timer", async () => {
  using started = spyOn(globalThis, "setTimeout");
  using cleared = spyOn(globalThis, "clearTimeout");
  const cancel = new AbortController();
  const response = await new Rpc(true).call(
    {
      httpVersion: "2.0",
      method: "POST",
      url: "http://localhost/pyralog.v1.PyralogService/GetMetadata",
      header: new Headers({ "content-type": "application/grpc", "grpc-timeout": "1H" }),
      body: new Blob([new Uint8Array(5)]).stream(),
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

test("registry: readers that share a sync resume in separate turns", async () => {
  const registry = await registryOf(writer);
  let turn = 0;
  const count = (): void => {
    turn += 1;
    counter = setImmediate(count);
  };
  let counter = setImmediate(count);
  const turns = await Promise.all([1, 2, 3].map(() => registry.current().then(() => turn)));
  clearImmediate(counter);
  expect(new Set(turns).size).toBe(3);
});

test("registry: a request whose ACL is removed during a task fails", async () => {
  const session = new Session(gateway, caller);
  session.authorize("Describe", "Subject", "s-value");
  const registry = await registryOf(session);
  const running = registry.run("digest", { schemaType: "JSON", text: "{}", dependencies: [] });
  session.isAllowed = () => false;
  expect(await rejectionOf(running)).toMatchObject({ slug: "forbidden" });
  session.release();
});

test("registry: a waiting task is charged for the dependencies of its schema", async () => {
  // Its own owner, because the requests of earlier tests can still end.
  const session = new Session(gateway, { ...caller, clientAddress: "192.0.2.1" });
  session.release();
  const registry = await registryOf(session);
  const dependencies = new Array(500).fill({ name: "d", text: "{}" });
  const running = registry.run("digest", { schemaType: "JSON", text: "{}", dependencies });
  expect(requests.heldBy(session.owner)).toBeGreaterThan(50_000);
  await running;
  expect(requests.heldBy(session.owner)).toBe(0);
});

test("gateway: the schemas of a page are collected only when its task starts", async () => {
  const registered = await post("/registry/subjects/lazy/versions", { schema: '"int"' });
  const { id } = (await registered.json()) as { id: number };
  const page = new Page();
  const batch = buildBatch([{ ...recordOf(0), value: frameWithSchemaId(id, Uint8Array.of(2)) }]);
  page.add(0, { batch, count: 1, headerCount: 0 });
  using sourceOf = spyOn(RegistryState.prototype, "sourceOf");
  const renderings = Array.from({ length: 50 }, () =>
    renderPage(writer, page, { kind: "lines" }, { valueFormat: "schema" }),
  );
  await Promise.race(renderings);
  expect(sourceOf.mock.calls.length).toBeWithin(1, 20);
  for (const line of await Promise.all(renderings))
    expect(Buffer.from(line).toString()).toContain('"value":1');
});

test("gateway: one turn renders a limited amount, and huge JSON goes to a worker", async () => {
  const pageOf = (text: string): Page => {
    const page = new Page();
    const batch = buildBatch([{ key: null, value: Buffer.from(text), timestamp: 1 }]);
    page.add(0, { batch, count: 1, headerCount: 0 });
    return page;
  };
  const render = (page: Page) => renderPage(writer, page, { kind: "lines" });
  await new Promise(setImmediate);
  const before = recordStats.tasks.render;
  await Promise.all(new Array(50).fill(pageOf("x".repeat(100_000))).map(render));
  expect(recordStats.tasks.render - before).toBe(9);
  const line = await render(pageOf(`[${"0,".repeat(1_000_000)}0]`));
  expect(Buffer.from(line).toString("utf8", 0, 200)).toContain('"value":[0,');
  expect(recordStats.tasks.render - before).toBe(10);
});

test("gateway: the positions in a stream's page count toward its size", async () => {
  const page = new Page();
  const batch = buildBatch(new Array(200).fill({ key: null, value: null, timestamp: 1 }));
  page.add(0, { batch, count: 200, headerCount: 0 });
  for (const kind of ["events", "messages"] as const)
    for (const partitionCount of [1, 500]) {
      const positions = new Map(Array.from({ length: partitionCount }, (_, i) => [i, 0]));
      await new Promise(setImmediate);
      const [tasks, used] = [recordStats.tasks.render, responses.used];
      const rendering = renderPage(writer, page, { kind, id: 1, positions });
      const charged = responses.used - used;
      await rendering;
      expect(recordStats.tasks.render - tasks).toBe(partitionCount === 1 ? 0 : 1);
      if (partitionCount > 1) expect(charged).toBeGreaterThan(100 * partitionCount);
    }
});

test("http: an integer header or query name is rejected before routing", async () => {
  const isRejected = async (path: string, headers = {}) => {
    const response = await fetch(`http://127.0.0.1:${app.server?.port}${path}`, { headers });
    return (await response.text()).includes("a number as its name");
  };
  for (const path of ["/v1/topics", "/v1/stream", "/registry/subjects", "/topics", "/missing"]) {
    for (const query of ["999=1", "a=1&999", "999&a", "9%399=1"])
      expect(await isRejected(`${path}?${query}`)).toBe(true);
    expect(await isRejected(path, { 999: "1" })).toBe(true);
  }
  expect(await isRejected("/missing&1?a=999&a1=1&1a=1", { "x-999": "999" })).toBe(false);
});

test("http: the cookies of a WebSocket upgrade are not parsed", async () => {
  using parse = spyOn(JSON, "parse");
  const headers = { cookie: 'a={"999":0}' };
  const socket = new WebSocket(`ws://127.0.0.1:${app.server?.port}/v1/stream`, Object({ headers }));
  await new Promise((resolve) => socket.addEventListener("open", resolve));
  socket.close();
  expect(parse.mock.calls.join()).not.toContain('"999"');
});

test("gateway: neither fetched records nor a shared batch outlast a permission", async () => {
  const topic = writer.topic("wide");
  const poll = new Poll(writer, topic, new Map([[partitionIndex(0), 0]]), 1e6, false);
  await poll.next(1, 0);
  using isAllowed = spyOn(gateway.authorizer, "isAllowed");
  isAllowed.mockReturnValue(false);
  expect(await rejectionOf(poll.next(1, 0))).toMatchObject({ slug: "forbidden" });
  poll.stop();
  const ended = new Session(gateway, caller, { ...anonymousIdentity, isValid: () => false });
  const record = { ...recordOf(1), partition: null };
  expect(() => new Coalescer().add(ended, topic, record)).toThrow("expired");
});

test("http: a request is charged for its head, its wait for the registry and an unread body", async () => {
  const reservedBy = async (path: string, init: RequestInit = {}): Promise<number> => {
    using reserve = spyOn(Session.prototype, "reserve");
    await (await handle(path, init)).text();
    return reserve.mock.calls.reduce((sum, [bytes]) => sum + bytes, 0);
  };
  const headers = { "content-type": "application/json" };
  const lease = Buffer.from(JSON.stringify(new Array(1000).fill([]))).toString("base64url");
  const before = requests.used;
  for (const [path, init, bytesMin, bytesMax] of [
    ["/v1/whoami", {}, 1, 500],
    ["/v1/whoami", { headers: { padding: "x".repeat(15_000) } }, 30_000, 31_000],
    ["/registry/config", {}, 8000, 9000],
    ["/v1/topics/none", { method: "DELETE" }, 1, 500],
    ["/v1/topics/none", { method: "DELETE", headers, body: "{}" }, 1e6, 2e6],
    ["/v1/topics/narrow/records", { method: "POST", headers, body: '{"value":1}' }, 1, 1000],
    ["/v1/groups/g/ack", { method: "POST", headers, body: JSON.stringify({ lease }) }, 1e5, 2e5],
  ] as const)
    expect(await reservedBy(path, init)).toBeWithin(bytesMin, bytesMax);
  await until("it is released", () => requests.used <= before);
});

test("http: no route lets Elysia read a body", async () => {
  for (const { method, path } of app.routes) {
    if (["GET", "HEAD", "WS", "ALL"].includes(method) || path.startsWith("/pyralog")) continue;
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

test("gateway: the only owner waits for a time slice once a turn is long", async () => {
  await new Promise(setImmediate);
  const start = performance.now();
  using clock = spyOn(performance, "now");
  using tryStart = spyOn(host.slices, "tryStart");
  for (const elapsedMs of [0, 1000]) {
    clock.mockReturnValue(start + elapsedMs);
    void gateway.nextSlice(writer.owner);
  }
  expect(tryStart.mock.calls.at(-1)).toEqual([writer.owner, true]);
});

test("gateway: in a long turn, a request passes those that another owner has queued", async () => {
  using _slices = useRealSlices();
  const other = new Session(gateway, { ...caller, clientAddress: "127.0.0.2" });
  await gateway.endOfTurn;
  let now = performance.now();
  using _clock = spyOn(performance, "now").mockImplementation(() => (now += 1));
  const queued = Array.from({ length: 300 }, () => produce(writer));
  const { baseOffset } = await produce(other);
  const later = (await Promise.all(queued)).filter((each) => each.baseOffset > baseOffset);
  expect(later.length).toBeGreaterThan(200);
});

test("http: a proxy's request does not wait in the queue of the connection's last user", async () => {
  const socket = { owner: "User:a", address: "10.0.0.1", isClosed: false };
  using _identify = spyOn(gateway.sockets, "identify").mockReturnValue({
    ...socket,
    admitResponse: () => true,
    addOutput() {},
  } as never);
  const queueOf = async (authorization: string) => {
    using nextSlice = spyOn(gateway, "nextSlice");
    await handle("/v1/topics/narrow", { headers: { authorization } });
    return nextSlice.mock.calls[0]?.[0];
  };
  await queueOf("a");
  expect([await queueOf("a"), await queueOf("b")]).toEqual([socket.owner, socket.address]);
});

/** Starts 100 requests, and returns how many of them work before the event loop continues. */
async function countUnsliced(request: (work: () => void) => Promise<unknown>): Promise<number> {
  let count = 0;
  const unsliced = new Promise<number>((resolve) => setImmediate(() => resolve(count)));
  await Promise.all(Array.from({ length: 100 }, () => request(() => (count += 1))));
  expect(count).toBe(100);
  return unsliced;
}

test("gateway: requests that resume from one promise do not share a time slice", async () => {
  const shared = Promise.resolve();
  const unsliced = await countUnsliced(async (work) => {
    await shared;
    await gateway.nextSlice(writer.owner);
    work();
  });
  expect(unsliced).toBeLessThan(10);
});

test("http: requests that wait for one login do not share a time slice", async () => {
  const login = Promise.resolve({ kind: "accepted", identity: anonymousIdentity });
  const sasl = { mechanisms: ["PLAIN"], authenticator: { checkPassword: () => login } };
  let onRequest = (): void => {};
  const guarded = new Elysia()
    .use(authentication(gateway, sasl as never))
    .get("/private", () => onRequest());
  const headers = { authorization: `Basic ${btoa("a:b")}` };
  const unsliced = await countUnsliced((work) => {
    onRequest = work;
    return guarded.handle(new Request("http://localhost/private", { headers }));
  });
  expect(unsliced).toBeLessThan(10);
});

test("http: a request that waits during a password change starts no session", async () => {
  const users = new Users();
  users.set(await newUser("alice", "old"));
  const changed = await newUser("alice", "new");
  const authenticator = new Authenticator({
    users,
    oidc: { issuer: "", audience: "", jwksUrl: null, principalClaim: "sub" },
    clusterSecrets: () => ["t"],
    decoySecret: () => "s",
    memory: gateway.budgets.logins,
    log,
    onLogin() {},
  });
  const sasl = { mechanisms: ["PLAIN"], authenticator } as never;
  const guarded = new Elysia()
    .use(authentication(gateway, sasl))
    .onError(({ error, path }) => toProblem(error, log).response(path))
    .use(userRoutes(gateway, sasl));
  const startSession = async (password: string) => {
    const headers = { authorization: `Basic ${btoa(`alice:${password}`)}` };
    const request = new Request("http://localhost/v1/sessions", { method: "POST", headers });
    return (await guarded.handle(request)).status;
  };
  using _burst = spyOn(gateway, "joinBurst").mockReturnValue(true);
  using _slice = spyOn(gateway, "nextSlice").mockImplementationOnce(() =>
    Promise.resolve().then(() => users.set(changed)),
  );
  expect([await startSession("old"), await startSession("new")]).toEqual([403, 200]);
});

test("gateway: concurrent polls take time slices, and reserve their copies", async () => {
  await awaitCoordinator(writer, "burst");
  const member = new LeaseMember(writer, "burst", writer.topic("wide"), () => {});
  const options = { maxRecords: 1, leaseMs: 1, waitMs: 10_000, from: "earliest" } as const;
  const poll = (session: Session) =>
    member.poll(
      session,
      { ...options, isolation: "read_uncommitted" },
      new AbortController().signal,
    );
  await poll(writer);
  const unsliced = await countUnsliced(async (work) => {
    const session = new Session(gateway, caller);
    session.reserve = (bytes) => {
      expect(bytes).toBeGreaterThan(40_000);
      work();
      throw busy();
    };
    await rejectionOf(poll(session));
  });
  member.end();
  expect(unsliced).toBeLessThan(10);
});

test("gateway: a receive reserves its lists of partitions", async () => {
  const session = new Session(gateway, caller);
  using reserve = spyOn(session, "reserve");
  const receive = new Receive(session, "queue", "wide");
  receive.stop();
  await rejectionOf(receive.next(1, 0));
  session.release();
  expect(reserve.mock.calls).toEqual([[8000]]);
});

test("admin: one limit covers the assignments of all members of a group", async () => {
  const memberAssignment = Buffer.alloc(13 + 4 * 60_000);
  memberAssignment.write("000000000001000174", "hex");
  memberAssignment.writeInt32BE(60_000, 9);
  const members = new Array(3).fill({ clientHost: "", memberAssignment });
  const groups = [{ errorCode: 0, protocolType: "consumer", members }];
  const group = await describeGroup({ call: () => Promise.resolve({ groups }) } as never, "g");
  expect(group.members.map(({ assigned }) => assigned.length)).toEqual([60_000, 0, 0]);
});

test("gateway: a stopped poll's fetch stays charged while it waits for a worker", async () => {
  const positions = new Map([[partitionIndex(0), 0]]);
  const session = new Session(gateway, { ...caller, clientAddress: "10.0.0.1" });
  const poll = new Poll(session, session.topic("wide"), positions, 1e6, false);
  const task = Promise.withResolvers<"malformed">();
  using _ = spyOn(scheduler, "tryInline").mockReturnValue(null);
  using worker = spyOn(scheduler, "runOnWorker").mockReturnValue(task.promise);
  const page = rejectionOf(poll.next(1, 0));
  await until("the task is queued", () => worker.mock.calls.length > 0);
  poll.stop();
  expect(responses.heldBy(session.owner)).toBeGreaterThan(50_000);
  task.resolve("malformed");
  await page;
  expect(responses.heldBy(session.owner)).toBe(0);
});

test("gateway: a page that is over half full takes no batch that exceeds its room", async () => {
  node.createTopic("large", 3);
  const topic = writer.topic("large");
  const positions = new Map([0, 1, 2].map((index) => [partitionIndex(index), 0]));
  for (const index of positions.keys())
    await writer.produce(topic, index, buildBatch([recordOf(900_000)]), -1);
  using _ = spyOn(writer, "fetch").mockImplementation((body, ...rest) =>
    Session.prototype.fetch.call(writer, { ...body, maxBytes: 3e6 }, ...rest),
  );
  const poll = new Poll(writer, topic, positions, 1e6, false);
  expect([(await poll.next(10, 0)).count, (await poll.next(10, 0)).count]).toEqual([2, 1]);
  poll.stop();
});

test("registry: a write is rejected while the audit log is behind on its user", async () => {
  const register = () => post("/registry/subjects/audited/versions", { schema: '"int"' });
  const backlog = spyOn(gateway.audit, "backlogOf").mockReturnValue(Infinity);
  const rejected = await register();
  backlog.mockRestore();
  expect([rejected.status, await rejected.text()]).toEqual([503, expect.stringContaining("audit")]);
  expect((await handle("/registry/subjects/audited/versions")).status).toBe(404);
  expect((await register()).status).toBe(200);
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

test("gateway: a stream over its owner's share names the owner and the limit", () => {
  const { capacity } = connections;
  connections.charge("User:alice", capacity);
  try {
    expect(() => gateway.admitStream("User:alice")).toThrow(/User:alice .* server.memory_limit/);
  } finally {
    connections.charge("User:alice", -capacity);
  }
});

test("gateway: what outlives a poll is a copied header, or is charged with its bytes", async () => {
  const batch = buildBatch([recordOf(100_000)]);
  const [topic, index] = [writer.topic("narrow"), partitionIndex(0)];
  const { baseOffset } = await writer.produce(topic, index, batch, -1);
  const poll = new Poll(writer, topic, new Map([[index, baseOffset]]), 1, false);
  const [header, page] = [await poll.batchHeader(), await poll.next(1, 0)];
  poll.stop();
  let reservedBytes = 0;
  chargedRecordsOf({ reserve: (bytes) => void (reservedBytes += bytes) })(page);
  expect(header.buffer.byteLength).toBe(61);
  expect(reservedBytes).toBeGreaterThan(batch.length);
});
