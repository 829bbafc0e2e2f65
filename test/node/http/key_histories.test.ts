// What keeps a key's history whole and in order, in every interface.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { Client, PartialHistoryError, UnorderedHistoryError } from "../../../src/client/client.ts";
import {
  keyCompactedConfig,
  keyPartitionerConfig,
} from "../../../src/contracts/operations/keys.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { Session } from "../../compat/differential/session.ts";
import { KafkaClient } from "../../harness/kafka/client.ts";
import { cli } from "../../harness/process/cli.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { get, type HttpServer, send, startHttp } from "./http.ts";

const key = "alice";
const keyed = { [keyPartitionerConfig]: "murmur2" };
const unlimited = { ...keyed, "retention.ms": "-1", "retention.bytes": "-1" };
const yesterday = Date.now() - 86_400_000;
let node: HttpServer;
let client: Client;

beforeAll(async () => {
  node = await startHttp({ kafka: { "log.cleaner.backoff.ms": 50 } });
  client = new Client({ bootstrap: [node.server.address] });
});

afterAll(async () => {
  await client.close();
  await node.server.dispose();
});

const urlOf = (name: string) => `${node.base()}/v1/topics/${name}`;
const run = (...args: string[]) => cli([...args, "-b", node.server.address]);

async function overridesOf(name: string) {
  return (await get(urlOf(name))).body.config;
}

async function replaceConfigs(name: string): Promise<void> {
  const session = new Session({ name: "pyralog", address: node.server.address });
  const resources = [{ resourceType: 2, resourceName: name, configs: [] }];
  await session.query("AlterConfigs", 1, { resources }).finally(() => session.close());
}

async function write(name: string, value: number, fields = {}): Promise<void> {
  expect((await send(`${urlOf(name)}/records`, "POST", { key, value, ...fields })).status).toBe(
    200,
  );
}

async function readOverHttp(name: string, query = "") {
  const { body } = await get(`${urlOf(name)}/records?key=${key}${query}`);
  return { ...body, values: body.records.map(({ value }: { value: unknown }) => value) };
}

test("key histories: a topic that becomes keyed keeps its records, whichever tool changes it", async () => {
  const kafka = await KafkaClient.connect(node.server.address);
  await kafka.createTopic("by-kafka", 1, keyed).finally(() => kafka.close());
  expect(await overridesOf("by-kafka")).toEqual(unlimited);

  await replaceConfigs("by-kafka");
  expect(await overridesOf("by-kafka")).toEqual(unlimited);

  await write("written", 1);
  await client.topic("written").declare({ orderBy: "key" });
  expect(await overridesOf("written")).toEqual(unlimited);
  await client.queue("written").declare({ orderBy: "key" });
  expect(await overridesOf("written")).toMatchObject(unlimited);

  await client.admin.createTopic({ name: "bounded", configs: { "retention.ms": "1d" } });
  await client.topic("bounded").declare({ orderBy: "key" });
  expect(await overridesOf("bounded")).toEqual({ ...unlimited, "retention.ms": "86400000" });
});

test("key histories: a limit on a keyed topic's size does not leave it the default limit on age", async () => {
  const { admin } = client;
  const configs = { "retention.bytes": "-1" };
  await admin.createTopic({ name: "sized-new", configs, orderBy: "key" });
  await admin.createTopic({ name: "sized-old", configs });
  await admin.configureTopic("sized-old", keyed);
  for (const name of ["sized-new", "sized-old"]) expect(await overridesOf(name)).toEqual(unlimited);
});

async function previewTrim(name: string): Promise<string> {
  return (await client.admin.previewLoss(name, { before: -1 })).summary.join();
}

test("key histories: a ledger stays one if it has a queue, whichever was declared first", async () => {
  const name = "with-queue";
  await client.queue(name).declare({ allowCompaction: true });
  await client.topic(name).declare({ orderBy: "key" });
  expect(await overridesOf(name)).toMatchObject(unlimited);
  await replaceConfigs(name);
  expect(await overridesOf(name)).toMatchObject(unlimited);
  expect(await previewTrim(name)).toContain("is keyed");
  expect(await client.admin.keys.previewConfigs(name, { "retention.ms": "1d" })).toEqual([
    expect.stringContaining("is keyed"),
  ]);
  const compaction = client.admin.configureTopic(name, { "cleanup.policy": "compact" });
  expect(String(await rejectionOf(compaction))).toContain("--force");
});

