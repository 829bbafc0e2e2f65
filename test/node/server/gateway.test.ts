// What sessions, polls and batches hold and charge, on a node in this process.

import { heapStats } from "bun:jsc";
import { expect, mock, spyOn, test } from "bun:test";
import { describeGroup } from "../../../src/admin/admin.ts";
import { nodeId, partitionIndex } from "../../../src/base/ids.ts";
import { Receive } from "../../../src/api/gateway/groups/receive.ts";
import { Page, RecordList } from "../../../src/record_codec/record_codec.ts";
import { Poll } from "../../../src/api/gateway/poll.ts";
import { shuttingDown } from "../../../src/api/gateway/problems.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { recordStats } from "../../../src/server/observability/record_stats.ts";
import { renderPage } from "../../../src/api/records/record_workers.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { caller, produce, recordOf, startGateway } from "./in_process_gateway.ts";
import { writeRecords } from "../../../src/api/gateway/writes.ts";
import { chargedRecordsOf } from "../../../src/api/records/dead_jobs/redrive_originals.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import type { ProduceRequest } from "../../../proto/kafka/00_produce.ts";
import { partitionsIn } from "../../../src/api/gateway/routing.ts";
import { until } from "../../harness/until.ts";

const { node, host, requests, responses, connections, gateway, server, handle, writer } =
  await startGateway();

test("gateway: a write holds its records and their batch, and frees both without the collector", async () => {
  const done = Promise.withResolvers<never>();
  // The simulated disk would keep the batches in this heap.
  using submit = spyOn(Dispatcher.prototype, "submit").mockReturnValue(done.promise);
  const bufferBytes = () => (Bun.gc(true), heapStats().extraMemorySize);
  const before = bufferBytes();
  const bodies = Array.from({ length: 100 }, () => new Uint8Array(270_000));
  const lists = bodies.map((value) => new RecordList(value).add({ ...recordOf(0), value }));
  const results = lists.map((list, partition) =>
    writeRecords(writer, writer.topic("wide"), list, { acks: -1, partition }),
  );
  const batches = () =>
    submit.mock.calls.flatMap(([{ body }]) => partitionsIn((body as ProduceRequest).topics));
  await until("all batches are sent", () => batches().length === 100);
  expect((bufferBytes() - before) / (100 * 270_000)).toBeLessThan(2.3);
  done.resolve({ kind: "canceled" } as never);
  await Promise.all(results);
  const buffers = [...bodies, ...batches().map(({ records }) => records)];
  expect(new Set(buffers.map((each) => each?.length))).toEqual(new Set([0]));
});

test("gateway: the end of a request stops its polls, unless it has become a stream", () => {
  const pollOf = (session: Session) =>
    new Poll(session, session.topic("wide"), new Map(), 1, false);
  const plain = new Session(gateway, caller);
  const streaming = new Session(gateway, caller);
  const polls = [pollOf(plain), pollOf(streaming)];
  const close = streaming.openStream({ end() {}, lastActive: null });
  for (const session of [plain, streaming]) session.release();
  expect(polls.map(({ isStopped }) => isStopped)).toEqual([true, false]);
  close();
  expect([polls[1]?.isStopped, gateway.polls.size, gateway.isIdle]).toEqual([true, 0, true]);
});

test("gateway: a request whose connection has been reset does not run", async () => {
  using _reset = spyOn(server, "requestIP").mockReturnValue(null);
  using authorize = spyOn(Session.prototype, "authorize");
  const response = await handle("/v1/topics/narrow");
  expect([response.status, await response.text()]).toEqual([503, ""]);
  expect(authorize).not.toHaveBeenCalled();
});

test("gateway: a full pool rejects the result of a read, but not that of a ShareFetch", async () => {
  const session = new Session(gateway, caller);
  const result = { responses: ["x".repeat(100_000)] };
  // The pool has filled up while the request was in flight.
  using _admit = spyOn(gateway, "admit").mockResolvedValue(result);
  const held = requests.limit;
  requests.charge(session.owner, held);
  const send = (api: "Metadata" | "ShareFetch") => session.requestAt(nodeId(1), api, {} as never);
  const results = await Promise.allSettled([send("Metadata"), send("ShareFetch")]);
  session.release();
  requests.charge(session.owner, -held);
  expect(results).toMatchObject([{ reason: { slug: "busy" } }, { value: result }]);
});

