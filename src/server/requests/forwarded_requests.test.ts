// Two nodes' request channels over real sockets. The test plays the API handlers.

import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import { complete } from "../../../test/compat/differential/session.ts";
import { until } from "../../../test/harness/until.ts";
import { type NodeId, nodeId, noTopicId, offset, partitionIndex } from "../../base/ids.ts";
import { Budget } from "../../limits/budget.ts";
import {
  peerBacklogBytesMax,
  peerFrameBytesMax,
  peerPingsMissedMax,
  peerRequestsMax,
} from "../../limits/limits.ts";
import { resolveLibrary, Store } from "../../storage/storage.ts";
import { apis } from "../../wire/apis.ts";
import { defaultOf } from "../../wire/layout.ts";
import { PeerTransport } from "../peers/peers.ts";
import { TimeSlices } from "../admission/time_slices.ts";
import { anonymousIdentity } from "../access/auth/identity.ts";
import { AcquiredRecords } from "./acquired_records.ts";
import { ForwardedRequests } from "./forwarded_requests.ts";
import type { ApiRequest, RequestBody, RequestName, RequestResult } from "./request.ts";

const library = resolveLibrary(".");
if (library.kind !== "found") throw new Error(library.tried.join("\n"));
Store.of(library.path, 0); // Loads the native socket calls.

