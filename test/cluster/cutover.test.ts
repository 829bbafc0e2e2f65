// `pyralog mirror promote` and `rollback` between two nodes: what is in the way, what a promotion
// records, and interruptions of the way back. test/compat/migration.long.test.ts runs real applications.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { ErrorCode } from "../../src/base/error_code.ts";
import { Client, KafkaError } from "../../src/client/client.ts";
import { Connection } from "../../src/client/network/connection.ts";
import type { Acl } from "../../src/contracts/access/acls.ts";
import { mirrorSourceConfig } from "../../src/contracts/operations/mirror.ts";
import {
  acls,
  entryCopier,
  findMovedAcls,
  findMovedQuotas,
  quotas,
} from "../../src/mirror/access.ts";
import { appendBatches, Cluster } from "../../src/mirror/cluster.ts";
import { valueOf } from "../../src/mirror/configs.ts";
import { commitPositions, noGroups } from "../../src/mirror/group_offsets.ts";
import { findObstacles } from "../../src/mirror/obstacles.ts";
import { copyQueueConfigs } from "../../src/mirror/queue_configs.ts";
import { rollBack } from "../../src/mirror/rollback.ts";
import { convertBatches } from "../../src/wire/mirrored_batches.ts";
import { TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { until } from "../harness/until.ts";
import { get, send as sendHttp, startHttp } from "../node/http/http.ts";
import { call } from "../node/registry/http.ts";

type Side = Awaited<ReturnType<typeof start>>;
const stack = new AsyncDisposableStack();
let old: Side;
let next: Side;
let mirror: RunningCli;

async function start(kafka = {}) {
  const http = await startHttp({
    kafka: {
      "offsets.topic.num.partitions": 1,
      "transaction.state.log.num.partitions": 1,
      "log.retention.check.interval.ms": 86_400_000,
      ...kafka,
    },
    authorization: { superUser: "User:ANONYMOUS", allowsUnprotected: false },
  });
  stack.defer(() => http.server.dispose());
  const options = { bootstrap: [http.server.address] };
  const client = stack.use(new Client(options));
  const cluster = stack.use(new Cluster(options));
  return { ...http, client, cluster, admin: client.admin };
}

const command = (name: string, topics: string, ...flags: string[]) => [
  ...["mirror", name, "--topics", topics, "-b", next.server.address],
  ...[name === "rollback" ? "--to" : "--from", old.server.address, ...flags],
];
const schemaFlags = () => ["--schemas", `${old.base()}/registry`, "--http", next.base()];
const promote = (topics: string, ...flags: string[]) =>
  cli(command("promote", topics, "--timeout", "1ms", "--quiet-period", "1ms", ...flags));
const failure = (text: string) => ({ code: 1, err: expect.stringContaining(text) });

const send = (
  { client }: Side,
  topic: string,
  value: string | Uint8Array,
  timestamp = Date.now(),
) => client.producer({ compression: "zstd" }).send({ topic, key: "k", value, timestamp });

async function transact(
  { cluster }: Side,
  topic: string,
  value: string,
  outcome: "commit" | "abort",
) {
  const producer = new TransactionalProducer(cluster.network, topic);
  await producer.init();
  await producer.write(topic, Buffer.from(value), 2);
  await producer.end(outcome);
  await producer.init();
}

/** Returns the first character of each record, from the group's position on. */
async function read({ client, admin }: Side, topic: string, group = "none"): Promise<string> {
  const from = { offset: (await admin.groups.offsets(group))[0]?.offset ?? 0 };
  const options = { untilEnd: true, isolation: "read_committed" } as const;
  const batches = await Array.fromAsync(client.consumer([{ topic, from }], options));
  return String.fromCharCode(
    ...batches.flatMap(({ records }) => records.map(({ value }) => value?.[0] ?? 0)),
  );
}

const commit = (
  { cluster }: Side,
  group: string,
  topic: string,
  offset: number,
  type = "classic",
) =>
  commitPositions(cluster, {
    group,
    type,
    state: "",
    protocol: "",
    offsets: [{ topic, partition: 0, offset, metadata: "" }],
  });

beforeAll(async () => {
  [old, next] = await Promise.all([
    start({
      "transaction.max.timeout.ms": 3_600_000,
      "group.min.session.timeout.ms": 1000,
      "group.initial.rebalance.delay.ms": 0,
    }),
    start({ "log.retention.hours": 200 }),
  ]);
  const topics: Record<string, Record<string, string>> = {
    jobs: {},
    moved: {},
    typed: {},
    stray: {},
    large: {},
    __named: {},
    first: {},
    second: {},
    reset: {},
    live: {},
    back: {},
    mixed: {},
    "dlq.jobs": { "errors.deadletterqueue.group.enable": "true" },
    "retention.ms": { "retention.ms": "3600000" },
    "retention.bytes": { "retention.bytes": "1000" },
    resumed: { "max.message.bytes": "1000" },
    table: { "cleanup.policy": "compact", "delete.retention.ms": "1" },
  };
  for (const [name, configs] of Object.entries(topics)) {
    // Our client rejects a record that has already expired.
    const { "retention.ms": retentionMs, ...others } = configs;
    await old.admin.createTopic({ name, configs: others });
    await send(
      old,
      name,
      `a${randomBytes(name === "retention.bytes" ? 2000 : 0).toBase64()}`,
      Date.now() - 7_200_000,
    );
    await send(old, name, "b");
    if (retentionMs !== undefined) await old.admin.configureTopic(name, configs);
  }
  mirror = new RunningCli(command("run", Object.keys(topics).join(), ...schemaFlags()));
  stack.defer(() => mirror.signal("SIGKILL"));
  for (const name of Object.keys(topics))
    await until(`${name} is copied`, async () => (await read(next, name).catch(String)) === "ab");
}, 120_000);
afterAll(() => stack.disposeAsync());

async function expectObstacle(topics: string, text: string): Promise<void> {
  expect(await cli(command("check", topics))).toMatchObject({
    code: 1,
    out: expect.stringContaining(text),
  });
  expect(await promote(topics)).toMatchObject(failure(text));
}

test("cutover: every entry of --topics must select a topic", async () => {
  await expectObstacle("__named,job", '"job" in --topics selects no topic');
  expect(await promote("__named")).toMatchObject({ code: 0 });
});

test("cutover: a share group keeps its start offset, its configs and its dead-letter topic", async () => {
  const name = "errors.deadletterqueue.topic.name";
  for (const group of ["workers", "unstarted"])
    await old.admin.configure({ group }, { [name]: "dlq.jobs" });
  await commit(old, "workers", "jobs", -1, "share");
  await expectObstacle("jobs,dlq.jobs", "no stored start offset for jobs/0");
  await commit(old, "workers", "jobs", 1, "share");
  await expectObstacle("jobs", "add dlq.jobs to --topics");
  await until("a standby would have it", async () => (await read(next, "jobs", "workers")) === "b");
  expect(await promote("jobs,dlq.jobs")).toMatchObject({ code: 0 });
  for (const group of ["workers", "unstarted"])
    expect(valueOf(await next.admin.groups.configs(group), name)).toBe("dlq.jobs");
});

test("cutover: a promotion warns about finished jobs only if it cannot copy a queue whole", async () => {
  const move = { source: old.cluster, destination: next.cluster, kind: "promotion" } as const;
  const topics = [await old.admin.topic("jobs")];
  const configs = await next.cluster.configs(["jobs"]);
  const offsets = [{ topic: "jobs", partition: 0, offset: 1, metadata: "" }];
  const groups = [{ group: "workers", type: "share", state: "", protocol: "", offsets }];
  expect(await findObstacles(move, topics, configs, groups)).toEqual([]);
  const newestVersion = Reflect.get(Connection.prototype, "newestVersion");
  using _ = spyOn(Connection.prototype, "newestVersion").mockImplementation(function (
    this: Connection,
    api,
  ) {
    return api === "ImportShareState" ? -1 : newestVersion.call(this, api);
  });
  expect(await findObstacles(move, topics, configs, groups)).toMatchObject([
    { level: "warning", message: expect.stringContaining("can run finished jobs again") },
  ]);
});

test("cutover: a source that cannot extend a Deny to dead letters does not prevent a rollback", async () => {
  const name = "pyralog.dead.letter.sources";
  await next.admin.configureTopic("dlq.jobs", { [name]: "jobs,later" });
  const warnings: string[] = [];
  const copy = (kind: "promotion" | "rollback") =>
    copyQueueConfigs(
      { source: next.cluster, destination: old.cluster, kind },
      ["dlq.jobs"],
      noGroups,
      (line) => warnings.push(line),
    );
  const configure = spyOn(old.cluster.admin, "configureTopic");
  configure.mockRejectedValue(new KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "dlq.jobs"));
  expect(await copy("rollback")).toContain("cannot protect the jobs in dlq.jobs");
  configure.mockRejectedValue(new KafkaError(ErrorCode.INVALID_CONFIG, "dlq.jobs"));
  expect(await copy("promotion")).toContain("cannot protect the jobs in dlq.jobs");
  expect(await copy("rollback")).toBeNull();
  configure.mockRestore();
  expect(await copy("rollback")).toBeNull();
  expect(valueOf(await old.admin.topicConfigs("dlq.jobs"), name)).toBe("jobs,later");
  expect(warnings).toEqual([expect.stringContaining("only once its upgrade is finalized")]);
});

