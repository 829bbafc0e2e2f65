// A key has one partition, a write can depend on its key, and a redrive can select dead letters.

import { expect, test } from "bun:test";
import { ConflictError, PermanentError, UsageError } from "../../../src/client/client.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { useNode } from "./node.ts";
import { rule, type Table } from "./rules.ts";

const node = useNode({ kafka: { "offset.metadata.max.bytes": 55 } });
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

async function newLedger(partitions = 3, configs = {}) {
  const ledger = node().client.topic(node().newName());
  await ledger.declare({ partitions, orderBy: "key", configs });
  return ledger;
}

interface Versions {
  read: (topic: string, key: string) => Promise<{ count: number; version: string }>;
  /** Returns the next version, or null for a conflict. */
  write: (topic: string, key: string, ifVersion: string) => Promise<string | null>;
}

const versions = {
  client: {
    async read(topic, key) {
      const { records, version } = await node().client.topic(topic).read({ key });
      return { count: records.length, version };
    },
    write: (topic, key, ifVersion) =>
      node()
        .client.topic(topic)
        .send(1, { key, ifVersion })
        .then(
          ({ version }) => version,
          (error) => (error instanceof ConflictError ? null : Promise.reject(error)),
        ),
  },
  http: {
    async read(topic, key) {
      const { body } = await node().http("GET", `/v1/topics/${topic}/records?key=${key}`);
      return { count: body.records.length, version: body.version };
    },
    async write(topic, key, version) {
      const path = `/v1/topics/${topic}/records?ifVersion=${version}`;
      const { status, body } = await node().http("POST", path, { key, value: 1 });
      if (status === 200) return body.version;
      if (status === 409 && body.type.endsWith("version-conflict")) return null;
      throw new Error(body.detail);
    },
  },
  grpc: {
    async read(topic, key) {
      const pages = await Array.fromAsync(
        node().rpc.consume({ topic, key: Buffer.from(key), untilEnd: true }),
      );
      return {
        count: pages.flatMap(({ records }) => records).length,
        version: pages.at(-1)?.version ?? "",
      };
    },
    write: (topic, key, ifVersion) =>
      node()
        .rpc.produce({
          topic,
          ifVersion,
          records: [{ key: Buffer.from(key), value: Buffer.from("1") }],
        })
        .then(
          ({ version }) => version,
          (error) => (error.code === 9 ? null : Promise.reject(error)),
        ),
  },
  cli: null,
  console: null,
} satisfies Table<Versions>;

rule<Versions>("one of the writes with a version wins", versions, async ({ read, write }) => {
  const { name } = await newLedger(2);
  const race = async (key: string): Promise<void> => {
    const { version } = await read(name, key);
    const results = await Promise.all(range(4).map(() => write(name, key, version)));
    const won = results.filter((each) => each !== null);
    expect(won).toHaveLength(1);
    expect(await write(name, key, won[0] ?? "")).not.toBeNull();
    // A version is the same in every interface.
    const last = await versions.client.read(name, key);
    expect([last.count, await write(name, key, last.version)]).toEqual([2, expect.any(String)]);
    expect((await read(name, key)).count).toBe(3);
  };
  await Promise.all(range(10).map((i) => race(`account-${i}`)));
});

rule<Versions>("a version that cannot be checked is refused", versions, async ({ read, write }) => {
  const ledger = await newLedger();
  const { name } = ledger;
  const { version } = await read(name, "a");
  expect(String(await rejectionOf(write(name, "b", version)))).toContain("another key");
  expect(String(await rejectionOf(write(name, "a", "7")))).toContain("malformed");
  await node().client.admin.deleteTopic(name);
  await ledger.declare({ partitions: 2 });
  expect(String(await rejectionOf(write(name, "a", version)))).toContain('orderBy: "key"');
  await ledger.declare({ orderBy: "key" });
  expect(await write(name, "a", version)).toBeNull();
  expect(await write(name, "a", (await read(name, "a")).version)).not.toBeNull();
});

