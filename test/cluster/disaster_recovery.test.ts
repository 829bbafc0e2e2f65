// The procedures of docs/operations/disaster_recovery.md and backup.md. The tests share one cluster and
// run in order: it loses two of three disks, is recovered, and grows back.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Kafka, logLevel, type Producer } from "kafkajs";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import type { DisasterRecoveryReport } from "../../src/contracts/operations/disaster_recovery.ts";
import { Client } from "../../src/client/client.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Server } from "../harness/servers/server.ts";
import { kcat } from "../harness/tools/kcat.ts";
import { until } from "../harness/until.ts";

/** Three blocks of offsets, so that a striped topic uses several copysets. */
const recordCount = 12_000;
const batchRecords = 1000;
/** With two replicas, the survivor lacks some partitions and blocks. */
const topics = copysetStrategies.flatMap((strategy) =>
  [2, 3].map((replicas) => ({
    name: `${strategy}-${replicas}`,
    strategy,
    replicas,
    partitions: replicas === 2 ? 3 : 1,
  })),
);
const backups = scratchDir("backups");
const producers: Producer[] = [];
let cluster: Cluster;
let oldClusterId: string | null;
/** The records in the files of node 1 when the other disks were lost. */
let held: readonly string[];

const connect = (server = cluster.server(1)) =>
  new Client({ bootstrap: [server.address], retryMs: 60_000 });
const waitingIn = async (client: Client) =>
  (await client.topic("ledger").lookUp({ id: "a" }))?.value;
const recover = (dataDir: string, ...args: string[]) =>
  cli(["recover", "--set", `server.data_dir=${dataDir}`, "--set", "server.node_id=1", ...args]);

function segmentsOf(dataDir: string): string[] {
  return [...new Bun.Glob("log/*.seg").scanSync({ cwd: dataDir, absolute: true })];
}

function recordsIn(dataDir: string): string[] {
  const found = segmentsOf(dataDir).flatMap(
    (path) => readFileSync(path, "latin1").match(/<per_[\w-]+\/\d@\d+>/g) ?? [],
  );
  return [...new Set(found)].sort();
}

async function read(client: Client, ...names: string[]): Promise<string[]> {
  const values: string[] = [];
  const options = { untilEnd: true, isolation: "read_committed" } as const;
  for await (const { topic, partition, records } of client.consumer(
    names.map((topic) => ({ topic })),
    options,
  ))
    for (const { value, offset } of records) {
      const text = Buffer.from(value ?? []).toString();
      if (text.startsWith("<") && text !== `<${topic}/${partition}@${offset}>`)
        throw new Error(`${text} moved to offset ${offset}`);
      values.push(text);
    }
  return values;
}

async function readAll(client: Client): Promise<string[]> {
  return (await read(client, ...topics.map(({ name }) => name)))
    .filter((value) => value !== "new")
    .sort();
}

async function transact(value: string) {
  const kafka = new Kafka({
    brokers: [cluster.server(1).address],
    logLevel: logLevel.NOTHING,
    retry: { retries: 20 },
  });
  const producer = kafka.producer({
    transactionalId: "app",
    idempotent: true,
    transactionTimeout: 900_000,
  });
  producers.push(producer);
  await producer.connect();
  const transaction = await producer.transaction();
  await transaction.send({ topic: "ledger", messages: [{ value }] });
  return transaction;
}

async function compact(client: Client, ...values: string[]): Promise<void> {
  const producer = client.producer();
  for (const value of values) await producer.send({ topic: "table", key: value.charAt(0), value });
  await until("the table is compacted", async () => (await read(client, "table")).length === 2);
}

