// Reassignment under load and the admin tools, on four real processes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import type { Api, Fields, Struct } from "../../proto/schema.ts";
import { Client } from "../../src/client/client.ts";
import { Connection } from "../../src/client/network/connection.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { nodeId, type PartitionIndex } from "../../src/base/ids.ts";
import { apis } from "../../src/wire/apis.ts";
import { cli } from "../harness/process/cli.ts";
import { rejectionOf } from "../harness/rejection.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

const ids = [1, 2, 3, 4];
const topic = "t";
const partition = 0 as PartitionIndex; // proof: the first

let cluster: Cluster;
let client: Client;

beforeAll(async () => {
  cluster = await Cluster.start(ids.length, { node: { "server.http_addr": "127.0.0.1:0" } });
  client = new Client({ bootstrap: ids.map((id) => cluster.server(id).address), retryMs: 60_000 });
  await client.admin.createTopic({ name: topic, partitions: 1 });
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

/** Sends a request to one node in the newest API version. */
async function requestAt<Q extends Fields, R extends Fields>(
  id: number,
  api: Api<Q, R>,
  request: Struct<Q>,
): Promise<Struct<R>> {
  const options = {
    clientId: "test",
    connectTimeoutMs: 10_000,
    requestTimeoutMs: 30_000,
    tls: false,
  };
  const connection = await Connection.open(cluster.server(id).address, options);
  try {
    return await connection.request(api, api.versions[1], request);
  } finally {
    connection.close();
  }
}

async function assignment(): Promise<{
  readonly leader: number;
  readonly replicas: readonly number[];
}> {
  const { topics } = await client.admin.cluster();
  const found = topics.find(({ name }) => name === topic)?.partitions[0];
  return { leader: found?.leader ?? -1, replicas: found?.replicas ?? [] };
}

test("cluster: a partition is reassigned to a new leader under load", async () => {
  const producer = client.producer({ lingerMs: 0 });
  let sent = 0;
  let failed = 0;
  const send = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i += 1) {
      producer.enqueue({ topic, partition, value: String(sent) }, (error) => {
        if (error !== null) failed += 1;
      });
      sent += 1;
      await producer.waitForCapacity();
      if (i % 50 === 0) await Bun.sleep(0);
    }
  };
  await send(2000);
  const before = await assignment();
  const spare = ids.find((id) => !before.replicas.includes(id)) ?? 0;
  // Replace the leader with the spare node, which becomes the preferred leader.
  const replicas = [spare, ...before.replicas.filter((id) => id !== before.leader)];
  const moving = requestAt(1, apis.AlterPartitionReassignments, {
    timeoutMs: 10_000,
    allowReplicationFactorChange: false,
    topics: [{ name: topic, partitions: [{ partitionIndex: partition, replicas }] }],
  });
  await send(2000);
  expect((await moving).responses[0]?.partitions[0]).toMatchObject({ errorCode: 0 });
  await until("the partition has moved", async () => {
    const { leader, replicas: now } = await assignment();
    return leader === spare && now.join() === replicas.join();
  });
  const list = () => requestAt(2, apis.ListPartitionReassignments, { timeoutMs: 0, topics: null });
  await until("the reassignment completes", async () => (await list()).topics.length === 0);
  await send(2000);
  await producer.close();
  expect(failed).toBe(0);

  const found: number[] = [];
  const decoder = new TextDecoder();
  for await (const { records } of client.consumer([{ topic }], { untilEnd: true }))
    for (const { value } of records) found.push(Number(decoder.decode(value ?? undefined)));
  expect(found).toEqual(Array.from({ length: sent }, (_, i) => i));
});

async function tool(id: number, ...args: readonly string[]): Promise<unknown> {
  const [, http = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(id).log()) ?? [];
  const run = await cli([...args, "--http", http, "-o", "json"]);
  if (run.code !== 0) throw new Error(run.err);
  return JSON.parse(run.out);
}

test.each([...copysetStrategies])(
  "cluster: explain names the nodes whose files hold a record, before and after a node is drained (%s)",
  async (strategy) => {
    const name = `explained-${strategy}`;
    await client.admin.createTopic({
      name,
      partitions: 1,
      configs: { "pyralog.copyset.strategy": strategy },
    });
    const producer = client.producer({ lingerMs: 0 });
    const check = async (offset: number): Promise<readonly number[]> => {
      const value = `the needle ${offset} of ${strategy}`;
      await producer.send({ topic: name, partition: 0, value });
      const { leader = -1 } = (await client.admin.topic(name)).partitions[0] ?? {};
      const { nodes } = (await tool(leader, "explain", `${name}/0@${offset}`)) as {
        readonly nodes: readonly number[];
      };
      const named = [...nodes].sort();
      await until(
        "the expected nodes store the record",
        () => cluster.nodesStoring(value).join() === named.join(),
      );
      return named;
    };
    const [drained = 0] = await check(0);
    await tool(1, "cluster", "drain", String(drained));
    await until("the partition has left the node", async () => {
      const rows = (await tool(1, "cluster")) as readonly {
        readonly node: number;
        readonly assignedCount: number;
      }[];
      return rows.find(({ node }) => node === drained)?.assignedCount === 0;
    });
    expect(await check(1)).not.toContain(drained);
    await tool(1, "cluster", "undrain", String(drained));
    await producer.close();
  },
);