test("key histories: the topic of an ordered queue keeps the default retention until it is declared as a ledger", async () => {
  await write("older-jobs", 1);
  for (const name of ["older-jobs", "newer-jobs"]) {
    await client.queue(name).declare({ orderBy: "key" });
    expect(await overridesOf(name)).toMatchObject(keyed);
    expect(await overridesOf(name)).not.toHaveProperty(["retention.ms"]);
    expect(await previewTrim(name)).not.toContain("is keyed");
  }
  await client.topic("newer-jobs").declare({ orderBy: "key" });
  await client.queue("newer-jobs").declare({ orderBy: "key" });
  expect(await overridesOf("newer-jobs")).toMatchObject({
    "retention.ms": "-1",
    "retention.bytes": "-1",
  });
});

test("key histories: the CLI says what a change does to the keys, and doctor names a default", async () => {
  await client.topic("warned").declare({ orderBy: "key" });
  const change = async (...flags: string[]) =>
    (await run("topic", "config", "warned", ...flags)).err;
  expect((await run("topic", "trim", "warned", "--before", "end")).err).toContain(
    "warned is keyed",
  );
  expect(await change("--set", `${keyPartitionerConfig}=any`, "--dry-run")).toContain(
    "rejects conditional writes",
  );
  expect(await change("--unset", "retention.ms")).toContain("warned is keyed");
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  await client.topic("warned").declare({ orderBy: "key" });
  expect(warn.mock.calls).toEqual([[expect.stringContaining("warned was already keyed")]]);
  const { out } = await run("doctor");
  expect(out.match(/topic \S+(?= +warn +is keyed)/g)).toEqual(["topic warned"]);
  const config = { "retention.ms": "1d" };
  const { body } = await send(`${urlOf("warned")}?dryRun=true`, "PATCH", { config });
  expect(body.warnings).toEqual([expect.stringContaining("warned is keyed")]);
});

test("key histories: compaction needs force, and every read but that of the newest record is partial", async () => {
  const topic = client.topic("compacted");
  await topic.declare({ partitions: 1, orderBy: "key" });
  for (const value of [1, 2]) await write("compacted", value);
  const config = { "cleanup.policy": "compact", "max.compaction.lag.ms": 1 };
  const rejection = await rejectionOf(client.admin.configureTopic("compacted", config));
  expect(String(rejection)).toMatch(/--force.*POLICY_VIOLATION/);
  const byDefault = client.admin.configure({ node: null }, { "log.cleanup.policy": "compact" });
  expect(String(await rejectionOf(byDefault))).toContain("would compact the keyed topic");
  expect((await send(urlOf("compacted"), "PATCH", { config })).body.detail).toContain("--force");
  expect((await send(`${urlOf("compacted")}?force=true`, "PATCH", { config })).status).toBe(200);
  await until("it is compacted", async () => (await readOverHttp("compacted")).values.length < 2);

  await client.admin.configureTopic("compacted", { "cleanup.policy": "delete" });
  expect(await overridesOf("compacted")).toMatchObject({ [keyCompactedConfig]: "true" });
  expect(await rejectionOf(topic.read({ key }))).toBeInstanceOf(PartialHistoryError);
  expect((await topic.read({ key, last: 1 })).isPartial).toBe(false);
  expect((await readOverHttp("compacted", "&last=1")).partial).toBeUndefined();
  expect(await readOverHttp("compacted")).toMatchObject({
    partial: true,
    version: expect.stringMatching(/\.partial$/),
  });
  expect((await send(`${urlOf("compacted")}/search`, "POST", { key })).body.partial).toBe(true);
});