test("cutover: the copied progress of a redrive outlasts the retention of offsets", async () => {
  for (const group of ["kept", "kept.redrive"]) await commit(next, group, "dlq.jobs", 1);
  const stored = next.client.consumer([{ topic: "__consumer_offsets" }], { untilEnd: true });
  const records = (await Array.fromAsync(stored)).flatMap((batch) => batch.records);
  // Only version 1 of the value has an expiration time, as its last field.
  const expirationOf = (group: string): number => {
    const found = records.find(({ key }) =>
      Buffer.from(key ?? []).includes(`${group}\0\bdlq.jobs`),
    );
    const value = Buffer.from(found?.value ?? []);
    return value.readInt16BE() === 1 ? Number(value.readBigInt64BE(value.length - 8)) : -1;
  };
  expect(expirationOf("kept")).toBe(-1);
  expect(expirationOf("kept.redrive")).toBeGreaterThan(Date.now() + 3650 * 86_400_000);
});

test.each(["retention.ms", "retention.bytes"])(
  "cutover: %s must not delete unread records",
  async (name) => {
    await commit(old, "slow", name, 0);
    await expectObstacle(name, `group slow has not read ${name}/0 from offset 0, which ${name}`);
    await commit(old, "slow", name, 1);
    expect(await promote(name)).toMatchObject({
      code: 0,
      err: expect.stringContaining(`beyond its ${name}`),
    });
  },
);

