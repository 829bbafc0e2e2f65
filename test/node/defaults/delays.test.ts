// Gives the same delayed records to every interface. test/node/console drives the console's form.

import { expect, test } from "bun:test";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { until } from "../../harness/until.ts";
import { useNode } from "./node.ts";
import { rule, type Table } from "./rules.ts";

const node = useNode();
const day = 86_400_000;

interface Options {
  readonly id?: string;
  readonly delayMs?: number;
  readonly deliverAt?: number;
  readonly everyMs?: number;
}

const isoOf = (ms: number): string => new Date(ms).toISOString();
const pathOf = (topic: string, rest: string): string => `/v1/topics/${topic}/${rest}`;

interface Sent {
  readonly id: string;
  readonly deliverAt: number | null;
}

/** Sends the value `{"n":n}` with the key "k". Resolves to what was reported, or rejects with the reason. */
const send: Table<(topic: string, n: number, options: Options) => Promise<Sent>> = {
  console: null,
  async client(topic, n, options) {
    const given = { key: "k", ...options };
    const target = node().client.topic(topic);
    return options.everyMs === undefined
      ? target.send({ n }, given as { delayMs: number })
      : target.schedule({ n }, given as { id: string; everyMs: number });
  },
  async http(topic, n, { deliverAt, ...options }) {
    const query = { ...options, ...(deliverAt && { deliverAt: isoOf(deliverAt) }) };
    const path = pathOf(topic, `records?${new URLSearchParams(query as never).toString()}`);
    const { body } = await node().http("POST", path, { key: "k", value: { n } });
    if (body.delayed === undefined) throw new Error(body.detail);
    return { id: body.delayed[0].id, deliverAt: Date.parse(body.delayed[0].deliverAt) };
  },
  async grpc(topic, n, { id, delayMs, deliverAt }) {
    const { delayed } = await node().rpc.produce({
      topic,
      records: [{ key: Buffer.from("k"), value: Buffer.from(JSON.stringify({ n })) }],
      delay: {
        ...(id && { id }),
        ...(delayMs && { delayMs: BigInt(delayMs) }),
        ...(deliverAt && { deliverAt: timestampFromMs(deliverAt) }),
      },
    });
    const time = delayed[0]?.deliverAt;
    return { id: delayed[0]?.id ?? "", deliverAt: time ? timestampMs(time) : null };
  },
  async cli(topic, n, { id, delayMs, deliverAt, everyMs }) {
    const [delay, every] = [delayMs, everyMs].map((ms) => ms && `${ms}ms`);
    const flags = { id, delay, every, at: deliverAt && isoOf(deliverAt) };
    const { code, out, err } = await node().cli([
      ...["produce", topic, JSON.stringify({ n }), "-k", "k", "-o", "json"],
      ...Object.entries(flags).flatMap(([name, value]) => (value ? `--${name}=${value}` : [])),
    ]);
    if (code !== 0) throw new Error(err);
    return JSON.parse(out);
  },
};

async function stored(topic: string) {
  const { body } = await node().http("GET", pathOf(topic, "records?from=earliest"));
  return body.records as { key: string; value: { n: number }; timestamp: string }[];
}

rule("a delayed record waits, can be replaced, and is not early", send, async (sendTo) => {
  const topic = await node().newTopic({ partitions: 3 });
  const deliverAt = Date.now() + day;
  const { id } = await sendTo(topic, 1, { deliverAt });
  const found = await node().client.topic(topic).lookUp({ id });
  expect(found).toMatchObject({ deliverAt, key: "k", value: { n: 1 } });
  const later = await sendTo(topic, 1, { id, delayMs: 2 * day });
  const moved = await node().client.topic(topic).lookUp({ id });
  expect(later).toMatchObject({ id, deliverAt: moved?.deliverAt });
  const sentAt = Date.now();
  await sendTo(topic, 2, { id, delayMs: 150 });
  await until("the delivery", async () => (await stored(topic)).length > 0);
  const records = await stored(topic);
  expect(records).toMatchObject([{ key: "k", value: { n: 2 } }]);
  expect(Date.parse(records[0]?.timestamp ?? "")).toBeGreaterThanOrEqual(sentAt + 150);
  expect(await sendTo(topic, 3, { id }).catch(String)).toContain("names a waiting record");
  expect(await sendTo(topic, 3, { deliverAt: 1_800_000_000 }).catch(String)).toContain("seconds");
  expect((await node().client.topic(topic).delays()).count).toBe(0);
});