beforeAll(async () => {
  const node = {
    "kafka.log_cleaner_backoff_ms": 50,
    "kafka.offsets_topic_num_partitions": 2,
    "kafka.transaction_state_log_num_partitions": 2,
  };
  cluster = await Cluster.start(3, { node });
  await using client = connect();
  const producer = client.producer({ compression: "none" });
  for (const { name: topic, strategy, replicas, partitions } of topics) {
    await client.admin.createTopic({
      name: topic,
      partitions,
      replicas,
      configs: { "pyralog.copyset.strategy": strategy },
    });
    for (let base = 0; base < recordCount; base += batchRecords) {
      const records = Array.from({ length: batchRecords * partitions }, (_, i) => {
        const partition = i % partitions;
        return {
          topic,
          partition,
          value: `<${topic}/${partition}@${base + Math.floor(i / partitions)}>`,
        };
      });
      await Promise.all(records.map((record) => producer.send(record)));
    }
  }
  // With a write quorum of three, the survivor has everything that is acknowledged.
  const everywhere = { "min.insync.replicas": "3" };
  await client.admin.createTopic({ name: "ledger", partitions: 1, configs: everywhere });
  await client.admin.createTopic({
    name: "table",
    partitions: 1,
    configs: { ...everywhere, "cleanup.policy": "compact", "max.compaction.lag.ms": "1" },
  });
  await compact(client, "a1", "b1", "a2");
  await client.topic("ledger").send("waiting", { id: "a", delayMs: 86_400_000 });
  await (await transact("committed")).commit();
  await (await transact("aborted")).abort();
  await transact("open");
  await client.admin.groups.commit("readers", [
    { topic: "per_partition-3", partition: 0, offset: 77 },
    ...[0, 1, 2].map((partition) => ({ topic: "per_partition-2", partition, offset: recordCount })),
  ]);
  const { dataDir } = cluster.server(1);
  await until("node 1 has the group offsets", () =>
    segmentsOf(dataDir).some((path) => readFileSync(path).includes("readers")),
  );
  oldClusterId = (await client.admin.cluster()).clusterId;
  await Promise.all([1, 2, 3].map((id) => cluster.server(id).kill9()));
  for (const [id, server] of cluster.servers)
    cpSync(server.dataDir, join(backups, `${id}`), { recursive: true });
  held = recordsIn(dataDir);
});

afterAll(async () => {
  await Promise.all(producers.map((producer) => producer.disconnect()));
  await cluster?.dispose();
  removeScratchDir(backups);
});

test("recover: an empty node that cannot join says so", async () => {
  const empty = await cluster.wipe(3);
  await until("it logs the remedy", () => /pyralog recover.*waiting-for-cluster/.test(empty.log()));
  await empty.kill9();
});

test("recover: reports the loss, and changes nothing without confirmation", async () => {
  const { dataDir } = cluster.server(1);
  const before = readdirSync(dataDir);
  const { code, out, err } = await recover(dataDir, "-o", "json");
  expect(err).toContain("use --yes");
  expect(code).toBe(2);
  expect(readdirSync(dataDir)).toEqual(before);
  const report: DisasterRecoveryReport = JSON.parse(out);
  expect(report).toMatchObject({
    clusterId: oldClusterId,
    survivors: [{ node: 1 }],
    lostNodes: [2, 3],
  });
  const partitions = report.partitions.filter(({ topic }) => topic.startsWith("per_"));
  expect(partitions.reduce((sum, { end, lostOffsets }) => sum + end - lostOffsets, 0)).toBe(
    held.length,
  );
  expect(partitions.some(({ lostRanges }) => lostRanges.length > 0)).toBe(true);
  expect(report.partitions.find(({ topic }) => topic === "ledger")?.abortedTransactions).toBe(1);
  expect(partitions.find(({ end }) => end === 0)?.hasReplica).toBe(false);
  expect(err).toContain("Group readers moves back from offset 12000 to 0");
  expect(err).toContain("Topic ledger sets min.insync.replicas");
});

test("recover: the survivor alone serves every record that it held, and accepts writes", async () => {
  const survivor = cluster.server(1);
  expect(await recover(survivor.dataDir, "--yes")).toMatchObject({ code: 0 });
  await survivor.start();
  expect((await recover(survivor.dataDir, "--yes")).err).toContain("is in use by process");
  await using client = connect();
  expect((await client.admin.cluster()).clusterId).not.toBe(oldClusterId);
  expect((await cli(["health", "-o", "json", "-b", survivor.address])).out).toContain(
    "recovery-incomplete",
  );
  expect(await readAll(client)).toEqual([...held]);
  expect(await read(client, "ledger")).toEqual(["committed"]);
  expect(await waitingIn(client)).toBe("waiting");
  expect(await read(client, "table")).toEqual(["b1", "a2"]);
  const offsets = await client.admin.groups.offsets("readers");
  expect(new Set(offsets.map(({ offset }) => offset))).toEqual(new Set([0, 77, recordCount]));
  const producer = client.producer();
  for (const { name, partitions } of topics)
    for (let partition = 0; partition < partitions; partition += 1)
      await producer.send({ topic: name, partition, value: "new" });
});

test("recover: a member of the old cluster cannot rejoin", async () => {
  const old = cluster.server(2);
  await old.launch();
  await until("it is rejected", () => old.log().includes("belongs to another cluster"));
  await using client = connect();
  expect((await client.admin.cluster()).nodes.map(({ id }) => id)).toEqual([1]);
});

