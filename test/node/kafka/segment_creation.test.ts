// Segment creation that fails for a reason other than a full disk.

import { expect, test } from "bun:test";
import { mkdirSync, readdirSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { createTopic, fetchPartition, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { moveLog } from "../../harness/servers/move_log.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const segmentBytes = 16 * 2 ** 20;
const storageError = 56;

test("e2e: a failure to create a segment is logged, and writes resume once it is fixed", async () => {
  const server = await Server.start({ node: { "storage.segment_max_size": segmentBytes } });
  try {
    const folder = join(server.dataDir, "log");
    const last = Math.max(...readdirSync(folder).map((name) => Number.parseInt(name, 10) || 0));
    // Create directories with the names of the next segment files.
    const blockedPaths = [1, 2, 3, 4].map((i) =>
      join(folder, `${String(last + i).padStart(10, "0")}.seg`),
    );
    for (const path of blockedPaths) mkdirSync(path);

    const connection = await Connection.open(server.address);
    await createTopic(connection, "t");
    const value = Buffer.alloc(512 * 1024, "a");
    const batch = encodeBatch([{ timestamp: 0, key: null, value }]);
    const send = async () => (await produce(connection, "t", 0, batch)).error;
    await until("a produce is rejected", async () => (await send()) === storageError);
    await until("the failure is logged", () => server.log().includes("segment-creation-failed"));
    for (const path of blockedPaths) rmdirSync(path);
    await until("writes resume", async () => (await send()) === 0);
    await until("the recovery is logged", () => server.log().includes("disk-recovered"));
    connection.close();
  } finally {
    await server.dispose();
  }
});

test("e2e: a log works up to its last position, and then says that it has none left", async () => {
  const server = await Server.start({ node: { "storage.segment_max_size": segmentBytes } });
  try {
    let connection = await Connection.open(server.address);
    await createTopic(connection, "t");
    let acknowledged = 0;
    const send = async (bytes: number): Promise<number> => {
      const batch = encodeBatch([{ timestamp: Date.now(), key: null, value: Buffer.alloc(bytes) }]);
      const { error } = await produce(connection, "t", 0, batch);
      if (error === 0) acknowledged += 1;
      return error;
    };
    const restart = async (distance: bigint): Promise<void> => {
      connection.close();
      await server.kill9();
      if (distance > 0n) moveLog(server.dataDir, distance);
      await server.start();
      connection = await Connection.open(server.address);
    };
    await until("a record is stored", async () => (await send(1)) === 0);

    await restart(2n ** 58n - 2n ** 40n - BigInt(segmentBytes));
    await until("a record is stored", async () => (await send(1)) === 0);
    // These batches end at positions that a double cannot hold.
    for (let bytes = 0; bytes < 128; bytes += 8) expect(await send(bytes)).toBe(0);
    await until("a produce is rejected", async () => (await send(512 * 1024)) === storageError);
    await until("the cause is logged", () => server.log().includes("log-positions-exhausted"));

    await restart(0n);
    await until("the last record is read", async () => {
      const { error, bytes } = await fetchPartition(connection, "t", 0, acknowledged - 1);
      return error === 0 && bytes.length > 0;
    });
    expect(server.log()).not.toContain("rolled back");
    connection.close();
  } finally {
    await server.dispose();
  }
});
