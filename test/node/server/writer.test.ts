// How the writes of a turn share batches and Produce requests without depending on each other.

import { afterEach, expect, spyOn, test } from "bun:test";
import type { Send } from "../../../src/api/gateway/router.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { Writer } from "../../../src/api/gateway/writer.ts";
import type { WriteOptions } from "../../../src/api/gateway/record_write.ts";
import { writeRecords } from "../../../src/api/gateway/writes.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, offset } from "../../../src/base/ids.ts";
import { RecordList } from "../../../src/record_codec/record_codec.ts";
import { anonymousIdentity } from "../../../src/server/access/auth/identity.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import { readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { until } from "../../harness/until.ts";
import { caller, startGateway } from "./in_process_gateway.ts";

const { node, host, gateway, requests, handle, post } = await startGateway();
const { writer } = gateway;
afterEach(() => Object.assign(gateway, { writer }));
node.createTopic("other", 1);

interface Client extends Partial<WriteOptions> {
  readonly topic?: string;
  readonly caller?: object;
  readonly isValid?: () => boolean;
  readonly bytes?: number;
  readonly count?: number;
}

/** Writes records whose keys are `name` and their index. Returns an offset or a problem for each. */
async function write(name: string, client: Client = {}): Promise<(number | string)[]> {
  const { topic = "wide", isValid = () => true, bytes = 1, count = 1, ...options } = client;
  const session = new Session(gateway, caller, { ...anonymousIdentity, isValid });
  Object.assign(session, { caller: { ...session.caller, ...client.caller } });
  const records = new RecordList();
  for (let i = 0; i < count; i += 1)
    records.add({ key: Buffer.from(name + i), value: new Uint8Array(bytes), timestamp: -1 });
  const pending = writeRecords(session, session.topic(topic), records, {
    acks: -1,
    partition: 0,
    ...options,
  });
  session.release();
  const { offsets, problems } = await pending;
  return offsets.map((each, i) => problems.get(i)?.slug ?? each);
}

type Outcome = number[] | "lost" | "unreachable" | "revoked";

/**
 * Makes node N + 1 the leader of partition N of "wide", unless `changes` to the image say otherwise. `respond` gives the error code of each batch. The
 * result lists the requests, each with the keys of its batches.
 */
function script(
  respond: (to: number, keys: string[][]) => Outcome | Promise<Outcome> = () => [],
  changes = {},
) {
  const { image } = host.node.broker;
  const { slots } = image.topicByName("wide") ?? { slots: [] as number[] };
  const topology = {
    self: nodeId(1),
    image: {
      authorizer: image.authorizer,
      topicById: image.topicById.bind(image),
      leaderOf: (slot: number) => nodeId(Math.max(0, slots.indexOf(slot)) + 1),
      epochStateOf: () => "open",
      placementOf: () => ({ table: { members: [1, 2, 3] } }),
      ...changes,
    },
  };
  const sent: string[][][] = [];
  const send = async (
    to: number,
    { body }: { body: { topics: { partitions: { records: Uint8Array }[] }[] } },
  ) => {
    const keys = (body.topics[0]?.partitions ?? []).map(({ records }) =>
      (readBatch(records) as StoredRecord[]).map(({ key }) => Buffer.from(key ?? []).toString()),
    );
    sent.push(keys);
    const outcome = await respond(to, keys);
    if (typeof outcome === "string") return { kind: outcome };
    const partitions = keys.map((_, i) => ({
      errorCode: outcome[i] ?? 0,
      errorMessage: null,
      recordErrors: [],
      baseOffset: 100 * i,
      logAppendTimeMs: -1,
    }));
    return { kind: "response", body: { topics: [{ partitions }] } };
  };
  Object.assign(gateway, { writer: new Writer(topology as never, send as unknown as Send) });
  return sent;
}

const idempotency = { producerId: 2 ** 52, sequence: 0, partitionSeed: 0 };

test("writer: the requests of a turn share batches, and each gets its own offsets", async () => {
  const sent = script();
  const from = (clientAddress: string) => ({ caller: { clientAddress }, count: 2 });
  const results = await Promise.all([write("a", from("10.0.0.1")), write("b", from("10.0.0.2"))]);
  expect(results).toEqual([
    [0, 1],
    [2, 3],
  ]);
  expect(sent).toEqual([[["a0", "a1", "b0", "b1"]]]);
});

