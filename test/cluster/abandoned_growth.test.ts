// A single node that gained a second one, and then returns to its old settings.

import { expect, test } from "bun:test";
import { buildBatch } from "../../src/wire/records.ts";
import { createTopic, produce } from "../harness/kafka/apis.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { node } from "../harness/servers/pyralog.ts";
import { Server } from "../harness/servers/server.ts";

test("cluster: a node without a peer address opens its partitions although another node is registered", async () => {
  const batch = buildBatch([{ key: null, value: null, timestamp: Date.now() }]);
  const cluster = await Cluster.start(1);
  let alone: Server | undefined;
  try {
    const first = cluster.server(1);
    const before = await Connection.open(first.address);
    expect(await createTopic(before, "t", { assignment: [[1]] })).toMatchObject({ error: 0 });
    before.close();
    const second = await cluster.add(2);
    await second.whenReady();
    await second.stop();
    await first.stop();

    alone = await Server.start({ dataDir: first.dataDir, node: { "server.node_id": 1 } }, node);
    const after = await Connection.open(alone.address);
    expect(await produce(after, "t", 0, batch)).toMatchObject({ error: 0 });
    after.close();
  } finally {
    await alone?.dispose();
    await cluster.dispose();
  }
}, 120_000);