rule("only a new start moves a schedule", { ...send, grpc: null }, async (sendTo) => {
  const topic = await node().newTopic();
  const id = "backup";
  const start = Date.UTC(2090, 0, 2, 3);
  const declare = async (options: Options) =>
    (await sendTo(topic, 1, { id, everyMs: day, ...options })).deliverAt;
  expect(await declare({ deliverAt: start })).toBe(start);
  expect(await declare({ delayMs: 5000 })).toBe(start);
  expect(await declare({ deliverAt: start + 7_200_000 })).toBe(start + 7_200_000);
  expect(await sendTo(topic, 2, { id, delayMs: 100 }).catch(String)).toContain("to a schedule");
  expect(await node().client.topic(topic).schedules()).toMatchObject([
    { deliverAt: start + 7_200_000 },
  ]);
});

test("defaults: a rejected record does not fail the others of its batch", async () => {
  const topic = node().client.topic(await node().newTopic());
  await topic.schedule(1, { id: "report", everyMs: day });
  const results = await Promise.allSettled([
    topic.send(2, { id: "other", delayMs: day }),
    topic.send(3, { id: "report", delayMs: day }),
    topic.schedule(4, { id: "last", cron: "0 9 L * *", deliverAt: Date.UTC(2090, 1, 1) }),
  ]);
  expect(results).toMatchObject([
    { status: "fulfilled" },
    { status: "rejected" },
    { value: { deliverAt: Date.UTC(2090, 1, 28, 9) } },
  ]);
});

interface Inspector {
  valueOf(topic: string, id: string): Promise<unknown>;
  cancel(topic: string, id: string): Promise<boolean>;
  count(topic: string): Promise<number>;
  schedules(topic: string): Promise<unknown>;
  /** Of the first `count` records, or of those with the key. */
  values(topic: string, count: number, key?: string): Promise<unknown[]>;
  cancelKey(topic: string, key: string): Promise<number>;
}

const delayedCli = (...args: string[]) => node().cli(["delayed", ...args, "-o", "json"]);
const delayedHttp = async (method: string, topic: string, id: string) =>
  (await node().http(method, pathOf(topic, `delayed/${encodeURIComponent(id)}`))).body;

const inspect: Table<Inspector> = {
  grpc: null,
  console: null,
  client: {
    valueOf: async (topic, id) => (await node().client.topic(topic).lookUp({ id }))?.value,
    cancel: (topic, id) => node().client.topic(topic).cancel({ id }),
    count: async (topic) => (await node().client.topic(topic).delays()).count,
    schedules: (topic) => node().client.topic(topic).schedules(),
    async values(topic, count, key) {
      const values: unknown[] = [];
      for (let after: string | undefined | null; after !== null && values.length < count;) {
        const page = await node().client.topic(topic).listWaiting({ key, limit: 1, after });
        values.push(...page.records.map(({ value }) => value));
        after = page.next;
      }
      return values;
    },
    cancelKey: (topic, key) => node().client.topic(topic).cancelByKey({ key }),
  },
  http: {
    valueOf: async (topic, id) => (await delayedHttp("GET", topic, id)).value,
    cancel: async (topic, id) => (await delayedHttp("DELETE", topic, id)).canceled,
    count: async (topic) => (await node().http("GET", pathOf(topic, "delayed"))).body.count,
    schedules: async (topic) => (await node().http("GET", pathOf(topic, "schedules"))).body.items,
    async values(topic, count, key) {
      const values: unknown[] = [];
      for (let cursor: string | null = ""; cursor !== null && values.length < count;) {
        const query = new URLSearchParams({
          limit: "1",
          ...(key && { key }),
          ...(cursor && { cursor }),
        });
        const { body } = await node().http(
          "GET",
          pathOf(topic, `delayed-records?${query.toString()}`),
        );
        values.push(...body.items.map(({ value }: { value: unknown }) => value));
        cursor = body.nextCursor;
      }
      return values;
    },
    async cancelKey(topic, key) {
      const path = pathOf(topic, "delayed-records/cancel");
      return (await node().http("POST", path, { key })).body.canceledCount;
    },
  },
  cli: {
    async valueOf(topic, id) {
      const { out } = await delayedCli("get", topic, id);
      return out === "" ? undefined : JSON.parse(out).value;
    },
    cancel: async (topic, id) => (await delayedCli("cancel", topic, id)).code === 0,
    count: async (topic) => JSON.parse((await delayedCli("describe", topic)).out).count,
    schedules: async (topic) => JSON.parse((await delayedCli("schedules", topic)).out),
    async values(topic, count, key) {
      const { out } = await delayedCli("list", topic, `-n${count}`, ...(key ? ["-k", key] : []));
      return JSON.parse(out).map(({ value }: { value: string }) => JSON.parse(value));
    },
    async cancelKey(topic, key) {
      const { err } = await delayedCli("cancel", topic, "--key", key, "--yes");
      return Number(/canceled (\d+)/.exec(err)?.[1]);
    },
  },
};

