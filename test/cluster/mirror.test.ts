// `pyralog mirror` between two Pyralog nodes: following the source, the errors that stop a partition,
// and the failover of a standby. test/compat/migration.long.test.ts covers the planned cutover.

import { afterAll, afterEach, beforeAll, expect, setSystemTime, spyOn, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { cpSync, rmSync } from "node:fs";
import { viewOf } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { compressBatch } from "../../src/client/records/compression.ts";
import { commitOffsets } from "../../src/client/group/group_offsets.ts";
import { Codec } from "../../src/contracts/log/batch_summary.ts";
import {
  mirrorGroup,
  type MirrorStatus,
  mirrorSourceConfig,
} from "../../src/contracts/operations/mirror.ts";
import { appendBatches, Cluster } from "../../src/mirror/cluster.ts";
import { compareHashesFirst, compareRecords } from "../../src/mirror/compare.ts";
import { Copier } from "../../src/mirror/copier.ts";
import { Mirror } from "../../src/mirror/mirror.ts";
import { PartitionCopy } from "../../src/mirror/partition_copy.ts";
import { batchEndOffset, replaceRecords, stampBatch } from "../../src/wire/batch.ts";
import { convertBatches } from "../../src/wire/mirrored_batches.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { joinGroup } from "../harness/group_member.ts";
import { openNetwork, TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";
import { get, type HttpServer, startHttp } from "../node/http/http.ts";
import { call } from "../node/registry/http.ts";

let from: HttpServer;
let to: HttpServer;
let source: Client;
let destination: Client;
const running = new Set<RunningCli>();

beforeAll(async () => {
  const kafka = { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 };
  [from, to] = await Promise.all([
    startHttp({ kafka: { ...kafka, "log.retention.hours": 1000 } }),
    startHttp({ kafka: { ...kafka, "socket.request.max.bytes": 3_000_000 } }),
  ]);
  source = new Client({ bootstrap: [from.server.address] });
  destination = new Client({ bootstrap: [to.server.address] });
});
afterEach(stopMirrors);
afterAll(async () => {
  await Promise.all([source.close(), destination.close()]);
  await Promise.all([from.server.dispose(), to.server.dispose()]);
});

function command(name: string, topics: string, ...flags: string[]): string[] {
  const usesSource = name !== "status" && name !== "failover";
  const sides = [...(usesSource ? ["--from", from.server.address] : []), "-b", to.server.address];
  return ["mirror", name, "--topics", topics, ...sides, ...flags];
}

function startMirror(topics: string, ...flags: string[]): RunningCli {
  const mirror = new RunningCli(command("run", topics, ...flags));
  running.add(mirror);
  return mirror;
}

async function stopMirrors(): Promise<void> {
  for (const mirror of running) mirror.signal("SIGTERM");
  const codes = await Promise.all([...running].map((mirror) => mirror.waitForExit()));
  running.clear();
  expect(codes.filter((code) => code !== 0)).toEqual([]);
}

async function produce(client: Client, topic: string, values: string, partition = 0) {
  const producer = client.producer();
  await Promise.all(
    Array.from(values, (value) => producer.send({ topic, partition, key: value, value })),
  );
}

async function read(client: Client, topic: string, partition = 0): Promise<string> {
  await client.admin.topic(topic); // Refreshes the cached partitions.
  const options = { untilEnd: true, isolation: "read_committed" } as const;
  const batches = await Array.fromAsync(client.consumer([{ topic, partition }], options));
  return batches
    .flatMap(({ records }) =>
      records.map(({ offset, value }) => `${offset}${Buffer.from(value ?? "").toString()}`),
    )
    .join(" ");
}

const untilRead = (topic: string, expected: string, partition = 0) =>
  until(
    `${topic} has "${expected}"`,
    async () => (await read(destination, topic, partition).catch(String)) === expected,
  );

async function statusOf(topic: string): Promise<MirrorStatus | undefined> {
  return (await get(`${to.base()}/v1/mirrors?prefix=${topic}`)).body.items[0];
}

const untilStopped = (topic: string, text: string) =>
  until(`${topic} stops with "${text}"`, async () => {
    const status = await statusOf(topic);
    return status?.state === "stopped" && status.error?.includes(text) === true;
  });

const untilSynced = (topic: string) =>
  until(`${topic} is synced`, async () => (await statusOf(topic))?.state === "synced");

const commit = (client: Client, group: string, topic: string, offset: number) =>
  client.admin.groups.commit(group, [{ topic, partition: 0, offset }]);

const committed = async (group: string) =>
  (await destination.admin.groups.offsets(group))[0]?.offset;

const promote = (topics: string, ...flags: string[]) =>
  cli(command("promote", topics, "--timeout", "1ms", "--quiet-period", "1ms", ...flags));

test("mirror: two at once follow records, transactions, deletions, partitions, configs and groups", async () => {
  await source.admin.createTopic({
    name: "orders",
    configs: { "cleanup.policy": "compact,delete" },
  });
  await produce(source, "orders", "abc");
  await source.admin.deleteRecords("orders", 0, 1);
  const mirrors = [startMirror("ord.*"), startMirror("ord.*")];
  await untilRead("orders", "1b 2c");
  const configs = await destination.admin.topicConfigs("orders");
  expect(Object.fromEntries(configs.map(({ name, value }) => [name, value]))).toMatchObject({
    "cleanup.policy": "compact,delete",
    "retention.ms": "3600000000",
  });
  expect(await produce(destination, "orders", "x").catch(String)).toContain("read-only mirror");

  await source.admin.addPartitions("orders", 2);
  await produce(source, "orders", "d", 1);
  await source.admin.createTopic({ name: "other" });
  await source.admin.createTopic({ name: "ordinals" });
  const network = openNetwork([from.server.address]);
  const producers = ["x", "y", "z"].map((id) => new TransactionalProducer(network, id));
  for (const [i, producer] of producers.entries()) {
    await producer.init();
    await producer.write("ordinals", Buffer.from("xyz".charAt(i)), 2);
    if (i === 1) await Promise.all([producers[0]?.end("abort"), producer.end("commit")]);
  }
  // The open transaction starts at offset 6, and the group must not be copied beyond it.
  const offsets = [{ topic: "ordinals", partition: 0, offset: 8, metadata: "stream-time" }];
  await commitOffsets(network, "billing", offsets, { id: "", epoch: -1 });
  await untilRead("orders", "0d", 1);
  await untilRead("ordinals", "2y 3y");
  const untilCommitted = (offset: number) =>
    until(`billing is at ${offset}`, async () =>
      Bun.deepEquals(await destination.admin.groups.offsets("billing"), [
        { ...offsets[0], offset },
      ]),
    );
  await untilCommitted(6);
  const refused = await promote("ordinals");
  expect(refused).toMatchObject({ code: 1, err: expect.stringContaining("open transaction") });
  await producers[2]?.end("commit");
  await network.close();
  await untilRead("ordinals", "2y 3y 6z 7z");
  await untilCommitted(8);

  await until("ordinals is synced", async () => (await statusOf("ordinals"))?.lag === 0);
  expect((await cli(command("status", ".*"))).out).toMatch(
    /orders .* 100% +0 .*\nordinals .* 100% +0 /,
  );
  expect(await (await fetch(`${to.base()}/metrics`)).text()).toContain(
    'pyralog_mirror_lag{topic="orders"} 0',
  );
  expect(await cli(command("verify", "ord.*"))).toMatchObject({ code: 0 });
  expect((await cli(command("verify", "other"))).out).toContain("does not have the partition");
  expect(mirrors.map(({ err }) => err).join()).not.toMatch(/stopped|cannot/);
}, 120_000);

test("mirror: a partition stops if the source deletes, loses or replaces records", async () => {
  const topics = ["late", "shorter", "diverged", "recreated"];
  for (const name of topics) {
    await source.admin.createTopic({ name });
    await produce(source, name, "a");
  }
  const backup = `${from.server.dataDir}.backup`;
  await from.server.stop();
  cpSync(from.server.dataDir, backup, { recursive: true });
  await from.server.start();
  for (const name of topics) await produce(source, name, "bc");
  const mirror = startMirror(topics.join());
  for (const name of topics) await untilRead(name, "0a 1b 2c");
  await commit(source, "reader", "recreated", 1);
  await until("reader is copied", async () => (await committed("reader")) === 1);

  // The mirror sees neither the restore nor the time in which the source is shorter.
  mirror.signal("SIGSTOP");
  await from.server.stop();
  rmSync(from.server.dataDir, { recursive: true });
  cpSync(backup, from.server.dataDir, { recursive: true });
  await from.server.start();
  await source.close();
  source = new Client({ bootstrap: [from.server.address] });
  await produce(source, "diverged", "BCD");
  for (const values of ["bc", "def"]) await produce(source, "late", values);
  await source.admin.deleteRecords("late", 0, 5);
  await source.admin.deleteTopic("recreated");
  await source.admin.createTopic({ name: "recreated" });
  await produce(source, "recreated", "abcd");
  await commit(source, "reader", "recreated", 3);
  await commit(source, "reader", "diverged", 3);
  mirror.signal("SIGCONT");
  await untilStopped("late", "deleted offsets 3 to 4 before they were copied");
  await untilStopped("shorter", "the source ends at offset 1");
  await untilStopped("diverged", "offset 1 differs");
  await untilStopped("recreated", "in the source");
  for (const name of topics) expect(await read(destination, name)).toBe("0a 1b 2c");
  await stopMirrors();

  const restarted = startMirror(topics.join(), "--allow-gaps", "late");
  await untilRead("late", "5f");
  await until("the divergence is found again", () => restarted.err.includes("diverged/0: stopped"));

  // The group's new offsets refer to records that the copies do not have.
  await commit(source, "reader", "late", 5);
  const offsets = () => destination.admin.groups.offsets("reader");
  await until("reader is copied again", async () => (await offsets()).length > 1);
  expect((await offsets()).map(({ topic, offset }) => `${topic} ${offset}`).sort()).toEqual([
    "late 5",
    "recreated 1",
  ]);
  await produce(source, "shorter", "BC");
  expect((await promote("shorter")).err).toContain("shorter/0 has diverged: offset 1 differs");
}, 120_000);

test("mirror: what the source deletes while the mirror is down stops a synced partition", async () => {
  await source.admin.createTopic({ name: "down-empty" });
  await source.admin.createTopic({ name: "down-table", configs: { "cleanup.policy": "compact" } });
  await produce(source, "down-table", "a");
  startMirror("down-.*");
  for (const topic of ["down-empty", "down-table"]) await untilSynced(topic);
  await stopMirrors();
  await produce(source, "down-empty", "abc");
  await source.admin.deleteRecords("down-empty", 0, 2);
  await produce(source, "down-table", "b");
  await using cluster = new Cluster({ bootstrap: [to.server.address] });
  const report = (await cluster.reports()).get("down-table");
  const metadata = JSON.stringify({ ...report, syncedAt: Date.now() - 2 * 86_400_000 });
  const entry = { topic: "down-table", partition: 0, offset: -1, metadata };
  await commitOffsets(cluster.network, mirrorGroup, [entry], { id: "", epoch: -1 });
  startMirror("down-.*");
  await untilStopped("down-empty", "deleted offsets 0 to 1");
  await untilStopped("down-table", "may have removed tombstones");
}, 120_000);

test.each([
  ["stops", false, 1],
  ["continues with --allow-gaps", true, 2],
])(
  "mirror: a running first copy that outlasts delete.retention.ms %s",
  async (_, allowsGaps, end) => {
    await using original = new Cluster({ bootstrap: [from.server.address] });
    await using standby = new Cluster({ bootstrap: [to.server.address] });
    const clusters = { source: original, destination: standby };
    const name = `outlasted-${end}`;
    await source.admin.createTopic({ name, configs: { "cleanup.policy": "compact" } });
    await destination.admin.createTopic({ name, configs: { [mirrorSourceConfig]: "a/b" } });
    const topic = {
      name,
      sourceId: (await original.network.topic(name)).topicId,
      destinationId: (await standby.network.topic(name)).topicId,
      allowsGaps,
      isCompacted: true,
      tombstoneMs: 86_400_000,
      isFirstCopy: true,
    };
    const lines: string[] = [];
    const copy = new PartitionCopy(topic, 0, 0, (line) => lines.push(line));
    const copyUntil = async (isDone: () => boolean) => {
      const stop = new AbortController();
      const copier = new Copier(clusters, Infinity, stop.signal);
      copier.copies.add(copy);
      const copying = copier.run();
      await until("the copy continues or stops", isDone).finally(() => stop.abort());
      await copying;
    };
    await produce(source, name, "a");
    await copyUntil(() => copy.end === 1);
    await produce(source, name, "b");
    setSystemTime(Date.now() + 2 * topic.tombstoneMs);
    await copyUntil(() => copy.isStopped || copy.end === 2).finally(() => setSystemTime());
    expect(copy).toMatchObject({ end, isStopped: !allowsGaps });
    expect(lines).toEqual([expect.stringContaining("may have removed tombstones")]);
  },
  120_000,
);

test("mirror: a topic that a client has created in the destination is never taken for a copy", async () => {
  for (const name of ["pair-copied", "pair-taken"]) {
    await source.admin.createTopic({ name });
    await produce(source, name, "ab");
  }
  await destination.admin.createTopic({ name: "pair-taken" });
  startMirror("pair-.*");
  const verified = cli(command("verify", "pair-taken"));
  await untilStopped("pair-taken", "is not mirrored");
  expect((await cli(command("status", "pair-.*"))).out).toMatch(/pair-taken +stopped/);
  expect(await (await fetch(`${to.base()}/metrics`)).text()).toContain(
    'pyralog_mirror_stopped_partitions{topic="pair-taken"} 1',
  );
  expect(await promote("pair-.*")).toMatchObject({
    code: 1,
    err: expect.stringContaining("pair-taken is not mirrored"),
  });
  expect(await verified).toMatchObject({
    code: 1,
    out: expect.stringContaining("lacks 2 offsets"),
  });
  await destination.admin.deleteTopic("pair-taken");
  await untilSynced("pair-taken");
  expect(await promote("pair-copied")).toMatchObject({ code: 0 });
  expect(await promote("pair-.*")).toMatchObject({ code: 0 });
}, 120_000);

test("mirror: a promotion gives every group the source's offsets, or fails", async () => {
  await source.admin.createTopic({ name: "replayed" });
  await produce(source, "replayed", "abcd");
  for (const group of ["reset", "trial"]) await commit(source, group, "replayed", 3);
  startMirror("replayed");
  await until("reset is copied", async () => (await committed("reset")) === 3);
  await stopMirrors();
  await commit(source, "reset", "replayed", 1);
  await using _trial = await joinGroup(destination, "trial", "replayed");
  expect(await promote("replayed")).toMatchObject({
    code: 1,
    err: expect.stringContaining("group trial has members in the destination"),
  });
  expect(await promote("replayed", "--exclude-groups", "trial")).toMatchObject({ code: 0 });
  expect(await committed("reset")).toBe(1);
}, 120_000);

test("mirror: a missing permission in the source is reported, and holds up no other topic", async () => {
  await using stack = new AsyncDisposableStack();
  const authorization = { superUser: "User:admin", allowsUnprotected: true };
  const server = stack.adopt(await Server.start({ authorization }), (each) => each.dispose());
  const client = stack.use(new Client({ bootstrap: [server.address] }));
  for (const name of ["team-denied", "team-open"]) await client.admin.createTopic({ name });
  await produce(client, "team-open", "a");
  const acl = {
    patternType: "Literal",
    host: "*",
    permission: "Allow",
    operation: "Read",
  } as const;
  await client.admin.acls.create([
    { ...acl, resourceType: "Topic", resourceName: "team-denied", principal: "User:*" },
    { ...acl, resourceType: "Group", resourceName: "*", principal: "User:other" },
  ]);
  const sides = ["--from", server.address, "-b", to.server.address];
  running.add(new RunningCli(["mirror", ...sides]));
  await untilRead("team-open", "0a");
  await until(
    "team-denied fails",
    async () => (await statusOf("team-denied"))?.state === "failing",
  );
  expect((await statusOf("team-denied"))?.error).toContain("lacks DescribeConfigs");
  const run = (name: string, ...flags: string[]) =>
    cli(["mirror", name, "--topics", "team-open", ...sides, ...flags]);
  expect((await run("check")).out).toMatch(/error +groups .* may not describe every group/);
  expect((await run("promote")).err).toMatch(/nothing was promoted: .* sees 0 groups/);
  expect(await run("promote", "--no-groups", "--quiet-period", "1ms")).toMatchObject({ code: 0 });
  await stopMirrors();
}, 120_000);

test("mirror: offsets beyond 2^32 survive a restart, and verify compares each key's latest value", async () => {
  const base = 3e10;
  const record = (key: string, value: string | null) => ({
    key: Buffer.from(key),
    value: value === null ? null : Buffer.from(value),
    timestamp: 1,
  });
  const log = [
    record("k", "1"),
    record("k", "2"),
    record("gone", "1"),
    record("gone", null),
    record("z", "1"),
  ];
  /** Writes a topic as it would be after compaction. */
  const write = async (server: HttpServer, name: string, kept: readonly number[]) => {
    await using cluster = new Cluster({ bootstrap: [server.server.address] });
    const configs = { [mirrorSourceConfig]: "a/b", "cleanup.policy": "compact" };
    const { topicId } = await cluster.admin.createTopic({ name, configs });
    const records = Buffer.concat(
      kept.map((i) => buildBatch(log.slice(i, i + 1), { baseOffset: base + i })),
    );
    const { batches } = convertBatches({ records, abortedTransactions: null }, 0);
    await appendBatches(
      await cluster.network.any(),
      batches.map((batch) => ({ topic: name, partition: 0, topicId, batch })),
    );
  };
  for (const name of ["table", "table-same", "table-stale"]) await write(from, name, [1, 4]);
  await write(to, "table-same", [0, 1, 2, 3, 4]);
  await write(to, "table-stale", [1, 2, 4]);
  startMirror("table");
  await untilRead("table", `${base + 1}2 ${base + 4}1`);
  await stopMirrors();
  await to.server.kill9();
  await to.server.start();
  const { out } = await cli(command("verify", "table.*", "-o", "json"));
  expect(JSON.parse(out)).toMatchObject([
    { topic: "table", end: base + 5, records: 2, difference: null },
    { topic: "table-same", difference: null },
    { difference: `offset ${base + 2} is the latest value of its key only in the destination` },
  ]);
}, 120_000);

test("mirror: shards divide the topics, and the rate limit holds a copy back", async () => {
  const names = Array.from({ length: 6 }, (_, i) => `shard${i}`);
  for (const name of names) await source.admin.createTopic({ name });
  const producer = source.producer();
  for (const topic of names)
    for (let i = 0; i < 3; i += 1) await producer.send({ topic, value: new Uint8Array(100_000) });
  const mirrors = ["1/2", "2/2"].map((shard) =>
    startMirror("shard.", "--shard", shard, "--rate", "100"),
  );
  const copied = () => mirrors.map(({ err }) => err.match(/(?<=mirroring )\w+/g) ?? []);
  await until("all topics are mirrored", () => copied().flat().length >= names.length);
  expect(copied().flat().sort()).toEqual(names);
  // Each process has fetched one batch, which takes it 1,000 s to pay for.
  await until("two batches are copied", async () => {
    const { items } = (await get(`${to.base()}/v1/mirrors?prefix=shard`)).body;
    return items.reduce((sum: number, { lag }: MirrorStatus) => sum + (lag ?? 99), 0) === 16;
  });
  expect(await statusOf("shard0")).toMatchObject({ state: "copying", lagMs: null });
  const failover = await cli(command("failover", "shard0", "--yes"));
  expect(failover.err).toMatch(/shard0 was never copied in full, and lacks \d offsets/);
}, 120_000);

test("mirror: check warns of batches that the lowest memory limit does not allow", async () => {
  await source.admin.createTopic({ name: "roomy", configs: { "max.message.bytes": "5000000" } });
  const { out } = await cli(command("check", "roomy"));
  expect(out).toMatch(/max.message.bytes is 5000000; .*server.memory_limit/);
});

test("[long] mirror: a batch above the destination's request limit fails no other topic", async () => {
  const sizes = { "sized-over": 4_000_000, "sized-large": 2_500_000, "sized-small": 1 };
  await using original = new Cluster({ bootstrap: [from.server.address] });
  await using standby = new Cluster({ bootstrap: [to.server.address] });
  const clusters = { source: original, destination: standby };
  const stop = new AbortController();
  const copier = new Copier(clusters, Infinity, stop.signal);
  for (const [name, size] of Object.entries(sizes)) {
    await source.admin.createTopic({ name, configs: { "max.message.bytes": "5000000" } });
    await destination.admin.createTopic({ name, configs: { [mirrorSourceConfig]: "a/b" } });
    await source.producer().send({ topic: name, value: randomBytes(size) });
    const topic = {
      name,
      sourceId: (await clusters.source.network.topic(name)).topicId,
      destinationId: (await clusters.destination.network.topic(name)).topicId,
      allowsGaps: false,
      isCompacted: false,
      tombstoneMs: 0,
      isFirstCopy: true,
    };
    const copy = new PartitionCopy(topic, 0, 0, () => {});
    await copy.resume(clusters);
    copier.copies.add(copy);
  }
  const [over, ...others] = copier.copies;
  const copying = copier.run();
  try {
    await until(
      "only one topic is left",
      () => over?.attempt !== 0 && others.every(({ end }) => end === 1),
    );
    expect(others.map(({ attempt }) => attempt)).toEqual([0, 0]);
    await until("the error names the limit", () =>
      /socket.request.max.bytes/.test(over?.error ?? ""),
    );
  } finally {
    stop.abort();
    await copying;
  }
}, 120_000);

test("mirror: the failing partitions of one topic do not keep another topic from resuming", async () => {
  await using original = new Cluster({ bootstrap: [from.server.address] });
  await using standby = new Cluster({ bootstrap: [to.server.address] });
  await source.admin.createTopic({ name: "turns" });
  await destination.admin.createTopic({ name: "turns", configs: { [mirrorSourceConfig]: "a/b" } });
  const topic = {
    name: "turns",
    sourceId: (await original.network.topic("turns")).topicId,
    destinationId: (await standby.network.topic("turns")).topicId,
    allowsGaps: false,
    isCompacted: false,
    tombstoneMs: 0,
    isFirstCopy: true,
  };
  const failing = Array.from(
    { length: 8000 },
    (_, i) => new PartitionCopy({ ...topic, name: "turns-deleted" }, i, 0, () => {}),
  );
  const healthy = new PartitionCopy(topic, 0, 0, () => {});
  const stop = new AbortController();
  const copier = new Copier({ source: original, destination: standby }, Infinity, stop.signal);
  for (const copy of [...failing, healthy]) copier.copies.add(copy);
  const copying = copier.run();
  try {
    await until("it resumes", () => healthy.state === "copying");
    expect(failing.at(-1)?.attempt).toBe(0);
  } finally {
    stop.abort();
    await copying;
  }
});

const batchOf = (...values: Uint8Array[]) =>
  buildBatch(values.map((value) => ({ key: null, value, headers: [], timestamp: 1 })));
const undecodable = () => replaceRecords(batchOf(Buffer.of(1)), Buffer.from("no gzip"), Codec.gzip);

/** Creates a mirrored topic, whose batches the node stores without decompressing them. */
async function createWithBatches(cluster: Cluster, topic: string, batches: readonly Uint8Array[]) {
  await cluster.admin.createTopic({ name: topic, configs: { [mirrorSourceConfig]: "a/b" } });
  const { topicId } = await cluster.network.topic(topic);
  let base = 0;
  const records = Buffer.concat(
    batches.map((each) => {
      const batch = new Uint8Array(each);
      stampBatch(viewOf(batch), 0, base, 0);
      base = batchEndOffset(viewOf(batch), 0);
      return batch;
    }),
  );
  const converted = convertBatches({ records, abortedTransactions: null }, 0).batches;
  const appends = converted.map((batch) => ({ topic, topicId, partition: 0, batch }));
  const errors = await cluster.atAnyNode((node) => appendBatches(node, appends));
  expect(errors.filter((error) => error !== null)).toEqual([]);
}

test("mirror: a consumer decompresses one batch at a time, and stops at a corrupt one", async () => {
  await using cluster = new Cluster({ bootstrap: [to.server.address] });
  const size = 4_000_000;
  const inflating = compressBatch(batchOf(new Uint8Array(size)), "zstd");
  const batches = [...new Array(12).fill(inflating), undecodable(), inflating];
  await createWithBatches(cluster, "inflating", batches);
  const heldBytes = () => (Bun.gc(true), process.memoryUsage().external);
  for (const untilEnd of [true, false]) {
    const consumer = destination.consumer([{ topic: "inflating" }], { untilEnd });
    const before = heldBytes();
    let count = 0;
    const consume = async () => {
      for await (const _ of consumer)
        if (++count === 1) expect(heldBytes() - before).toBeLessThan(4 * size);
    };
    expect(await consume().catch(String)).toContain(
      "offset 12: the records cannot be decompressed",
    );
    expect([count, consumer.positions[0]?.offset]).toEqual([12, 12]);
  }
});

test("mirror: a comparison decompresses only the batches that differ", async () => {
  await using original = new Cluster({ bootstrap: [from.server.address] });
  await using standby = new Cluster({ bootstrap: [to.server.address] });
  const a = Buffer.of(1);
  const b = Buffer.of(2);
  const c = Buffer.of(3);
  await createWithBatches(original, "compared", [undecodable(), batchOf(a, b, c), batchOf(a)]);
  await createWithBatches(standby, "compared", [undecodable(), batchOf(a), batchOf(b, c, c)]);
  const compare = (end: number) =>
    compareRecords(
      { source: original, destination: standby },
      { topic: "compared", partition: 0 },
      { start: 0, end },
      false,
    );
  expect(await compare(4)).toBeNull();
  expect(await compare(5)).toBe("offset 4 differs in its value");
});

test.each(["the same", "different"])(
  "mirror: resuming partitions do not all keep a large batch at once (%s)",
  async (kind) => {
    await using original = new Cluster({ bootstrap: [from.server.address] });
    await using standby = new Cluster({ bootstrap: [to.server.address] });
    const topic = `held-${kind.length}`;
    const size = 2_200_000;
    const count = 12;
    const valueOf = (isOther: boolean) => new Uint8Array(size).fill(isOther ? 1 : 0);
    await createWithBatches(original, topic, [batchOf(valueOf(false))]);
    await createWithBatches(standby, topic, [batchOf(valueOf(kind === "different"))]);
    const heldBytes = () => (Bun.gc(true), process.memoryUsage().external);
    const before = heldBytes();
    const describe = standby.network.topic.bind(standby.network);
    // The destination responds to no comparison until all have read the source.
    const allWaiting = Promise.withResolvers<void>();
    let calls = 0;
    let peak = 0;
    spyOn(standby.network, "topic").mockImplementation(async (...args) => {
      calls += 1;
      if (calls % count === 0) peak = Math.max(peak, heldBytes() - before);
      if (calls === count) allWaiting.resolve();
      await allWaiting.promise;
      return describe(...args);
    });
    const clusters = { source: original, destination: standby };
    const compare = () =>
      compareHashesFirst(clusters, { topic, partition: 0 }, { start: 0, end: 1 }, false);
    const differences = await Promise.all(Array.from({ length: count }, compare));
    expect([...new Set(differences)]).toEqual([
      kind === "different" ? "offset 0 differs in its value" : null,
    ]);
    expect(peak / size).toBeLessThan(count / 2);
  },
);

test("mirror: reports beyond one OffsetCommit are all committed, although a topic is gone", async () => {
  await using standby = new Cluster({ bootstrap: [to.server.address] });
  const names = Array.from({ length: 400 }, (_, i) => `reported-${i}`);
  const layout = { numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] };
  const topics = names.map((name) => ({ name, ...layout }));
  const created = await standby.atAnyNode((node) =>
    node.call("CreateTopics", { topics, timeoutMs: 10_000, validateOnly: false }),
  );
  const report = {
    reportedAt: 1,
    syncedAt: 1,
    offsets: 0,
    lag: 0,
    remainingMs: null,
    stoppedPartitions: 0,
    isFirstCopy: false,
    isSkipped: false,
    hasSchemaConflict: false,
    hasUncomparedSchemas: false,
    isWarning: false,
    error: "x".repeat(3800),
  };
  await standby.admin.deleteTopic("reported-0");
  await standby.commitReports(
    created.topics.map(({ name, topicId }) => ({ topic: name, topicId, report })),
  );
  const stored = await standby.reports();
  expect(names.filter((name) => !stored.has(name))).toEqual(["reported-0"]);
});

test("mirror: a subject that cannot be imported fails only its own topic", async () => {
  for (const name of ["typed-bad", "typed-good"]) await source.admin.createTopic({ name });
  // As after any earlier mirror. So the two schemas get different IDs, and only their versions conflict.
  await call(to.server, "PUT /mode?force=true&reserveIds=10000000", { mode: "READWRITE" });
  await call(to.server, "POST /subjects/typed-bad-value/versions", { schema: '"int"' });
  await call(from.server, "POST /subjects/typed-bad-value/versions", { schema: '"long"' });
  await call(from.server, "POST /subjects/typed-good-value/versions", { schema: '"string"' });
  const http = ["--http", to.base()];
  startMirror("typed-.*", "--schemas", `${from.base()}/registry`, ...http);
  await until("it fails", async () => (await statusOf("typed-bad"))?.state === "failing");
  expect((await statusOf("typed-bad"))?.error).toContain('cannot import "typed-bad-value"');
  await untilSynced("typed-good");
  await until("it warns", async () =>
    /1 subject /.test((await statusOf("typed-good"))?.error ?? ""),
  );
  expect(await call(to.server, "GET /subjects/typed-good-value/versions")).toEqual([1]);
});

test("mirror: a topic that is slow to create does not delay the others", async () => {
  for (const name of ["creation.fast", "creation.slow"]) {
    await source.admin.createTopic({ name, partitions: 1 });
    await produce(source, name, "a");
  }
  await using theirs = new Cluster({ bootstrap: [from.server.address] });
  await using ours = new Cluster({ bootstrap: [to.server.address] });
  const held = Promise.withResolvers<void>();
  const stop = new AbortController();
  const createTopic = ours.admin.createTopic.bind(ours.admin);
  spyOn(ours.admin, "createTopic").mockImplementation(async (topic) => {
    if (topic.name === "creation.slow") await held.promise;
    return createTopic(topic);
  });
  const options = {
    topics: (name: string) => name.startsWith("creation."),
    groups: () => false,
    recopies: () => false,
    allowsGaps: () => false,
    configs: {},
    bytesPerSecond: Infinity,
    copiesAcls: false,
    copiesQuotas: false,
  };
  const clusters = { source: theirs, destination: ours };
  const mirror = new Mirror(clusters, options, () => {}, stop.signal).run();
  try {
    await untilRead("creation.fast", "0a");
    held.resolve();
    await untilRead("creation.slow", "0a");
  } finally {
    held.resolve();
    stop.abort();
    await mirror;
  }
}, 60_000);

test("mirror: a standby takes over after its source is destroyed, and its group resumes", async () => {
  await source.admin.createTopic({ name: "events" });
  await produce(source, "events", "abcd");
  await source.admin.groups.commit("audit", [{ topic: "events", partition: 0, offset: 2 }]);
  const mirror = startMirror("events");
  await until(
    "audit is copied",
    async () => (await destination.admin.groups.offsets("audit"))[0]?.offset === 2,
  );
  await from.server.dispose();
  const failover = await cli(command("failover", "events", "--skip-offsets", "1000", "--yes"));
  expect(failover).toMatchObject({ code: 0, out: expect.stringMatching(/events +0 +1004/) });
  await produce(destination, "events", "e");
  const consumed = await cli([
    "consume",
    "events",
    "-g",
    "audit",
    "--format",
    "%o%s ",
    "-b",
    to.server.address,
  ]);
  expect(consumed.out).toBe("2c 3d 1004e ");
  await until("the mirror lets go", () => mirror.err.includes("stopped mirroring events"));
}, 120_000);
