// What an operator sees of metadata that exceeds its part of server.memory_limit.

import { expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { createTopic } from "../../harness/kafka/apis.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { Server } from "../../harness/servers/server.ts";

test("metadata: a node that starts above the limit warns, and health shows the weight", async () => {
  const large = await Server.start({ node: { "server.memory_limit": "1GB" } });
  let small: Server | undefined;
  try {
    const connection = await Connection.open(large.address);
    expect(await createTopic(connection, "wide", { partitions: 5000 })).toMatchObject({ error: 0 });
    connection.close();
    await large.stop();
    expect(large.log()).not.toContain("metadata-over-limit");

    small = await Server.start({
      node: { "server.memory_limit": "512MB" },
      dataDir: large.dataDir,
    });
    await using client = new Client({ bootstrap: [small.address] });
    const { nodes } = await client.admin.health(3000);
    const metadata = nodes[0]?.pools.find(({ name }) => name === "metadata");
    expect(metadata?.holders).toEqual([{ owner: "topics", held: 50_000_064 }]);
    expect(metadata?.used).toBeGreaterThan(metadata?.capacity ?? Infinity);
    // The log is buffered, so it can lag behind the ready message.
    await small.stop();
    expect(small.log()).toContain("metadata-over-limit");
  } finally {
    await small?.dispose();
    await large.dispose();
  }
});
