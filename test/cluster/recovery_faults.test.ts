// `pyralog recover` with a survivor whose data is behind its metadata, and with interruptions.

import { expect, spyOn, test } from "bun:test";
import fs from "node:fs";
import { join } from "node:path";
import { memberId, nodeId, partitionIndex } from "../../src/base/ids.ts";
import { Client } from "../../src/client/client.ts";
import { resumeRetentionCommand } from "../../src/contracts/operations/disaster_recovery.ts";
import { snapshotBatches } from "../../src/core/controller/image_codec.ts";
import { initialConfiguration, snapshotBytes } from "../../src/core/controller/raft_values.ts";
import { recordGaps } from "../../src/core/metadata/plan/plan_isr.ts";
import { loadConfig } from "../../src/server/config/config.ts";
import { install, stagingName } from "../../src/server/disaster_recovery/install.ts";
import { OfflineDirectory } from "../../src/server/disaster_recovery/offline_directory.ts";
import { recover } from "../../src/server/disaster_recovery/recover.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { admin, createUser, saslSettings } from "../harness/servers/secured.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const compacted = { "cleanup.policy": "compact", "max.compaction.lag.ms": "1" };
const tiered = { "remote.storage.enable": "true" };
const topics = { table: compacted, events: tiered, both: { ...compacted, ...tiered } };

const offsets = Object.entries({ table: 9, events: 3, both: 9 }).map(([topic, offset]) => ({
  topic,
  partition: 0,
  offset,
}));

const connect = ({ address }: Server, user = admin) =>
  new Client({
    bootstrap: [address],
    retryMs: 60_000,
    sasl: { mechanism: "SCRAM-SHA-256", ...user },
  });

async function read(client: Client, topic: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { records } of client.consumer([{ topic }], { untilEnd: true }))
    for (const { value, offset } of records)
      values.push(`${Buffer.from(value ?? []).toString()}@${offset}`);
  return values;
}

/** Writes keys "a" and "b", waits for compaction and uploads, and returns the contents of each topic. */
async function write(server: Server, ...keys: string[]): Promise<string[]> {
  await using client = connect(server);
  const producer = client.producer();
  return await Array.fromAsync(Object.keys(topics), async (topic) => {
    for (const key of keys) await producer.send({ topic, key, value: key });
    await until(`${topic} is compacted and uploaded`, async () => {
      await Bun.sleep(50);
      if (topic !== "events" && (await read(client, topic)).length > 2) return false;
      return (await client.admin.storage(topic)).remote.every((each) => each.backlogRecords === 0);
    });
    return (await read(client, topic)).join(" ");
  });
}

test("recover: a secured survivor that lags uses the bucket, or else its older chunks", async () => {
  const bucket = scratchDir("bucket");
  const old = scratchDir("old");
  const shared = { "server.node_id": 1, "storage.remote.url": `file://${bucket}` };
  const server = await Server.start({
    node: {
      ...shared,
      ...saslSettings,
      "storage.remote.upload_interval_ms": 100,
      "kafka.log_cleaner_backoff_ms": 50,
      "kafka.offsets_topic_num_partitions": 1,
    },
  });
  try {
    const alice = await createUser(server, "alice");
    await using client = connect(server);
    for (const [name, configs] of Object.entries(topics))
      await client.admin.createTopic({ name, partitions: 1, configs });
    await write(server, "a", "b", "a");
    await server.stop();
    fs.cpSync(server.dataDir, old, { recursive: true });
    await server.start();
    await write(server, "b");
    await client.admin.groups.commit("g", offsets);
    await until("the group offsets are uploaded", async () => {
      const { remote } = await client.admin.storage("__consumer_offsets");
      return remote.every((each) => each.backlogRecords === 0);
    });
    await server.kill9();
    fs.rmSync(join(old, "meta"), { recursive: true });
    for (const name of ["meta", "boot"])
      fs.cpSync(join(server.dataDir, name), join(old, name), { recursive: true });
    fs.rmSync(server.dataDir, { recursive: true });

    const command = ["recover", "--from", old, "--set", `server.data_dir=${server.dataDir}`];
    expect((await cli([...command, "--dry-run"])).err).toContain("storage.remote.url is not set");
    const settings = Object.entries(shared).flatMap((entry) => ["--set", entry.join("=")]);
    const { code, err } = await cli([...command, ...settings, "--yes"]);
    expect(err).toContain("table/0 lacks");
    expect(code).toBe(0);
    await server.start();
    expect(await write(server)).toEqual(["b@1 a@2", "a@0 b@1 a@2 b@3", "a@2 b@3"]);
    expect(await write(server, "a")).toEqual(["b@1 a@4", "a@0 b@1 a@2 b@3 a@4", "b@3 a@4"]);
    // Only the bucket has the commit. Offsets beyond the recovered ends move back to them.
    await using reader = connect(server);
    const committed = await reader.admin.groups.offsets("g");
    expect(committed.map(({ topic, offset }) => `${topic}@${offset}`).sort()).toEqual([
      "both@4",
      "events@3",
      "table@4",
    ]);
    await using unprivileged = connect(server, alice);
    expect(await read(unprivileged, "events").catch(String)).toMatch(/authoriz/i);
  } finally {
    await server.dispose();
    for (const path of [bucket, old]) removeScratchDir(path);
  }
});

