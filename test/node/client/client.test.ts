// The client library against a real node: interoperability with kcat, the admin API, and no lost,
// duplicated or reordered records when the node is killed.

import { heapStats } from "bun:jsc";
import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { rejectionOf } from "../../harness/rejection.ts";
import {
  Client,
  KafkaError,
  partitionOfKey,
  Time,
  UnreachableError,
  UsageError,
} from "../../../src/client/client.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

let server: Server;
let client: Client;
const text = (bytes: Uint8Array | null): string | null =>
  bytes === null ? null : new TextDecoder().decode(bytes);

beforeAll(async () => {
  server = await Server.start();
  client = new Client({ bootstrap: [server.address] });
});

afterAll(async () => {
  await client.close();
  await server.dispose();
});

async function readAll(topic: string, reader = client): Promise<string[][]> {
  const { partitions } = await reader.admin.topic(topic);
  const found: string[][] = partitions.map(() => []);
  for await (const batch of reader.consumer([{ topic }], { untilEnd: true })) {
    for (const { value, offset } of batch.records) {
      expect(offset).toBe(found[batch.partition]?.length ?? -1);
      found[batch.partition]?.push(text(value) ?? "");
    }
  }
  return found;
}

test("client: it does not keep the producers and consumers that have closed", async () => {
  const owner = new Client({ bootstrap: [server.address] });
  const closed = [owner.producer(), owner.consumer([{ topic: "t" }])];
  for (const each of closed) await each.close();
  const spies = [...closed, owner.producer()].map((each) => spyOn(each, "close"));
  await owner.close();
  expect(spies.map(({ mock }) => mock.calls.length)).toEqual([0, 0, 1]);
});

test("client: a record round-trips with its key, headers and timestamp", async () => {
  await client.admin.createTopic({ name: "whole", partitions: 3, configs: { "retention.ms": -1 } });
  const producer = client.producer();
  const sent = await producer.send({
    topic: "whole",
    key: "c-42",
    value: '{"id":12345678901234567890,"x":1.0}',
    headers: [
      ["trace", "ü"],
      ["none", null],
    ],
    timestamp: 1_700_000_000_123,
  });
  expect(sent).toMatchObject({ topic: "whole", offset: 0, timestamp: 1_700_000_000_123 });
  const seen = [];
  for await (const batch of client.consumer([{ topic: "whole" }], { untilEnd: true })) {
    expect(batch.partition).toBe(sent.partition);
    seen.push(...batch.records);
  }
  expect(seen).toHaveLength(1);
  const [record] = seen;
  expect(text(record?.key ?? null)).toBe("c-42");
  expect(text(record?.value ?? null)).toBe('{"id":12345678901234567890,"x":1.0}');
  expect(record?.timestamp).toBe(1_700_000_000_123);
  expect(record?.headers.map(({ key, value }) => [key, text(value)])).toEqual([
    ["trace", "ü"],
    ["none", null],
  ]);
});

for (const compression of ["none", "gzip", "zstd"] as const) {
  test(`[system] client: kcat reads the produced records (${compression})`, async () => {
    const topic = `kcat-${compression}`;
    await client.admin.createTopic({ name: topic, partitions: 4 });
    const producer = client.producer({ compression });
    const sent = await Promise.all(
      Array.from({ length: 2000 }, (_, i) =>
        producer.send({ topic, key: `key-${i % 50}`, value: `value-${i}` }),
      ),
    );
    const format = ["-C", "-e", "-q", "-f", "%p\\t%o\\t%k\\t%s\\n"];
    const printed = await kcat(server.address, ["-t", topic, ...format]);
    const rows = printed.toString().trimEnd().split("\n");
    const expected = sent.map(
      ({ partition, offset }, i) => `${partition}\t${offset}\tkey-${i % 50}\tvalue-${i}`,
    );
    expect(rows.toSorted()).toEqual(expected.toSorted());
  });
}

