// What a standby keeps right through a failover or a promotion with the default options.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { Client, type Queue } from "../../src/client/client.ts";
import {
  failoverGapDefault as gap,
  offsetGapsConfig,
} from "../../src/contracts/operations/offset_gaps.ts";
import { Cluster } from "../../src/mirror/cluster.ts";
import { leaveGaps } from "../../src/mirror/failover_gaps.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { until } from "../harness/until.ts";
import { get, linesType, send, startHttp } from "../node/http/http.ts";
import { TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import type { Acl } from "../../src/contracts/access/acls.ts";
import { call } from "../node/registry/http.ts";
import { MirroredSchemas } from "../../src/cli/schema/mirrored_schemas.ts";
import { mirrorSourceConfig } from "../../src/contracts/operations/mirror.ts";
import * as promotion from "../../src/mirror/promotion.ts";
import { SeenEntries } from "../../src/mirror/seen_entries.ts";
import { ClusterFixture } from "../harness/servers/cluster_fixture.ts";

type Side = Awaited<ReturnType<typeof start>>;
const stack = new AsyncDisposableStack();
let main: Side;
let standby: Side;

async function start(authorization = { superUser: "User:ANONYMOUS", allowsUnprotected: false }) {
  const http = await startHttp({
    kafka: { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 },
    authorization,
  });
  stack.defer(() => http.server.dispose());
  const options = { bootstrap: [http.server.address] };
  const client = stack.use(new Client(options));
  const cluster = stack.use(new Cluster(options));
  const run = (...args: string[]) => cli([...args, "-b", http.server.address]);
  return { ...http, client, cluster, admin: client.admin, run };
}

beforeAll(async () => {
  [main, standby] = await Promise.all([start(), start()]);
}, 60_000);
afterAll(() => stack.disposeAsync());

function startMirror(topics: string, flags: string[] = [], from = main, to = standby) {
  const sides = ["--from", from.server.address, "-b", to.server.address];
  const mirror = new RunningCli(["mirror", "--topics", topics, ...sides, ...flags]);
  return {
    async [Symbol.asyncDispose]() {
      mirror.signal("SIGTERM");
      await mirror.waitForExit();
    },
  };
}

async function failOver(topics: string): Promise<void> {
  const result = await standby.run("mirror", "failover", "--topics", topics, "--yes");
  expect(result).toMatchObject({ code: 0, err: expect.not.stringContaining("unused offsets") });
}

const urlOf = ({ base }: Side, topic: string) => `${base()}/v1/topics/${topic}/records`;

async function write(side: Side, topic: string, values: string): Promise<void> {
  const records = Array.from(values, (value) => ({ key: value, value }));
  expect((await send(urlOf(side, topic), "POST", { records })).status).toBe(200);
}

async function read(side: Side, topic: string, query = ""): Promise<string> {
  const { records = [] } = (await get(`${urlOf(side, topic)}?${query}`)).body;
  return records.map(({ value }: { value: string }) => value).join("");
}

const untilRead = (side: Side, topic: string, values: string) =>
  until(`${topic} has ${values}`, async () => (await read(side, topic)) === values);

// This comes first, because the source has no say in quotas once a topic is promoted.
test("failover: an ACL or quota that is removed while the mirror is down leaves the standby", async () => {
  const aclOf = (user: string): Acl => ({
    resourceType: "Topic",
    resourceName: "payroll",
    patternType: "Literal",
    principal: `User:${user}`,
    host: "*",
    operation: "Read",
    permission: "Allow",
  });
  const untilCounts = (acls: number, quotas: number) =>
    until(`the standby has ${acls} ACLs and ${quotas} quotas`, async () => {
      const { admin } = standby;
      return (
        (await admin.acls.list()).length === acls && (await admin.quotas.list()).length === quotas
      );
    });
  await write(main, "payroll", "a");
  await main.admin.acls.create([aclOf("contractor")]);
  await main.admin.quotas.alter({ user: "contractor" }, { producer_byte_rate: 1000 });
  await standby.admin.acls.create([aclOf("own")]);
  {
    await using _ = startMirror("payroll", ["--acls", "--quotas"]);
    await untilCounts(2, 1);
  }
  await main.admin.acls.delete([aclOf("contractor")]);
  await main.admin.quotas.alter({ user: "contractor" }, { producer_byte_rate: null });
  await using _ = startMirror("payroll", ["--acls", "--quotas"]);
  await untilCounts(1, 0);
  expect(await standby.admin.acls.list()).toEqual([aclOf("own")]);
}, 60_000);

test("failover: a reader that was ahead gets every new record, and no lag or count has the gap", async () => {
  await write(main, "events", "abc");
  {
    await using _ = startMirror("events");
    await untilRead(standby, "events", "abc");
  }
  // An earlier failover was interrupted after it had left its gap.
  await leaveGaps(standby.cluster, await standby.admin.topic("events"), gap);
  await failOver("events");
  await write(standby, "events", "de");
  const { admin, base, client } = standby;
  expect(await read(standby, "events", "from=0:500")).toBe("de");
  const saved: string = (await get(urlOf(main, "events"))).body.next;
  expect(await read(standby, "events", `from=${saved}`)).toBe("de");
  const tag = saved.split("@")[1];
  expect(await read(standby, "events", `from=0:500@${tag}`)).toBe("de");
  for (const position of [`0:${2 * gap + 4}@${tag}`, "0:1@absent"])
    expect((await get(`${urlOf(standby, "events")}?from=${position}`)).status).toBe(410);
  expect(await read(standby, "events", "from=last:3")).toBe("cde");
  const last = await standby.run("consume", "events", "--from", "last:3", "--format", "%k");
  expect(last.out).toBe("cde");
  const consumer = client.consumer([{ topic: "events" }]);
  await consumer.start();
  expect(consumer.positions).toMatchObject([{ offset: 0, lag: 5, end: 2 * gap + 5 }]);
  consumer.close();

  await admin.groups.reset("audit", { to: "latest", topics: ["events"] });
  const reset = await standby.run(
    "group",
    "reset",
    "audit",
    "--all-topics",
    "--to",
    "shift:-4",
    "-o",
    "json",
  );
  expect(JSON.parse(reset.out)).toMatchObject([{ after: 1, lag: 4 }]);
  expect(await admin.groups.lag("audit")).toMatchObject([{ lag: 4 }]);
  expect((await get(`${base()}/v1/groups/audit/lag`)).body).toMatchObject({ lag: 4 });
  const groups = (await get(`${base()}/v1/groups?lag=true&prefix=audit`)).body.items;
  expect(groups).toMatchObject([{ lag: { records: 4 } }]);
  expect((await get(`${base()}/metrics`)).body).toMatch(/consumer_group_lag\{.*audit.*\} 4\n/);
  const topics = JSON.parse((await standby.run("topic", "list", "-o", "json")).out);
  expect(topics).toContainEqual(expect.objectContaining({ name: "events", records: 5 }));
  const search = `${base()}/v1/topics/events/search`;
  const found = (await send(search, "POST", { order: "newest", limit: 3 })).body;
  expect(found).toMatchObject({ remaining: 2, records: ["e", "d", "c"].map((key) => ({ key })) });

  // The way back copies the gap, and what is known about it.
  await main.admin.deleteTopic("events");
  await using _ = startMirror("events", [], standby, main);
  await untilRead(main, "events", "abcde");
  expect(await read(main, "events", "from=last:3")).toBe("cde");
}, 60_000);

test.each([
  ["plain", {}],
  ["ordered", { orderBy: "key" }],
  ["tracked", { trackJobs: true }],
] as const)(
  "failover: a queue (%s) neither counts the gap nor stops at it",
  async (name, options) => {
    await main.client.queue(name).declare(options);
    await write(main, name, "ab");
    {
      await using _ = startMirror(`${name},dlq.${name}`);
      await untilRead(standby, name, "ab");
      await until("the queue is copied", async () => {
        const configs = await standby.admin.groups.configs(name).catch(() => []);
        return configs.some(({ source }) => source === "group");
      });
    }
    await failOver(`${name},dlq.${name}`);
    const queue = standby.client.queue(name);
    await queue.declare(options);
    await write(standby, name, "c");
    expect(await queue.counts()).toMatchObject({ waiting: 3, dead: 0 });
    expect(await standby.admin.groups.deadLetters(name)).toMatchObject({ count: 0 });
    const { groups } = standby.admin;
    const skip = await groups.reset(name, { to: "latest", topics: [name], dryRun: true });
    expect(skip.jobs).toMatchObject({ skipped: 3 });
    let count = 0;
    await queue.work(() => void (count += 1), { untilEmpty: true });
    expect(count).toBe(3);
    expect(await queue.counts()).toMatchObject({ waiting: 0, dead: 0 });
    const replay = await groups.reset(name, { to: "earliest", dryRun: true });
    expect(replay.jobs).toMatchObject({ repeated: 3 });
  },
  60_000,
);

test("failover: dead jobs are listed, counted and sent back across the gap", async () => {
  const topics = "mails,dlq.mails";
  const fail = async (queue: Queue<unknown>, ...values: string[]) => {
    for (const value of values) await queue.send(value, { key: value });
    await queue.work(() => Promise.reject(new Error("down")), { untilEmpty: true, onError() {} });
  };
  const before = main.client.queue("mails");
  const queue = standby.client.queue("mails");
  await before.declare({ attempts: 1 });
  await fail(before, "a", "b", "c");
  expect(await before.deleteDead({ key: "b" })).toBe(1);
  {
    await using _ = startMirror(topics);
    await until("the queue is copied", async () => {
      const counts = await queue.counts().catch(() => null);
      const lags = await standby.admin.groups.lag("mails").catch(() => []);
      return counts?.dead === 2 && lags[0]?.lag === 0;
    });
    expect(await queue.deleteDead({ all: true }).catch(String)).toContain("is a mirror");
  }
  await failOver(topics);
  await fail(queue, "d");
  const jobs = await Array.fromAsync(queue.jobs({ state: "dead", order: "newest" }));
  expect([jobs.map(({ value }) => value), (await queue.counts()).dead]).toEqual([
    ["d", "c", "a"],
    3,
  ]);
  expect(await queue.redrive({ all: true })).toMatchObject({ sent: 3 });
  expect(await queue.counts()).toMatchObject({ waiting: 3, dead: 0 });
}, 60_000);

test("failover: a key's history and version reach across the gap", async () => {
  const configs = { "pyralog.key.partitioner": "murmur2" };
  await main.admin.createTopic({ name: "ledger", configs });
  await write(main, "ledger", "ab");
  {
    await using _ = startMirror("ledger");
    await untilRead(standby, "ledger", "ab");
  }
  await failOver("ledger");
  const ledger = standby.client.topic("ledger", { format: "text" });
  const { version } = await ledger.read({ key: "a" });
  await ledger.send("c", { key: "a", ifVersion: version });
  expect(await read(standby, "ledger", "key=a")).toBe("ac");
  expect(await read(standby, "ledger", "key=b&from=last:1")).toBe("b");
}, 60_000);

test("failover: a copied delayed record survives although the copy of its topic lags", async () => {
  const reminders = main.client.topic("reminders", { format: "text" });
  const pause = (value: boolean) =>
    main.admin.configure({ topic: "reminders" }, { "pyralog.delay.paused": value });
  const waitingCount = async () =>
    (
      await standby.client
        .topic("reminders")
        .delays()
        .catch(() => null)
    )?.count;
  await reminders.declare();
  await pause(true);
  await reminders.send("r", { id: "r", delayMs: 0 });
  {
    await using _ = startMirror("reminders");
    await until("the record waits in the standby", async () => (await waitingCount()) === 1);
    // An open transaction keeps the mirror from copying the delivery.
    const producer = new TransactionalProducer(main.cluster.network, "reminders");
    await producer.init();
    await producer.write("reminders", Buffer.from("x"), 1);
    await pause(false);
    await until("the record is delivered", async () => (await reminders.delays()).count === 0);
    await until("the mirror has seen the deletion", async () => {
      const report = (await standby.cluster.reports()).get("__delayed.reminders");
      return (report?.lag ?? 0) > 1;
    });
    expect(await waitingCount()).toBe(1);
    // The copy of the delay topic can wait for this long before it stops.
    const configs = await standby.cluster.configs(["__delayed.reminders"]);
    expect(configs.get("__delayed.reminders")).toContainEqual(
      expect.objectContaining({ name: "delete.retention.ms", value: "86400000" }),
    );
  }
  await failOver("reminders");
  await untilRead(standby, "reminders", "r");
}, 60_000);

const mirrorConfigs = { [mirrorSourceConfig]: "cluster/topic" };

test("failover: a topic with an unavailable partition gets no gap, and --skip-offsets 0 records an earlier one", async () => {
  const fixture = await ClusterFixture.start(3, 1, { "replication.rebuild_delay_ms": 600_000 });
  await using _ = { [Symbol.asyncDispose]: () => fixture.dispose() };
  const { admin } = fixture.client;
  await admin.createTopic({ name: "spread", partitions: 3, replicas: 1, configs: mirrorConfigs });
  await admin.createTopic({ name: "whole", partitions: 1, replicas: 3, configs: mirrorConfigs });
  const { partitions } = await admin.topic("spread");
  const lost = partitions.findIndex(({ leader }) => leader === 3);
  const intact = { topic: "spread", partition: (lost + 1) % 3 };
  await fixture.cluster.server(3).stop();
  await admin.offsets(
    [intact, { topic: "whole", partition: 0 }].map((id) => ({ ...id, timestamp: -1 })),
  );
  const bootstrap = fixture.running.map((id) => fixture.cluster.server(id).address);
  await using cluster = new Cluster({ bootstrap, retryMs: 3000 });
  const failOverAll = async (skipped: number) =>
    promotion.failOver(cluster, await cluster.mirroredTopics(() => true), skipped, () => {});

  const first = await failOverAll(gap);
  expect(first.partitions).toEqual([{ topic: "whole", partition: 0, end: gap }]);
  expect([...first.failures]).toEqual([
    ["spread", expect.stringContaining(`partition ${lost} is unavailable`)],
  ]);
  expect((await cluster.range(intact)).end).toBe(0);

  // Another attempt was interrupted after its first partition.
  const spread = await admin.topic("spread");
  const interrupted = spread.partitions.filter(({ partition }) => partition === intact.partition);
  await leaveGaps(cluster, { ...spread, partitions: interrupted }, gap);
  const second = await failOverAll(0);
  expect(second.failures.size).toBe(0);
  expect(second.partitions).toContainEqual({ ...intact, end: gap });
  expect(await cluster.mirroredTopics(() => true)).toEqual([]);
  expect((await cluster.configs(["spread"])).get("spread")).toContainEqual(
    expect.objectContaining({ name: offsetGapsConfig, value: expect.stringContaining(`0+${gap}`) }),
  );
}, 120_000);

test("failover: a standby that is not finalized gets its gap and no list of ACLs, with warnings", async () => {
  const { cluster } = standby;
  const lines: string[] = [];
  const log = (line: string) => void lines.push(line);
  const configure = cluster.admin.configureTopic.bind(cluster.admin);
  // A node of this release cannot start at an earlier level.
  using _level = spyOn(cluster, "featureLevel").mockResolvedValue(10);
  using _configs = spyOn(cluster.admin, "configureTopic").mockImplementation((name, changes) =>
    offsetGapsConfig in changes ? Promise.reject(new Error("too new")) : configure(name, changes),
  );
  await standby.admin.createTopic({ name: "early", configs: mirrorConfigs });
  const topics = await cluster.mirroredTopics((name) => name === "early");
  expect((await promotion.failOver(cluster, topics, gap, log)).partitions).toMatchObject([
    { end: gap },
  ]);
  await write(standby, "early", "a");
  const seen = new SeenEntries({ source: main.cluster, destination: cluster }, "entry", log);
  await seen.load();
  await seen.save(new Set(["digest"]));
  expect((await seen.load()).size).toBe(0);
  expect(lines).toEqual([
    expect.stringContaining("will include its unused offsets"),
    expect.stringContaining("upgrade finalize"),
  ]);
}, 60_000);

const register = ({ server }: Side, subject: string, field: string, ids = {}) =>
  call(server, `POST /subjects/${subject}/versions`, {
    schema: JSON.stringify({
      type: "record",
      name: field,
      fields: [{ name: field, type: "long" }],
    }),
    ...ids,
  });

async function writeCents(topic: string, side = main, cents = 500): Promise<number> {
  await side.admin.createTopic({ name: topic });
  const { id } = await register(side, `${topic}-value`, topic);
  const url = `${urlOf(side, topic)}?valueSubject=${topic}-value`;
  expect((await send(url, "POST", { value: { [topic]: cents } })).status).toBe(200);
  return id;
}

const decode = async (side: Side, topic: string) =>
  (await get(`${urlOf(side, topic)}?valueFormat=schema`)).body.records?.[0]?.value;

test("schemas: an import takes a record only once its ID has the same schema", async () => {
  const id = await writeCents("invoices");
  const { out } = await main.run("export", "invoices");
  await standby.admin.createTopic({ name: "invoices" });
  const importLines = (text: string, ...flags: string[]) =>
    cli(["import", "invoices", ...flags, "-b", standby.server.address], { input: text });
  const upload = async (text: string) =>
    JSON.stringify((await send(urlOf(standby, "invoices"), "POST", text, linesType)).body);
  const lacks = `schema ID ${id}, which this registry lacks`;
  expect((await importLines(out)).err).toContain(lacks);
  expect(await upload(out)).toContain(lacks);
  await standby.run("schema", "import", `${main.base()}/registry`);
  const other = JSON.stringify({ ...JSON.parse(out), valueSchemaGuid: crypto.randomUUID() });
  expect((await importLines(other)).err).toContain("belongs to another schema");
  expect(await upload(other)).toContain("belongs to another schema");
  expect(await decode(standby, "invoices")).toBeUndefined();
  expect(await importLines(out)).toMatchObject({ code: 0 });
  expect(await decode(standby, "invoices")).toEqual({ invoices: 500 });
  expect(await importLines(other, "--no-schema-check")).toMatchObject({ code: 0 });
}, 60_000);

test("schemas: a mirror copies them by default, and nothing accepts an ID with another schema", async () => {
  await write(main, "untyped", "a");
  await using _ = startMirror("payments,untyped");
  await untilRead(standby, "untyped", "a");
  const id = await writeCents("payments");
  await until(
    "the record decodes",
    async () => (await decode(standby, "payments"))?.payments === 500,
  );
  expect((await register(standby, "sensors-value", "degrees")).id).toBeGreaterThan(1_000_000);

  await call(standby.server, "PUT /mode/taken?force=true", { mode: "IMPORT" });
  await register(standby, "taken", "degrees2", { id: id + 1, version: 1 });
  expect(await writeCents("refunds")).toBe(id + 1);
  await main.admin.createTopic({ name: "credits" });
  await register(main, "credits-value", "refunds");
  {
    await using _held = startMirror("refunds,credits");
    await until("both topics are stopped", async () => {
      const reports = await standby.cluster.reports();
      return ["refunds", "credits"].every((name) => reports.get(name)?.stoppedPartitions === 1);
    });
  }
  expect((await get(urlOf(standby, "refunds"))).body.records).toEqual([]);
  const failover = ["mirror", "failover", "--topics", "credits", "--yes"];
  expect(await standby.run(...failover)).toMatchObject({
    code: 1,
    err: expect.stringContaining(`credits: schema ID ${id + 1}`),
  });
  expect(await standby.run(...failover, "--no-schemas")).toMatchObject({ code: 0 });

  await using _unchecked = startMirror("refunds", ["--no-schemas"]);
  await until("the record is copied", async () => (await decode(standby, "refunds")) !== undefined);
  const run = (name: string, topic: string, ...flags: string[]) =>
    standby.run("mirror", name, "--from", main.server.address, "--topics", topic, ...flags);
  const promote = (topic: string, ...flags: string[]) =>
    run("promote", topic, "--quiet-period", "1ms", ...flags);
  const conflict = `schema ID ${id + 1} of "refunds-value" belongs to another schema`;
  expect(await run("check", "refunds")).toMatchObject({
    code: 1,
    out: expect.stringContaining(conflict),
  });
  expect((await promote("refunds")).err).toContain('cannot import "refunds-value"');
  for (const topic of ["payments", "untyped"])
    expect(await promote(topic)).toMatchObject({ code: 0 });
  expect(await promote("refunds", "--no-schemas")).toMatchObject({
    code: 0,
    err: expect.stringContaining(conflict),
  });
}, 60_000);

test("schemas: a promotion that cannot reach the source's registry refuses a topic with a subject", async () => {
  await writeCents("orders");
  await using _ = startMirror("orders", ["--no-schemas"]);
  await until(
    "the record is copied",
    async () => (await get(urlOf(standby, "orders"))).body.records?.length === 1,
  );
  const clusters = { source: main.cluster, destination: standby.cluster };
  // As with Kafka, the source's registry has no known address.
  using _level = spyOn(main.cluster, "featureLevel").mockResolvedValue(0);
  const schemas = new MirroredSchemas({ http: standby.base() }, clusters, null);
  await expect(schemas.copyForPromotion([await main.admin.topic("orders")])).rejects.toThrow(
    /the destination lacks \d schemas? of the source/,
  );
}, 60_000);

test("schemas: a failover refuses an ID that the mirror could not compare, unless the standby lacks it", async () => {
  const { server: source } = await startHttp({ node: { "server.http_addr": "off" } });
  stack.defer(() => source.dispose());
  await using client = new Client({ bootstrap: [source.address] });
  const { id } = await register(standby, "climate-value", "kelvin");
  for (const [topic, schemaId] of Object.entries({ foreign: id, unregistered: 999_999_999 })) {
    const value = Buffer.alloc(7);
    value.writeInt32BE(schemaId, 1);
    await client.topic(topic, { format: "bytes" }).send(value);
  }
  {
    // As with Kafka, the source has no registry at a known address.
    await using _ = startMirror("foreign,unregistered", [], { ...main, server: source });
    await until("both topics are copied", async () => {
      const reports = await standby.cluster.reports();
      return ["foreign", "unregistered"].every((name) => reports.get(name)?.isFirstCopy === false);
    });
  }
  const failover = (topic: string, ...flags: string[]) =>
    standby.run("mirror", "failover", "--topics", topic, "--yes", ...flags);
  expect(await failover("foreign")).toMatchObject({
    code: 1,
    err: expect.stringContaining(`schema ID ${id}, which the mirror could not compare`),
  });
  expect(await failover("foreign", "--no-schemas")).toMatchObject({ code: 0 });
  expect(await failover("unregistered")).toMatchObject({
    code: 0,
    err: expect.stringContaining("which this cluster lacks"),
  });
}, 60_000);

test("schemas: an export takes a 64-bit number for a schema ID only if the topic's subject has that ID", async () => {
  // This value has eight bytes too.
  const id = await writeCents("totals", main, 100_000);
  const key = Buffer.alloc(8);
  key.writeBigInt64BE(BigInt(id) << 24n);
  await main.client.producer().send({ topic: "totals", key, value: "a" });
  const lines = (await main.run("export", "totals")).out.trim().split("\n");
  expect(lines.map((line) => line.match(/\w+SchemaGuid/g))).toEqual([["valueSchemaGuid"], null]);
}, 60_000);

const subjectsOf = ({ server }: Side) => call(server, "GET /subjects");

test("schemas: a default mirror and its rollback change only what their topics need", async () => {
  const [old, live] = await Promise.all([start(), start()]);
  await call(live.server, "PUT /config", { compatibility: "FULL_TRANSITIVE" });
  await register(live, "other-value", "degrees");
  await writeCents("other", old);
  await register(old, "com.example.Unused", "unused");
  await register(old, "money", "money");
  await old.admin.createTopic({ name: "bills" });
  const registerBills = ({ server }: Side, fields: object[]) =>
    call(server, "POST /subjects/bills-value/versions", {
      schema: JSON.stringify({ type: "record", name: "bills", fields }),
      references: [{ name: "money", subject: "money", version: 1 }],
    });
  const sum = { name: "sum", type: "money" };
  await registerBills(old, [sum]);
  const value = { sum: { money: 5 } };
  await send(`${urlOf(old, "bills")}?valueSubject=bills-value`, "POST", { value });
  {
    await using _ = startMirror("bills", [], old, live);
    await until("the record decodes", async () => (await decode(live, "bills")) !== undefined);
  }
  const from = ["--from", old.server.address, "--topics", "bills"];
  expect(await live.run("mirror", "promote", ...from, "--quiet-period", "1ms")).toMatchObject({
    code: 0,
  });
  expect(await decode(live, "bills")).toEqual(value);
  expect(await subjectsOf(live)).toEqual(["bills-value", "money", "other-value"]);
  const levelOf = async (path: string) =>
    (await call(live.server, `GET ${path}`)).compatibilityLevel;
  expect(await levelOf("/config")).toBe("FULL_TRANSITIVE");
  expect(await levelOf("/config/bills-value")).toBe("BACKWARD");
  const changes = (await live.run("consume", "_schemas", "--format", "%k %s\n")).out.split("\n");
  const imports = changes.filter((line) => line.includes("IMPORT"));
  expect(imports.map((line) => /money|bills-value/.exec(line)?.[0])).toEqual([
    "money",
    "bills-value",
  ]);

  const { id } = await registerBills(live, [sum, { name: "tax", type: "int", default: 0 }]);
  expect(await live.run("mirror", "rollback", ...from.with(0, "--to"))).toMatchObject({ code: 0 });
  expect(await call(old.server, "GET /subjects/bills-value/versions/2")).toMatchObject({ id });
}, 60_000);

test("schemas: mirrors in both directions leave each registry its own IDs", async () => {
  const [a, b] = await Promise.all([start(), start()]);
  await writeCents("east", a);
  await write(b, "west", "w");
  const copy = (source: Side, destination: Side, topic: string) => {
    const clusters = { source: source.cluster, destination: destination.cluster };
    const schemas = new MirroredSchemas({ http: destination.base() }, clusters, null);
    return schemas.copyIfDue(new Set([topic]));
  };
  for (let round = 0; round < 2; round += 1) {
    await copy(a, b, "east");
    await copy(b, a, "west");
  }
  expect(await register(b, "next", "b")).toMatchObject({ id: 10_000_001 });
  expect(await register(a, "next", "a")).toMatchObject({ id: 20_000_001 });
}, 60_000);

test("schemas: a record type's subject is copied, and refused while the source hides it", async () => {
  const [old, next] = await Promise.all([
    start({ superUser: "User:admin", allowsUnprotected: true }),
    start(),
  ]);
  await old.admin.createTopic({ name: "mixed" });
  await register(old, "com.example.Paid", "paid");
  await register(old, "com.example.Rare", "rare");
  await send(`${urlOf(old, "mixed")}?valueSubject=com.example.Paid`, "POST", {
    value: { paid: 5 },
  });
  const deny: Acl = {
    resourceType: "Topic",
    resourceName: "com.example.",
    patternType: "Prefixed",
    principal: "User:ANONYMOUS",
    host: "*",
    operation: "All",
    permission: "Deny",
  };
  await old.admin.acls.create([deny]);
  await until("the subjects are hidden", async () => (await subjectsOf(old)).length === 0);
  const hidden = "records of mixed have schema ID 1, whose subject the source's user cannot read";
  {
    await using _ = startMirror("mixed", [], old, next);
    await until("the mirror has the record, and reports its schema", async () => {
      const report = (await next.cluster.reports()).get("mixed");
      return report?.lag === 0 && report.error?.includes(hidden) === true;
    });
  }
  const from = ["--from", old.server.address, "--topics", "mixed"];
  const promote = () => next.run("mirror", "promote", ...from, "--quiet-period", "1ms");
  expect(await next.run("mirror", "check", ...from)).toMatchObject({
    code: 1,
    out: expect.stringContaining(hidden),
  });
  expect(await promote()).toMatchObject({ code: 1, err: expect.stringContaining(hidden) });
  await old.admin.acls.delete([deny]);
  await until("the subjects are visible", async () => (await subjectsOf(old)).length === 2);
  expect(await promote()).toMatchObject({ code: 0 });
  expect(await subjectsOf(next)).toEqual(["com.example.Paid", "com.example.Rare"]);
  expect(await decode(next, "mixed")).toEqual({ paid: 5 });
}, 60_000);