test.each<Client>([
  { partition: 1 },
  { topic: "other" },
  { acks: 1 },
  { idempotency },
  { expectedEnd: offset(0) },
  { bytes: 100_000 },
  { caller: { principal: "User:b" } },
  { caller: { traceparent: "00-1" } },
])("writer: a write that differs gets its own Produce (%j)", async (other) => {
  const sent = script();
  await Promise.all([write("a"), write("b", other), write("c")]);
  expect(sent).toEqual([[["a0", "c0"]], [["b0"]]]);
});

const slotOf = (partition: number) => host.node.broker.image.topicByName("wide")?.slots[partition];

test.each([
  [
    {
      placementOf: (slot: number) => ({
        table: { members: slot === slotOf(1) ? [3, 1, 2] : [1, 2, 3] },
      }),
    },
    1,
  ],
  [
    {
      placementOf: (slot: number) => ({
        table: { members: slot === slotOf(1) ? [1, 4, 5] : [1, 2, 3] },
      }),
    },
    2,
  ],
  [{ epochStateOf: (slot: number) => (slot === slotOf(1) ? "recovering" : "open") }, 2],
])(
  "writer: partitions of one leader share a Produce only if they wait for the same nodes (%#)",
  async (changes, count) => {
    const sent = script(undefined, { leaderOf: () => 1, ...changes });
    await Promise.all([write("a"), write("b", { partition: 1 })]);
    expect(sent).toHaveLength(count);
  },
);

test("writer: records without a key reach all partitions, although writes alternate between topics", async () => {
  for (const name of ["left", "right"]) node.createTopic(name, 2);
  const used = new Set<string>();
  for (const name of ["left", "right", "left", "right"]) {
    const response = await post(`/v1/topics/${name}/records`, { value: 1 });
    used.add(`${name} ${(await response.json()).offsets[0].partition}`);
  }
  expect(used.size).toBe(4);
});

test("writer: addresses share a Produce only if the same host ACLs apply to them", async () => {
  const sent = script();
  using ranges = spyOn(gateway.authorizer.acls, "rangesOf");
  ranges.mockImplementation((address) => [address.slice(0, 4)]);
  const addresses = ["10.0.0.1", "10.1.0.1", "10.0.0.2"];
  await Promise.all(
    addresses.map((each, i) => write("abc"[i] ?? "", { caller: { clientAddress: each } })),
  );
  expect(sent).toEqual([[["a0", "c0"]], [["b0"]]]);
});

test("writer: a traceparent cannot make two users share a batch", async () => {
  const sent = script();
  await Promise.all([
    write("a", { caller: { principal: "User:a", traceparent: " c" } }),
    write("b", { caller: { principal: "User:a ", traceparent: "c" } }),
  ]);
  expect(sent).toHaveLength(2);
});

test("writer: requests with an Idempotency-Key keep their own batches", async () => {
  const sent = script();
  await Promise.all([write("a", { idempotency }), write("b", { idempotency })]);
  expect(sent).toEqual([[["a0"], ["b0"]]]);
});

test.each(["frozen", "offline"])(
  "writer: a write does not wait for another one's %s leader",
  async (state) => {
    const thaw = Promise.withResolvers<Outcome>();
    let isOffline = true;
    script((to) => {
      if (to === 1) return [];
      return state === "frozen" ? thaw.promise : isOffline ? "unreachable" : [];
    });
    const slow = write("a", { partition: 1 });
    expect(await write("b")).toEqual([0]);
    expect(Bun.peek.status(slow)).toBe("pending");
    thaw.resolve([]);
    isOffline = false;
    expect(await slow).toEqual([0]);
  },
);

test("writer: a lost write is sent again only if the broker would recognize it", async () => {
  const sent = script(() => (sent.length <= 2 ? "lost" : []));
  expect(await Promise.all([write("a"), write("b", { idempotency })])).toEqual([
    ["timed-out"],
    [0],
  ]);
  expect(sent).toEqual([[["a0"]], [["b0"]], [["b0"]]]);
});

const notLeader = ErrorCode.NOT_LEADER_OR_FOLLOWER;
test.each([
  [
    [notLeader, notLeader],
    [0, 100],
    [["a0"], ["a1"]],
  ],
  [[0, notLeader], [0, 0], [["a1"]]],
  [[notLeader, 0], ["not-leader", 100], undefined],
])(
  "writer: a retry never overtakes a later batch of its write (%j)",
  async (codes, expected, retry) => {
    const sent = script(() => (sent.length === 1 ? codes : []));
    expect(await write("a", { count: 2, bytes: 300_000 })).toEqual(expected);
    expect(sent[1]).toEqual(retry as never);
  },
);