test.each([
  ["the producer", {}],
  ["the topic", { "compression.type": "lz4" }],
])(
  "keys: records that %s compresses count, before and after the first condition",
  async (_, configs) => {
    const ledger = await newLedger(1, configs);
    const producer = node().client.producer({ compression: "gzip" });
    const send = (key: string) =>
      producer.send({ topic: ledger.name, key, value: "1".repeat(200) });
    const write = (key: string, version = "") => versions.client.write(ledger.name, key, version);
    const [a, b, c] = await Promise.all(["a", "b", "c"].map(send));
    await send("a");
    expect([await write("a", a?.version), await write("b", b?.version)]).toEqual([
      null,
      expect.any(String),
    ]);
    await send("c");
    expect(await write("c", c?.version)).toBeNull();
    await producer.close();
  },
);

test("keys: the records of consumers and workers have versions", async () => {
  const ledger = await newLedger();
  for (const key of ["a", "a", "b"]) await ledger.send(1, { key });
  const seen: { key: string | null; offset: number; version: string }[] = [];
  const remember = ({ key, offset, version }: (typeof seen)[number]) =>
    seen.push({ key, offset, version });
  await ledger.consume("g", remember, { untilEnd: true });
  await node().client.queue(ledger.name).work(remember, { untilEmpty: true });
  expect(new Set(seen.map(({ version }) => version)).size).toBe(3);
  const ofA = seen.filter(({ key }) => key === "a").slice(0, 2);
  const outcomes = [];
  for (const { version } of ofA)
    outcomes.push(await versions.client.write(ledger.name, "a", version));
  expect(outcomes).toEqual([null, expect.any(String)]);
});

test("keys: a read leaves out aborted records, and gives a version that covers them", async () => {
  const ledger = await newLedger(1);
  const write = (key: string, version = "") => versions.client.write(ledger.name, key, version);
  const [a, b] = await Promise.all(["a", "b"].map((key) => ledger.send(1, { key })));
  const network = openNetwork([node().address]);
  const producer = new TransactionalProducer(network, ledger.name);
  await producer.init();
  const record = { key: Buffer.from("a"), value: Buffer.from("2"), timestamp: Date.now() };
  await producer.writeRecords(ledger.name, () => [record]);
  expect([await write("a", a?.version), await write("b", b?.version)]).toEqual([
    null,
    expect.any(String),
  ]);
  await producer.end("abort");
  await network.close();
  await until("the marker", async () => (await ledger.read({ key: "b" })).records.length === 2);
  for (const [i, each] of [versions.client, versions.http, versions.grpc].entries()) {
    const { count, version } = await each.read(ledger.name, "a");
    expect([count, await write("a", version)]).toEqual([1 + i, expect.any(String)]);
  }
});

test("keys: a delayed record changes its key when it is appended", async () => {
  const ledger = await newLedger();
  const write = (version = "") => versions.client.write(ledger.name, "a", version);
  const { version } = await ledger.read({ key: "a" });
  await ledger.send(2, { key: "a", id: "reminder", delayMs: 3_600_000 });
  const next = await write(version);
  expect(next).not.toBeNull();
  await ledger.send(2, { key: "a", id: "reminder", delayMs: 0 });
  await until("the reminder", async () => (await ledger.read({ key: "a" })).records.length === 2);
  expect(await write(next ?? "")).toBeNull();
});

test("keys: the client refuses a condition that would have no effect", async () => {
  const ledger = await newLedger();
  const { version } = await ledger.read({ key: "a" });
  for (const options of [
    { key: "a", ifVersion: undefined },
    { ifVersion: version },
    { key: "a", ifVersion: version, delayMs: 1 },
  ])
    expect(await rejectionOf(ledger.send(1, options as never))).toBeInstanceOf(UsageError);
  const tooLarge = await rejectionOf(
    ledger.send("x".repeat(2e6), { key: "a", ifVersion: version }),
  );
  expect(tooLarge).toMatchObject({ codeName: "MESSAGE_TOO_LARGE" });
  expect((await ledger.send(1, { key: "a", ifVersion: version })).offset).toBe(0);
});