test("gateway: batches that span several turns keep their order", async () => {
  const session = new Session(gateway, caller);
  const results = await Promise.all(Array.from({ length: 300 }, () => produce(session)));
  const offsets = results.map(({ baseOffset }) => baseOffset);
  expect(offsets).toEqual(offsets.toSorted((a, b) => a - b));
});

test("gateway: only a request that could fit on an idle node gets a retriable error", () => {
  const sessionOf = () => new Session(gateway, { ...caller, principal: "User:large" });
  const first = sessionOf();
  const second = sessionOf();
  const half = Math.ceil(requests.limit / 2) + 1;
  first.retain(half);
  expect(() => second.retain(half)).toThrow("Retry after");
  expect(() => first.retain(half)).toThrow("a retry cannot succeed");
  first.release();
});

test("gateway: a body waits for its owner's room, and only an overflow of waiting input is rejected", async () => {
  const sessionOf = (principal: string) => new Session(gateway, { ...caller, principal });
  const first = sessionOf("User:a");
  const second = sessionOf("User:a");
  const other = sessionOf("User:b");
  const client = new AbortController();
  await first.admit(client, requests.limit);
  first.retain(requests.roomFor(first.owner));
  const waiting = second.admit(client, requests.limit, 1e6);
  await other.admit(client, 1e6);
  expect(Bun.peek.status(waiting)).toBe("pending");
  const overflow = sessionOf("User:a").admit(client, 1e6, gateway.readAhead.limit);
  expect(await rejectionOf(Promise.resolve(overflow))).toMatchObject({ slug: "busy" });
  first.release();
  await waiting;
  second.retain(requests.roomFor(second.owner));
  const abandoned = rejectionOf(Promise.resolve(sessionOf("User:a").admit(client, requests.limit)));
  client.abort();
  await abandoned;
  for (const each of [second, other]) each.release();
  expect([requests.heldBy("User:a"), requests.waitingCount, gateway.readAhead.used]).toEqual([
    0, 0, 0,
  ]);
});

test("gateway: an owner with little waiting input has room beside one that has overflowed", () => {
  const greedy = gateway.readAhead.hold("User:a");
  const other = gateway.readAhead.hold("User:b");
  greedy.resize(2 * gateway.readAhead.limit);
  const results = [1e6, 1e7].map((bytes) => gateway.tryReadAhead("User:b", other, bytes));
  for (const holding of [greedy, other]) holding.resize(0);
  expect(results).toEqual([true, false]);
});

test("gateway: a client is closed only if it has not read for 30 s while memory is short", () => {
  const close = mock();
  const output = gateway.holdOutput("User:a", close);
  output.resize(1000);
  gateway.sweep(host.now() + 31_000, Infinity);
  output.resize(responses.limit);
  gateway.sweep(host.now() + 29_000, Infinity);
  expect(close).not.toHaveBeenCalled();
  gateway.sweep(host.now() + 31_000, Infinity);
  output.resize(0);
  expect(close).toHaveBeenCalledTimes(1);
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
  using laterSlice = spyOn(gateway, "laterSlice");
  const pages = Array.from({ length: 50 }, () => pageOf("x".repeat(100_000)));
  await Promise.all(pages.map(render));
  expect(laterSlice).toHaveBeenCalledTimes(9);
  expect(recordStats.tasks.render - before).toBe(0);
  const line = await render(pageOf(`[${"0,".repeat(1_000_000)}0]`));
  expect(Buffer.from(line).toString("utf8", 0, 200)).toContain('"value":[0,');
  expect(recordStats.tasks.render - before).toBe(1);
});