test.each([0, 1])("writer: a write depends only on its own login (%d ends)", async (ended) => {
  for (const isEarly of [true, false]) {
    let isValid = true;
    const sent = script(() => (isValid ? ((isValid = false), "revoked") : []));
    const writes = ["a", "b"].map((name, i) =>
      write(name, { isValid: () => isValid || i !== ended }),
    );
    isValid = !isEarly;
    const results = await Promise.all(writes);
    expect([results[ended], results[1 - ended]]).toEqual([["unauthenticated"], [0]]);
    expect(sent.at(-1)).toEqual([[`${"ba"[ended]}0`]]);
  }
});

test("writer: a rejected record fails only its own request, and nothing is stored twice", async () => {
  await post("/v1/topics", { name: "table", config: { "cleanup.policy": "compact" } });
  using submit = spyOn(Dispatcher.prototype, "submit");
  const bodies = [{ key: "a", value: 1 }, { value: 2 }, { key: "c", value: 3 }];
  const responses = await Promise.all(bodies.map((body) => post("/v1/topics/table/records", body)));
  expect(responses.map(({ status }) => status)).toEqual([200, 422, 200]);
  expect(submit.mock.calls.filter(([{ api }]) => api === "Produce")).toHaveLength(1);
  expect(await (await handle("/v1/topics/table/records")).json()).toMatchObject({
    records: [{ key: "a" }, { key: "c" }],
  });
});

test("writer: the requests of a batch that the leader rejects are sent again alone", async () => {
  const sent = script((_, [keys]) => (keys?.includes("b0") ? [ErrorCode.INVALID_RECORD] : []));
  const results = await Promise.all(["a", "b", "c"].map((name) => write(name)));
  expect(results).toEqual([[0], ["invalid-record"], [0]]);
  expect(sent).toEqual([[["a0", "b0", "c0"]], [["a0"]], [["b0"]], [["c0"]]]);
});

test("writer: a request stays charged until its write ends, even if it has its response", async () => {
  const done = Promise.withResolvers<Outcome>();
  const sent = script(() => done.promise);
  const before = requests.used;
  expect((await post("/v1/topics/wide/records?acks=none", { value: 1 })).status).toBe(202);
  await until("the batch is sent", () => sent.length > 0);
  expect([requests.used > before, gateway.isIdle]).toEqual([true, false]);
  done.resolve([]);
  await until("the request has ended", () => requests.used === before && gateway.isIdle);
});

test("writer: an upload has one write in flight, so that a retry keeps its lines in order", async () => {
  const first = Promise.withResolvers<Outcome>();
  const sent = script(() => (sent.length === 1 ? first.promise : []));
  const { readable, writable } = new TransformStream<string, Uint8Array>({
    transform: (key, to) => to.enqueue(Buffer.from(`{"key":"${key}","value":1}\n`)),
  });
  const headers = { "content-type": "application/x-ndjson" };
  const response = handle("/v1/topics/wide/records?partition=0", {
    method: "POST",
    headers,
    body: readable,
  });
  const lines = writable.getWriter();
  await lines.write("a");
  await until("the first line is sent", () => sent.length === 1);
  for (const key of ["b", "c"]) await lines.write(key);
  await lines.close();
  for (let turn = 0; turn < 20; turn += 1) await new Promise(setImmediate);
  first.resolve([notLeader]);
  expect(await (await response).json()).toMatchObject({ lines: 3, failed: 0 });
  expect(sent).toEqual([[["a"]], [["a"]], [["b", "c"]]]);
});

test("writer: an upload continues in a topic that was deleted and created again", async () => {
  node.createTopic("again", 1);
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
  const headers = { "content-type": "application/x-ndjson" };
  const response = handle("/v1/topics/again/records", { method: "POST", headers, body: readable });
  const lines = writable.getWriter();
  const line = Buffer.from('{"value":1}\n');
  const read = async () => (await handle("/v1/topics/again/records")).json();
  await lines.write(line);
  await until("the first line is stored", async () => (await read()).records.length === 1);
  const { next } = await read();
  await handle("/v1/topics/again", { method: "DELETE" });
  node.createTopic("again", 1);
  await lines.write(line);
  await lines.close();
  expect(await (await response).json()).toMatchObject({ lines: 2, failed: 0 });

  // A node that may be behind cannot tell which of the two topics is the old one.
  const readFromNext = async () => (await handle(`/v1/topics/again/records?from=${next}`)).status;
  expect(await readFromNext()).toBe(410);
  using request = spyOn(Session.prototype, "request");
  request.mockResolvedValue({ isCurrent: false } as never);
  expect(await readFromNext()).toBe(503);
});