rule("a waiting record is counted, looked up and canceled once", inspect, async (via) => {
  const topic = await node().newTopic();
  const id = "invoice/ü 7?";
  await node().client.topic(topic).send("123", { id, delayMs: day });
  const query = "records?id=daily&cron=0+9+*+*+*&timeZone=Europe/Berlin";
  expect((await node().http("POST", pathOf(topic, query), { value: 1 })).status).toBe(200);
  expect(await via.count(topic)).toBe(2);
  expect(await via.schedules(topic)).toMatchObject([{ id: "daily", timeZone: "Europe/Berlin" }]);
  expect(await via.valueOf(topic, id)).toMatch(/^"?123"?$/);
  expect([await via.cancel(topic, id), await via.cancel(topic, id)]).toEqual([true, false]);
  expect(await via.valueOf(topic, id)).toBeUndefined();
});

rule("waiting records are listed by due time, and canceled by key", inspect, async (via) => {
  const topic = await node().newTopic();
  const key = "customer/ü 7&";
  const target = node().client.topic(topic);
  await target.send(3, { key, delayMs: 3 * day });
  await target.send(1, { key: "other", delayMs: day });
  await target.schedule(2, { key, id: "twice", everyMs: 2 * day });
  expect(await via.values(topic, 2)).toEqual([1, 2]);
  expect(await via.values(topic, 9, key)).toEqual([2, 3]);
  expect(await via.cancelKey(topic, key)).toBe(2);
  expect(await target.listWaiting()).toMatchObject({ records: [{ key: "other" }], next: null });
});

test("defaults: a cancel without a key, and a listing with a bad cursor, are rejected", async () => {
  const topic = await node().newTopic();
  const path = pathOf(topic, "delayed-records");
  expect((await node().http("GET", path)).body).toEqual({ items: [], nextCursor: null });
  await node().client.topic(topic).send(1, { delayMs: day });
  expect((await node().http("POST", `${path}/cancel`, {})).status).toBe(422);
  expect((await node().http("GET", `${path}?cursor=x`)).body.detail).toContain("cursor");
  const cancel = node()
    .client.topic(topic)
    .cancelByKey({} as { key: string });
  expect(await cancel.catch(String)).toContain("key must be");
  expect((await node().client.topic(topic).delays()).count).toBe(1);
});

test("defaults: a retry over HTTP keeps a delayed record's ID, and a cancel's result", async () => {
  const topic = await node().newTopic();
  const headers = { "content-type": "application/json", "idempotency-key": "once" };
  const records = [{ value: 1 }, { value: 2 }];
  const post = (query: string) =>
    node().http("POST", pathOf(topic, `records?${query}`), { records }, headers);
  const { body } = await post(`delayMs=${day}`);
  expect(Date.parse(body.delayed[0].deliverAt)).toBeGreaterThan(Date.now() + day / 2);
  expect((await post(`delayMs=${day}`)).body).toEqual(body);
  expect((await node().client.topic(topic).delays()).count).toBe(2);
  expect((await post("delayMs=5&id=one")).body.detail).toContain("several");
  const path = pathOf(topic, `delayed/${body.delayed[1].id}`);
  for (let attempt = 0; attempt < 2; attempt += 1)
    expect((await node().http("DELETE", path, undefined, headers)).body.canceled).toBe(true);
  const metrics = await (await fetch(`${node().base}/metrics`)).text();
  expect(metrics).toContain(`pyralog_delayed_records{topic="${topic}"} 1`);
  expect(metrics).toContain(`pyralog_delayed_lateness_seconds{topic="${topic}"} 0`);
  // With another ID, the same key is not a retry.
  const other = pathOf(topic, `delayed/${body.delayed[0].id}`);
  expect((await node().http("DELETE", other, undefined, headers)).body.canceled).toBe(true);
  expect((await node().client.topic(topic).delays()).count).toBe(0);
  const listed = async (query: string) =>
    JSON.stringify((await node().http("GET", `/v1/topics${query}`)).body);
  expect(await listed("")).not.toContain("__delayed.");
  expect(await listed("?internal=true")).toContain(`__delayed.${topic}`);
});