test("keys: over HTTP, several records share a condition, and a retry succeeds after a growth", async () => {
  const name = await node().newTopic();
  const ledger = node().client.topic(name);
  await ledger.declare({ partitions: 5, orderBy: "key" });
  const path = `/v1/topics/${name}/records?ifVersion=${(await ledger.read({ key: "a" })).version}`;
  const post = (keys: string[], query = "", headers = {}) =>
    node().http(
      "POST",
      path + query,
      { records: keys.map((key) => ({ key, value: 1 })) },
      { "content-type": "application/json", ...headers },
    );
  expect([(await post(["a", "b"])).status, (await post(["a"], "&acks=none")).status]).toEqual([
    422, 422,
  ]);
  const stored = await post(["a", "a"], "", { "idempotency-key": "1" });
  expect(stored.body.offsets).toHaveLength(2);
  expect((await post(["a", "a"], "", { "idempotency-key": "1" })).body).toEqual(stored.body);
  expect((await post(["a", "a"], "", { "idempotency-key": "2" })).status).toBe(409);
  expect((await ledger.send(1, { key: "a", ifVersion: stored.body.version })).offset).toBe(2);
});

test("keys: a record in the wrong partition fails alone, also if it is compressed", async () => {
  const ledger = await newLedger();
  const partition = partitionOfKey(Buffer.from("a"), 3);
  const other =
    ["b", "c", "d"].find((key) => partitionOfKey(Buffer.from(key), 3) !== partition) ?? "";
  const producer = node().client.producer({ compression: "gzip" });
  const send = (key: string) =>
    producer.send({ topic: ledger.name, partition, key, value: "1".repeat(200) });
  expect(await Promise.allSettled([send(other), send("a")])).toMatchObject([
    { reason: { message: expect.stringContaining("partitioner=murmur2_random") } },
    { status: "fulfilled" },
  ]);
  const records = [other, "a"].map((key) => ({ key, partition, value: 1 }));
  expect((await node().http("POST", `/v1/topics/${ledger.name}/records`, { records })).status).toBe(
    207,
  );
  expect(String(await rejectionOf(ledger.declare({ partitions: 4 })))).toContain("count is fixed");
  await producer.close();
});

type Redrive = (group: string, selection: { key?: string; offset?: number }) => Promise<unknown>;

const redrives = {
  http: (group, { key, offset }) =>
    node().http("POST", `/v1/groups/${group}/redrive`, {
      key,
      deadLetter: offset === undefined ? undefined : { partition: 0, offset },
    }),
  cli: (group, { key, offset }) =>
    node().cli([
      ...["group", "redrive", group, "--yes"],
      ...(key === undefined ? [] : ["--key", key]),
      ...(offset === undefined ? [] : ["--dead-letter", `0:${offset}`]),
    ]),
  grpc: null,
  client: null,
  // test/node/console has its test.
  console: null,
} satisfies Table<Redrive>;

/** A queue whose jobs have all failed. A job's value is the offset of its dead letter. */
async function failedQueue(keys: readonly string[]) {
  const queue = node().client.queue<number>(node().newName());
  await queue.declare({ partitions: 1 });
  await Promise.all(keys.map((key, i) => queue.send(i, { key })));
  const fail = () => Promise.reject(new PermanentError("down"));
  await queue.work(fail, { untilEmpty: true, onError() {} });
  const pending = async () => (await node().client.admin.groups.deadLetters(queue.name)).count;
  await until("the dead letters", async () => (await pending()) === keys.length);
  const run = async (): Promise<number[]> => {
    const jobs: number[] = [];
    await queue.work(({ value }) => jobs.push(value), { untilEmpty: true });
    return jobs;
  };
  return { name: queue.name, pending, run };
}

rule<Redrive>(
  "a redrive can select, and a later one skips what it has sent",
  redrives,
  async (redrive) => {
    const { name, pending, run } = await failedQueue(["a", "b", "a", "b", "c", "b"]);
    await redrive(name, { key: "b" });
    expect([await run(), await pending()]).toEqual([[1, 3, 5], 3]);
    await redrive(name, { offset: 2 });
    await redrive(name, { offset: 2 });
    expect([await run(), await pending()]).toEqual([[2], 2]);
    // It does not even try the others, so it does not depend on the leader's memory of their appends.
    const { body } = await node().http("POST", `/v1/groups/${name}/redrive`, {});
    expect(body).toMatchObject({ sent: 2, superseded: 0, remaining: 0 });
    expect([await run(), await pending()]).toEqual([[0, 4], 0]);
  },
);