test("[system] client: keys map to the same partitions as with librdkafka's murmur2 partitioner", async () => {
  await client.admin.createTopic({ name: "keys", partitions: 7 });
  const keys = Array.from({ length: 200 }, (_, i) => `${"k".repeat(i % 9)}${i}`);
  const args = ["-t", "keys", "-P", "-K:", "-X", "topic.partitioner=murmur2_random"];
  await kcat(server.address, args, keys.map((key) => `${key}:v\n`).join(""));
  let seen = 0;
  for await (const batch of client.consumer([{ topic: "keys" }], { untilEnd: true })) {
    for (const { key } of batch.records) {
      expect(partitionOfKey(key ?? new Uint8Array(0), 7)).toBe(batch.partition);
      seen += 1;
    }
  }
  expect(seen).toBe(keys.length);
});

for (const codec of ["snappy", "lz4", "gzip", "zstd"] as const) {
  test(`[system] client: reads what librdkafka compressed (${codec})`, async () => {
    const topic = `from-kcat-${codec}`;
    await client.admin.createTopic({ name: topic, partitions: 1 });
    const lines = Array.from({ length: 3000 }, (_, i) => `line ${i} ${"ab".repeat(i % 40)}`);
    await kcat(server.address, ["-t", topic, "-P", "-z", codec], `${lines.join("\n")}\n`);
    expect(await readAll(topic)).toEqual([lines]);
  });
}

test("client: records keep their order in a partition through many batches", async () => {
  await client.admin.createTopic({ name: "order", partitions: 2 });
  const producer = client.producer({ batchBytes: 2000, lingerMs: 0 });
  const count = 5000;
  for (let i = 0; i < count; i += 1) {
    producer.enqueue({ topic: "order", partition: i % 2, value: `${i}` });
    if (i % 100 === 0) await producer.waitForCapacity();
  }
  await producer.flush();
  const [even, odd] = await readAll("order");
  expect(even).toEqual(Array.from({ length: count / 2 }, (_, i) => `${2 * i}`));
  expect(odd).toEqual(Array.from({ length: count / 2 }, (_, i) => `${2 * i + 1}`));
});

test("client: records are stored once and in order across node crashes", async () => {
  const crashingServer = await Server.start();
  try {
    await using crashClient = new Client({
      bootstrap: [crashingServer.address],
      requestTimeoutMs: 10_000,
    });
    await crashClient.admin.createTopic({ name: "killed", partitions: 2 });
    const producer = crashClient.producer({ batchBytes: 1000, lingerMs: 0 });
    const count = 6000;
    let acknowledged = 0;
    const failures: Error[] = [];
    const send = (i: number): void =>
      producer.enqueue({ topic: "killed", partition: i % 2, value: `${i}` }, (error) => {
        if (error === null) acknowledged += 1;
        else failures.push(error);
      });
    for (let i = 0; i < count; i += 1) {
      send(i);
      if (i % 50 === 0) await Bun.sleep(0);
      if (i === 2000 || i === 4000) {
        await until("some are acknowledged", () => acknowledged > i / 4);
        await crashingServer.kill9();
        await crashingServer.start();
      }
    }
    await producer.flush();
    expect(failures).toEqual([]);
    expect(acknowledged).toBe(count);
    const [even, odd] = await readAll("killed", crashClient);
    expect(even).toEqual(Array.from({ length: count / 2 }, (_, i) => `${2 * i}`));
    expect(odd).toEqual(Array.from({ length: count / 2 }, (_, i) => `${2 * i + 1}`));
  } finally {
    await crashingServer.dispose();
  }
}, 120_000);

test("client: a consumer continues after its node crashes and restarts", async () => {
  const crashingServer = await Server.start();
  const crashClient = new Client({ bootstrap: [crashingServer.address], retryMs: 60_000 });
  try {
    await crashClient.admin.createTopic({ name: "followed", partitions: 2 });
    const producer = crashClient.producer();
    const seen: string[] = [];
    const reading = (async () => {
      for await (const { records } of crashClient.consumer([{ topic: "followed" }])) {
        seen.push(...records.map(({ value }) => text(value) ?? ""));
        if (seen.length === 30) return;
      }
    })();
    for (let boot = 0; boot < 3; boot += 1) {
      for (let i = 0; i < 10; i += 1) {
        await producer.send({ topic: "followed", key: `${i}`, value: `${boot}-${i}` });
      }
      await until("they are read", () => seen.length === 10 * (boot + 1));
      if (boot === 2) break;
      await crashingServer.kill9();
      await crashingServer.start();
    }
    await reading;
    expect(new Set(seen).size).toBe(30);
  } finally {
    await crashClient.close();
    await crashingServer.dispose();
  }
}, 120_000);

