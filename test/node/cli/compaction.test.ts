// What an operator sees of compaction in the CLI, the HTTP API and the metrics.

import { expect, test } from "bun:test";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { alterConfigs } from "../../harness/kafka/apis.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { cli } from "../../harness/process/cli.ts";
import { until } from "../../harness/until.ts";
import { get, startHttp } from "../http/http.ts";

const brokerResource = 4;

test("compaction: backlog, progress, a failure and the result are reported everywhere", async () => {
  const throttle = "log.cleaner.io.max.bytes.per.second";
  const { server, base } = await startHttp({
    kafka: { "log.cleaner.backoff.ms": 20, "log.retention.check.interval.ms": 100, [throttle]: 1 },
  });
  const url = base();
  const storage = async () => (await get(`${url}/v1/topics/table/storage`)).body;
  const status = async () => (await storage()).compaction[0];
  const describe = (format: string) =>
    cli(["topic", "describe", "table", "-b", server.address, "-o", format]);
  const metric = async (name: string) => {
    const lines = (await (await fetch(`${url}/metrics`)).text()).split("\n");
    return Number(lines.find((line) => line.startsWith(`pyralog_${name} `))?.split(" ")[1]);
  };
  try {
    await using client = new Client({ bootstrap: [server.address] });
    await client.admin.createTopic({
      name: "table",
      partitions: 1,
      configs: { "cleanup.policy": "compact" },
    });
    const producer = client.producer({ compression: "none" });
    await Promise.all(
      Array.from({ length: 100 }, () =>
        producer.send({ topic: "table", key: "k", value: "v".repeat(1000) }),
      ),
    );
    const dirty = await status();
    expect(dirty).toMatchObject({
      firstDirtyOffset: 0,
      cleanBytes: 0,
      cleanedAt: null,
      progressPercent: null,
    });
    expect(dirty.dirtyBytes).toBeWithin(100_000, 110_000);
    expect(await metric("cleaner_dirty_bytes")).toBe(dirty.dirtyBytes);
    expect((await storage()).nodes[0].liveBytes).toBeGreaterThan(100_000);

    // The throttle holds the pass after the first of its two reads.
    await client.admin.configureTopic("table", { "segment.ms": "1" });
    await until("the pass is half done", async () => (await status()).progressPercent === 50);
    expect(await metric("cleaner_progress_ratio")).toBe(0.5);
    expect((await describe("table")).out).toContain("50%");

    const obstacle = join(server.dataDir, "chunks");
    rmSync(obstacle, { recursive: true, force: true });
    writeFileSync(obstacle, "");
    const connection = await Connection.open(server.address);
    await alterConfigs(connection, brokerResource, "", [[throttle, "set", "1000000000"]]);
    connection.close();
    await until("the pass has failed", async () => (await status()).error !== null);
    expect(await metric("cleaner_uncleanable_partitions")).toBe(1);
    expect((await describe("table")).err).toMatch(/compaction of table\/0 failed: .*chunks/);

    rmSync(obstacle);
    mkdirSync(obstacle);
    await until("the pass has succeeded", async () => (await status()).error === null);
    const clean = await status();
    expect(clean).toMatchObject({ firstDirtyOffset: 100, dirtyBytes: 0, progressPercent: null });
    expect(clean.cleanBytes).toBeWithin(1000, 2000);
    expect(JSON.parse((await describe("json")).out).compaction).toEqual([clean]);
    expect(await metric("cleaner_passes_total")).toBe(1);
    await until(
      "only the chunk counts",
      async () => (await metric('topic_disk_bytes{topic="table"}')) === clean.cleanBytes,
    );
    expect((await storage()).nodes[0].topicBytes).toBe(clean.cleanBytes);
  } finally {
    await server.dispose();
  }
}, 120_000);
