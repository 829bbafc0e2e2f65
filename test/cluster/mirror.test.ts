// `pyralog mirror` between two Pyralog nodes: following the source, the errors that stop a partition,
// and the failover of a standby. test/conformance/migration.test.ts covers the planned cutover.

import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import { cpSync, rmSync } from "node:fs";
import { Client } from "../../src/client/client.ts";
import { commitOffsets } from "../../src/client/group_offsets.ts";
import { type MirrorStatus, mirrorSourceConfig } from "../../src/contracts/operations/mirror.ts";
import { appendBatches, Cluster } from "../../src/mirror/cluster.ts";
import { convertBatches } from "../../src/wire/mirrored_batches.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { openNetwork, TransactionalProducer } from "../harness/kafka/transactional_producer.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { until } from "../harness/until.ts";
import { get, type HttpServer, startHttp } from "../http/http.ts";

let from: HttpServer;
let to: HttpServer;
let source: Client;
let destination: Client;
const running = new Set<RunningCli>();

beforeAll(async () => {
  const kafka = { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 };
  [from, to] = await Promise.all([
    startHttp({ kafka: { ...kafka, "log.retention.hours": 1000 } }),
    startHttp({ kafka }),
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
  const refused = await cli(
    command("promote", "ordinals", "--timeout", "1ms", "--quiet-period", "1ms"),
  );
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
}, 120_000);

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