test("keys: selections add up, count what they leave, and stop before their progress is lost", async () => {
  const { name, pending, run } = await failedQueue(range(60).map((i) => `k${i % 3}`));
  const redrive = (body: object) => node().http("POST", `/v1/groups/${name}/redrive`, body);
  expect((await redrive({ key: "k1", maxRecords: 5 })).body).toMatchObject({
    sent: 5,
    remaining: 15,
  });
  await Promise.all(
    [30, 33, 36].map((offset) => redrive({ deadLetter: { partition: 0, offset } })),
  );
  expect((await redrive({ maxRecords: 2 })).body).toMatchObject({ sent: 2, remaining: 50 });
  for (const deadLetter of [
    { partition: 0, offset: 60 },
    { partition: 1, offset: 0 },
  ])
    expect((await redrive({ deadLetter })).status).toBe(404);
  expect((await redrive({ key: "k1" })).body.detail).toContain("offset.metadata.max.bytes");
  expect((await redrive({})).body).toMatchObject({ superseded: 0, remaining: 0 });
  expect([(await run()).sort((a, b) => a - b), await pending()]).toEqual([range(60), 0]);
});

test("keys: a redrive of several pages sends each job once, and keeps the order of each key", async () => {
  const keys = Array.from({ length: 350 }, (_, i) => (i % 10 < 3 ? "busy" : `key-${i % 40}`));
  const { name, pending } = await failedQueue(keys);
  const redrive = async (maxRecords: number) =>
    (await node().http("POST", `/v1/groups/${name}/redrive`, { maxRecords })).body;
  expect(await redrive(130)).toMatchObject({ sent: 130, remaining: 220 });
  expect(await redrive(1000)).toMatchObject({ sent: 220, superseded: 0, remaining: 0 });
  expect(await pending()).toBe(0);
  const byKey = async (path: string) => {
    const { records } = (await node().http("GET", `/v1/topics/${path}&limit=1000`)).body;
    const jobs = (records as { key: string; value: number }[]).map(({ key, value }) => ({
      key,
      value,
    }));
    return Object.groupBy(jobs, ({ key }) => key);
  };
  expect(await byKey(`${name}/records?from=0:350`)).toEqual(
    await byKey(`dlq.${name}/records?from=earliest`),
  );
});

test("keys: a redrive moves a job to its key's partition, if the topic has become keyed", async () => {
  const { name, run } = await failedQueue(["a"]);
  await node().client.topic(name).declare({ partitions: 5, orderBy: "key" });
  expect((await node().http("POST", `/v1/groups/${name}/redrive`, {})).body.sent).toBe(1);
  const { records } = await node().client.topic(name).read({ key: "a" });
  expect(records.map(({ partition }) => partition)).toEqual([
    0,
    partitionOfKey(Buffer.from("a"), 5),
  ]);
  expect(await run()).toEqual([0]);
});

test("keys: gRPC marks a partial history, and a write rejects its version unless that was accepted", async () => {
  const { client, rpc } = node();
  const topic = "partial-grpc";
  await client.topic(topic).declare({ partitions: 1, orderBy: "key" });
  for (const value of [1, 2]) await client.topic(topic).send(value, { key: "a" });
  await client.admin.deleteRecords(topic, 0, 1);
  const read = async (options: object) =>
    (
      await Array.fromAsync(
        rpc.consume({ topic, key: Buffer.from("a"), untilEnd: true, ...options }),
      )
    ).at(-1);
  const plain = await read({});
  const accepted = await read({ acceptPartial: true });
  expect([plain?.partial, accepted?.partial, (await read({ from: "-1" }))?.partial]).toEqual([
    true,
    true,
    false,
  ]);
  const rejection = await rejectionOf(versions.grpc.write(topic, "a", plain?.version ?? ""));
  expect(String(rejection)).toContain("partial read");
  expect(await versions.grpc.write(topic, "a", accepted?.version ?? "")).toStartWith("0.3.");
});
