// With the defaults, our readers hide aborted records, and a group skips no record unnoticed.

import { expect, setDefaultTimeout, test } from "bun:test";
import { decodeGroupRecord } from "../../../src/core/coordinator/groups.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { until } from "../../harness/until.ts";
import { openEvents } from "../http/event_stream.ts";
import { useNode } from "./node.ts";
import { adapters, rule, type Table } from "./rules.ts";

setDefaultTimeout(60_000);
const node = useNode();

const valuesOf = (records: readonly { readonly value: unknown }[]) =>
  records.map(({ value }) => value);
const recordsPath = (topic: string) => `/v1/topics/${topic}/records`;

async function call(method: string, path: string, json?: unknown, accept = "application/json") {
  const headers = { accept, "content-type": "application/json" };
  const { status, body } = await node().http(method, path, json, headers);
  if (status >= 300) throw new Error(JSON.stringify(body));
  return body;
}

async function consumeWithCli(topic: string, ...args: string[]): Promise<unknown[]> {
  const { code, out, err } = await node().cli(["consume", topic, "--raw", ...args]);
  if (code !== 0) throw new Error(err);
  return out.match(/.+/g)?.map(Number) ?? [];
}

function write(topic: string, partition: number, ...values: number[]) {
  const records = values.map((value) => ({ partition, value }));
  return call("POST", recordsPath(topic), { records });
}

/** Runs a member of the group until it has read everything, and returns the values that it got. */
type Member = (topic: string, group: string, options?: { from: "latest" }) => Promise<unknown[]>;

const members: Table<Member> & Record<"http" | "cli", Member> = {
  async http(topic, group, options) {
    const values = [];
    for (;;) {
      const { records, lease } = await call("POST", `/v1/groups/${group}/poll`, {
        topic,
        ...options,
      });
      if (lease === null) return values;
      values.push(...valuesOf(records));
      await call("POST", `/v1/groups/${group}/ack`, { lease });
    }
  },
  cli: (topic, group, options) =>
    consumeWithCli(topic, "-g", group, ...(options ? ["--from", options.from] : [])),
  async client(topic, group, options) {
    const values: unknown[] = [];
    await node()
      .client.topic(topic)
      .consume(group, ({ value }) => void values.push(value), { untilEnd: true, ...options });
    return values;
  },
  grpc: null,
  console: null,
};

/** Writes 1 in an aborted transaction, 2 in a committed one, 3 in an open one, and then 4. */
async function newTransactionalTopic(): Promise<string> {
  const topic = await node().newTopic();
  const network = openNetwork([node().address]);
  const producer = new TransactionalProducer(network, topic);
  await producer.init();
  for (const [value, outcome] of [
    ["1", "abort"],
    ["2", "commit"],
    ["3", null],
  ] as const) {
    await producer.write(topic, Buffer.from(value), 1);
    if (outcome !== null) await producer.end(outcome);
  }
  await network.close();
  await write(topic, 0, 4);
  return topic;
}

async function linkTo(topic: string): Promise<string> {
  return (await call("POST", `/v1/topics/${topic}/links`, { allKeys: true })).path;
}

const readerOf = (name: keyof typeof adapters) => async (topic: string) =>
  valuesOf(await adapters[name].read(node(), topic));

const readers: Table<(topic: string) => Promise<unknown[]>> = {
  http: readerOf("http"),
  grpc: readerOf("grpc"),
  cli: readerOf("cli"),
  client: readerOf("client"),
  console: readerOf("console"),
  async "http events"(topic) {
    using events = await openEvents(`${node().base}${recordsPath(topic)}?from=earliest`);
    return await events.values(1);
  },
  "http link": async (topic) => valuesOf((await call("GET", await linkTo(topic))).records),
  "http poll": (topic) => members.http(topic, node().newName()),
  "http search": async (topic) =>
    valuesOf((await call("POST", `/v1/topics/${topic}/search`, {})).records),
  async "http single record"(topic) {
    const path = `/v1/topics/${topic}/partitions/0/records`;
    const all = await Promise.all([0, 2, 4, 5].map((at) => node().http("GET", `${path}/${at}`)));
    return all.flatMap(({ status, body }) => (status === 404 ? [] : body.value));
  },
  async "http REST Proxy"(topic) {
    const path = `/topics/${topic}/partitions/0/records?offset=0&timeout=0&max_bytes=1`;
    return valuesOf(await call("GET", path, undefined, "application/vnd.kafka.json.v2+json"));
  },
  "cli group": (topic) => members.cli(topic, node().newName()),
  "cli search": (topic) => consumeWithCli(topic, "--where", "true"),
};

