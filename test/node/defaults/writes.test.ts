// With the defaults, a write through any of our interfaces is stored as it was sent, or is rejected.

import { expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { pack } from "msgpackr";
import { join } from "node:path";
import * as fc from "fast-check";
import { produce } from "../../../src/console/records/produce.ts";
import { produce as produceBatch } from "../../harness/kafka/apis.ts";
import { singleRecordBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { RunningCli } from "../../harness/process/cli.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { jsonType, linesType } from "../http/http.ts";
import { type Adapter, jsonLines } from "./interfaces/adapter.ts";
import { inPage } from "./interfaces/console.ts";
import { useNode } from "./node.ts";
import { adapters, rule, type Table } from "./rules.ts";

const node = useNode();
const dayMs = 86_400_000;

const pathOf = (topic: string) => `/v1/topics/${topic}/records`;
const messageOf = async (write: Promise<unknown>) => String(await rejectionOf(write));
const valuesOf = async (topic: string) =>
  (await adapters.http.read(node(), topic)).map(({ value }) => value);

/** The records as a Kafka consumer gets them, with their fields as text. */
async function storedIn(topic: string) {
  const text = (bytes: Uint8Array | null) => bytes && Buffer.from(bytes).toString();
  const all = [];
  for await (const { partition, records } of node().client.consumer([{ topic }], {
    untilEnd: true,
  }))
    for (const { key, value, headers } of records) {
      const pairs = headers.map((each) => [each.key, text(each.value)]);
      all.push({ partition, key: text(key), value: text(value), headers: pairs });
    }
  return all.toSorted((a, b) => a.partition - b.partition);
}

const ndjson: Adapter = {
  ...adapters.http,
  async write(on, topic, records) {
    const headers = { "content-type": linesType["content-type"] };
    const { status, body } = await on.http("POST", pathOf(topic), jsonLines(records), headers);
    if (status !== 200) throw new Error(JSON.stringify(body));
  },
};

const keyed: Adapter = {
  ...adapters.http,
  async write(on, topic, records) {
    const headers = { ...jsonType, "idempotency-key": on.newName() };
    const first = await on.http("POST", pathOf(topic), { records }, headers);
    const { status, body } = await on.http("POST", pathOf(topic), { records }, headers);
    expect(body).toEqual(first.body);
    if (status !== 200) throw new Error(JSON.stringify(body));
  },
};

const compressing: Adapter = {
  ...adapters.client,
  async write(on, topic, records) {
    const producer = on.client.producer({ compression: "gzip" });
    const sends = records.map(({ value, ...rest }) =>
      producer.send({ topic, value: value === null ? null : JSON.stringify(value), ...rest }),
    );
    await Promise.allSettled(sends);
    await Promise.all(sends);
  },
};

const writers = {
  ...adapters,
  "http ndjson": ndjson,
  "http idempotency key": keyed,
  "client compressed": compressing,
} satisfies Table<Adapter>;

const awkwardValues = [
  ...["90210", "1.10", "true", "null", "tea", "", " 1", '"tea"', '{"a":1}', "\ufeffx", "a\nb"],
  ...[90210, 1.1, true, null, 1e21, 0.1 + 0.2, { a: "1" }, ["1"]],
];

rule("every other interface reads a JSON value as it was written", writers, async ({ write }) => {
  const topic = await node().newTopic();
  const random = fc.jsonValue({ stringUnit: "binary", maxDepth: 3 });
  // A string can look like any JSON text. JSON.stringify writes -0 as 0.
  const samples = await fc.sample(fc.oneof(random, fc.json({ maxDepth: 1 })), {
    numRuns: 300,
    seed: 1,
  });
  const values: unknown[] = JSON.parse(JSON.stringify([...awkwardValues, ...samples]));
  await write(
    node(),
    topic,
    values.map((value, i) => ({ key: `${i}`, value })),
  );
  const expected = values.map((value, offset) => ({
    partition: 0,
    offset,
    key: `${offset}`,
    value,
  }));
  for (const [name, { read }] of Object.entries(adapters))
    expect(await read(node(), topic), `read through ${name}`).toEqual(expected);
});

type WriteText = (topic: string, text: string) => Promise<unknown>;

const typeInForm = (topic: string, value: string, valueFormat: string) => {
  const fields: Record<string, string> = { value, valueFormat };
  return inPage(node(), () => produce(topic, (name) => fields[name] ?? "", undefined));
};

const stringWriters: Table<WriteText> = {
  http: (topic, value) => node().http("POST", pathOf(topic), { value }),
  grpc: null,
  cli: (topic, value) => adapters.cli.write(node(), topic, [{ value }]),
  client: (topic, value) => node().client.topic(topic, { format: "text" }).send(value),
  console: (topic, value) => typeInForm(topic, value, "text"),
};

rule("a Kafka consumer gets a string without quotes", stringWriters, async (write) => {
  const topic = await node().newTopic();
  await write(topic, "90210");
  expect(await storedIn(topic)).toMatchObject([{ value: "90210" }]);
  expect(await valuesOf(topic)).toEqual(["90210"]);
  expect(await adapters.client.read(node(), topic)).toMatchObject([{ value: "90210" }]);
});

const textWriters: Table<WriteText> = {
  http: (topic, text) => node().http("POST", pathOf(topic), text, { "content-type": "text/plain" }),
  grpc: null,
  cli: (topic, text) => node().cli(["produce", topic, text]),
  client: null,
  console: (topic, text) => typeInForm(topic, text, "auto"),
};

rule("typed text is JSON if it parses, and otherwise a string", textWriters, async (write) => {
  const topic = await node().newTopic();
  for (const text of ["tea", '{"a":1}']) await write(topic, text);
  for (const { read } of [adapters.http, adapters.client])
    expect(await read(node(), topic)).toMatchObject([{ value: "tea" }, { value: { a: 1 } }]);
});

test("defaults: a string keeps its type in a search and in the REST Proxy, and so does a long number", async () => {
  const topic = await node().newTopic();
  const body = '{"records":[{"value":"7"},{"value":7},{"value":9007199254740993}]}';
  await node().http("POST", pathOf(topic), body);
  await node().client.topic(topic).send("7");
  const found = await node().http("POST", `/v1/topics/${topic}/search`, {
    expression: 'value == "7"',
  });
  expect(found.body.records.map(({ offset }: { offset: number }) => offset).sort()).toEqual([0, 3]);
  const query = "offset=0&timeout=0&max_bytes=100000";
  const proxied = await node().http(
    "GET",
    `/topics/${topic}/partitions/0/records?${query}`,
    undefined,
    {
      accept: "application/vnd.kafka.json.v2+json",
    },
  );
  expect(proxied.body).toMatchObject([{ value: "7" }, { value: 7 }, {}, { value: "7" }]);
  const page = await (await fetch(node().base + pathOf(topic))).text();
  expect(page).toContain('"value":9007199254740993}');
});

test("defaults: a byte order mark at the start of a key or a header stays", async () => {
  const topic = await node().newTopic();
  const headers = [{ key: "\ufeffname", value: "\ufeffvalue" }];
  await node().http("POST", pathOf(topic), { key: "\ufeffkey", value: "v", headers });
  const { body } = await node().http("GET", pathOf(topic));
  expect(body.records).toMatchObject([{ key: "\ufeffkey", headers }]);
  const handled: unknown[] = [];
  await node()
    .client.topic(topic)
    .consume("marks", (record) => handled.push([record.key, record.headers]), { untilEnd: true });
  expect(handled).toEqual([["\ufeffkey", { "\ufeffname": "\ufeffvalue" }]]);
});

/** The CLI and the console write these records as a file, which they import whole or not at all. */
const recordWriters = { ...writers, cli: null, console: null };

rule("an invalid record fails alone", recordWriters, async ({ write }) => {
  const topic = await node().newTopic({ config: { "cleanup.policy": "compact" } });
  const records = Array.from({ length: 1000 }, (_, value) =>
    value % 500 === 499 ? { value } : { key: `k${value}`, value },
  );
  expect(await messageOf(write(node(), topic, records))).toContain("requires a key");
  const valid = records.filter((record) => "key" in record).map(({ value }) => value);
  await until("the others are stored", async () => (await valuesOf(topic)).length >= valid.length);
  expect(await valuesOf(topic)).toEqual(valid);
});

test.each([jsonType, { ...jsonType, "idempotency-key": "k" }])(
  "defaults: a record that only the leader can reject fails alone (%j)",
  async (headers) => {
    const topic = await node().newTopic({
      config: { "confluent.value.schema.validation": "true" },
    });
    const schema = { schema: '"boolean"' };
    const { id } = (await node().http("POST", `/registry/subjects/${topic}-value/versions`, schema))
      .body;
    const valid = { valueBase64: Uint8Array.of(0, 0, 0, 0, id, 1).toBase64() };
    const records = [valid, { value: 1 }, valid, { value: 2 }, valid];
    const { body } = await node().http("POST", pathOf(topic), { records }, headers);
    const invalid = { problem: { title: "Invalid record" } };
    expect(body.offsets).toMatchObject([
      { offset: 0 },
      invalid,
      { offset: 1 },
      invalid,
      { offset: 2 },
    ]);
    if (!("idempotency-key" in headers)) return;
    expect((await node().http("POST", pathOf(topic), { records }, headers)).body).toEqual(body);
  },
);

test("defaults: with an expected offset, an invalid record fails the whole write", async () => {
  const topic = await node().newTopic({ config: { "cleanup.policy": "compact" } });
  const records = [{ key: "a", value: 1 }, { value: 2 }];
  const headers = { ...jsonType, "pyralog-expected-offset": "0" };
  const { status, body } = await node().http("POST", pathOf(topic), { records }, headers);
  expect([status, body.detail]).toEqual([422, expect.stringContaining("record 1: ")]);
  expect(await valuesOf(topic)).toEqual([]);
});

rule("a record that has already expired is rejected", writers, async ({ write }) => {
  const topic = await node().newTopic();
  const timestamps = [Date.now() - 6 * dayMs, Date.now() - 8 * dayMs, 1];
  const records = timestamps.map((timestamp, value) => ({ key: "k", value, timestamp }));
  expect(await messageOf(write(node(), topic, records))).toContain("retention.ms");
  const isImport = [writers.cli.write, writers.console.write].includes(write);
  await until("the other is stored", async () => isImport || (await valuesOf(topic)).length > 0);
  expect(await valuesOf(topic)).toEqual(isImport ? [] : [0]);
  for (const config of [
    { "retention.ms": "-1" },
    { "cleanup.policy": "compact" },
    { "message.timestamp.type": "LogAppendTime" },
  ]) {
    const keeping = await node().newTopic({ config });
    await write(node(), keeping, records);
    expect(await valuesOf(keeping)).toEqual([0, 1, 2]);
  }
});

test("defaults: an import stores nothing if its oldest record has expired, and can be repeated", async () => {
  const topic = await node().newTopic();
  const input = jsonLines(
    [8, 7.5, 6, 0].map((days, value) => ({ value, timestamp: Date.now() - days * dayMs })),
  );
  const { code, err } = await node().cli(["import", topic], { input });
  expect([code, err]).toEqual([4, expect.stringContaining("imported 0 records")]);
  await node().client.admin.configure({ topic }, { "retention.ms": "-1" });
  expect(await node().cli(["import", topic], { input })).toMatchObject({ code: 0 });
  expect(await valuesOf(topic)).toEqual([0, 1, 2, 3]);
});

test("defaults: a timestamp in seconds is rejected, but an export from 1970 can be imported", async () => {
  const topic = await node().newTopic({ config: { "retention.ms": "-1" } });
  const record = { value: "1", timestamp: 1_800_000_000 };
  const packed = pack({ ...record, value: Buffer.from("1") });
  const errors = [
    (await node().http("POST", pathOf(topic), record)).body.detail,
    (await node().http("POST", pathOf(topic), packed, { "content-type": "application/msgpack" }))
      .body.detail,
    (await node().cli(["produce", topic, "1", "--timestamp", "1800000000"])).err,
  ];
  expect(errors).toEqual(errors.map(() => expect.stringContaining("not in seconds")));
  const input = jsonLines([{ value: 1, timestamp: new Date(record.timestamp).toISOString() }]);
  expect(await node().cli(["import", topic], { input })).toMatchObject({ code: 0 });
  const { out } = await node().cli(["export", topic]);
  expect(await node().cli(["import", topic], { input: out })).toMatchObject({ code: 0 });
  expect(await valuesOf(topic)).toEqual([1, 1]);
});

test("defaults: a Kafka producer may write a record that has already expired", async () => {
  const topic = await node().newTopic();
  const connection = await Connection.open(node().address);
  const batch = singleRecordBatch(Buffer.from("old"), 1);
  expect(await produceBatch(connection, topic, 0, batch)).toMatchObject({ error: 0 });
  connection.close();
});

/** Returns a topic of four partitions whose keys are not where a hash would put them, and its export. */
async function exported() {
  const topic = await node().newTopic({ partitions: 4 });
  const records = Array.from({ length: 21 }, (_, i) => ({
    key: `user-${i}`,
    partition: i % 3,
    ...[{ value: `${i}` }, { value: { i } }, { value: "text", valueEncoding: "text" }][i % 3],
  }));
  await node().http("POST", pathOf(topic), { records });
  return { topic, lines: (await node().cli(["export", topic])).out };
}

type Import = (topic: string, lines: string, choice?: "keep" | "by-key") => Promise<unknown>;

const importers: Table<Import> = {
  async http(topic, lines, choice) {
    const path = pathOf(topic) + (choice === undefined ? "" : `?partitions=${choice}`);
    const { status, body } = await node().http("POST", path, lines, {
      ...linesType,
      accept: "application/json",
    });
    if (status !== 200) throw new Error(body.detail);
  },
  grpc: null,
  async cli(topic, input, choice) {
    const flags =
      choice === undefined ? [] : [choice === "keep" ? "--keep-partitions" : "--by-key"];
    const { code, err } = await node().cli(["import", topic, ...flags], { input });
    if (code !== 0) throw new Error(err);
  },
  client: null,
  console(topic, lines, choice) {
    const field = (name: string) => (name === "partition" ? (choice ?? "") : "");
    return inPage(node(), () => produce(topic, field, new File([lines], "export.ndjson")));
  },
};

rule("an import keeps partitions, or makes the user choose", importers, async (run) => {
  const { topic, lines } = await exported();
  const original = await storedIn(topic);
  const same = await node().newTopic({ partitions: 4 });
  await run(same, lines);
  expect(await storedIn(same)).toEqual(original);

  const kept = await node().newTopic({ partitions: 3 });
  const moved = await node().newTopic({ partitions: 5 });
  expect(await messageOf(run(kept, lines))).toMatch(/count is 4, but that of "\S+" is 3/);
  expect(await storedIn(kept)).toEqual([]);
  await run(kept, lines, "keep");
  expect(await storedIn(kept)).toEqual(original);

  await run(moved, lines, "by-key");
  await adapters.http.write(
    node(),
    moved,
    original.map(({ key }) => ({ key: key ?? "", value: 0 })),
  );
  const places = (await storedIn(moved)).map(({ key, partition }) => `${key} ${partition}`);
  expect([places.length, new Set(places).size]).toEqual([42, 21]);
});

/** An upload stores each line that it can, unless its client makes a dry run first. */
const fileImporters = { ...importers, http: null };

rule("an import stores nothing if the topic would reject one line", fileImporters, async (run) => {
  const register = async (subject: string): Promise<number> =>
    (await node().http("POST", `/registry/subjects/${subject}/versions`, { schema: '"int"' })).body
      .id;
  const frame = Uint8Array.of(0, 0, 0, 0, await register("numbers"), 0);
  const good = { key: "a", valueBase64: frame.toBase64() };
  const scheduleOf = (rule: object) => ({
    value: 1,
    delayed: { id: "a", deliverAt: 4e12, ...rule },
  });
  const cases: [config: Record<string, string>, last: object | string, reason: string][] = [
    [{}, '{"value":', "malformed JSON"],
    [{}, { ...good, partition: 2, partitionCount: 2 }, "has partitions 0 to 1, not 2"],
    [{}, { ...good, timestamp: 1 }, "retention.ms"],
    [{}, { ...good, delayed: { id: "a" } }, "needs the fields id and deliverAt"],
    [{ "retention.ms": "-1" }, { ...good, timestamp: 1_800_000_000 }, "Write 1800000000000"],
    [{ "retention.ms": "-1" }, { ...good, timestamp: 1_800_000_000.5 }, "not in seconds"],
    [{}, scheduleOf({ cron: "0 9 32 * *" }), "not a valid day of the month"],
    [{}, scheduleOf({ cron: "0 9 30 2 *" }), "matches no date"],
    [{}, scheduleOf({ cron: "@daily", timeZone: "Berlin" }), "not an IANA time zone"],
    [{}, scheduleOf({ everyMs: 1e15 }), "after the year 9999"],
    [{}, { ...scheduleOf({ everyMs: 1000 }), value: "x".repeat(600_000) }, "twice the record"],
    [{ "cleanup.policy": "compact" }, { value: 1 }, "requires a key"],
    [{ "max.message.bytes": "1000" }, { valueBase64: randomBytes(1000).toBase64() }, "is 1000"],
    [{ "pyralog.key.partitioner": "murmur2" }, { ...good, partition: 1 }, "belongs in partition 0"],
    [{ "confluent.value.schema.validation": "true" }, { value: "text" }, "no schema ID"],
    [{ "confluent.value.schema.validation": "true" }, { valueBase64: "AAAAAGMA" }, "schema ID 99"],
  ];
  for (const [config, last, reason] of cases) {
    const topic = await node().newTopic({ partitions: 2, config });
    if (reason.includes("schema")) await register(`${topic}-value`);
    const lines = [good, last].map((each) =>
      typeof each === "string" ? each : JSON.stringify(each),
    );
    const message = await messageOf(run(topic, lines.join("\n")));
    expect([reason, message]).toEqual([reason, expect.stringMatching(/(:|Line )2: /)]);
    expect(message).toContain(reason);
    expect(await storedIn(topic)).toEqual([]);
  }
});

rule("an import restores a record of the largest size", importers, async (run) => {
  const source = await node().newTopic();
  const copy = await node().newTopic();
  // With the header of its batch and its own fields, it has exactly max.message.bytes.
  const size = 1_048_588 - 61 - 11;
  for (const value of [randomBytes(size), Buffer.alloc(size, '"'), Buffer.alloc(size, 1)]) {
    const type = { "content-type": "application/octet-stream" };
    expect((await node().http("POST", pathOf(source), value, type)).status).toBe(200);
  }
  const linesOf = async (topic: string) => (await node().cli(["export", topic])).out;
  const lines = await linesOf(source);
  await run(copy, lines);
  expect(Bun.hash((await linesOf(copy)).replaceAll(copy, source))).toBe(Bun.hash(lines));
});

rule(
  "an export has the waiting records and schedules, and an import restores them",
  importers,
  async (run) => {
    const topic = await node().newTopic({ partitions: 2 });
    const send = (query: string, record: object) =>
      node().http("POST", `${pathOf(topic)}?${query}`, record);
    await send("", { value: "stored" });
    await send("id=a&delayMs=86400000", {
      key: "k",
      value: "7",
      headers: [{ key: "h", value: "v" }],
    });
    await send("id=b&delayMs=86400000&partition=1", { valueBase64: "/w==" });
    await send("id=c&everyMs=86400000", { value: { n: 1 } });
    await send("id=d&cron=0+9+1+1+*&timeZone=Asia/Tokyo", { value: 1 });
    await send("id=gone&delayMs=86400000", { value: 1 });
    const { delays } = node().client.admin;
    await delays.cancel(topic, "gone");
    const copy = await node().newTopic({ partitions: 2 });
    await run(copy, (await node().cli(["export", topic])).out);
    expect(await delays.describe(copy)).toMatchObject({ count: 4, scheduleCount: 2 });
    for (const id of "abcd")
      expect(await delays.lookUp(copy, id)).toEqual(await delays.lookUp(topic, id));
    expect(await storedIn(copy)).toEqual(await storedIn(topic));
  },
);

test("defaults: a listing, a deletion and a partial export count the waiting records", async () => {
  const topic = await node().newTopic();
  await node().http("POST", `${pathOf(topic)}?delayMs=86400000`, {
    records: [{ value: 1 }, { value: 2 }],
  });
  for (const args of [
    ["topic", "describe"],
    ["topic", "delete"],
    ["export", "--no-waiting"],
  ]) {
    const { out, err } = await node().cli([...args, topic]);
    expect(out + err).toContain("2 waiting records and schedules");
    expect(out).not.toContain('"delayed"');
  }
  expect((await node().cli(["topic", "list"])).out).toMatch(new RegExp(`^${topic} .* 2$`, "m"));
  const { body } = await node().http("GET", `/v1/topics?prefix=${topic}&limit=1&stats=true`);
  expect(body.items).toMatchObject([{ stats: { records: 0, waiting: 2 } }]);
});

test("defaults: a record that becomes due during an export is in it once", async () => {
  const topic = await node().newTopic({ partitions: 2 });
  const reminders = node().client.topic(topic);
  const numbers = Array.from({ length: 3000 }, (_, i) => i);
  await Promise.all(numbers.map((i) => reminders.send(i, { delayMs: i })));
  do {
    const { out } = await node().cli(["export", topic]);
    const values = out
      .trimEnd()
      .split("\n")
      .map((line) => Number(JSON.parse(line).value));
    expect(values.sort((a, b) => a - b)).toEqual(numbers);
  } while ((await reminders.delays()).count > 0);
});

test("defaults: an export without its partition count is imported by the highest partition in its file", async () => {
  const { topic, lines } = await exported();
  const input = lines.replaceAll('"partitionCount":4,', "");
  const folder = scratchDir("defaults");
  const file = join(folder, "old.ndjson");
  await Bun.write(file, input);
  const three = await node().newTopic({ partitions: 3 });
  const four = await node().newTopic({ partitions: 4 });
  expect(await node().cli(["import", four, file])).toMatchObject({ code: 2 });
  for (const run of [importers.cli, importers.console].filter((each) => each !== null))
    expect(await messageOf(run(four, input))).toMatch(/count is 3, but that of "\S+" is 4/);
  expect(await storedIn(four)).toEqual([]);
  expect(await node().cli(["import", three, file])).toMatchObject({ code: 0 });
  removeScratchDir(folder);
  expect(await storedIn(three)).toEqual(await storedIn(topic));
});

test("defaults: an export waits for an open transaction, or fails", async () => {
  const topic = await node().newTopic();
  const network = openNetwork([node().address]);
  const producer = new TransactionalProducer(network, topic);
  await producer.init();
  await producer.write(topic, Buffer.from("aborted"), 1);
  await adapters.http.write(node(), topic, [{ value: 1 }, { value: 2 }]);
  expect(await node().cli(["export", topic, "--wait", "300ms"])).toMatchObject({
    code: 1,
    out: "",
    err: expect.stringContaining(`an open transaction hides records of ${topic}/0`),
  });
  const running = new RunningCli(["-b", node().address, "export", topic]);
  await until("the export waits", () => running.err.includes("waiting for an open transaction"));
  await producer.end("abort");
  expect(await running.waitForExit()).toBe(0);
  expect(running.out.match(/"value":"\w+"/g)).toEqual(['"value":"1"', '"value":"2"']);
  await network.close();
});
