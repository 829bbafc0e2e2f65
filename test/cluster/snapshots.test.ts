// Nodes that start from snapshots of their volumes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ExitCode } from "../../src/server/process/exit.ts";
import { ClusterFixture, valueOf } from "../harness/servers/cluster_fixture.ts";

const folder = mkdtempSync(join(tmpdir(), "pyralog-snapshots-"));
let fixture: ClusterFixture;

beforeAll(async () => {
  fixture = await ClusterFixture.start(3, 3, { "replication.rebuild_delay_ms": 600_000 });
}, 60_000);
afterAll(async () => {
  await fixture?.dispose();
  rmSync(folder, { recursive: true, force: true });
});

async function snapshot(id: number, name: string): Promise<string> {
  const { pid, dataDir } = fixture.cluster.server(id);
  process.kill(pid, "SIGSTOP");
  // A thread stops only after its current write.
  await Bun.sleep(100);
  cpSync(dataDir, join(folder, name), { recursive: true });
  process.kill(pid, "SIGCONT");
  return join(folder, name);
}

async function produce(topic: string, from: number): Promise<void> {
  const producer = fixture.client.producer({ lingerMs: 0 });
  for (let i = from; i < from + 30; i += 1)
    await producer.send({ topic, partition: i % 3, value: valueOf(topic, i) });
  await producer.close();
}

test("cluster: a copy of a running node exits, and its original goes on", async () => {
  const copy = await fixture.cluster.startDuplicate(2, {}, await snapshot(2, "clone"));
  expect(await copy.exited).toBe(ExitCode.wrongDisk);
  expect(copy.log()).toContain("runs on a copy of the same data directory");
  await fixture.client.admin.createTopic({
    name: "all",
    partitions: 3,
    replicas: 3,
    configs: { "min.insync.replicas": "3" },
  });
  await produce("all", 0);
}, 120_000);

test("cluster: snapshots that are seconds apart have everything from before the first", async () => {
  const { cluster, client } = fixture;
  const topics = ["two", "three"];
  for (const [i, topic] of topics.entries()) await fixture.create(topic, "per_partition", i + 2);
  for (const id of [1, 2, 3]) {
    for (const topic of topics) await produce(topic, 30 * (id - 1));
    await snapshot(id, `${id}`);
    await Bun.sleep(1000);
    await fixture.create(`after-${id}`, "per_partition", 1);
  }
  for (const [id, server] of cluster.servers) {
    await server.kill9();
    rmSync(server.dataDir, { recursive: true });
    renameSync(join(folder, `${id}`), server.dataDir);
  }
  await Promise.all([...cluster.servers.values()].map((server) => server.start()));
  for (const topic of topics) {
    await produce(topic, 90);
    const found: string[] = [];
    for await (const { records } of client.consumer([{ topic }], { untilEnd: true }))
      for (const { value } of records) found.push(new TextDecoder().decode(value ?? undefined));
    for (let i = 0; i < 30; i += 1)
      expect(found).toContainValues([valueOf(topic, i), valueOf(topic, 90 + i)]);
    expect(new Set(found).size).toBe(found.length);
  }
}, 180_000);