test("client: a rejected record does not fail its neighbors", async () => {
  await client.admin.createTopic({
    name: "small",
    partitions: 1,
    configs: { "max.message.bytes": "1000" },
  });
  const producer = client.producer({ lingerMs: 0, batchBytes: 500 });
  const sends = Array.from({ length: 20 }, (_, i) =>
    producer.send({ topic: "small", value: i === 7 ? "x".repeat(2000) : `${i}` }).then(
      () => "ok",
      (error: unknown) => (error instanceof KafkaError ? error.codeName : String(error)),
    ),
  );
  const outcomes = await Promise.all(sends);
  expect(outcomes.filter((each) => each !== "ok")).toEqual(["MESSAGE_TOO_LARGE"]);
  expect(outcomes[7]).toBe("MESSAGE_TOO_LARGE");
  const [all] = await readAll("small");
  expect(all).toEqual(Array.from({ length: 20 }, (_, i) => `${i}`).filter((each) => each !== "7"));
});

test("client: oversized batches are split until only an oversized record fails", async () => {
  const configs = { "max.message.bytes": "1000" };
  await client.admin.createTopic({ name: "split", partitions: 1, configs });
  const producer = client.producer();
  const values = Array.from({ length: 300 }, (_, i) => `${i} ${"x".repeat(i % 60)}`);
  values[150] = "y".repeat(1500);
  const outcomes = await Promise.all(
    values.map((value) =>
      producer.send({ topic: "split", value }).then(
        () => "ok",
        (error: unknown) => (error instanceof KafkaError ? error.codeName : String(error)),
      ),
    ),
  );
  expect(outcomes[150]).toBe("MESSAGE_TOO_LARGE");
  expect(outcomes.filter((each) => each === "ok")).toHaveLength(299);
  expect(await readAll("split")).toEqual([values.filter((_, i) => i !== 150)]);
});

test("client: records are delivered with acks=0 and acks=1", async () => {
  await client.admin.createTopic({ name: "acks", partitions: 1 });
  for (const acks of ["leader", "none"] as const) {
    const producer = client.producer({ acks });
    const sent = await producer.send({ topic: "acks", value: acks });
    expect(sent.offset).toBe(acks === "none" ? -1 : 0);
    await producer.close();
  }
  await until("both are there", async () => (await readAll("acks"))[0]?.length === 2);
  expect(await readAll("acks")).toEqual([["leader", "none"]]);
});

test("client: a consumer starts at the end, an offset, a timestamp or the last n records", async () => {
  await client.admin.createTopic({ name: "where", partitions: 1, configs: { "retention.ms": -1 } });
  const producer = client.producer();
  for (let i = 0; i < 10; i += 1) {
    await producer.send({ topic: "where", value: `${i}`, timestamp: 1000 + i });
  }
  const from = async (start: Parameters<Client["consumer"]>[0][0]["from"]): Promise<string[]> => {
    const found: string[] = [];
    const assignment = start === undefined ? { topic: "where" } : { topic: "where", from: start };
    for await (const { records } of client.consumer([assignment], { untilEnd: true })) {
      found.push(...records.map(({ value }) => text(value) ?? ""));
    }
    return found;
  };
  expect(await from({ offset: 7 })).toEqual(["7", "8", "9"]);
  expect(await from({ timestamp: 1008 })).toEqual(["8", "9"]);
  expect(await from({ timestamp: 5000 })).toEqual([]);
  expect(await from({ last: 1 })).toEqual(["9"]);
  expect(await from("latest")).toEqual([]);
  expect(await from("earliest")).toHaveLength(10);

  const tail = client.consumer([{ topic: "where", from: "latest" }]);
  await tail.start();
  await producer.send({ topic: "where", value: "new" });
  for await (const { records } of tail) {
    expect(records.map(({ value, offset }) => [text(value), offset])).toEqual([["new", 10]]);
    break;
  }
});

