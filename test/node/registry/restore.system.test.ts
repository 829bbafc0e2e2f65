// The registry after the loss of a cluster whose last registration never reached the bucket.

import { expect, test } from "bun:test";
import { cpSync } from "node:fs";
import { cli } from "../../harness/process/cli.ts";
import { TestBucket } from "../../harness/servers/object_stores.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { get } from "../http/http.ts";
import { baseOf, call, register } from "./http.ts";
import { source } from "./sources.ts";

const hourMs = 3_600_000;

test("registry: each registration is uploaded, and a restore does not reuse a lost ID", async () => {
  await using bucket = await TestBucket.start("file");
  await using copy = await TestBucket.start("file");
  const intervals = {
    "storage.remote.upload_interval_ms": hourMs,
    "storage.remote.snapshot_interval_ms": 1000,
  };
  const lost = await Server.create({ node: { ...bucket.settings(), ...intervals } });
  const restored = await Server.create({ node: copy.settings() });
  const add = async (server: Server, type: string) =>
    (await register(server, type, source("AVRO", { type }))).id;
  try {
    await lost.start();
    for (const type of ["int", "long"]) {
      await add(lost, type);
      const read = async (path: string) => (await get(`${baseOf(lost)}/v1${path}`)).body;
      const [{ endOffset }] = (await read("/topics/_schemas/partitions")).items;
      await until(
        "the schema is uploaded",
        async () =>
          (await read("/topics/_schemas/storage")).remote[0]?.remoteEndOffset === endOffset,
      );
      const { metadataIndex } = await read("/cluster");
      await until("a snapshot lists the upload", async () =>
        (await bucket.list("snapshots/")).some(
          ({ key }) => Number.parseInt(key.split("/")[2] ?? "", 10) >= metadataIndex,
        ),
      );
    }
    await lost.kill9();
    cpSync(new URL(bucket.options().url), new URL(copy.options().url), { recursive: true });
    await lost.start();
    expect(await add(lost, "float")).toBe(3);

    await restored.start();
    expect(await call(restored, "GET /subjects")).toEqual([]);
    expect(await cli(["restore", "--http", baseOf(restored)])).toMatchObject({ code: 0 });
    expect(await call(restored, "GET /subjects")).toEqual(["int", "long"]);
    expect([
      await add(restored, "long"),
      await add(restored, "double"),
      await add(restored, "bytes"),
    ]).toEqual([2, 1_000_003, 1_000_004]);
  } finally {
    await Promise.all([lost.dispose(), restored.dispose()]);
  }
}, 180_000);