test("cutover: skipped offsets end in a marker", async () => {
  const id = { topic: "skipped", partition: 0 };
  const original = await old.admin.createTopic({ name: id.topic });
  await transact(old, id.topic, "a", "commit");
  const configs = {
    [mirrorSourceConfig]: `${(await old.admin.cluster()).clusterId}/${original.topicId}`,
  };
  const { topicId } = await next.admin.createTopic({ name: id.topic, configs });
  for (const offset of [0, 2]) {
    const { batches } = convertBatches(await old.cluster.fetchOne(id, offset), offset);
    await appendBatches(
      await next.cluster.network.any(),
      batches.map((batch) => ({ ...id, topicId, batch })),
    );
  }
  await cli([
    "mirror",
    "failover",
    "--topics",
    id.topic,
    "--skip-offsets",
    "7",
    "--yes",
    "-b",
    next.server.address,
  ]);
  expect((await next.cluster.fetchOne(id, 9)).records).toHaveLength(78);
  expect((await next.cluster.promotions([id.topic])).get(id.topic)?.ends).toEqual([3]);
});

test("cutover: the source has no say in the ACLs of a promoted topic and of its users", async () => {
  const acl = (user: string, resourceName: string, fields: Partial<Acl> = {}): Acl => ({
    resourceType: "Topic",
    resourceName,
    patternType: "Literal",
    principal: `User:${user}`,
    host: "*",
    operation: "Read",
    permission: "Allow",
    ...fields,
  });
  const kept = [
    acl("shop", "moved"),
    acl("shop", "g", { resourceType: "Group" }),
    acl("audit", "mov", { patternType: "Prefixed" }),
  ];
  const all = [...kept, acl("shop", "later"), acl("other", "g", { resourceType: "Group" })];
  const copy = entryCopier(
    acls,
    { source: old.cluster, destination: next.cluster },
    () => {},
    findMovedAcls,
  );
  await old.admin.acls.create(all);
  await copy();
  expect(await promote("moved")).toMatchObject({ code: 0 });
  await old.admin.acls.delete(all);
  await old.admin.acls.create([acl("*", "moved", { permission: "Deny" })]);
  await copy();
  expect(new Set(await next.admin.acls.list())).toEqual(new Set(kept));
});