test("client: an offset below the log start throws or resets, as configured", async () => {
  await client.admin.createTopic({ name: "trimmed", partitions: 1 });
  const producer = client.producer();
  for (let i = 0; i < 5; i += 1) await producer.send({ topic: "trimmed", value: `${i}` });
  expect(await client.admin.deleteRecords("trimmed", 0, 3)).toBe(3);
  const [start] = await client.admin.offsets([
    { topic: "trimmed", partition: 0, timestamp: Time.earliest },
  ]);
  expect(start?.offset).toBe(3);
  const read = async (onOutOfRange: "throw" | "earliest"): Promise<number[]> => {
    const offsets: number[] = [];
    const reader = client.consumer([{ topic: "trimmed", from: { offset: 1 } }], {
      untilEnd: true,
      onOutOfRange,
    });
    for await (const { records } of reader) offsets.push(...records.map(({ offset }) => offset));
    return offsets;
  };
  expect(await read("earliest")).toEqual([3, 4]);
  expect((await rejectionOf(read("throw"))).message).toContain("OFFSET_OUT_OF_RANGE");
});

test("client: topics are created, expanded, configured, described and deleted", async () => {
  const { admin } = client;
  const created = await admin.createTopic({ name: "managed", partitions: 2, replicas: 1 });
  expect(created).toMatchObject({ name: "managed", partitions: 2, replicas: 1 });
  expect((await rejectionOf(admin.createTopic({ name: "managed" }))).message).toContain(
    "TOPIC_ALREADY_EXISTS",
  );
  await admin.addPartitions("managed", 5);
  expect((await admin.topic("managed")).partitions).toHaveLength(5);
  await admin.configureTopic("managed", { "retention.ms": "12345" });
  const setting = async (): Promise<unknown> =>
    (await admin.topicConfigs("managed")).find(({ name }) => name === "retention.ms");
  expect(await setting()).toMatchObject({ value: "12345", source: "topic" });
  await admin.configureTopic("managed", { "retention.ms": null });
  expect(await setting()).toMatchObject({ value: "604800000", source: "default" });
  const sizes = await admin.sizes("managed");
  expect(sizes.map(({ partition }) => partition).sort()).toEqual([0, 1, 2, 3, 4]);
  await admin.deleteTopic("managed");
  expect((await rejectionOf(admin.topic("managed"))).message).toContain(
    "UNKNOWN_TOPIC_OR_PARTITION",
  );
  expect((await rejectionOf(admin.deleteTopic("managed"))).message).toContain(
    "UNKNOWN_TOPIC_OR_PARTITION",
  );
});

test("client: groups are listed, described with lag, and deleted", async () => {
  const { admin } = client;
  await admin.createTopic({ name: "grouped", partitions: 2 });
  const producer = client.producer();
  for (let i = 0; i < 6; i += 1) {
    await producer.send({ topic: "grouped", partition: i % 2, value: `${i}` });
  }
  await admin.groups.commit("readers", [
    { topic: "grouped", partition: 0, offset: 1 },
    { topic: "grouped", partition: 1, offset: 3 },
  ]);
  expect((await admin.groups.list()).map(({ group }) => group)).toContain("readers");
  expect(await admin.groups.describe("readers")).toMatchObject({ state: "Empty", members: [] });
  const lag = await admin.groups.lag("readers");
  expect(
    lag.map(({ partition, offset, end, lag: behind }) => [partition, offset, end, behind]),
  ).toEqual([
    [0, 1, 3, 2],
    [1, 3, 3, 0],
  ]);
  await admin.groups.delete("readers");
  expect((await rejectionOf(admin.groups.describe("readers"))).message).toContain(
    "GROUP_ID_NOT_FOUND",
  );
});

test("client: a delivery timeout reports the last broker error", async () => {
  const configs = { "min.insync.replicas": "2" };
  await client.admin.createTopic({ name: "wary", partitions: 1, configs });
  const producer = client.producer({ deliveryTimeoutMs: 500 });
  const failure = await rejectionOf(producer.send({ topic: "wary", value: "x" }));
  expect(failure).toBeInstanceOf(UnreachableError);
  expect(failure).toMatchObject({ lastError: "NOT_ENOUGH_REPLICAS" });
});

