// Delayed records and schedules on three nodes, with the TypeScript client and a Kafka client.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { CompressionTypes, Kafka, logLevel } from "kafkajs";
import { Client, partitionOfKey, type Received } from "../../src/client/client.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

let cluster: Cluster;
let client: Client;
let bootstrap: string[];
const timeoutMs = 120_000;
const day = 86_400_000;

beforeAll(async () => {
  cluster = await Cluster.start(3, {
    node: {
      "kafka.offsets_topic_num_partitions": 1,
      "kafka.transaction_state_log_num_partitions": 1,
      "kafka.auto_create_topics_enable": false,
    },
  });
  bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  client = new Client({ bootstrap, retryMs: timeoutMs });
}, timeoutMs);

afterAll(async () => {
  await client.close();
  await cluster.dispose();
});

async function declare(name: string, configs = {}) {
  const topic = client.topic<unknown>(name);
  await topic.declare({ partitions: 3, replicas: 3, configs });
  return topic;
}

/** Waits until only `left` records are waiting, and returns all records of the topic. */
async function delivered(name: string, left = 0): Promise<Received<unknown>[]> {
  const topic = client.topic<unknown>(name);
  await until("the due records", async () => (await topic.delays()).count === left, timeoutMs);
  const records: Received<unknown>[] = [];
  await topic.consume(crypto.randomUUID(), (each) => records.push(each), { untilEnd: true });
  return records;
}

test(
  "delays: a record arrives at its time, with its key, headers and partition",
  async () => {
    const topic = await declare("plain");
    expect(await topic.delays()).toMatchObject({ count: 0, nextDeliverAt: null, problem: null });
    expect(await topic.cancel({ id: "never" })).toBe(false);
    expect(await topic.lookUp({ id: "never" })).toBeNull();
    const keyed = await topic.send("keyed", { key: "k", headers: { a: "b" }, delayMs: 300 });
    await topic.send("placed", { partition: 2, deliverAt: new Date(Date.now() - day) });
    const later = await topic.send("later", { id: "later", delayMs: 365 * day });
    const records = new Map((await delivered("plain", 1)).map((each) => [each.value, each]));
    expect(records.size).toBe(2);
    expect(records.get("keyed")).toMatchObject({
      key: "k",
      partition: partitionOfKey(Buffer.from("k"), 3),
    });
    expect(records.get("keyed")?.headers).toEqual({
      a: "b",
      "pyralog-id": keyed.id,
      "pyralog-deliver-at": String(keyed.deliverAt),
    });
    expect(records.get("keyed")?.timestamp).toBeGreaterThanOrEqual(keyed.deliverAt);
    expect(records.get("placed")).toMatchObject({ key: null, partition: 2 });
    expect(await topic.delays()).toMatchObject({ nextDeliverAt: later.deliverAt, latenessMs: 0 });
  },
  timeoutMs,
);

test(
  "delays: a record with an ID is looked up, replaced and canceled",
  async () => {
    const topic = await declare("ids");
    await topic.send("old", { id: "moved", delayMs: day });
    const { deliverAt } = await topic.send("kept", { id: "paid", key: "k", delayMs: day });
    const waiting = { id: "paid", deliverAt, value: "kept", key: "k", headers: {}, schedule: null };
    expect(await topic.lookUp({ id: "paid" })).toEqual(waiting);
    await topic.send("new", { id: "moved", delayMs: 0 });
    expect(await topic.cancel({ id: "paid" })).toBe(true);
    expect((await delivered("ids")).map(({ value }) => value)).toEqual(["new"]);
    const late = await Promise.all(["paid", "moved"].map((id) => topic.cancel({ id })));
    expect(late).toEqual([false, false]);
    expect(await topic.lookUp({ id: "paid" })).toBeNull();
  },
  timeoutMs,
);

test(
  "delays: a schedule that is declared again and again keeps its times",
  async () => {
    const topic = await declare("ticks");
    await topic.schedule("daily", { id: "daily", cron: "0 9 * * *", timeZone: "Asia/Kolkata" });
    const declareTick = () => topic.schedule("tick", { id: "tick", everyMs: 200 });
    await declareTick();
    const [daily, first] = await topic.schedules();
    expect(daily).toMatchObject({ id: "daily", everyMs: null, timeZone: "Asia/Kolkata" });
    expect(new Date(daily?.deliverAt ?? 0).toISOString()).toEndWith("T03:30:00.000Z");
    expect(await topic.cancel({ id: "daily" })).toBe(true);
    const start = first?.deliverAt ?? 0;
    await until("three ticks", async () => {
      await Promise.all([declareTick(), declareTick()]);
      return ((await topic.lookUp({ id: "tick" }))?.deliverAt ?? 0) >= start + 600;
    });
    expect(await topic.cancel({ id: "tick" })).toBe(true);
    const times = (await delivered("ticks")).map((each) =>
      Number(each.headers["pyralog-deliver-at"]),
    );
    expect(times.length).toBeGreaterThan(0);
    expect(new Set(times).size).toBe(times.length);
    expect(times.filter((time) => (time - start) % 200 !== 0)).toEqual([]);
  },
  timeoutMs,
);