test("cutover: the source has no say in the quotas that can apply to a user who has moved", async () => {
  for (const entity of [{ user: "shop" }, { user: "other" }, { clientId: "any" }])
    await old.admin.quotas.alter(entity, { producer_byte_rate: 1 });
  await entryCopier(
    quotas,
    { source: old.cluster, destination: next.cluster },
    () => {},
    findMovedQuotas,
  )();
  expect(await next.admin.quotas.list()).toMatchObject([{ entity: { user: "other" } }]);
});

test("cutover: both registries accept schemas without sharing an ID, and a rollback merges them", async () => {
  expect(await promote("typed", ...schemaFlags())).toMatchObject({ code: 0 });
  expect(await call(next.server, "POST /subjects/new/versions", { schema: '"int"' })).toMatchObject(
    { id: 10_000_001 },
  );
  expect(await call(old.server, "POST /subjects/old/versions", { schema: '"long"' })).toMatchObject(
    { id: 1 },
  );
  expect(await cli(command("rollback", "typed", ...schemaFlags()))).toMatchObject({ code: 0 });
  expect(await call(old.server, "GET /schemas/ids/10000001")).toMatchObject({ schema: '"int"' });
  expect(await call(old.server, "POST /subjects/a/versions", { schema: '"float"' })).toMatchObject({
    id: 10_000_002,
  });
  expect(await call(next.server, "POST /subjects/b/versions", { schema: '"bytes"' })).toMatchObject(
    { id: 20_000_001 },
  );
});

test("cutover: a forgotten producer is reported, and stops a rollback", async () => {
  await promote("stray");
  for (const value of "cd") await send(next, "stray", value);
  await commit(next, "past", "stray", 3);
  await send(old, "stray", "x");
  await until("it is reported", async () =>
    /--profile SOURCE export stray --from 0:2"/.test(
      (await get(`${next.base()}/v1/mirrors?prefix=stray`)).body.items[0]?.error,
    ),
  );
  expect((await cli(command("verify", "stray"))).out).toContain("after the promotion");
  expect(await cli(command("rollback", "stray"))).toMatchObject(
    failure("stray/0 in the source, from offset 2"),
  );
  expect(await cli(command("rollback", "stray", "--ignore-stray-records"))).toMatchObject({
    code: 0,
  });
  expect([await read(old, "stray"), await read(old, "stray", "past")]).toEqual(["abxcd", "d"]);
  await commit(old, "past", "stray", 5);
  expect((await cli(command("rollback", "stray"))).err).toContain("rolled back already");
  expect(await read(old, "stray", "past")).toBe("");
  await send(next, "stray", "y");
  expect(await cli(command("rollback", "stray"))).toMatchObject(failure("export stray --from 0:4"));
});

test("cutover: a rollback stops at a rejected record, and it and import compress one that needs it", async () => {
  await promote("large");
  await next.admin.configureTopic("large", { "max.message.bytes": 3e6 });
  for (const value of ["c".repeat(2e6), `d${randomBytes(1.2e6).toBase64()}`, "e"])
    await send(next, "large", value);
  expect(await cli(command("rollback", "large"))).toMatchObject(failure("large/0 from offset 3"));
  expect(await read(old, "large")).toBe("abc");
  await old.admin.configureTopic("large", { "max.message.bytes": 1.5e6 });
  expect(await cli(command("rollback", "large"))).toMatchObject({ code: 0 });
  const file = `${next.server.dataDir}.ndjson`;
  await cli(["export", "large", "--file", file, "-b", next.server.address]);
  expect(await cli(["import", "large", file, "-b", old.server.address])).toMatchObject({ code: 0 });
  expect(await read(old, "large")).toBe("abcdeabcde");
});