test("client: an unknown topic, an invalid partition and an unreachable address fail promptly", async () => {
  const producer = client.producer({ allowAutoTopicCreation: false });
  expect((await rejectionOf(producer.send({ topic: "nowhere", value: "x" }))).message).toContain(
    "UNKNOWN_TOPIC_OR_PARTITION",
  );
  await client.admin.createTopic({ name: "one", partitions: 1 });
  const wrong = producer.send({ topic: "one", partition: 3, value: "x" });
  expect(await rejectionOf(wrong)).toBeInstanceOf(UsageError);
  const dead = new Client({ bootstrap: ["127.0.0.1:1"], retryMs: 0 });
  expect(await rejectionOf(dead.admin.cluster())).toBeInstanceOf(UnreachableError);
  await dead.close();
  expect(() => new Client({ bootstrap: ["invalid:port"] })).toThrow(UsageError);
});

test("client: an invalid record or a callback that throws affects no other record", async () => {
  const topic = "invalid";
  await client.admin.createTopic({ name: topic, partitions: 1 });
  const producer = client.producer();
  const invalid = {
    topic: [undefined],
    key: [42],
    value: [{}, new ArrayBuffer(1), undefined],
    partition: [-1, "0"],
    timestamp: [1.5, -2, new Date()],
    headers: ["a", { a: 1 }, ["ab"], [[1, "v"]], [["a", 1]]],
  };
  for (const [field, values] of Object.entries(invalid))
    for (const value of values) {
      const error = await rejectionOf(producer.send({ topic, value: "v", [field]: value }));
      expect(`${error}`).toStartWith(`UsageError: a record's ${field.replace(/s$/, "")}`);
    }
  using logged = spyOn(console, "error").mockImplementation(() => {});
  producer.enqueue({ topic, value: "first" }, () => JSON.parse("{"));
  await producer.send({ topic, value: "second" });
  expect(logged).toHaveBeenCalledTimes(1);
  expect(await readAll(topic)).toEqual([["first", "second"]]);
});

test("client: send copies its buffers, also without metadata and with a full buffer", async () => {
  const topic = "reused";
  await client.admin.createTopic({ name: topic, partitions: 1 });
  const producer = client.producer({ bufferBytes: 1 });
  const bytes = Buffer.alloc(1);
  const send = (letter: string) =>
    producer.send({ topic, key: bytes, value: bytes.fill(letter), headers: [["h", bytes]] });
  await Promise.all(["a", "b"].map(send));
  await Promise.all(["c", "d"].map(send));
  expect(producer.hasCapacity).toBe(true);
  const batches = await Array.fromAsync(client.consumer([{ topic }], { untilEnd: true }));
  const fields = batches
    .flatMap(({ records }) => records)
    .flatMap(({ key, value, headers }) => [key, value, headers[0]?.value ?? null]);
  expect(fields.map(text).join("")).toBe("aaabbbcccddd");
});

test("client: bufferBytes bounds the memory of small records", async () => {
  await client.admin.createTopic({ name: "memory", partitions: 1 });
  const record = { topic: "memory", value: "0123456789" };
  const bufferBytes = 16_000_000;
  const producer = client.producer({ bufferBytes });
  await producer.send(record);
  const heapBytes = () => (Bun.gc(true), heapStats().heapSize);
  const before = heapBytes();
  while (producer.hasCapacity) void producer.send(record);
  expect(heapBytes() - before).toBeLessThan(1.25 * bufferBytes);
  await producer.close();
});

test("client: send rejects records far beyond bufferBytes", async () => {
  await using dead = new Client({ bootstrap: ["127.0.0.1:1"], retryMs: 0 });
  const producer = dead.producer({ bufferBytes: 1 });
  const value = new Uint8Array(64 * 2 ** 20);
  const sends = Array.from({ length: 5 }, () => rejectionOf(producer.send({ topic: "t", value })));
  expect((await Promise.all(sends)).findIndex((error) => error instanceof UsageError)).toBe(4);
});

test("client: partitions with a backlog alternate, beside an idle consumer", async () => {
  const topic = "backlog";
  await client.admin.createTopic({ name: topic, partitions: 3 });
  await client.admin.createTopic({ name: "idle", partitions: 1 });
  const idle = client.consumer([{ topic: "idle" }], { maxWaitMs: 3_600_000 });
  await idle.start();
  const ended = Array.fromAsync(idle);
  const producer = client.producer();
  for (let i = 0; i < 6; i += 1) await producer.send({ topic, partition: i % 3, value: "v" });
  const order: number[] = [];
  for await (const { partition } of client.consumer([{ topic }], { fetchBytes: 1 }))
    if (order.push(partition) === 6) break;
  expect(order).toEqual([0, 1, 2, 0, 1, 2]);
  idle.close();
  await ended;
});

