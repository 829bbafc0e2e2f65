// Replication, failover under load and restart, on three real processes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { Client } from "../../../src/client/client.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { until } from "../../harness/until.ts";

const ids = [1, 2, 3];
const partitions = 3;
const count = 20_000;

let cluster: Cluster;
let client: Client;

beforeAll(async () => {
  cluster = await Cluster.start(ids.length);
  client = new Client({ bootstrap: ids.map((id) => cluster.server(id).address), retryMs: 60_000 });
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

async function leaderOf(topic: string, partition = 0): Promise<number> {
  const { topics } = await client.admin.cluster();
  const found = topics.find(({ name }) => name === topic)?.partitions[partition];
  return found?.leader ?? -1;
}

/** Every value that the topic holds, sorted. */
async function readAll(topic: string): Promise<number[]> {
  const found: number[] = [];
  const decoder = new TextDecoder();
  for await (const { records } of client.consumer([{ topic }], { untilEnd: true }))
    for (const { value } of records) found.push(Number(decoder.decode(value ?? undefined)));
  return found.sort((a, b) => a - b);
}

test.each([...copysetStrategies])(
  "cluster: records acknowledged during a leader crash are stored exactly once (%s)",
  async (strategy) => {
    const topic = `of-${strategy}`;
    const configs = { "pyralog.copyset.strategy": strategy };
    await client.admin.createTopic({ name: topic, partitions, configs });
    const producer = client.producer({ lingerMs: 0 });
    let failed = 0;
    let dead = -1;
    for (let i = 0; i < count; i += 1) {
      producer.enqueue({ topic, partition: i % partitions, value: String(i) }, (error) => {
        if (error !== null) failed += 1;
      });
      await producer.waitForCapacity();
      if (i % 100 === 0) await Bun.sleep(0);
      if (i !== count / 2) continue;
      dead = await leaderOf(topic);
      await cluster.server(dead).kill9();
    }
    await producer.close();
    expect(failed).toBe(0);
    const all = Array.from({ length: count }, (_, i) => i);
    expect(await readAll(topic)).toEqual(all);
    await cluster.server(dead).start();
    // The next strategy kills another node.
    await until("the node has come back", async () => (await leaderOf(topic)) > 0);
    expect(await readAll(topic)).toEqual(all);
  },
);

test("cluster: a topic changes its copyset strategy under load", async () => {
  const topic = "leader-moves";
  await client.admin.createTopic({ name: topic, partitions });
  const producer = client.producer({ lingerMs: 0 });
  let failed = 0;
  let sent = 0;
  const send = async (until: number): Promise<void> => {
    for (; sent < until; sent += 1) {
      producer.enqueue({ topic, partition: sent % partitions, value: String(sent) }, (error) => {
        if (error !== null) failed += 1;
      });
      await producer.waitForCapacity();
      if (sent % 100 === 0) await Bun.sleep(1);
    }
  };
  for (const strategy of [...copysetStrategies, "per_partition"]) {
    await send(sent + count / 8);
    const changing = client.admin.configureTopic(topic, { "pyralog.copyset.strategy": strategy });
    await send(sent + count / 8);
    await changing;
  }
  await producer.close();
  expect(failed).toBe(0);
  expect(await readAll(topic)).toEqual(Array.from({ length: sent }, (_, i) => i));
});