/** Gives `to` the metadata and chunks of `from`, with its report of a conflict in `names`. */
async function copyMetadata(from: string, to: string, names: readonly string[]): Promise<void> {
  const config = loadConfig({ file: null, set: [], env: {}, readFile: () => "", warn: () => {} });
  const source = new OfflineDirectory(config, from, "read");
  const { image, last } = await source.readMetadata();
  source.close();
  const gap = {
    partition: partitionIndex(0),
    node: nodeId(1),
    from: 1,
    epoch: 0,
    conflictEpoch: 1,
  };
  const reported = [...image.topics()].filter(({ name }) => names.includes(name));
  const gaps = reported.map(({ id }) => ({ ...gap, topic: id }));
  for (const record of recordGaps(image, gaps)) image.apply(record, image.index + 1);
  const target = new OfflineDirectory(config, to, "write");
  const voters = initialConfiguration([memberId(target.opened.diskId)], 1);
  const snapshot = snapshotBytes(last.index, last.term, voters, snapshotBatches(image, 0));
  await target.meta.writeSnapshot(last.index, snapshot);
  target.close();
  fs.cpSync(join(from, "chunks"), join(to, "chunks"), { recursive: true });
}

function hashFiles(path: string): string[] {
  const names = [...new Bun.Glob("**").scanSync(path)].sort();
  return names.map((name) => `${name} ${Bun.hash(fs.readFileSync(join(path, name)))}`);
}

test("recover: a replica alone returns the committed batches that a seal left out", async () => {
  const early = scratchDir("early");
  const kept = scratchDir("kept");
  const node = { "server.node_id": 1, "kafka.log_cleaner_backoff_ms": 50, ...saslSettings };
  const server = await Server.start({ node });
  const reported = ["reported", "compacted", "trimmed"];
  const names = ["stored", "orphan", ...reported];
  /** Appends one batch to each topic. */
  const send = async (to: readonly string[], ...values: string[]): Promise<void> => {
    await using client = connect(server);
    const producer = client.producer();
    for (const topic of to)
      await Promise.all(values.map((value) => producer.send({ topic, key: "k", value })));
  };
  try {
    await using client = connect(server);
    for (const name of names) await client.admin.createTopic({ name, partitions: 1 });
    await send(names, "a");
    process.kill(server.pid, "SIGSTOP");
    fs.cpSync(server.dataDir, early, { recursive: true });
    process.kill(server.pid, "SIGCONT");
    await send(names, "b", "c");
    // This batch stores the high watermark of the previous one.
    await send(["stored"], "d");
    await server.kill9();
    fs.renameSync(server.dataDir, kept);
    fs.renameSync(early, server.dataDir);
    // The second of these epochs starts inside the kept batch.
    await server.start();
    await send(names, "x");
    await server.stop();
    await server.start();
    await send(names, "y", "z");
    await client.admin.deleteRecords("trimmed", 0, 4);
    await client.admin.configureTopic("compacted", compacted);
    await until("it is compacted", async () => (await read(client, "compacted")).length === 1);
    await server.stop();
    await copyMetadata(server.dataDir, kept, reported);

    const before = hashFiles(kept);
    const settings = [`server.data_dir=${server.dataDir}`, "server.node_id=1"];
    const command = ["recover", "--from", kept, ...settings.flatMap((each) => ["--set", each])];
    expect((await cli([...command, "--dry-run"])).err).toContain("recover that directory alone");
    fs.rmSync(server.dataDir, { recursive: true });
    expect(await cli([...command, "--yes"])).toMatchObject({ code: 0 });
    expect(hashFiles(kept)).toEqual(before);
    await server.start();
    await send(["stored"], "e");
    await using reader = connect(server);
    const contents = async (topic: string) => (await read(reader, topic)).join(" ");
    expect(await contents("stored")).toBe("a@0 b@1 c@2 d@3 e@4");
    expect(await contents("orphan")).toBe("a@0");
    expect(await contents("reported")).toBe("a@0 b@1 c@2");
    expect(await contents("trimmed")).toBe("a@0 b@1 c@2");
    expect(await contents("compacted")).toEndWith("c@2");
  } finally {
    await server.dispose();
    for (const path of [early, kept]) removeScratchDir(path);
  }
});