test("recover: empty nodes restore the replication factors, after which the survivor may fail", async () => {
  for (const id of [2, 3]) await (await cluster.wipe(id)).whenReady();
  await using client = connect(cluster.server(2));
  for (const { name, replicas } of [
    ...topics,
    ...["ledger", "table", "__consumer_offsets"].map((name) => ({ name, replicas: 3 })),
  ])
    await until(`${name} is replicated`, async () => {
      const found = (await client.admin.cluster([name])).topics;
      if ((await client.admin.replicationFactors(found))[0] !== replicas) return false;
      return found[0] !== undefined && (await client.admin.reassignments(found[0])).length === 0;
    });
  expect((await cli(["health", "-o", "json", "-b", cluster.server(2).address])).out).not.toContain(
    "recovery-incomplete",
  );
  await (await transact("later")).commit();
  await until("the commit marker", async () => (await read(client, "ledger")).length === 2);
  await compact(client, "b2");
  await until("three voters", () => cluster.hasLogged('"voters":3,"learners":0'));
  // With no spare node, a failover right after a write cannot reach a quorum of three (ADR 62).
  for (const name of ["ledger", "table"])
    await client.admin.configureTopic(name, { "min.insync.replicas": "2" });
  await cluster.server(1).kill9();
  expect(await readAll(client)).toEqual([...held]);
  expect(await read(client, "ledger")).toEqual(["committed", "later"]);
  expect(await read(client, "table")).toEqual(["a2", "b2"]);
});

test("recover: backups are merged, despite a corrupt batch and lost chunks", async () => {
  const second = join(backups, "2");
  const third = join(backups, "3");
  const expected = [...new Set([...recordsIn(second), ...recordsIn(third)])].sort();
  expect(expected.length).toBe(12 * recordCount);
  for (const [dataDir, offset] of [
    [second, 2500],
    [third, 7500],
  ] as const) {
    rmSync(join(dataDir, "chunks"), { recursive: true });
    for (const path of segmentsOf(dataDir))
      writeFileSync(
        path,
        readFileSync(path, "latin1").replaceAll(`<per_partition-3/0@${offset}>`, (text) =>
          text.toUpperCase(),
        ),
        "latin1",
      );
  }
  const server = await Server.create({
    node: { "server.node_id": 1, "kafka.log_cleaner_backoff_ms": 50 },
  });
  try {
    const foreign = await recover(
      server.dataDir,
      "--from",
      second,
      "--from",
      cluster.server(1).dataDir,
    );
    expect(foreign.err).toContain("belong to different clusters");
    const { code, err } = await recover(server.dataDir, "--from", second, "--from", third, "--yes");
    expect(err).toContain("table/0 lacks");
    expect(code).toBe(0);
    await server.start();
    await using client = connect(server);
    expect(await readAll(client)).toEqual(expected);
    await client.admin.configureTopic("table", { "min.insync.replicas": "1" });
    await compact(client, "a3", "b3", "a4");
    expect(await read(client, "table")).toEqual(["b3", "a4"]);
  } finally {
    await server.dispose();
  }
});

test("backup: copies of all data directories start as the same cluster", async () => {
  for (const server of cluster.servers.values()) if (server.running) await server.kill9();
  for (const [id, server] of cluster.servers) {
    rmSync(server.dataDir, { recursive: true });
    cpSync(join(backups, `${id}`), server.dataDir, { recursive: true });
    await server.launch();
  }
  await cluster.whenReady();
  await using client = connect();
  expect((await client.admin.cluster()).clusterId).toBe(oldClusterId);
  expect((await readAll(client)).length).toBe(12 * recordCount);
  expect(await waitingIn(client)).toBe("waiting");
  expect(await read(client, "table")).toEqual(["b1", "a2"]);
});

test("[system] recover: librdkafka reads and seeks by time across lost offsets", async () => {
  const server = await Server.create({ node: { "server.node_id": 1 } });
  try {
    expect(await recover(server.dataDir, "--from", join(backups, "1"), "--yes")).toMatchObject({
      code: 0,
    });
    await server.start();
    for (const from of ["beginning", "s@1"]) {
      const outputs = await Promise.all(
        topics.map(({ name }) => kcat(server.address, ["-C", "-e", "-q", "-o", from, "-t", name])),
      );
      expect(outputs.join("").trimEnd().split("\n").sort()).toEqual([...held]);
    }
  } finally {
    await server.dispose();
  }
});
