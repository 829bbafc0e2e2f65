// Reading one key, over HTTP and with the client.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { scanKey } from "../../../src/client/keys/key_scan.ts";
import { Network, networkOptionsOf } from "../../../src/client/network/network.ts";
import { keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { keyScanMax } from "../../../src/limits/limits.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { openEvents } from "./event_stream.ts";
import { get, type HttpServer, send, startHttp } from "./http.ts";

const key = Buffer.from("k7");
const keyed = { [keyPartitionerConfig]: "murmur2" };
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

async function write(name: string, value: number, partition?: number): Promise<void> {
  expect((await send(urlOf(name), "POST", { key: "k7", value, partition })).status).toBe(200);
}

async function setPartitioner(name: string, value: string): Promise<void> {
  await client.admin.configureTopic(name, { [keyPartitionerConfig]: value });
}

async function readOverHttp(name: string, query = "") {
  const { body } = await get(`${urlOf(name)}?key=k7${query}`);
  return { ...body, values: body.records.map(({ value }: { value: unknown }) => value) };
}

async function readWithClient(name: string) {
  const found = await scanKey(network, name, key);
  const values = found.records.map(({ record }) => Number(Buffer.from(record.value ?? [])));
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
    expect(found.records.map(({ record }) => record.value?.buffer.byteLength)).toEqual(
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
  expect((await readOverHttp("late")).values.toSorted()).toEqual([1, 2, 3, 4]);
  const { values } = await readWithClient("late");
  expect([values.toSorted(), values.at(-1)]).toEqual([[1, 2, 3, 4], 4]);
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
  expect((await readWithClient("removed")).values).toEqual([2, 1]);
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

test("http: one offset applies to every partition", async () => {
  await create("offsets", 2);
  for (const value of [0, 1, 2, 3]) await write("offsets", value, value % 2);
  for (const from of ["offset:1", "1"])
    expect((await readOverHttp("offsets", `&from=${from}`)).values).toEqual([2, 3]);
});
