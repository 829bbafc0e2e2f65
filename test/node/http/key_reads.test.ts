// Reading one key, over HTTP and with the client.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { Client, PartialHistoryError } from "../../../src/client/client.ts";
import { scanKey } from "../../../src/client/keys/key_scan.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { Network, networkOptionsOf } from "../../../src/client/network/network.ts";
import { keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { keyScanMax } from "../../../src/limits/limits.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { cli } from "../../harness/process/cli.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { openEvents } from "./event_stream.ts";
import { get, type HttpServer, send, startHttp } from "./http.ts";

const key = Buffer.from("k7");
const keyed = { [keyPartitionerConfig]: "murmur2" };
const twoHoursAgo = Date.now() - 2 * 3_600_000;
let node: HttpServer;
let client: Client;
let network: Network;

beforeAll(async () => {
  node = await startHttp();
  const options = { bootstrap: [node.server.address] };
  client = new Client(options);
  network = new Network(networkOptionsOf(options));
});

afterAll(async () => {
  await Promise.all([client.close(), network.close()]);
  await node.server.dispose();
});

const urlOf = (name: string) => `${node.base()}/v1/topics/${name}/records`;

async function create(name: string, partitions: number, configs = {}): Promise<void> {
  await client.admin.createTopic({ name, partitions, configs });
}

/** The value is also the timestamp, which is too old for the check of a topic that becomes keyed. */
async function write(name: string, value: number, partition?: number): Promise<void> {
  const record = {
    key: "k7",
    value,
    partition,
    timestamp: new Date(twoHoursAgo + value).toISOString(),
  };
  expect((await send(urlOf(name), "POST", record)).status).toBe(200);
}

async function setPartitioner(name: string, value: string): Promise<void> {
  await client.admin.configureTopic(name, { [keyPartitionerConfig]: value });
}

async function readOverHttp(name: string, query = "") {
  const { body } = await get(`${urlOf(name)}?key=k7${query}`);
  return { ...body, values: body.records.map(({ value }: { value: unknown }) => value) };
}

function readWithCli(name: string, ...flags: string[]) {
  const addresses = ["-b", node.server.address, "--http", node.base()];
  return cli(["consume", name, "--key", "k7", "--raw", ...addresses, ...flags]);
}

async function readWithClient(name: string) {
  const found = await scanKey(network, name, key);
  const values = found.records.map((record) => Number(Buffer.from(record.value ?? [])));
  return { ...found, values };
}

test.each(["none", "gzip"] as const)(
  "key reads: one request scans many fetches of the key's partition (%s)",
  async (compression) => {
    const topic = `large-${compression}`;
    await create(topic, 3, keyed);
    const producer = client.producer({ compression });
    const valueOf = (i: number) => String(i).padEnd(4000);
    const sent = await Promise.all(
      Array.from({ length: 3000 }, (_, i) =>
        producer.send({ topic, key: `k${i % 100}`, value: valueOf(i) }),
      ),
    );
    const partition = partitionOfKey(key, 3);
    const next = sent.filter((each) => each.partition === partition).length;
    const values = Array.from({ length: 30 }, (_, i) => 100 * i + 7);
    const page = await readOverHttp(topic);
    expect([page.values.map(Number), page.atEnd]).toEqual([values, true]);
    expect(page.next).toStartWith(`${partition}:${next}@`);
    const first = await readOverHttp(topic, "&limit=20");
    const rest = await readOverHttp(topic, `&from=${first.next}`);
    expect([...first.values, ...rest.values]).toEqual(page.values);

    const found = await readWithClient(topic);
    expect(found).toMatchObject({ values, partition, next });
    // The records must not keep their batches in memory.
    expect(found.records.map((record) => record.value?.buffer.byteLength)).toEqual(
      values.map(() => 4000),
    );

    const { body } = await send(`${node.base()}/v1/topics/${topic}/search`, "POST", { key: "k7" });
    expect(body.lookup).toEqual({ partitioner: "murmur2", partition, otherPartitions: [] });
    expect(body.records).toHaveLength(values.length);
  },
);

test("key reads: one request scans a bounded amount", async () => {
  await create("long", 1);
  const producer = client.producer({ compression: "zstd" });
  const value = new Uint8Array(900_000);
  const count = Math.ceil((1.1 * keyScanMax.bytes) / value.length);
  await Promise.all(Array.from({ length: count }, () => producer.send({ topic: "long", value })));
  await write("long", 1);
  const first = await readOverHttp("long");
  expect(first).toMatchObject({ values: [], atEnd: false });
  let page = first;
  while (!page.atEnd) page = await readOverHttp("long", `&from=${page.next}`);
  expect(page.values).toEqual([1]);
});

test("key reads: records from before a topic grew and became keyed are found", async () => {
  await create("late", 2);
  await write("late", 1, 0);
  await write("late", 2, 1);
  expect((await readWithClient("late")).values.toSorted()).toEqual([1, 2]);
  await client.admin.addPartitions("late", 5);
  await write("late", 3, (partitionOfKey(key, 5) + 1) % 5);
  await setPartitioner("late", "murmur2");
  await write("late", 4);
  expect((await readOverHttp("late")).values).toEqual([1, 2, 3, 4]);
  expect((await readWithClient("late")).values).toEqual([1, 2, 3, 4]);
});

test("key reads: a stream and a position cover all partitions once the setting is removed", async () => {
  await create("removed", 3, keyed);
  await write("removed", 1);
  using stream = await openEvents(`${urlOf("removed")}?key=k7&from=earliest`);
  expect(await stream.values(1)).toEqual([1]);
  const { next } = await readOverHttp("removed");
  await setPartitioner("removed", "any");
  await write("removed", 2, (partitionOfKey(key, 3) + 1) % 3);
  await setPartitioner("removed", "murmur2");
  expect((await readOverHttp("removed", `&from=${next}`)).values).toEqual([2]);
  expect(await stream.values(1)).toEqual([2]);
  expect((await readWithClient("removed")).values).toEqual([1, 2]);
});

test("key reads: the client starts at the log start, and follows a topic that was created again", async () => {
  await create("again", 1, keyed);
  for (const value of [1, 2]) await write("again", value);
  await client.admin.deleteRecords("again", 0, 1);
  expect(await readWithClient("again")).toMatchObject({ values: [2], next: 2 });
  await client.admin.deleteTopic("again");
  const missing = await rejectionOf(client.topic("again").read({ key }));
  expect(String(missing)).toContain("call declare() first");
  await create("again", 7, keyed);
  await write("again", 3);
  expect((await readWithClient("again")).values).toEqual([3]);
});

test("key reads: the records of several partitions are in order across pages", async () => {
  await create("mixed", 3);
  const values = Array.from({ length: 12 }, (_, i) => i);
  const filler = { topic: "mixed", partition: 1, value: new Uint8Array(5000) };
  for (const value of values) {
    await write("mixed", value, [1, 1, 0, 2, 0][value % 5]);
    await client.producer().send(filler);
  }
  for (const query of ["&limit=1", "&limit=5", "&limit=2&maxBytes=100"]) {
    const seen: unknown[] = [];
    for (let page = { next: "earliest", atEnd: false, values: [] }; !page.atEnd;) {
      page = await readOverHttp("mixed", `${query}&from=${page.next}`);
      seen.push(...page.values);
    }
    expect(seen).toEqual(values);
  }
  using stream = await openEvents(`${urlOf("mixed")}?key=k7&from=earliest`);
  expect(await stream.values(12)).toEqual(values);
  for (const query of ["&last=4", "&from=-4"])
    expect((await readOverHttp("mixed", query)).values).toEqual([8, 9, 10, 11]);
  const { records } = await client.topic("mixed").read({ key, last: 4 });
  expect(records.map(({ value }) => value)).toEqual([8, 9, 10, 11]);
  const search = { key: "k7", from: "last:2", partitioner: "any" };
  const { body } = await send(`${node.base()}/v1/topics/mixed/search`, "POST", search);
  expect(body.records.map(({ value }: { value: number }) => value).toSorted()).toEqual([10, 11]);
  for (const [flags, out] of [
    [[], values],
    [
      ["-n", "2"],
      [0, 1],
    ],
    [
      ["--last", "4"],
      [8, 9, 10, 11],
    ],
  ] as const)
    expect((await readWithCli("mixed", "--partitioner", "any", ...flags)).out).toBe(
      `${out.join("\n")}\n`,
    );
  for (const query of ["last=1", "key=k7&last=1&from=0"])
    expect((await get(`${urlOf("mixed")}?${query}`)).body.detail).toMatch(/^last(,| and) /);
});

test("key reads: a history without its oldest records cannot pass for a complete one", async () => {
  const ledger = client.topic("ledger");
  await send(`${node.base()}/v1/topics`, "POST", { name: "ledger", partitions: 1, orderBy: "key" });
  for (const value of [1, 2]) await write("ledger", value);
  expect((await readOverHttp("ledger")).partial).toBeUndefined();
  await client.admin.deleteRecords("ledger", 0, 1);
  expect(await rejectionOf(ledger.read({ key }))).toBeInstanceOf(PartialHistoryError);
  expect(await rejectionOf(ledger.read({ key, last: 2 }))).toBeInstanceOf(PartialHistoryError);
  expect((await ledger.read({ key, last: 1 })).isPartial).toBe(false);
  expect((await readOverHttp("ledger", "&last=1")).partial).toBeUndefined();
  expect((await readWithCli("ledger")).err).toContain("history may be incomplete");
  expect((await readWithCli("ledger", "--last", "1")).err).not.toContain("incomplete");

  const writeAt = (version: string) =>
    send(`${urlOf("ledger")}?ifVersion=${version}`, "POST", { key: "k7", value: 3 });
  const page = await readOverHttp("ledger");
  const nextPage = await readOverHttp("ledger", `&from=${page.next}`);
  expect([page.values, page.partial, nextPage.partial]).toEqual([[2], true, true]);
  expect((await writeAt(nextPage.version)).body.detail).toContain("partial read");
  expect(
    (await writeAt((await readOverHttp("ledger", "&acceptPartial=true")).version)).status,
  ).toBe(200);
  const { version, isPartial } = await ledger.read({ key, acceptPartial: true });
  expect([isPartial, (await ledger.send(4, { key, ifVersion: version })).offset]).toEqual([
    true,
    3,
  ]);

  const events = await fetch(`${urlOf("ledger")}?key=k7&from=earliest`, {
    headers: { accept: "text/event-stream" },
  });
  for await (const bytes of events.body ?? []) {
    expect(Buffer.from(bytes).toString()).toContain("event: partial");
    break;
  }
});

test("key reads: an ordinary topic has a version, which a write rejects", async () => {
  await create("ordinary", 2);
  const { version } = await readOverHttp("ordinary");
  const { body } = await send(`${urlOf("ordinary")}?ifVersion=${version}`, "POST", {
    key: "k7",
    value: 1,
  });
  expect(body.detail).toContain(keyPartitionerConfig);
});

test("key reads: every interface uses the index, and concurrent reads share a request", async () => {
  const topic = client.topic("indexed");
  await topic.declare({ partitions: 1, orderBy: "key" });
  const producer = client.producer();
  for (let n = 0; n < 70_000; n += 1) {
    producer.enqueue({ topic: "indexed", key: `k${n % 30_000}`, value: String(n) });
    if (n % 1000 === 0) await producer.waitForCapacity();
  }
  await producer.flush();
  while (((await client.admin.storage("indexed")).keyIndex[0]?.bytes ?? 0) === 0)
    await Bun.sleep(50);
  expect((await readOverHttp("indexed")).values).toEqual([7, 30_007, 60_007]);
  expect((await readOverHttp("indexed", "&last=2")).values).toEqual([30_007, 60_007]);
  const { body } = await send(`${node.base()}/v1/topics/indexed/search`, "POST", {
    key: "k7",
    order: "newest",
  });
  expect([body.records.map(({ value }: { value: number }) => value), body.scanned]).toEqual([
    [60_007, 30_007, 7],
    3,
  ]);

  using requests = spyOn(Connection.prototype, "request");
  const numbers = Array.from({ length: 50 }, (_, i) => 200 * i);
  const newest = await Promise.all(numbers.map((n) => topic.read({ key: `k${n}`, last: 1 })));
  expect(newest.map(({ records }) => records.map(({ value }) => value))).toEqual(
    numbers.map((n) => [60_000 + n]),
  );
  expect(requests.mock.calls.filter(([api]) => api.name === "Fetch")).toHaveLength(1);
  // In one request, these would exceed what the leader selects, and get whole histories.
  requests.mockClear();
  await Promise.all(numbers.map((n) => topic.read({ key: `k${n}`, last: 400 })));
  expect(requests.mock.calls.filter(([api]) => api.name === "Fetch")).toHaveLength(2);
});

test("http: one offset applies to every partition", async () => {
  await create("offsets", 2);
  for (const value of [0, 1, 2, 3]) await write("offsets", value, value % 2);
  for (const from of ["offset:1", "1"])
    expect((await readOverHttp("offsets", `&from=${from}`)).values).toEqual([2, 3]);
});