test("cluster: topic list shows the replication factor, not the nodeset size", async () => {
  for (const strategy of copysetStrategies) {
    const configs = { "pyralog.copyset.strategy": strategy };
    await client.admin.createTopic({
      name: `listed-${strategy}`,
      partitions: 1,
      replicas: 2,
      configs,
    });
  }
  const args = ["topic", "list", "-b", cluster.server(1).address, "-o", "json"];
  let listed: readonly { readonly name: string; readonly replicas: number }[] = [];
  await until("the node knows them", async () => {
    listed = JSON.parse((await cli(args)).out);
    listed = listed.filter(({ name }) => name.startsWith("listed-"));
    return listed.length === copysetStrategies.length;
  });
  expect(listed.map(({ replicas }) => replicas)).toEqual([2, 2, 2]);
  const { partitions } = await client.admin.topic("listed-per_record_coordinator");
  expect(partitions[0]?.replicas).toHaveLength(2);
});

test("cluster: min.insync.replicas is compared with the copyset, not the nodeset", async () => {
  const topics = [
    ...copysetStrategies.map((strategy) => ({
      strategy,
      replicas: 2,
      minIsr: "2",
      isUnderMinIsr: false,
    })),
    { strategy: "per_record_coordinator", replicas: 2, minIsr: "3", isUnderMinIsr: true },
    { strategy: "per_partition", replicas: 1, minIsr: null, isUnderMinIsr: false },
  ].map((each, i) => ({ ...each, name: `short-${i}` }));
  for (const { name, strategy, replicas, minIsr } of topics) {
    const min = minIsr === null ? {} : { "min.insync.replicas": minIsr };
    const configs = { "pyralog.copyset.strategy": strategy, ...min };
    await client.admin.createTopic({ name, partitions: 1, replicas, configs });
  }
  const expected = topics
    .filter(({ isUnderMinIsr }) => isUnderMinIsr)
    .map(({ name }) => `${name}/0`);
  await until("exactly these partitions are reported", async () => {
    const created = (await client.admin.cluster()).topics.filter(({ name }) =>
      name.startsWith("short-"),
    );
    const names = (await client.admin.health()).names.underMinIsr;
    return created.length === topics.length && names.join() === expected.join();
  });
  // The next test unregisters a node, which fails if it holds a partition's only replica.
  for (const { name } of topics) await client.admin.deleteTopic(name);
});

test("cluster: a consumer that stops at the end reads the available partitions, then fails", async () => {
  const name = "unreplicated";
  await client.admin.createTopic({ name, partitions: ids.length, replicas: 1 });
  const producer = client.producer();
  await Promise.all(ids.map((id) => producer.send({ topic: name, partition: id - 1, value: "v" })));
  const { partitions } = await client.admin.topic(name);
  const lost = partitions.find((each) => each.partition === 0)?.leader ?? -1;
  const bootstrap = ids.filter((id) => id !== lost).map((id) => cluster.server(id).address);
  const reader = new Client({ bootstrap, retryMs: 3000 });
  const consumers = [0, 1].map(() => reader.consumer([{ topic: name }], { untilEnd: true }));
  await consumers[0]?.start();
  await cluster.server(lost).stop();
  for (const consumer of consumers) {
    const read: number[] = [];
    const readAll = async () => {
      for await (const batch of consumer) read.push(batch.partition);
    };
    await rejectionOf(readAll());
    const available = partitions.filter(({ leader }) => leader !== lost);
    expect(consumer.incomplete).toHaveLength(partitions.length - available.length);
    expect(read.sort()).toEqual(available.map((each) => each.partition));
  }
  await reader.close();
  await cluster.server(lost).start();
  await client.admin.deleteTopic(name);
  await cluster.whenReady();
});

test("cluster: every node describes the same quorum, and a dead node can be unregistered", async () => {
  const quorum = { topicName: "__cluster_metadata", partitions: [{ partitionIndex: partition }] };
  for (const id of ids) {
    const { topics, errorCode } = await requestAt(id, apis.DescribeQuorum, { topics: [quorum] });
    const [described] = topics[0]?.partitions ?? [];
    expect([errorCode, described?.leaderId]).toEqual([0, nodeId(cluster.controller)]);
    const { currentVoters = [], observers = [] } = described ?? {};
    expect([currentVoters.length, observers.length]).toEqual([3, 1]);
    expect([...currentVoters, ...observers].map(({ replicaId }) => replicaId).sort()).toEqual(
      ids.map(nodeId),
    );
  }
  const dead = cluster.controller === 4 ? 3 : 4;
  const controller = cluster.controller;
  const unregister = async (): Promise<number> =>
    (await requestAt(controller, apis.UnregisterBroker, { brokerId: dead })).errorCode;
  expect(await unregister()).toBe(42);
  await cluster.server(dead).kill9();
  await tool(controller, "cluster", "drain", String(dead));
  await until("the node is unregistered", async () => (await unregister()) === 0);
  const { brokers } = await requestAt(controller, apis.DescribeCluster, {
    includeClusterAuthorizedOperations: false,
    endpointType: 1,
    includeFencedBrokers: true,
    includeHttpUrl: false,
  });
  expect(brokers.map(({ brokerId }) => brokerId).sort()).toEqual(
    ids.filter((id) => id !== dead).map(nodeId),
  );
});