test("gateway: the positions in a stream's page count toward its size", async () => {
  const page = new Page();
  const batch = buildBatch(new Array(1000).fill({ key: null, value: null, timestamp: 1 }));
  page.add(0, { batch, count: 1000, headerCount: 0 });
  for (const partitionCount of [1, 500]) {
    const positions = new Map(Array.from({ length: partitionCount }, (_, i) => [i, 0]));
    await new Promise(setImmediate);
    const tasks = recordStats.tasks.render;
    await renderPage(writer, page, { kind: "events", positions, tag: "" });
    expect(recordStats.tasks.render - tasks).toBe(partitionCount === 1 ? 0 : 1);
  }
});

test("gateway: fetched records do not outlast a permission", async () => {
  const topic = writer.topic("wide");
  const poll = new Poll(writer, topic, new Map([[partitionIndex(0), 0]]), 1e6, false);
  await poll.next(1, 0);
  using isAllowed = spyOn(gateway.authorizer, "isAllowed");
  isAllowed.mockReturnValue(false);
  gateway.authorizer.version += 1;
  expect(await rejectionOf(poll.next(1, 0))).toMatchObject({ slug: "forbidden" });
  poll.stop();
});

test.each(["/v1/cluster/traffic", "/v1/topics/narrow/storage"])(
  "gateway: %s returns nothing if its permission ends while it waits for a node",
  async (path) => {
    using isAllowed = spyOn(gateway.authorizer, "isAllowed");
    using requestAt = spyOn(Session.prototype, "requestAt");
    requestAt.mockImplementation(() => {
      isAllowed.mockReturnValue(false);
      gateway.authorizer.version += 1;
      return Promise.reject(shuttingDown());
    });
    expect((await handle(path)).status).toBe(403);
    expect(requestAt).toHaveBeenCalled();
  },
);

test("gateway: a receive whose client has already disconnected acquires nothing", async () => {
  using requestAt = spyOn(Session.prototype, "requestAt");
  using next = spyOn(Receive.prototype, "next");
  await handle("/v1/groups/queue/receive", {
    method: "POST",
    headers: { "content-type": "application/json", "content-length": "18" },
    body: JSON.stringify({ topic: "narrow" }),
    signal: AbortSignal.abort(),
  });
  expect([next.mock.calls.length, requestAt.mock.calls.length]).toEqual([1, 0]);
});

test("admin: one limit covers the assignments of all members of a group", async () => {
  const memberAssignment = Buffer.alloc(13 + 4 * 60_000);
  memberAssignment.write("000000000001000174", "hex");
  memberAssignment.writeInt32BE(60_000, 9);
  const members = new Array(3).fill({ clientHost: "", memberAssignment });
  const groups = [{ errorCode: 0, protocolType: "consumer", members }];
  const endpoint = { call: () => Promise.resolve({ groups }), newestVersion: () => -1 };
  const group = await describeGroup(endpoint as never, "g");
  expect(group.members.map(({ assigned }) => assigned.length)).toEqual([60_000, 0, 0]);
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

test("gateway: a stream over its owner's allowance names the owner and the limit", () => {
  const capacity = connections.limit;
  connections.charge("User:alice", capacity);
  try {
    expect(() => gateway.admitStream("User:alice")).toThrow(/User:alice .* server.memory_limit/);
  } finally {
    connections.charge("User:alice", -capacity);
  }
});

test("gateway: what outlives a poll is a copied header, or is charged with its bytes", async () => {
  const batch = buildBatch([recordOf(100_000)]);
  const topic = writer.topic("narrow");
  const index = partitionIndex(0);
  const { baseOffset } = await writer.produce(topic, index, batch, -1);
  const poll = new Poll(writer, topic, new Map([[index, baseOffset]]), 1, false);
  const header = await poll.batchHeader();
  const page = await poll.next(1, 0);
  poll.stop();
  let reservedBytes = 0;
  chargedRecordsOf({ retain: (bytes) => void (reservedBytes += bytes) })(page);
  expect(header.buffer.byteLength).toBe(61);
  expect(reservedBytes).toBeGreaterThan(batch.length);
});