test("cutover: a rollback refuses to lose tombstones or unread records", async () => {
  await promote("table");
  expect(await cli(command("rollback", "table"))).toMatchObject(failure("--allow-gaps table"));
  await commit(next, "early", "table", 0);
  await old.admin.configureTopic("table", { "cleanup.policy": "delete" });
  await old.admin.deleteRecords("table", 0, 1);
  expect(await cli(command("rollback", "table", "--allow-gaps", "table"))).toMatchObject(
    failure("the source has deleted"),
  );
});

test("cutover: a rollback that fails before and after each append moves every record and position once", async () => {
  const topic = "resumed";
  await promote(topic);
  for (const value of "cdXefXg")
    await transact(next, topic, value.repeat(250), value === "X" ? "abort" : "commit");
  const groups = Array.from({ length: 24 }, (_, offset) => `at-${offset}`);
  for (const [offset, group] of groups.entries())
    await commit(next, group, topic, offset, offset % 5 === 0 ? "share" : "classic");
  const request = Reflect.get(Connection.prototype, "request");
  let appends = 0;
  using _ = spyOn(Connection.prototype, "request").mockImplementation(async function (
    this: Connection,
    ...args
  ) {
    if (args[0].name !== "Produce") return request.apply(this, args) as never;
    if (++appends % 2 === 0) await request.apply(this, args);
    throw new Error("interrupted");
  });
  const options = {
    topics: (name: string) => name === topic,
    groups: () => true,
    allowsGaps: () => false,
    ignoresMembers: false,
    ignoresStrays: false,
    copySchemas: async () => {},
    onProgress() {},
    log() {},
  };
  const run = () =>
    rollBack({ source: old.cluster, destination: next.cluster }, options).catch(String);
  // No checkpoint has this group's position.
  await next.admin.groups.delete("at-6");
  for (let i = 0; i < 8; i += 1) expect(await run()).toBe("Error: interrupted");
  await commit(next, "at-6", topic, 6);
  expect(await run()).toEqual([{ topic, partition: 0, end: 12 }]);
  expect(await read(old, topic)).toBe("abccddeeffgg");
  for (const group of groups)
    expect(await read(old, topic, group)).toBe(await read(next, topic, group));
});

test("cutover: a queue takes no other record for a finished job after a rollback", async () => {
  const topic = "mixed";
  const work = async (side: Side, isDone: (value: string) => boolean) => {
    const url = `${side.base()}/v1/groups/${topic}`;
    const { body } = await sendHttp(`${url}/receive`, "POST", { topic, maxRecords: 10, waitMs: 0 });
    const jobs: { value: string; receipt: string }[] = body.records;
    for (const { value, receipt } of jobs)
      await sendHttp(`${url}/${isDone(value) ? "accept" : "release"}`, "POST", {
        receipts: [receipt],
      });
    return jobs.map(({ value }) => value).join("");
  };
  for (const side of [old, next])
    await side.client.queue(topic).declare({ backoffMs: 0, deadLetterTopic: null });
  expect(await work(old, (value) => value === "b")).toBe("ab");
  expect(await promote(topic)).toMatchObject({ code: 0 });
  await send(old, topic, "s");
  await send(next, topic, "c");
  expect(await work(next, (value) => value === "c")).toBe("ac");
  expect(await cli(command("rollback", topic, "--ignore-stray-records"))).toMatchObject({
    code: 0,
    err: expect.stringContaining("group mixed can run finished jobs of mixed/0 again"),
  });
  expect(await work(old, () => true)).toBe("asc");
});

