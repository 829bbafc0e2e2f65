// `pyralog recover` with a survivor whose data is behind its metadata, and with interruptions.

import { expect, spyOn, test } from "bun:test";
import fs from "node:fs";
import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { install, stagingName } from "../../src/server/disaster_recovery/install.ts";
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
  const [bucket, old] = [scratchDir("bucket"), scratchDir("old")];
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
