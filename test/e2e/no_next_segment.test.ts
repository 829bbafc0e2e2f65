// A log that cannot begin its next segment, for another reason than a full disk.

import { expect, test } from "bun:test";
import { mkdirSync, readdirSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { createTopic, produce } from "../harness/kafka/apis.ts";
import { encodeBatch } from "../harness/kafka/batch.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const segmentBytes = 16 * 2 ** 20;
const storageError = 56;

test("e2e: a next segment that cannot be made is told, and writes go on once it can", async () => {
  const server = await Server.start({ node: { "storage.segment_max_size": segmentBytes } });
  try {
    const folder = join(server.dataDir, "log");
    const last = Math.max(...readdirSync(folder).map((name) => Number.parseInt(name, 10) || 0));
    // A folder stands where the file would be.
    const inTheWay = [1, 2, 3, 4].map((i) =>
      join(folder, `${String(last + i).padStart(10, "0")}.seg`),
    );
    for (const path of inTheWay) mkdirSync(path);

    const connection = await Connection.open(server.address);
    await createTopic(connection, "t");
    const value = Buffer.alloc(512 * 1024, "a");
    const batch = encodeBatch([{ timestamp: 0, key: null, value }]);
    const send = async () => (await produce(connection, "t", 0, batch)).error;
    await until("a produce is refused", async () => (await send()) === storageError);
    await until("the log tells why", () => server.log().includes("segment-creation-failed"));
    for (const path of inTheWay) rmdirSync(path);
    await until("writes go on", async () => (await send()) === 0);
    expect(server.log()).toContain("disk-recovered");
    connection.close();
  } finally {
    await server.dispose();
  }
});