test(
  "delays: a record that could not be delivered is rejected, and its neighbors are not",
  async () => {
    const topic = await declare("strict", {
      "cleanup.policy": "compact",
      "max.message.bytes": 4000,
      "pyralog.key.partitioner": "murmur2",
    });
    const options = { key: "k", delayMs: day };
    const wrong = (partitionOfKey(Buffer.from("k"), 3) + 1) % 3;
    const outcomes = await Promise.allSettled([
      topic.send(1, { delayMs: day }),
      topic.send(1, { ...options, partition: 3 }),
      topic.send(1, { ...options, partition: wrong }),
      topic.schedule(1, { id: "a", key: "k", cron: "61 * * * *" }),
      topic.schedule(1, { id: "a", key: "k", cron: "* * * * *", timeZone: "Mars" }),
      topic.schedule(1, { id: "a", key: "k", cron: "0 0 30 2 *" }),
      topic.send(1, options),
      topic.send("x".repeat(3700), options),
      topic.send(null, options),
      topic.send(1, { deliverAt: Math.floor(Date.now() / 1000) }),
      client.topic("missing").send(1, options),
    ]);
    expect(
      outcomes.map((each) => (each.status === "rejected" ? String(each.reason) : "ok")),
    ).toEqual(
      [
        "is compacted, so a record needs a key",
        "has partitions 0 to 2",
        "keeps this key in partition",
        '"61" is not a valid minute',
        '"Mars" is not an IANA time zone',
        "matches no date",
        "ok",
        "smaller than max.message.bytes (4000)",
        "needs a value",
        "not in seconds",
        "topic missing",
      ].map((text) => expect.stringContaining(text)),
    );
    expect((await topic.delays()).count).toBe(1);
  },
  timeoutMs,
);

test(
  "delays: beyond the topic's limit, a send is refused until a cancel makes room",
  async () => {
    const topic = await declare("full", { "pyralog.delay.max.bytes": 2500 });
    const send = (id: string) => topic.send("x".repeat(1000), { id, delayMs: day });
    await Promise.all([send("a"), send("b")]);
    await expect(send("c")).rejects.toThrow("raise its config pyralog.delay.max.bytes");
    expect(await topic.cancel({ id: "a" })).toBe(true);
    await send("c");
    expect(await topic.delays()).toMatchObject({ count: 2, bytesMax: 2500 });
  },
  timeoutMs,
);

test(
  "delays: the delay topic follows its target's configs, and is deleted with it",
  async () => {
    const topic = await declare("gone");
    await topic.send(1, { id: "a", delayMs: day });
    const delays = { topic: "__delayed.gone" };
    await client.admin.configure({ topic: "gone" }, { "max.message.bytes": 3_000_000 });
    await until("the larger limit", () =>
      topic.send("x".repeat(2_000_000), { delayMs: day }).then(Boolean, () => false),
    );
    await expect(client.admin.configure(delays, { "cleanup.policy": "delete" })).rejects.toThrow(
      "needs cleanup.policy=compact",
    );
    await expect(client.admin.addPartitions(delays.topic, 2)).rejects.toThrow("cannot change");
    await client.admin.deleteTopic("gone");
    await declare("gone");
    expect(await topic.lookUp({ id: "a" })).toBeNull();
    await topic.send(2, { delayMs: 0 });
    expect((await delivered("gone")).map(({ value }) => value)).toEqual([2]);
  },
  timeoutMs,
);

test(
  "delays: a Kafka client sends and cancels, compressed and in transactions",
  async () => {
    await declare("kafka");
    const kafka = new Kafka({ brokers: bootstrap, logLevel: logLevel.NOTHING });
    const producer = kafka.producer({ transactionalId: "delays", maxInFlightRequests: 1 });
    await producer.connect();
    const topic = "__delayed.kafka";
    const at = (time: number) => ({ "pyralog-deliver-at": String(time), "pyralog-key": "k" });
    for (const outcome of ["abort", "commit"] as const) {
      const transaction = await producer.transaction();
      const messages = [
        { key: outcome, value: `"${outcome}"`, headers: at(Date.now()) },
        { key: "canceled", value: "0", headers: at(Date.now()) },
        { key: "canceled", value: null },
      ];
      await transaction.send({ topic, messages, compression: CompressionTypes.GZIP });
      await transaction[outcome]();
    }
    await producer.disconnect();
    await until("the commit marker", async () => (await delivered("kafka")).length > 0);
    expect(await delivered("kafka")).toMatchObject([{ key: "k", value: "commit" }]);
    await expect(client.producer().send({ topic, key: "a", value: "1" })).rejects.toThrow(
      "needs the header pyralog-deliver-at or pyralog-delay-ms",
    );
  },
  timeoutMs,
);

test(
  "delays: each record is appended once, although the leader is killed",
  async () => {
    const topic = await declare("crash");
    const ids = Array.from({ length: 300 }, (_, i) => i);
    await Promise.all(ids.map((i) => topic.send(i, { key: `${i}`, delayMs: 5 * i })));
    await until("the first deliveries", async () => (await topic.delays()).count < ids.length);
    const [partition] = (await client.admin.topic("__delayed.crash")).partitions;
    await cluster.server(partition?.leader ?? -1).kill9();
    const values = (await delivered("crash")).map(({ value }) => Number(value));
    expect(values.sort((a, b) => a - b)).toEqual(ids);
  },
  timeoutMs,
);