test.each([1, 2, 3, 4, 5, 6, 7, 8])(
  "recover: running it again finishes after an interruption at rename %d",
  async (count) => {
    const dataDir = scratchDir("interrupted");
    const files = { old: ["identity", "log", "chunks"], new: ["identity", "log", "meta"] };
    const rename = fs.renameSync;
    let left = count;
    using _ = spyOn(fs, "renameSync").mockImplementation((from, to) => {
      rename(from, to);
      if (--left === 0) throw new Error("interrupted");
    });
    const run = (isDryRun: boolean) =>
      recover({
        configFile: null,
        set: [`server.data_dir=${dataDir}`],
        from: [],
        isDryRun,
        onProgress() {},
        confirm: async () => false,
      });
    try {
      fs.mkdirSync(join(dataDir, stagingName));
      for (const name of files.old) fs.writeFileSync(join(dataDir, name), "old");
      for (const name of files.new) fs.writeFileSync(join(dataDir, stagingName, name), "new");
      expect(() => install(dataDir, "id")).toThrow("interrupted");
      expect(await run(true)).toMatchObject({
        message: expect.stringContaining("without --dry-run"),
      });
      expect(await run(false)).toMatchObject({ kind: "recovered", clusterId: "id" });
      const found = Array.from(
        new Bun.Glob("**").scanSync(dataDir),
        (path) => `${path.replace(/-\d+/, "")}=${fs.readFileSync(join(dataDir, path), "utf8")}`,
      );
      expect(found.sort()).toEqual(
        [
          ...files.old.map((name) => `before-recovery/${name}=old`),
          ...files.new.map((name) => `${name}=new`),
        ].sort(),
      );
    } finally {
      removeScratchDir(dataDir);
    }
  },
);

test("recover: keeps the old retention, and deletes nothing for its age until the operator resumes", async () => {
  await using cleanup = new AsyncDisposableStack();
  const create = async (kafka: Record<string, number>) =>
    cleanup.adopt(await Server.create({ kafka }), (server) => server.dispose());
  const old = await create({ "log.retention.hours": 90 * 24 });
  await old.start();
  const timestamp = `${Date.now() - 30 * 86_400_000}`;
  const run = ({ address }: Server, ...args: string[]) => cli([...args, "-b", address]);
  for (const topic of ["kept", "expired"]) {
    await run(old, "topic", "create", topic);
    await run(old, "produce", topic, "v", "--timestamp", timestamp);
  }
  // The old node checks retention only every five minutes.
  await run(old, "topic", "config", "expired", "--set", "retention.ms=1d", "--yes");
  await old.stop();

  const next = await create({ "log.retention.check.interval.ms": 50 });
  const dataDir = `server.data_dir=${next.dataDir}`;
  const { err } = await cli(["recover", "--set", dataDir, "--from", old.dataDir, "--yes"]);
  expect(err).toContain(`log.retention.ms=${90 * 86_400_000}`);
  await next.start();
  await using client = new Client({ bootstrap: [next.address] });
  await client.admin.createTopic({ name: "new", configs: { "retention.ms": 500 } });
  await client.producer().send({ topic: "new", value: "v" });
  const isEmpty = async (topic: string) => (await run(next, "consume", topic, "--raw")).out === "";
  await until("retention has run", () => isEmpty("new"));
  expect([await read(client, "kept"), await read(client, "expired")]).toEqual([["v@0"], ["v@0"]]);
  const health = await run(next, "health");
  expect(health.out + health.err).toContain(resumeRetentionCommand);
  expect(health.code).not.toBe(0);

  const resume = resumeRetentionCommand.split(" ").slice(1);
  expect(await run(next, ...resume, "--yes")).toMatchObject({ code: 0 });
  await until("the record expires", () => isEmpty("expired"));
  expect(await read(client, "expired")).toEqual([]);
  expect(await read(client, "kept")).toEqual(["v@0"]);
  expect(await run(next, "health")).toMatchObject({ code: 0 });
});