rule("aborted and open transactions are hidden", readers, async (read) => {
  expect(await read(await newTransactionalTopic())).toEqual([2]);
});

test("defaults: a reader can choose to see all records, unless it holds a link", async () => {
  const topic = await newTransactionalTopic();
  const query = "isolation=read_uncommitted";
  const { records } = await call("GET", `${recordsPath(topic)}?${query}`);
  expect(valuesOf(records)).toEqual([1, 2, 3, 4]);
  const pages = await Array.fromAsync(
    node().rpc.consume({ topic, untilEnd: true, readUncommitted: true }),
  );
  expect(pages.flatMap((page) => page.records)).toHaveLength(4);
  expect(await consumeWithCli(topic, "--isolation", "read_uncommitted")).toEqual([1, 2, 3, 4]);
  const link = await linkTo(topic);
  expect((await node().http("GET", `${link}&${query}`)).status).toBe(403);
  expect(valuesOf((await call("GET", `${link}&isolation=read_committed`)).records)).toEqual([2]);
});

test("defaults: a search and the CLI report the open transaction at which they stop", async () => {
  const topic = await newTransactionalTopic();
  const search = (json: object) => call("POST", `/v1/topics/${topic}/search`, json);
  expect((await search({})).blocked).toBe(2);
  for (const json of [{ to: "offset:4" }, { isolation: "read_uncommitted" }])
    expect((await search(json)).blocked).toBeUndefined();
  for (const args of [[], ["--where", "true"]])
    expect((await node().cli(["consume", topic, ...args])).err).toContain(
      `an open transaction holds back the later records of ${topic}`,
    );
});

test("defaults: the lag report names the transaction that a group or a queue waits for", async () => {
  const topic = await newTransactionalTopic();
  const group = node().newName();
  const queue = node().newName();
  await members.http(topic, group);
  await node()
    .client.queue(topic, { group: queue })
    .work(() => {}, { untilEmpty: true });
  for (const name of [group, queue])
    await until(
      `the report of ${name} has the cause`,
      async () => {
        const { groups } = node().client.admin;
        const { causes } = await groups.explainLag(await groups.describe(name));
        return causes.some(({ reason }) =>
          reason.startsWith(`transaction "${topic}" has been open`),
        );
      },
      30_000,
    );
});

rule("latest skips only the records that existed when the group began", members, async (run) => {
  const topic = await node().newTopic({ partitions: 2 });
  const group = node().newName();
  await write(topic, 0, 1);
  await write(topic, 1, 2);
  expect(await run(topic, group, { from: "latest" })).toEqual([]);
  await node().client.topic(topic).declare({ partitions: 3 });
  await write(topic, 1, 3);
  await write(topic, 2, 4);
  // The coordinator assigns an added partition after a moment.
  const values: unknown[] = [];
  const runAgain = async () => values.push(...(await run(topic, group, { from: "latest" }))) >= 2;
  await until("the group has the two new records", runAgain, 20_000);
  expect(values.sort()).toEqual([3, 4]);
});

test("defaults: latest reads all of a topic that is created after the group began", async () => {
  const name = node().newName();
  const group = node().newName();
  const values: unknown[] = [];
  const stop = new AbortController();
  const options = { from: "latest", signal: stop.signal, onRetry() {} } as const;
  const topic = node().client.topic(name);
  const consume = () => topic.consume(group, ({ value }) => void values.push(value), options);
  const running = [consume()];
  await until("the member has joined", async () => {
    const { body } = await node().http("GET", `/v1/groups/${group}`);
    return body.members?.length === 1;
  });
  await topic.declare({ partitions: 2 });
  await Promise.all([write(name, 0, 1), write(name, 1, 2)]);
  // This member has never seen the cluster without the topic, and gets its partitions first.
  running.push(consume());
  await until("both records are handled", () => new Set(values).size === 2, 30_000);
  stop.abort();
  await Promise.all(running);
});

