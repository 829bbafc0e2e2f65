// When a node that leads thousands of partitions dies, all of them become writable again.
// test/sim/broker/many_partitions.system.test.ts counts the metadata entries that this takes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { Cluster } from "../harness/servers/cluster.ts";

const ids = [1, 2, 3];
const count = 10_000;

let cluster: Cluster;
let client: Client;

beforeAll(async () => {
  cluster = await Cluster.start(ids.length);
  client = new Client({ bootstrap: ids.map((id) => cluster.server(id).address), retryMs: 60_000 });
  await client.admin.createTopic({ name: "many", partitions: count });
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

/** Produces one record to each partition and waits for the acknowledgments. */
async function writeAll(value: string): Promise<void> {
  const producer = client.producer({ lingerMs: 0 });
  let failed = 0;
  for (let partition = 0; partition < count; partition += 1) {
    producer.enqueue({ topic: "many", partition, value }, (error) => {
      if (error !== null) failed += 1;
    });
    await producer.waitForCapacity();
  }
  await producer.close();
  expect(failed).toBe(0);
}

test("cluster: ten thousand partitions are writable again after a node has died", async () => {
  await writeAll("before");
  await cluster.server(cluster.controller === 1 ? 2 : 1).kill9();
  await writeAll("after");
}, 300_000);