test("cutover: stricter broker configs and a consumer without lag are named", async () => {
  await commit(old, "forgotten", "live", 2);
  const consumer = new RunningCli([
    "consume",
    "live",
    "-g",
    "forgotten",
    "--follow",
    "-b",
    old.server.address,
  ]);
  stack.defer(() => consumer.signal("SIGKILL"));
  await until(
    "it has joined",
    async () => (await old.admin.groups.describe("forgotten")).state === "Stable",
  );
  expect(await promote("live")).toMatchObject(failure("group forgotten is still consuming"));
  for (const { code, out, err } of [
    await cli(command("check", "live")),
    await promote("live", "--ignore-members"),
  ]) {
    expect([code, out + err]).toEqual([0, expect.stringContaining("group forgotten")]);
    expect((out + err).match(/(?<=set )\S+=\d+/g)).toEqual([
      "kafka.group_min_session_timeout_ms=1000",
      "kafka.transaction_max_timeout_ms=3600000",
    ]);
  }
  await send(next, "live", "c");
  expect(await cli(command("rollback", "live"))).toMatchObject(failure("members in the source"));
  expect(await read(old, "live")).toBe("ab");
});

test("cutover: a rollback neither rewinds a group that stayed, nor lets unread records expire", async () => {
  await commit(old, "nightly", "back", 1);
  await promote("back");
  await commit(old, "nightly", "back", 2);
  await commit(next, "down", "back", 0);
  await old.admin.configureTopic("back", { "retention.ms": 3_600_000 });
  await send(next, "back", "c");
  const refused = await cli(command("rollback", "back"));
  expect(refused.err).toContain("down has not read back/0 from offset 0, which retention.ms");
  expect(refused).toMatchObject(failure("nightly is at offset 2 of back/0 in the source"));
  await old.admin.configureTopic("back", { "retention.ms": 86_400_000 });
  const { err } = await cli(command("rollback", "back", "--exclude-groups", "nightly"));
  expect(err).toContain("back has retention.ms=604800000 only in the destination");
  expect(err).toContain("--set log.retention.ms=720000000");
  expect([await read(old, "back", "nightly"), await read(old, "back", "down")]).toEqual([
    "c",
    "abc",
  ]);
});

test("cutover: a deleted topic is copied again only after a rollback, or with --recopy", async () => {
  await promote("reset");
  for (const name of ["reset", "back"]) await next.admin.deleteTopic(name);
  const copy = async (name: string, ...flags: string[]) => {
    const restarted = new RunningCli(command("run", "reset,back", ...flags));
    stack.defer(() => restarted.signal("SIGKILL"));
    await until(`${name} is copied`, async () =>
      (await read(next, name).catch(String)).startsWith("ab"),
    );
    restarted.signal("SIGKILL");
  };
  await copy("back");
  expect((await cli(command("check", "reset"))).out).toContain("--recopy reset");
  await next.admin.createTopic({ name: "reset" });
  expect(await cli(command("verify", "reset,back"))).toMatchObject({
    code: 0,
    err: expect.stringContaining("not comparing reset"),
  });
  expect(await promote("reset,back")).toMatchObject({ code: 0 });
  await next.admin.deleteTopic("reset");
  await copy("reset", "--recopy", "reset");
}, 60_000);

