// The client while nodes are frozen, slow or without leaders. No timeout can expire in these tests, so
// they end only if the client finds the new leader or coordinator by itself.

import { expect, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { Client } from "../../../src/client/client.ts";
import { Network, networkOptionsOf } from "../../../src/client/network/network.ts";
import { apis } from "../../../src/wire/apis.ts";
import { FakeCluster } from "../../harness/servers/fake_cluster.ts";
import { until } from "../../harness/until.ts";

const noTimeouts = { connectTimeoutMs: 3_600_000, requestTimeoutMs: 3_600_000 };
const timeoutMs = 30_000;

/** Node n leads partition n. The client gets its metadata from node 0, under another name. */
function start() {
  const cluster = new FakeCluster(3, 3, () => 1);
  const bootstrap = cluster.addresses.map((address) => address.replace("127.0.0.1", "localhost"));
  const options = { bootstrap, ...noTimeouts };
  const client = new Client(options);
  const producer = client.producer({ lingerMs: 0 });
  return {
    cluster,
    client,
    options,
    send: (partition: number) => producer.send({ topic: "t", partition, value: "v" }),
    async [Symbol.asyncDispose]() {
      await client.close();
      cluster.stop();
    },
  };
}

test.concurrent.each([
  [0, "fenced"],
  [1, "fenced"],
  [0, "still listed"],
])(
  "client: a producer and a consumer leave frozen node %d (%s)",
  async (node, state) => {
    await using fixture = start();
    const { cluster, client, send } = fixture;
    await send(node);
    await using reader = new Client(fixture.options);
    const consumer = reader.consumer([{ topic: "t", partition: node }], { onRetry() {} });
    const batches = consumer[Symbol.asyncIterator]();
    await batches.next();
    cluster.frozen.add(node);
    if (state === "fenced") cluster.fenced.add(node);
    cluster.moveLeader(node);
    expect((await send(node)).offset).toBe(1);
    expect((await batches.next()).value?.records[0]?.offset).toBe(1);
    expect((await client.admin.topic("t")).partitions[node]?.leader).toBe(node + 1);
  },
  timeoutMs,
);

test.concurrent.each([true, false])(
  "client: a lookup leaves a fenced bootstrap node (connected: %p)",
  async (isConnected) => {
    await using fixture = start();
    const { cluster, client } = fixture;
    if (isConnected) await client.admin.cluster();
    cluster.frozen.add(0);
    cluster.fenced.add(0);
    expect((await client.admin.cluster()).nodes).toHaveLength(2);
  },
  timeoutMs,
);

test.concurrent(
  "client: a request follows its coordinator away from a frozen node",
  async () => {
    await using fixture = start();
    const { cluster } = fixture;
    const network = new Network(networkOptionsOf(fixture.options));
    const request = () =>
      network.atCoordinator("g", (node) => node.call("DescribeHealth", { includeCluster: false }));
    expect((await request()).nodeId).toBe(0);
    cluster.frozen.add(0);
    cluster.moveLeader(0);
    expect((await request()).nodeId).toBe(1);
    await network.close();
  },
  timeoutMs,
);

test.concurrent(
  "client: a slow node that keeps its partitions gets no further request",
  async () => {
    await using fixture = start();
    const { cluster, send } = fixture;
    await send(1);
    cluster.frozen.add(1);
    cluster.requests.length = 0;
    const sent = send(1);
    await until("the client has checked three times", () => cluster.requests.length > 4);
    expect(cluster.requests.filter(({ node }) => node === 1)).toEqual([
      { node: 1, apiKey: apis.Produce.key },
    ]);
    cluster.moveLeader(1);
    expect((await sent).offset).toBe(1);
  },
  timeoutMs,
);

test.concurrent(
  "client: a leaderless partition is reported, holds up no other, and is read later",
  async () => {
    await using fixture = start();
    const { cluster, send } = fixture;
    await Promise.all([send(0), send(1)]);
    elementAt(cluster.partitions, 0).leader = -1;
    await using client = new Client({ ...fixture.options, retryMs: 0 });
    const reported = Promise.withResolvers<Error>();
    const consumer = client.consumer([{ topic: "t" }], { onRetry: reported.resolve });
    await consumer.startAvailable();
    expect(consumer.positions.map(({ partition }) => partition)).toEqual([1, 2]);
    const batches = consumer[Symbol.asyncIterator]();
    expect((await batches.next()).value?.partition).toBe(1);
    expect((await reported.promise).message).toBe("t/0: LEADER_NOT_AVAILABLE");
    cluster.moveLeader(0);
    expect((await batches.next()).value?.partition).toBe(0);
  },
  timeoutMs,
);

test.concurrent(
  "client: a broker that lacks the versions of the first lookups serves them on the next connection",
  async () => {
    await using fixture = start();
    const { cluster, send } = fixture;
    cluster.versionsMax.set(apis.InitProducerId.key, 2);
    expect((await send(0)).offset).toBe(0);
    expect(cluster.requests.filter(({ apiKey }) => apiKey === apis.Produce.key)).toHaveLength(1);
  },
  timeoutMs,
);