test("defaults: a poll with latest begins its group even if the topic does not exist", async () => {
  const topic = node().newName();
  const group = node().newName();
  const options = { from: "latest" } as const;
  const { status } = await node().http("POST", `/v1/groups/${group}/poll`, { topic, ...options });
  expect([status, await node().client.admin.groups.offsets(group)]).toEqual([404, []]);
  await node().client.topic(topic).declare({ partitions: 2 });
  await Promise.all([write(topic, 0, 1), write(topic, 1, 2)]);
  expect((await members.http(topic, group, options)).sort()).toEqual([1, 2]);
});

rule("latest reads all of a topic that was deleted and created again", members, async (run) => {
  const topic = await node().newTopic();
  const group = node().newName();
  await write(topic, 0, 1);
  expect(await run(topic, group, { from: "latest" })).toEqual([]);
  await node().client.admin.deleteTopic(topic);
  await node().client.topic(topic).declare({ partitions: 1 });
  await write(topic, 0, 2);
  const values: unknown[] = [];
  const runAgain = async () => values.push(...(await run(topic, group, { from: "latest" }))) > 0;
  await until("the group has the new record", runAgain, 20_000);
  expect(values).toEqual([2]);
});

// own_consumers.test.ts shows, on a simulated clock, how long the coordinator keeps such an offset.
rule("a group's offsets are stored as those of our own consumer", members, async (run) => {
  const topic = await node().newTopic();
  const group = node().newName();
  await write(topic, 0, 1);
  await run(topic, group);
  const log = node().client.consumer([{ topic: "__consumer_offsets" }], { untilEnd: true });
  const commits = (await Array.fromAsync(log))
    .flatMap(({ records }) => records.map(decodeGroupRecord))
    .filter((each) => each !== null && !isRejected(each) && each.kind === "offset-commit")
    .filter((each) => each.group === group);
  expect(commits.at(-1)?.value).toMatchObject({ offset: 1, isOwnClient: true });
});

/** Returns a group that has read the value 0 of each partition, whose values 1 and 2 are deleted. */
async function newGroupWithGap(run: Member, partitions: number) {
  const topic = await node().newTopic({ partitions });
  const group = node().newName();
  for (let partition = 0; partition < partitions; partition += 1) await write(topic, partition, 0);
  await run(topic, group);
  for (let partition = 0; partition < partitions; partition += 1)
    await write(topic, partition, 1, 2, 3);
  expect((await node().cli(["topic", "trim", topic, "--before", "3", "--yes"])).code).toBe(0);
  return { topic, group };
}

rule("a group does not pass deleted records", members, async (run) => {
  const { topic, group } = await newGroupWithGap(run, 1);
  expect(await run(topic, group).catch(String)).toMatch(
    /offsets 1 to 2 .*were deleted before group/,
  );
  const offsets = await node().client.admin.groups.offsets(group);
  expect(offsets).toMatchObject([{ topic, offset: 1 }]);
});

test("defaults: one acknowledgment skips the deleted records of a poll", async () => {
  const { topic, group } = await newGroupWithGap(members.http, 2);
  const poll = (json = {}) => node().http("POST", `/v1/groups/${group}/poll`, { topic, ...json });
  await poll({ leaseMs: 1 });
  const { status, body } = await poll({ waitMs: 10_000 });
  expect([status, body.type]).toEqual([422, "https://pyralog.dev/problems/records-deleted"]);
  expect(body.gaps).toHaveLength(2);
  expect(body.gaps).toContainEqual({ partition: 1, offset: 1, next: 3 });
  expect((await poll()).body.records).toEqual([]);
  await call("POST", `/v1/groups/${group}/ack`, { lease: body.skipLease });
  expect(await members.http(topic, group)).toEqual([3, 3]);
});