test("cutover: a later stage leaves the schemas and group configs of an earlier one alone", async () => {
  // Its imports would change the mode of the registry too.
  mirror.signal("SIGTERM");
  await mirror.waitForExit();
  const register = (subject: string, type: string) =>
    call(old.server, `POST /subjects/${subject}/versions`, { schema: `"${type}"` });
  const subjects = ["first-key", "first-value", "second-value", "shared"];
  const versionsIn = ({ server }: Side) =>
    Promise.all(subjects.map((each) => call(server, `GET /subjects/${each}/versions`)));
  for (const subject of subjects) await register(subject, "int");
  for (const topic of ["first", "second"]) await commit(old, "both", topic, 1, "share");
  expect(await promote("first", ...schemaFlags())).toMatchObject({ code: 0 });
  for (const query of ["", "?permanent=true"])
    await call(next.server, `DELETE /subjects/first-key${query}`);
  for (const subject of subjects.slice(1)) {
    await call(old.server, `PUT /config/${subject}`, { compatibility: "NONE" });
    await register(subject, "long");
    await call(old.server, `DELETE /subjects/${subject}/versions/1`);
  }
  await call(old.server, "PUT /config", { compatibility: "FULL" });
  await next.admin.configure({ group: "both" }, { "share.delivery.count.limit": 9 });

  expect(await promote("second", ...schemaFlags())).toMatchObject({ code: 0 });
  const [gone, ...kept] = await versionsIn(next);
  expect([Array.isArray(gone), ...kept]).toEqual([false, [1], [2], [1, 2]]);
  for (const subject of subjects)
    expect(await call(next.server, `GET /config/${subject}?defaultToGlobal=true`)).toMatchObject({
      compatibilityLevel: subject === "second-value" ? "NONE" : "BACKWARD",
    });
  expect(valueOf(await next.admin.groups.configs("both"), "share.delivery.count.limit")).toBe("9");

  // Ctrl-C arrives while both registries are in IMPORT mode.
  using proxy = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request): Promise<Response> {
      const { pathname, search } = new URL(request.url);
      if (search.includes("force")) interrupted.signal("SIGINT");
      const { method } = request;
      const body = method === "GET" ? null : await request.text();
      return fetch(`${old.base()}/registry${pathname}${search}`, {
        method,
        body,
        headers: { "content-type": "application/json" },
      });
    },
  });
  const interrupted = new RunningCli(
    command("rollback", "first", ...schemaFlags().with(1, proxy.url.href)),
  );
  expect({ code: await interrupted.waitForExit(), err: interrupted.err }).toMatchObject(
    failure("interrupted"),
  );
  for (const { server } of [old, next])
    expect(await call(server, "GET /mode")).toEqual({ mode: "READWRITE" });
  expect(await cli(command("rollback", "first", ...schemaFlags()))).toMatchObject({
    code: 0,
    err: expect.stringContaining("group both has another share.delivery.count.limit"),
  });
  expect(await versionsIn(old)).toEqual([[1], [1, 2], [2], [1, 2]]);
}, 60_000);

test("cutover: delayed records and schedules move with their topic, and back", async () => {
  const pause = ({ admin }: Side, value: boolean) =>
    admin.configure({ topic: "later" }, { "pyralog.delay.paused": value });
  const topicOf = ({ client }: Side) => client.topic("later", { format: "text" });
  const untilRead = (side: Side, text: string) =>
    until(`later has ${text}`, async () => (await read(side, "later").catch(String)) === text);
  await topicOf(old).declare();
  await topicOf(old).send("a", { delayMs: 0 });
  await topicOf(old).schedule("s", { id: "daily", everyMs: 86_400_000 });
  for (const id of ["canceled", "kept"]) await topicOf(old).send("x", { id, delayMs: 86_400_000 });
  await untilRead(old, "a");
  const copier = new RunningCli(command("run", "later", "--config", "compression.type=producer"));
  stack.defer(() => copier.signal("SIGKILL"));
  const untilCopied = (count: number) =>
    until(
      "the copy",
      async () =>
        (
          await topicOf(next)
            .delays()
            .catch(() => null)
        )?.count === count,
    );
  await untilCopied(3);
  expect(await cli(command("check", "later"))).toMatchObject({ code: 0 });
  expect(await promote("later")).toMatchObject(failure("--set pyralog.delay.paused=true"));

  await pause(old, true);
  await topicOf(old).send("b", { delayMs: 0 });
  await topicOf(old).schedule("t", { id: "due", everyMs: 86_400_000, delayMs: 0 });
  await untilCopied(5);
  expect(await read(next, "later")).toBe("a");
  expect(await cli(command("promote", "later", "--quiet-period", "1ms"))).toMatchObject({
    code: 0,
  });
  await untilRead(next, "abt");
  copier.signal("SIGKILL");

  expect(await topicOf(next).cancel({ id: "canceled" })).toBe(true);
  expect(await cli(command("rollback", "later"))).toMatchObject(failure("in the destination"));
  await pause(next, true);
  expect(await cli(command("rollback", "later"))).toMatchObject({ code: 0 });
  await pause(old, false);
  await topicOf(old).send("c", { delayMs: 0 });
  await untilRead(old, "abtc");
  expect(await topicOf(old).schedules()).toEqual(await topicOf(next).schedules());
  expect((await topicOf(old).delays()).count).toBe(3);
}, 120_000);
