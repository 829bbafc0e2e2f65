// When a node that leads thousands of partitions dies, all of them become writable again and the
// metadata log grows by a few entries, not by one per partition.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { Connection } from "../../src/client/connection.ts";
import type { PartitionIndex } from "../../src/base/ids.ts";
import { apis } from "../../src/wire/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";

const ids = [1, 2, 3];
const count = 10_000;
const entriesMax = 100;
const metadata = {
  topicName: "__cluster_metadata",
  partitions: [{ partitionIndex: 0 as PartitionIndex }],
}; // proof: the metadata topic has one partition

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

async function entries(id: number): Promise<number> {
  const options = {
    clientId: "test",
    connectTimeoutMs: 10_000,
    requestTimeoutMs: 30_000,
    tls: false,
  };
  const connection = await Connection.open(cluster.server(id).address, options);
  const api = apis.DescribeQuorum;
  const { topics } = await connection.request(api, api.versions[1], { topics: [metadata] });
  connection.close();
  return topics[0]?.partitions[0]?.highWatermark ?? -1;
}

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
  const survivor = cluster.controller === 1 ? 2 : 1;
  const victim = ids.find((id) => id !== survivor && id !== cluster.controller) ?? 3;
  const before = await entries(survivor);
  const startMs = performance.now();
  await cluster.server(victim).kill9();
  await writeAll("after");
  const ms = Math.round(performance.now() - startMs);
  const newEntries = (await entries(survivor)) - before;
  console.log(JSON.stringify({ partitions: count, entries: newEntries, ms }));
  expect(newEntries).toBeLessThan(entriesMax);
}, 300_000);