class TestNode {
  readonly data: PeerTransport;
  readonly requests: ForwardedRequests;
  readonly responses = new Budget(8_000_000);
  /** Each reading of the clock takes a whole slice. */
  #clock = 0;
  readonly slices = new TimeSlices(
    { now: () => 0, defer: (run) => setImmediate(run) },
    () => (this.#clock += 2),
  );
  readonly received: { request: ApiRequest; complete(result: unknown): void }[] = [];
  /** For each replication frame, the number of requests that arrived before it. */
  readonly replicationFrames: number[] = [];

  constructor(node: NodeId) {
    const disk = `disk-${node}`.padEnd(22, "x");
    this.data = PeerTransport.listen({
      self: {
        node,
        disk,
        cluster: null,
        featureLevelMax: 1,
        featureLevel: 1,
        secrets: ["s"],
        tls: null,
      },
      channel: "data",
      host: "127.0.0.1",
      port: 0,
      sink: { onFrame: () => void this.replicationFrames.push(this.received.length) },
      log: { debug() {}, info() {}, warn() {}, error() {} },
    });
    const budgets = { responses: this.responses };
    this.requests = new ForwardedRequests(this.data, budgets, this.slices);
    this.requests.handler = this;
  }

  submit<N extends RequestName>(request: ApiRequest<N>): Promise<RequestResult<N>> {
    return new Promise((complete) => this.received.push({ request, complete }));
  }
}

const target = nodeId(2);
const caller = { principal: "User:alice", clientAddress: "2001:db8::7" };
let client: TestNode;
let server: TestNode;

beforeEach(async () => {
  [client, server] = [new TestNode(nodeId(1)), new TestNode(target)];
  client.data.setPeers([{ node: target, host: "127.0.0.1", port: server.data.port }]);
  const channels = [client.data, client.data.ownerOf("request")];
  await until("connected", () => channels.every((each) => each.identityOf(target) !== null));
});
afterEach(() => {
  client.data.close();
  server.data.close();
});

function produce(records: Uint8Array = Uint8Array.of(1, 2, 3)): ApiRequest<"Produce"> {
  const topics = [
    { name: "", topicId: noTopicId, partitions: [{ index: partitionIndex(0), records }] },
  ];
  return {
    api: "Produce",
    caller,
    body: {
      transactionalId: null,
      conditions: [],
      trackedJobs: [],
      acks: -1,
      timeoutMs: 1,
      topics,
    },
  };
}

function response(throttleTimeMs: number): RequestResult<"Produce"> {
  return { kind: "response", body: { topics: [], throttleTimeMs, nodeEndpoints: [] } };
}

const fetchRequest = defaultOf(apis.Fetch.request.root.spec) as RequestBody<"Fetch">; // proof: its defaults

function fetchResponseOf(records: Uint8Array): unknown {
  const responses = [{ partitions: [{ records }] }];
  return complete(apis.Fetch.response.root.spec, apis.Fetch.versions[1], { responses });
}

const send = (request = produce()) => client.requests.send(target, request);
const arrived = (count: number) => until("requests arrive", () => server.received.length === count);
const canceled = () =>
  until("canceled", () => server.received[0]?.request.signal?.aborted === true);

test("server: a forwarded request keeps its caller and conditions, and completes out of order", async () => {
  const request = { ...produce(), expectedEnd: offset(Number.MAX_SAFE_INTEGER), atMostOnce: true };
  const first = send(request);
  const second = send();
  await arrived(2);
  expect(server.received[0]?.request).toMatchObject(request);
  expect(server.received[1]?.request).toMatchObject({ expectedEnd: -1, atMostOnce: false });
  server.received[1]?.complete(response(2));
  expect(await second).toEqual(response(2));
  server.received[0]?.complete({ kind: "busy" });
  expect(await first).toEqual({ kind: "busy" });
});

test("server: an overlong string fails only its forwarded request or response", async () => {
  const name = "x".repeat(32_768);
  const request = produce();
  expect(await send({ ...request, body: { ...request.body, transactionalId: name } })).toEqual({
    kind: "too-large",
  });
  const result = send();
  await arrived(1);
  const nodeEndpoints = [{ nodeId: 1, host: name, port: 1, rack: null }];
  server.received[0]?.complete({
    kind: "response",
    body: { topics: [], throttleTimeMs: 0, nodeEndpoints },
  });
  expect(await result).toEqual({ kind: "too-large" });
});

test("server: a frame that is too large only with its checksum does not block the queue", async () => {
  const transmit = spyOn(client.data.ownerOf("request"), "send").mockReturnValue(true);
  // From this size on, the length of the records always takes four bytes.
  const size = 2 ** 21;
  void send(produce(new Uint8Array(size)));
  const headerBytes = Number(transmit.mock.calls[0]?.[1][0]?.length) - size;
  transmit.mockRestore();
  const result = send(produce(new Uint8Array(peerFrameBytesMax - headerBytes)));
  expect(await result).toEqual({ kind: "too-large" });
});

test("server: canceling a forwarded request cancels it on the peer", async () => {
  const controller = new AbortController();
  const result = send({ ...produce(), signal: controller.signal });
  await arrived(1);
  controller.abort();
  expect(await result).toEqual({ kind: "canceled" });
  await canceled();
});

test("server: a request is lost if it may have run, and unreachable if it cannot have", async () => {
  const inFlight = send();
  await arrived(1);
  server.requests.handler = null;
  expect(await send()).toEqual({ kind: "unreachable" });
  server.data.close();
  expect(await inFlight).toEqual({ kind: "lost" });
  expect(await send()).toEqual({ kind: "unreachable" });
});

test("server: a request stays pending as long as the peer responds to pings", async () => {
  const result = send();
  const onFrame = spyOn(client.requests, "onFrame");
  for (let pings = 1; pings <= 2 * peerPingsMissedMax; pings += 1) {
    client.requests.checkLiveness();
    await until("the pong arrives", () => onFrame.mock.calls.length === pings);
  }
  expect(Bun.peek.status(result)).toBe("pending");
});

test("server: an unresponsive peer is disconnected, which cancels its side of the requests", async () => {
  const result = send();
  await arrived(1);
  for (let i = 0; i < peerPingsMissedMax; i += 1) client.requests.checkLiveness();
  expect(Bun.peek.status(result)).toBe("pending");
  client.requests.checkLiveness();
  expect(await result).toEqual({ kind: "lost" });
  await canceled();
});

test("server: a peer is not disconnected while its response is arriving", async () => {
  const result = send();
  await arrived(1);
  let receivedBytes = client.data.ownerOf("request").receivedBytes(target);
  using _ = spyOn(client.data.ownerOf("request"), "receivedBytes").mockImplementation(
    () => receivedBytes,
  );
  // The peer shares this thread, so only its kernel responds.
  const check = (): void => {
    Bun.sleepSync(50);
    client.requests.checkLiveness();
  };
  for (let i = 0; i < 2 * peerPingsMissedMax; i += 1) {
    receivedBytes += 1000;
    check();
  }
  expect(Bun.peek.status(result)).toBe("pending");
  for (let i = 0; i < peerPingsMissedMax; i += 1) check();
  expect(await result).toEqual({ kind: "lost" });
});

test("server: the number of requests in flight to a peer is bounded for each owner", async () => {
  const share = new Budget(peerRequestsMax).roomFor("any");
  for (let i = 0; i < share; i += 1) void send();
  expect(await send()).toEqual({ kind: "busy" });
  void send({ ...produce(new Uint8Array(1)), caller: { principal: "User:b", clientAddress: "" } });
  await arrived(share + 1);
});

test("server: fetched records are charged on both nodes before they are kept", async () => {
  const records = new Uint8Array(1_000_000);
  const fetched = { kind: "response", body: fetchResponseOf(records) };
  const fetch = (admitRecords: (bytes: number) => boolean) =>
    client.requests.send(target, { api: "Fetch", caller, body: fetchRequest, admitRecords });
  const results = [
    fetch((bytes) => bytes === records.length),
    fetch(() => false),
    fetch(() => true),
  ];
  await arrived(3);
  const admitted = server.received.map(({ request }) => request.admitRecords?.(1_500_000));
  expect(admitted).toEqual([true, true, false]);
  for (const [i, each] of server.received.entries())
    each.complete(admitted[i] ? fetched : { kind: "busy" });
  expect((await Promise.all(results)).map(({ kind }) => kind)).toEqual([
    "response",
    "busy",
    "busy",
  ]);
  expect(server.responses.used).toBe(0);
});

test("server: large responses to one owner are encoded in separate time slices", async () => {
  const records = new Uint8Array(600_000);
  const results = [0, 1, 2].map(() =>
    client.requests.send(target, { api: "Fetch", caller, body: fetchRequest }),
  );
  await arrived(3);
  for (const each of server.received) {
    each.request.admitRecords?.(records.length);
    each.complete({ kind: "response", body: fetchResponseOf(records) });
  }
  expect((await Promise.all(results)).every(({ kind }) => kind === "response")).toBe(true);
  expect([server.slices.waits, server.responses.used]).toEqual([2, 0]);
});

test("server: a response waits for room in the send buffer", async () => {
  const result = send();
  await arrived(1);
  const reply = spyOn(server.data.ownerOf("request"), "reply");
  reply.mockReturnValueOnce(false).mockReturnValueOnce(false);
  server.received[0]?.complete(response(1));
  expect(await result).toEqual(response(1));
});

/** Lets one frame through for each that the returned function adds. */
function throttle(transport: PeerTransport, method: "send" | "reply"): () => void {
  const original = transport[method].bind(transport);
  let room = 0;
  spyOn(transport, method).mockImplementation((to: NodeId, frame: unknown) => {
    if (room === 0) return false;
    room -= 1;
    return original(to, frame as never);
  });
  return () => (room += 1);
}

const bob = { principal: "User:bob", clientAddress: "" };

test("server: requests take turns for a full send buffer, and those of an owner stay in order", async () => {
  const addRoom = throttle(client.data.ownerOf("request"), "send");
  for (let i = 0; i < 4; i += 1) void send(produce(new Uint8Array(1_100_000).fill(i)));
  for (const i of [10, 11]) void send({ ...produce(Uint8Array.of(i)), caller: bob });
  for (let i = 1; i <= 6; i += 1) {
    addRoom();
    await arrived(i);
  }
  const bodies = server.received.map(({ request }) => request.body as RequestBody<"Produce">);
  const order = bodies.map(({ topics }) => topics[0]?.partitions[0]?.records?.[0]);
  expect(order).toEqual([0, 10, 11, 1, 2, 3]);
});

test("server: a request that waits for the send buffer ends with its caller, login or connection", async () => {
  const addRoom = throttle(client.data.ownerOf("request"), "send");
  const abort = new AbortController();
  const identity = { ...anonymousIdentity, isValid: () => false };
  const aborted = send({ ...produce(), signal: abort.signal });
  const revoked = send({ ...produce(), caller: { ...caller, identity } });
  const unsent = send();
  abort.abort();
  expect([(await aborted).kind, (await revoked).kind]).toEqual(["canceled", "revoked"]);
  client.requests.onDisconnect(target);
  expect(await unsent).toEqual({ kind: "unreachable" });
  addRoom();
  void send(produce(Uint8Array.of(9)));
  await arrived(1);
  expect(server.received[0]?.request.body).toEqual(produce(Uint8Array.of(9)).body);
});

test("server: responses take turns for a full send buffer", async () => {
  const fetched = { kind: "response", body: fetchResponseOf(new Uint8Array(1_100_000)) };
  const order: string[] = [];
  for (const each of [caller, caller, caller, caller, bob])
    void client.requests
      .send(target, { api: "Fetch", caller: each, body: fetchRequest })
      .then(() => order.push(each.principal));
  await arrived(5);
  const addRoom = throttle(server.data.ownerOf("request"), "reply");
  for (const each of server.received) each.complete(fetched);
  await until("all wait", () => server.responses.heldBy(bob.principal) > 0);
  for (let i = 1; i <= 5; i += 1) {
    addRoom();
    await until("a response arrives", () => order.length === i);
  }
  expect([order.indexOf(bob.principal), server.responses.used]).toEqual([1, 0]);
});

/** Like a full send buffer, whose reserve takes only small frames. */
function rejectLargeFrames(transport: PeerTransport, method: "send" | "reply"): void {
  const original = transport[method].bind(transport);
  spyOn(transport, method).mockImplementation(
    (to: NodeId, frame: Uint8Array | readonly Uint8Array[]) =>
      [frame].flat().every(({ length }) => length < 1000) && original(to, frame as never),
  );
}

test("server: a small request other than Produce passes its owner's waiting requests", async () => {
  rejectLargeFrames(client.data.ownerOf("request"), "send");
  for (const size of [100_000, 1]) void send(produce(new Uint8Array(size)));
  void client.requests.send(target, { api: "Fetch", caller, body: fetchRequest });
  await arrived(1);
  expect(server.received[0]?.request.api).toBe("Fetch");
});

test("server: an acknowledgment passes its owner's waiting responses", async () => {
  void client.requests.send(target, { api: "Fetch", caller, body: fetchRequest });
  const produced = send();
  await arrived(2);
  rejectLargeFrames(server.data.ownerOf("request"), "reply");
  const body = fetchResponseOf(new Uint8Array(100_000));
  server.received[0]?.complete({ kind: "response", body });
  server.received[1]?.complete(response(1));
  expect(await produced).toEqual(response(1));
});

test("server: other requests take time slices, and their unsent responses are charged", async () => {
  const body = { statesFilter: [], typesFilter: [] };
  const groups = new Array(100).fill({ groupId: "g".repeat(20_000) });
  const listed = complete(apis.ListGroups.response.root.spec, apis.ListGroups.versions[1], {
    groups,
  });
  const results = [0, 1, 2, 3].map(() =>
    client.requests.send(target, { api: "ListGroups", caller, body }),
  );
  await arrived(4);
  const reply = spyOn(server.data.ownerOf("request"), "reply").mockReturnValue(false);
  for (const each of server.received) each.complete({ kind: "response", body: listed });
  await until("all responses wait", () => server.responses.used > 2_000_000);
  expect(server.slices.waits).toBeGreaterThan(0);
  expect(server.responses.used).toBeWithin(2_000_000, server.responses.capacity);
  reply.mockRestore();
  const kinds = (await Promise.all(results)).map(({ kind }) => kind);
  expect([kinds[0], kinds[3], server.responses.used]).toEqual(["response", "busy", 0]);
});

test("server: a full request channel neither blocks nor delays replication", async () => {
  const bytes = new Uint8Array(1024 * 1024);
  const channel = client.data.ownerOf("request");
  let queued = 0;
  while (channel.hasRoom(target, bytes.length)) {
    void send(produce(bytes));
    queued += 1;
    expect(queued * bytes.length).toBeLessThan(2 * peerBacklogBytesMax);
  }
  expect(client.data.send(target, [bytes, bytes])).toBe(true);
  client.data.flush();
  await until("the replication frame arrives", () => server.replicationFrames.length === 1);
  expect(server.replicationFrames[0]).toBeLessThan(queued);
});

test("server: a response is confirmed only after the peer has read it", async () => {
  server.data.setPeers([{ node: nodeId(1), host: "127.0.0.1", port: client.data.port }]);
  await until("connected", () => server.data.ownerOf("request").identityOf(nodeId(1)) !== null);
  const result = send();
  await arrived(1);
  server.received[0]?.complete(response(1));
  await Promise.resolve();
  server.requests.confirmResponses();
  expect(server.requests.isConfirming).toBe(true);
  await until("confirmed", () => !server.requests.isConfirming);
  // What the client does when it learns that the server was fenced.
  client.requests.onDisconnect(target);
  expect(await result).toEqual(response(1));
});

test("server: a forwarded ShareFetch acquires a large batch only after both nodes have room", async () => {
  const { request, response: table, versions } = apis.ShareFetch;
  const body = complete(request.root.spec, versions[1], {}) as RequestBody<"ShareFetch">;
  const records = new Uint8Array(3_000_000);
  const responses = [{ partitions: [{ records }] }];
  const fetched = { kind: "response", body: complete(table.root.spec, versions[1], { responses }) };
  let acquiredCount = 0;
  server.requests.handler = {
    submit: async ({ acquired, signal }) => {
      if (acquired?.reserve(records.length)) acquiredCount += 1;
      return (signal?.aborted ? { kind: "canceled" } : fetched) as never;
    },
  };
  let waitCount = 0;
  const fetches = [0, 1, 2].map(() => {
    const acquired = new AcquiredRecords(client.responses, "a", () => (waitCount += 1));
    return client.requests
      .send(target, { api: "ShareFetch", caller, body, acquired })
      .then(({ kind }) => ({ kind, acquired }));
  });
  const first = await Promise.race(fetches);
  await until("the others wait", () => waitCount >= 2);
  expect([first.kind, acquiredCount, client.responses.used]).toEqual([
    "response",
    1,
    records.length,
  ]);
  for (const each of fetches) void each.then(({ acquired }) => acquired.resize(0));
  expect((await Promise.all(fetches)).map(({ kind }) => kind)).toEqual(Array(3).fill("response"));
  expect([acquiredCount, client.responses.used, server.responses.used]).toEqual([3, 0, 0]);

  const holder = new AcquiredRecords(client.responses, "a");
  holder.resize(records.length);
  using _ = spyOn(Bun, "sleep").mockResolvedValue(undefined);
  const acquired = new AcquiredRecords(client.responses, "a");
  const result = await client.requests.send(target, { api: "ShareFetch", caller, body, acquired });
  expect([result.kind, acquiredCount]).toEqual(["busy", 3]);

  // A login can end while the fetch waits for room.
  const identity = { ...anonymousIdentity };
  const last = { api: "ShareFetch", caller: { ...caller, identity }, body, acquired } as const;
  const waiting = client.requests.send(target, last);
  identity.isValid = () => false;
  holder.resize(0);
  expect([(await waiting).kind, acquiredCount]).toEqual(["revoked", 3]);
});