test("client: topics with a backlog alternate, although each has an empty partition", async () => {
  const topics = [{ topic: "a" }, { topic: "b" }];
  const producer = client.producer();
  for (const { topic } of topics) {
    await client.admin.createTopic({ name: topic, partitions: 2 });
    for (const value of ["1", "2"]) await producer.send({ topic, partition: 1, value });
  }
  const order: string[] = [];
  for await (const { topic } of client.consumer(topics, { fetchBytes: 1 }))
    if (order.push(topic) === 4) break;
  expect(order).toEqual(["a", "b", "a", "b"]);
});

test("client: a running producer and consumer use added partitions", async () => {
  const topic = "grown";
  await client.admin.createTopic({ name: topic, partitions: 1 });
  const producer = client.producer();
  await producer.send({ topic, value: "old" });
  await using reader = new Client({ bootstrap: [server.address] });
  const consumer = reader.consumer([{ topic, from: "latest" }]);
  await consumer.start();
  await client.admin.addPartitions(topic, 2);
  await producer.send({ topic, partition: 1, value: "new" });
  expect((await consumer[Symbol.asyncIterator]().next()).value?.partition).toBe(1);
}, 30_000);

test("client: every kind of consumer outlasts an outage, but not a wrong address", async () => {
  const node = await Server.start();
  const retrying = new Set<string>();
  const handleOne = (work: (stop: () => void, signal: AbortSignal) => Promise<void>) => {
    const stopping = new AbortController();
    return work(() => stopping.abort(), stopping.signal);
  };
  const reporting = (kind: string) => ({ onRetry: () => retrying.add(kind) });
  const format = "text";
  const readOne = (of: Client): Promise<unknown>[] => [
    of
      .consumer([{ topic: "t" }], reporting("assigned"))
      [Symbol.asyncIterator]()
      .next(),
    handleOne((stop, signal) =>
      of.topic("t", { format }).consume("g", stop, { signal, ...reporting("group") }),
    ),
    handleOne((stop, signal) =>
      of.queue("t", { format }).work(stop, { signal, ...reporting("queue") }),
    ),
  ];
  try {
    await using wrong = new Client({ bootstrap: ["127.0.0.1:1"], retryMs: 0 });
    for (const error of await Promise.all(readOne(wrong).map(rejectionOf)))
      expect(error).toBeInstanceOf(UnreachableError);
    await using writer = new Client({ bootstrap: [node.address] });
    await writer.queue("t").declare();
    await using reader = new Client({ bootstrap: [node.address], retryMs: 0 });
    await reader.admin.cluster();
    await node.kill9();
    const reads = Promise.all(readOne(reader));
    await until("every consumer reports the outage", () => retrying.size === 3);
    await node.start();
    await writer.producer().send({ topic: "t", value: "v" });
    expect(await reads).toMatchObject([{ done: false }, undefined, undefined]);
  } finally {
    await node.dispose();
  }
}, 120_000);

test.each(["consume", "work"])("client: %s reports a missing topic", async (kind) => {
  await using own = new Client({ bootstrap: [server.address] });
  using _ = spyOn(console, "warn").mockImplementation(() => {});
  const { promise: reported, resolve: onRetry } = Promise.withResolvers<Error>();
  void (kind === "work"
    ? own.queue("misspelled").work(() => {}, { onRetry })
    : own.topic("misspelled").consume("g", () => {}, { onRetry }));
  expect((await reported).message).toBe("topic misspelled: UNKNOWN_TOPIC_OR_PARTITION");
});

test("[long] client: a group member that closes during an outage gives up its commit", async () => {
  const node = await Server.start();
  try {
    await using own = new Client({ bootstrap: [node.address], retryMs: 3_600_000 });
    await own.admin.createTopic({ name: "t", partitions: 1 });
    await own.producer().send({ topic: "t", value: "v" });
    const stopping = new AbortController();
    const handle = () => node.kill9().then(() => stopping.abort());
    const done = own
      .topic("t", { format: "text" })
      .consume("g", handle, { signal: stopping.signal, onRetry() {} });
    expect((await rejectionOf(done)).message).toContain("the final commit timed out");
  } finally {
    await node.dispose();
  }
}, 120_000);
