// A new node preallocates little, and its files grow on demand.

import { expect, test } from "bun:test";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { createTopic, produce } from "../../harness/kafka/apis.ts";
import { singleRecordBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { Server } from "../../harness/servers/server.ts";

test("e2e: an empty node takes under 64 MB and accepts a batch larger than its files", async () => {
  const server = await Server.start({ node: { "storage.segment_max_size": 256 * 2 ** 20 } });
  try {
    const connection = await Connection.open(server.address);
    await createTopic(connection, "t", { configs: { "max.message.bytes": "50000000" } });
    const send = (size: number) =>
      produce(connection, "t", 0, singleRecordBatch(Buffer.alloc(size), Date.now()));
    expect(await send(1)).toEqual({ error: 0, baseOffset: 0 });
    const blocks = readdirSync(server.dataDir, { recursive: true, encoding: "utf8" }).reduce(
      (sum, name) =>
        sum + (statSync(join(server.dataDir, name), { throwIfNoEntry: false })?.blocks ?? 0),
      0,
    );
    expect(blocks * 512).toBeLessThan(64e6);
    expect(await send(30e6)).toEqual({ error: 0, baseOffset: 1 });
    connection.close();
  } finally {
    await server.dispose();
  }
});
