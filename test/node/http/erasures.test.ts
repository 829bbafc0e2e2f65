// Erasing a key through every interface, and every way in which its records could come back.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { unpack } from "msgpackr";
import { fromBinary } from "@bufbuild/protobuf";
import { ConsumeResponseSchema } from "../../../src/api/rpc/pyralog.gen.ts";
import { Client, ConflictError, RecordError } from "../../../src/client/client.ts";
import { DeadLetterHeader } from "../../../src/contracts/log/share.ts";
import { erasedHeader, keyErasureConfig } from "../../../src/contracts/operations/keys.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { cli } from "../../harness/process/cli.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { admin, basic, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { until } from "../../harness/until.ts";
import { allow } from "../access/probes.ts";
import { openEvents } from "./event_stream.ts";
import { get, type HttpServer, jsonType, linesType, send, startHttp } from "./http.ts";

const key = "alice";
const configs = { [keyErasureConfig]: "true" };
const hourMs = 3_600_000;
let node: HttpServer;
let client: Client;

beforeAll(async () => {
  node = await startHttp({
    kafka: { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 },
  });
  client = new Client({ bootstrap: [node.server.address] });
});

afterAll(async () => {
  await client.close();
  await node.server.dispose();
});

const urlOf = (name: string) => `${node.base()}/v1/topics/${name}`;
const run = (args: readonly string[], input = "") =>
  cli([...args, "-b", node.server.address], { input });
const rpc = (method: string, body: object, headers = {}) =>
  send(`${node.base()}/pyralog.v1.PyralogService/${method}`, "POST", body, {
    ...jsonType,
    ...headers,
  });

type Shown = { readonly erased?: boolean; readonly value: unknown };
const textOf = ({ erased, value }: Shown) => (erased ? "marker" : value);

/** The topic has "old" twice for the key, and "kept" for another. */
async function createLedger(name: string, partitions = 1) {
  const topic = client.topic<string>(name);
  await topic.declare({ partitions, orderBy: "key", configs });
  for (const value of ["old", "old"]) await topic.send(value, { key });
  await topic.send("kept", { key: "bob" });
  return topic;
}

/** A plain topic with "old" for the key in each of its three partitions. */
async function createSpread(name: string) {
  const topic = client.topic<string>(name);
  await topic.declare({ partitions: 3, configs });
  for (const partition of [0, 1, 2]) await topic.send("old", { key, partition });
  return topic;
}

async function read(name: string, last?: number) {
  const { records, wasErased } = await client.topic(name).read({ key, last });
  return { values: records.map(({ value }) => value), wasErased };
}

async function readPages(name: string, start = "from=earliest"): Promise<unknown[]> {
  const shown = [];
  for (let query = start; ;) {
    const { body } = await get(`${urlOf(name)}/records?key=${key}&limit=2&${query}`);
    expect(body).not.toContainAnyKeys(["unordered", "partial"]);
    shown.push(...body.records.map(textOf));
    if (body.atEnd) return shown;
    query = `from=${body.next}`;
  }
}

test("erasure: every read of the key starts at its marker, from any position", async () => {
  const topic = await createLedger("reads");
  const { version } = await topic.read({ key });
  const { path } = (await send(`${urlOf("reads")}/links`, "POST", { key })).body;
  using live = await openEvents(`${urlOf("reads")}/records?key=${key}`);
  await topic.erase({ key });
  expect((await live.nextOf("record")).data).toMatchObject({ key, erased: true, value: null });
  expect(await rejectionOf(topic.send("stale", { key, ifVersion: version }))).toBeInstanceOf(
    ConflictError,
  );
  expect(await read("reads")).toEqual({ values: [], wasErased: true });
  await topic.send("new", { key, ifVersion: (await topic.read({ key })).version });

  expect(await read("reads", 1)).toEqual({ values: ["new"], wasErased: false });
  expect(await read("reads", 3)).toEqual({ values: ["new"], wasErased: true });
  // These share one request, for which the leader hides nothing.
  const shared = await Promise.all([topic.read({ key }), topic.read({ key: "bob" })]);
  expect(shared).toMatchObject([
    { records: [{ value: "new" }], wasErased: true },
    { records: [{ value: "kept" }], wasErased: false },
  ]);

  const shown = ["marker", "new"];
  for (const start of ["from=earliest", "from=0:1", "last=4"])
    expect(await readPages("reads", start)).toEqual(shown);
  expect((await get(`${node.base()}${path}&from=earliest`)).body.records.map(textOf)).toEqual(
    shown,
  );
  using replay = await openEvents(`${urlOf("reads")}/records?key=${key}&from=earliest`);
  expect(await replay.values(2)).toEqual([null, "new"]);
  for (const options of [{}, { keyFormat: "schema" }, { ranges: "0:0-5" }, { order: "newest" }]) {
    const { body } = await send(`${urlOf("reads")}/search`, "POST", { key, ...options });
    expect(body.records.map(textOf).sort()).toEqual(shown);
  }
  const packed = await fetch(`${urlOf("reads")}/records?key=${key}`, {
    headers: { accept: "application/msgpack" },
  });
  expect(unpack(await packed.bytes()).records[0]).toMatchObject({ erased: true });
  const { out } = await run(["consume", "reads", "--key", key]);
  expect(out).toMatch(/^.*alice {2}\(erased\)\n.*new.*\n$/);
});

test("erasure: the records that other subscribers share do not bring a key back", async () => {
  const topic = await createLedger("shared");
  using others = await openEvents(`${urlOf("shared")}/records`);
  for (const value of ["first", "second"]) {
    await topic.send(value, { key });
    expect(await others.values(1)).toEqual([value]);
  }
  await topic.erase({ key });
  await others.values(1);
  using stream = await openEvents(`${urlOf("shared")}/records?key=${key}&from=0:4`);
  expect((await stream.nextOf("record")).data).toMatchObject({ erased: true });
  const { body } = await get(`${urlOf("shared")}/records?key=${key}&from=0:4&wait=1s`);
  expect(body.records.map(textOf)).toEqual(["marker"]);
});

test("erasure: a topic that was not always keyed gets a marker in every partition", async () => {
  const topic = await createSpread("spread");
  await topic.erase({ key });
  const elsewhere = (partitionOfKey(Buffer.from(key), 3) + 1) % 3;
  await topic.send("new", { key, partition: elsewhere, timestamp: Date.now() - hourMs });
  expect(await read("spread")).toEqual({ values: ["new"], wasErased: true });
  expect(await readPages("spread")).toEqual(["marker", "marker", "marker", "new"]);
  expect(await topic.erasure({ key })).toMatchObject({ state: "hidden" });
  expect(await topic.erasure({ key: "bob" })).toMatchObject({ state: "none", deadline: null });
});

test("erasure: a history that was trimmed before its marker is complete", async () => {
  const topic = await createLedger("trimmed");
  await client.admin.deleteRecords("trimmed", 0, 1);
  await topic.erase({ key });
  expect(await read("trimmed")).toEqual({ values: [], wasErased: true });
  expect(await readPages("trimmed")).toEqual(["marker"]);
});

test("erasure: it cancels the key's waiting records and schedules, and no others", async () => {
  const topic = await createLedger("waiting");
  await topic.send("later", { key, id: "a", delayMs: hourMs });
  await topic.schedule("hourly", { key, id: "b", everyMs: hourMs });
  await topic.send("later", { key: "bob", id: "c", delayMs: hourMs });
  await topic.send("later", { key: "carol", id: "d", delayMs: hourMs });
  const keys = [key, key, "carol"];
  const { body } = await send(`${urlOf("waiting")}/erasures`, "POST", { keys });
  expect(body).toEqual({ canceledCount: 3 });
  expect((await topic.listWaiting()).records.map(({ id }) => id)).toEqual(["c"]);
});

test("erasure: a retry with an Idempotency-Key keeps what was written since", async () => {
  const topic = await createLedger("retried");
  const headers = { ...jsonType, "idempotency-key": "request-1" };
  const erase = () => send(`${urlOf("retried")}/erasures`, "POST", { keys: [key] }, headers);
  expect((await erase()).status).toBe(200);
  await topic.send("new", { key });
  expect((await erase()).status).toBe(200);
  expect(await read("retried")).toEqual({ values: ["new"], wasErased: true });
  expect((await get(`${urlOf("retried")}/erasures?key=${key}`)).body).toEqual({
    state: "hidden",
    waitsFor: expect.any(String),
    requestedAt: expect.any(String),
    deadline: expect.any(String),
  });
});

test("erasure: a request takes 1 to 1,000 keys, and needs the config", async () => {
  const topic = await createSpread("many");
  const erase = (body: object, name = "many") => send(`${urlOf(name)}/erasures`, "POST", body);
  const keys = Array.from({ length: 999 }, (_, i) => `${i}`.padEnd(200, "-"));
  for (const body of [{}, { keys: [] }, { keys, keysBase64: ["", "YQ=="] }, { keys: ["\ud800"] }])
    expect((await erase(body)).status).toBeWithin(400, 423);
  expect((await erase({ keys, keysBase64: [btoa(key)] })).status).toBe(200);
  expect(await read("many")).toEqual({ values: [], wasErased: true });
  expect(await topic.erasure({ key: keys[998] ?? "" })).toMatchObject({ state: "hidden" });

  const plain = client.topic("plain");
  await plain.declare();
  await plain.send("later", { key, delayMs: hourMs });
  expect((await erase({ keys: [key] }, "plain")).body.detail).toContain(keyErasureConfig);
  expect((await rejectionOf(plain.erase({ key }))).message).toContain(keyErasureConfig);
  expect(await plain.delays()).toMatchObject({ count: 1 });
});

test("erasure: it takes effect once an open transaction has ended", async () => {
  const topic = await createLedger("blocked");
  const network = openNetwork([node.server.address]);
  const producer = new TransactionalProducer(network, "blocker");
  await producer.init();
  await producer.write("blocked", Buffer.from('"open"'), 1);
  const erased = topic.erase({ key });
  await until("the marker is stored", async () => (await topic.erasure({ key })).deadline !== null);
  expect(await topic.erasure({ key })).toMatchObject({
    state: "none",
    waitsFor: expect.stringContaining("transaction"),
  });
  expect(Bun.peek.status(erased)).toBe("pending");
  await producer.end("commit");
  await erased.finally(() => network.close());
  expect(await read("blocked")).toEqual({ values: [], wasErased: true });
});

test("erasure: RPC erases a key, reports its state, and flags its marker", async () => {
  await createLedger("rpc");
  const request = { topic: "rpc", key: btoa(key) };
  expect((await rpc("GetErasure", request)).body).toEqual({ state: "ERASURE_STATE_NONE" });
  expect((await rpc("Erase", { topic: "rpc", keys: [btoa(key)] })).status).toBe(200);
  expect((await rpc("GetErasure", request)).body).toMatchObject({ state: "ERASURE_STATE_HIDDEN" });
  // An envelope, and then the fields `topic` and `until_end`.
  const body = Uint8Array.of(0, 0, 0, 0, 7, 10, 3, ...Buffer.from("rpc"), 40, 1);
  const response = await fetch(`${node.base()}/pyralog.v1.PyralogService/Consume`, {
    method: "POST",
    headers: { "content-type": "application/connect+proto" },
    body,
  });
  const bytes = Buffer.from(await response.bytes());
  const { records } = fromBinary(
    ConsumeResponseSchema,
    bytes.subarray(5, 5 + bytes.readUInt32BE(1)),
  );
  expect(records.map(({ erased }) => erased)).toEqual([false, false, false, true]);
});

test("erasure: the CLI counts the key's records, and asks first", async () => {
  await createLedger("cli");
  const args = ["topic", "erase", "cli", "--key", key];
  expect(await run(args)).toMatchObject({ code: 2, err: expect.stringContaining("2 records") });
  expect(await read("cli")).toMatchObject({ wasErased: false });
  expect(await run([...args, "--key-base64", btoa("bob"), "--yes"])).toMatchObject({ code: 0 });
  expect((await run(["topic", "erasure", "cli", "--key", "bob"])).out).toMatch(/^State +hidden$/m);
  expect(await read("cli")).toEqual({ values: [], wasErased: true });
});

test("erasure: a key with a schema is erased by its stored bytes, and no search shows its records", async () => {
  await client.topic("typed").declare({ partitions: 3, orderBy: "key", configs });
  const url = urlOf("typed");
  const write = (value: string) =>
    send(`${url}/records?keySubject=typed-key`, "POST", { key, value });
  // Each version of the schema gives the key other bytes.
  for (const schema of ['"string"', '{"type":"string","logicalType":"account"}']) {
    await send(`${node.base()}/registry/subjects/typed-key/versions`, "POST", { schema });
    await write("old");
  }
  const search = async (options = {}) =>
    (await send(`${url}/search`, "POST", { key, ...options })).body.records.map(textOf).sort();

  const rejected = [
    await send(`${url}/erasures`, "POST", { keys: [key] }),
    await get(`${url}/erasures?key=${key}`),
  ];
  for (const { body } of rejected) expect(body.detail).toContain("have a schema");
  expect(await run(["topic", "erasure", "typed", "--key", key])).toMatchObject({ code: 2 });
  const { code, err } = await run(["topic", "erase", "typed", "--key", key, "--yes"]);
  const forms = err.match(/--key-base64 \S+/g)?.flatMap((each) => each.split(" ")) ?? [];
  expect([code, forms.length, await search()]).toEqual([2, 4, ["old", "old"]]);

  expect(await run(["topic", "erase", "typed", ...forms, "--yes"])).toMatchObject({ code: 0 });
  await write("new");
  for (const order of ["any", "oldest", "newest"])
    expect(await search({ order })).toEqual(["marker", "marker", "new"]);
  expect(await search({ text: "old" })).toEqual([]);
});

test("erasure: a group passes a marker to onErased, and never to its handler or a dead letter", async () => {
  const topic = await createLedger("group");
  await topic.erase({ key });
  await topic.send("new", { key });
  const seen: unknown[] = [];
  const options = { untilEnd: true, backoffMs: 0, attempts: 2, onError() {} };
  const handle = ({ value }: { value: string }) => void seen.push(value);
  await topic.consume("skips", handle, options);
  expect(seen.splice(0)).toEqual(["old", "old", "kept", "new"]);

  const failing = {
    ...options,
    deadLetterTopic: "letters",
    onErased: () => Promise.reject(new Error("down")),
  };
  expect(await rejectionOf(topic.consume("forgets", handle, failing))).toBeInstanceOf(RecordError);
  await topic.consume("forgets", handle, {
    ...options,
    onErased: (marker) => seen.push([marker.key]),
  });
  expect(seen).toEqual(["old", "old", "kept", [key], "new"]);
});

test("erasure: a copy of a marker erases nothing", async () => {
  const source = await createLedger("original");
  const target = await createLedger("forwarded");
  await source.erase({ key });
  const batches = await Array.fromAsync(
    client.consumer([{ topic: "original" }], { untilEnd: true }),
  );
  const [raw] = batches.flatMap(({ records }) => records.filter(({ erased }) => erased));
  if (raw === undefined) throw new Error("the replay has no marker");
  expect(raw.headers.map((header) => header.key)).toEqual([erasedHeader]);
  await target.forward({ raw });
  await client.producer().send({ ...raw, topic: "forwarded" });
  const page = (await get(`${urlOf("original")}/records?key=${key}`)).body;
  const { status, body } = await send(`${urlOf("forwarded")}/records`, "POST", page.records[0]);
  expect([status, body.detail]).toEqual([422, expect.stringContaining("/erasures")]);
  expect(await read("forwarded")).toEqual({ values: ["old", "old", null, null], wasErased: false });
});

test("erasure: a redrive brings no erased record back", async () => {
  const topic = await createLedger("redriven");
  await client.queue("retries").declare();
  // The original of the last letter is gone, as it is after a pass.
  for (const [offset, letterKey] of [
    [0, key],
    [2, "bob"],
    [99, key],
  ] as const) {
    const headers = {
      [DeadLetterHeader.topic]: "redriven",
      [DeadLetterHeader.partition]: "0",
      [DeadLetterHeader.offset]: `${offset}`,
      [DeadLetterHeader.group]: "retries",
    };
    await client.producer().send({ topic: "dlq.retries", key: letterKey, value: '"old"', headers });
  }
  await topic.erase({ key });
  const url = `${node.base()}/v1/groups/retries/redrive`;
  expect((await send(url, "POST", { topics: ["redriven"] })).body).toMatchObject({
    sent: 1,
    missing: 2,
  });
  expect(await read("redriven")).toEqual({ values: [], wasErased: true });
});

test("erasure: an export lacks erased records, and its import erases, also by key", async () => {
  const topic = await createSpread("exported");
  await topic.erase({ key });
  // The markers of the later partitions must not erase it.
  await topic.send("new", { key, partition: 0 });
  const { out: lines } = await run(["export", "exported"]);
  expect(lines).not.toContain("old");
  const upload = (name: string, query: string) =>
    send(`${urlOf(name)}/records?${query}`, "POST", lines, {
      "content-type": linesType["content-type"],
    });

  await Promise.all([createLedger("by-cli", 2), createLedger("by-http", 2), createSpread("same")]);
  expect(await run(["import", "by-cli", "-", "--by-key"], lines)).toMatchObject({ code: 0 });
  expect((await upload("by-http", "partitions=by-key")).body).toMatchObject({
    lines: 4,
    failed: 0,
  });
  expect(await run(["import", "same", "-"], lines)).toMatchObject({ code: 0 });
  for (const name of ["by-cli", "by-http", "same"])
    expect(await read(name)).toEqual({ values: ["new"], wasErased: true });

  await client.topic("unerasable").declare({ partitions: 3 });
  expect((await run(["import", "unerasable", "-"], lines)).err).toContain(keyErasureConfig);
  expect((await upload("unerasable", "dryRun=true")).body).toMatchObject({ failed: 3 });
  expect((await upload("unerasable", "")).body.detail).toContain(keyErasureConfig);
  expect(await read("unerasable")).toEqual({ values: [], wasErased: false });
});

test("erasure: an import keeps a marker's place among the records of its key", async () => {
  const lines = [
    { value: "old" },
    { value: null, erased: true },
    { value: "new" },
    { value: "newer" },
  ]
    .map((each) => `${JSON.stringify({ key, ...each })}\n`)
    .join("");
  await Promise.all(["in-cli", "in-http"].map((name) => createLedger(name)));
  expect((await run(["import", "in-cli", "-"], lines)).err).toContain("imported 4 records");
  const { body } = await send(`${urlOf("in-http")}/records`, "POST", lines, linesType);
  expect([...(String(body).match(/"offset":\d+/g) ?? [])]).toEqual(
    [3, 4, 5, 6].map((n) => `"offset":${n}`),
  );
  for (const name of ["in-cli", "in-http"])
    expect(await read(name)).toEqual({ values: ["new", "newer"], wasErased: true });
});

test("erasure: it needs Write and Delete, and without them cancels nothing", async () => {
  await using stack = new AsyncDisposableStack();
  const { server, base } = stack.adopt(await startHttp({ node: saslSettings }), (each) =>
    each.server.dispose(),
  );
  const connect = (user: typeof admin) =>
    stack.use(
      new Client({ bootstrap: [server.address], sasl: { mechanism: "SCRAM-SHA-256", ...user } }),
    );
  const root = connect(admin);
  const user = await createUser(server, "app");
  const app = connect(user).topic("ledger");
  const ledger = root.topic("ledger");
  await ledger.declare({ orderBy: "key", configs });
  await ledger.send("old", { key });
  await ledger.send("later", { key, delayMs: hourMs });
  await root.admin.acls.create([allow("app", ["Write", "Topic"], "ledger")]);
  const reading = [allow("app", ["Read", "Topic"], "ledger")];
  await root.admin.acls.create(reading);

  expect((await rejectionOf(app.erase({ key }))).message).toContain("Delete");
  const url = `${base()}/v1/topics/ledger`;
  const line = JSON.stringify({ key, value: null, erased: true });
  const ndjson = { "content-type": linesType["content-type"], ...basic(user) };
  expect(
    (await send(`${url}/erasures`, "POST", { keys: [key] }, { ...jsonType, ...basic(user) }))
      .status,
  ).toBe(403);
  for (const query of ["", "?dryRun=true"])
    expect((await send(`${url}/records${query}`, "POST", line, ndjson)).status).toBe(403);
  expect(await ledger.read({ key })).toMatchObject({ records: [{ value: "old" }] });
  expect(await ledger.delays()).toMatchObject({ count: 1 });

  await root.admin.acls.delete(reading);
  await root.admin.acls.create([allow("app", ["Delete", "Topic"], "ledger")]);
  await app.erase({ key });
  expect(await app.erasure({ key })).toMatchObject({ state: "hidden" });
  expect(await ledger.delays()).toMatchObject({ count: 0 });
});