test("key histories: a grown ledger returns a key's records in the order of their writes", async () => {
  await client.topic("grown").declare({ partitions: 2, orderBy: "key" });
  await write("grown", 1);
  await client.admin.configureTopic("grown", { [keyPartitionerConfig]: "any" });
  await client.admin.addPartitions("grown", 3);
  await client.admin.configureTopic("grown", keyed);
  await write("grown", 2, { timestamp: new Date(yesterday).toISOString() });
  const { records } = await client.topic("grown").read({ key });
  expect(records.map(({ value, partition }) => [value, partition])).toEqual([
    [1, 1],
    [2, 0],
  ]);
  expect((await readOverHttp("grown", "&last=1")).values).toEqual([2]);
  expect((await run("consume", "grown", "--key", key, "--raw")).out).toBe("1\n2\n");

  // The newest record is gone, so the one in the former partition is not the last.
  await client.admin.deleteRecords("grown", 0, -1);
  const stale = client.topic("grown").read({ key, last: 1 });
  expect(await rejectionOf(stale)).toBeInstanceOf(PartialHistoryError);
  expect((await readOverHttp("grown", "&last=1")).partial).toBe(true);
});

test("key histories: a record that was written while a ledger was not keyed is never overlooked", async () => {
  const topic = client.topic("unchecked");
  const timestamp = new Date(yesterday).toISOString();
  await topic.declare({ partitions: 2, orderBy: "key" });
  const sent = await topic.send(1, { key });
  const { version } = await topic.read({ key });
  await client.admin.configureTopic("unchecked", { [keyPartitionerConfig]: "any" });
  await write("unchecked", 2, { partition: 0, timestamp });
  const unkeyed = await readOverHttp("unchecked");
  await client.admin.configureTopic("unchecked", keyed);
  for (const ifVersion of [sent.version, version, unkeyed.version])
    expect(String(await rejectionOf(topic.send(3, { key, ifVersion })))).toContain("was not keyed");
  const current = await topic.read({ key, acceptUnordered: true });
  expect(current.isUnordered).toBe(true);

  await client.admin.deleteRecords("unchecked", 0, -1);
  expect(await rejectionOf(topic.read({ key, last: 1 }))).toBeInstanceOf(PartialHistoryError);
  await topic.send(3, { key, ifVersion: current.version });
  expect((await topic.read({ key, last: 1 })).isPartial).toBe(false);
});

test("key histories: a write to the former partition after a growth makes the order unknown", async () => {
  await client.topic("stale").declare({ partitions: 2, orderBy: "key" });
  await client.admin.configureTopic("stale", { [keyPartitionerConfig]: "any" });
  await client.admin.addPartitions("stale", 3);
  await write("stale", 1);
  await write("stale", 2, { partition: 1, timestamp: new Date(yesterday).toISOString() });
  await client.admin.configureTopic("stale", keyed);
  expect((await readOverHttp("stale")).unordered).toBe(true);
});

test("key histories: a search finds a misplaced record, and every read says that its order is unknown", async () => {
  const topic = client.topic("mixed");
  await topic.declare({ partitions: 12 });
  const partition = (partitionOfKey(Buffer.from(key), 12) + 1) % 12;
  await write("mixed", 1, { partition, timestamp: new Date(yesterday).toISOString() });
  await write("mixed", 2);
  await topic.declare({ orderBy: "key" });
  expect((await send(`${urlOf("mixed")}/search`, "POST", { key })).body.records).toHaveLength(2);

  expect(await rejectionOf(topic.read({ key }))).toBeInstanceOf(UnorderedHistoryError);
  expect((await topic.read({ key, acceptUnordered: true })).isUnordered).toBe(true);
  const { out, err } = await run("consume", "mixed", "--key", key, "--raw");
  expect([out, err]).toEqual(["1\n2\n", expect.stringContaining("is unknown")]);
  const stream = await fetch(`${urlOf("mixed")}/records?key=${key}&from=earliest`, {
    headers: { accept: "text/event-stream" },
  });
  let events = "";
  for await (const bytes of stream.body ?? [])
    if ((events += Buffer.from(bytes).toString()).includes('"value"')) break;
  expect(events).toContain("event: unordered");

  const writeAfter = async (query: string) => {
    const { unordered, version } = await readOverHttp("mixed", query);
    expect(unordered).toBe(true);
    return send(`${urlOf("mixed")}/records?ifVersion=${version}`, "POST", { key, value: 3 });
  };
  expect((await writeAfter("&last=1")).body.detail).toContain("acceptUnordered");
  expect((await writeAfter("&acceptUnordered=true")).status).toBe(200);
});
