// Which calls of the client create a missing topic.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { Server } from "../../harness/servers/server.ts";

const unknownTopic = { codeName: "UNKNOWN_TOPIC_OR_PARTITION" };
let server: Server;
let client: Client;

beforeAll(async () => {
  server = await Server.start({ kafka: { "num.partitions": 2 } });
  client = new Client({ bootstrap: [server.address] });
}, 120_000);

afterAll(async () => {
  await client.close();
  await server.dispose();
});

async function exists(topic: string): Promise<boolean> {
  return (await client.admin.cluster()).topics.some(({ name }) => name === topic);
}

test("client: a send creates its topic, also during a consumer's lookup and after a deletion", async () => {
  const producer = client.producer();
  const record = { topic: "new", partition: 1, value: "x" };
  const lookup = Promise.allSettled([client.consumer([{ topic: "new" }]).start()]);
  const sent = await Promise.all([producer.send(record), producer.send(record)]);
  await lookup;
  expect(sent.map(({ offset }) => offset)).toEqual([0, 1]);
  await client.admin.deleteTopic("new");
  expect(await producer.send(record)).toMatchObject({ offset: 0 });
});

test("client: consumers, admin calls and a producer with the option off create no topic", async () => {
  const topic = "missing";
  const producer = client.producer({ allowAutoTopicCreation: false });
  expect(await rejectionOf(producer.send({ topic, value: "x" }))).toMatchObject(unknownTopic);
  expect(await rejectionOf(client.consumer([{ topic }]).start())).toMatchObject(unknownTopic);
  expect(await rejectionOf(client.admin.topic(topic))).toMatchObject(unknownTopic);
  const reported = new Promise(
    (onRetry) => void client.topic(topic).consume("g", () => {}, { onRetry }),
  );
  expect(await reported).toMatchObject(unknownTopic);
  expect(await exists(topic)).toBe(false);
});

test("client: a producer's refresh does not create a topic for which it has no record", async () => {
  const producer = client.producer();
  for (const topic of ["idle", "busy"]) await producer.send({ topic, value: "x" });
  await client.admin.deleteTopic("idle");
  await server.stop();
  // A failed connection attempt refreshes every topic that the node leads.
  const sent = producer.send({ topic: "busy", value: "x" });
  await server.start();
  await sent;
  // This shares the refresh if that is still in flight.
  const strict = client.producer({ allowAutoTopicCreation: false });
  await rejectionOf(strict.send({ topic: "idle", value: "x" }));
  await producer.send({ topic: "later", value: "x" });
  expect(await exists("idle")).toBe(false);
}, 60_000);

test("client: a send fails with the remedy if the broker creates no topics", async () => {
  const strict = await Server.start({ kafka: { "auto.create.topics.enable": false } });
  try {
    await using other = new Client({ bootstrap: [strict.address], retryMs: 200 });
    const error = await rejectionOf(other.producer().send({ topic: "missing", value: "x" }));
    expect(error).toMatchObject(unknownTopic);
    expect(error.message).toContain("auto.create.topics.enable");
  } finally {
    await strict.dispose();
  }
}, 60_000);

test("client: a send follows a topic that was created again with fewer partitions", async () => {
  await using other = new Client({ bootstrap: [server.address] });
  const own = client.topic("smaller");
  const foreign = other.topic("smaller");
  await own.declare({ partitions: 3 });
  for (const topic of [own, foreign])
    expect(await topic.send(0, { key: "ada" })).toMatchObject({ partition: 2 });
  await client.admin.deleteTopic("smaller");
  await own.declare({ partitions: 2 });
  const { partition } = await own.send(1, { key: "ada" });
  expect((await rejectionOf(foreign.send(2, { key: "ada" }))).message).toContain(
    "created again with 2 partitions",
  );
  expect(await foreign.send(2, { key: "ada" })).toMatchObject({ partition, offset: 1 });
}, 30_000);
