// HTTP polls in a cluster that runs the previous release and this version. The group's coordinator
// moves between the versions in both directions, by an election and by a crash.
//
// PYRALOG_PREVIOUS_BIN names an executable of that release. Without it, the test builds one.

import { expect, test } from "bun:test";
import { partitionIndex } from "../../../src/base/ids.ts";
import { Client } from "../../../src/client/client.ts";
import { openNetwork } from "../../harness/kafka/transactional_producer.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { previousExecutable, previousRelease } from "../../harness/tools/releases.ts";
import { until } from "../../harness/until.ts";
import { send } from "../../node/http/http.ts";

const oldNode = 1;
const newNode = 2;
const nodes = [oldNode, newNode, 3];
const offsetsTopic = "__consumer_offsets";

interface Delivery {
  readonly records: readonly { readonly value: number }[];
  readonly lease: string | null;
}

test(`http poll: leases move between coordinators of ${previousRelease.version} and this version`, async () => {
  const cluster = await Cluster.start(nodes.length, {
    executable: [previousExecutable()],
    node: {
      "server.http_addr": "127.0.0.1:0",
      "kafka.offsets_topic_num_partitions": 1,
      "kafka.auto_leader_rebalance_enable": false,
    },
  });
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => cluster.dispose());
  for (const id of nodes.filter((each) => each !== oldNode)) {
    const server = cluster.server(id);
    await server.stop();
    server.executable = null;
    await server.start();
  }
  const bootstrap = nodes.map((id) => cluster.server(id).address);
  const client = new Client({ bootstrap });
  const network = openNetwork(bootstrap);
  cleanup.defer(() => client.close());
  cleanup.defer(() => network.close());
  const { admin } = client;
  const producer = client.producer();
  const running = () => nodes.filter((id) => cluster.server(id).running);
  const post = (node: number, path: string, body: object) => {
    const base = /HTTP\s+(http:\S+)/.exec(cluster.server(node).log())?.[1];
    return send(`${base}/v1/groups/g/${path}`, "POST", body);
  };
  const poll = async (node: number, body: object): Promise<Delivery> => {
    const response = await post(node, "poll", body);
    expect(response).toMatchObject({ status: 200 });
    return response.body;
  };
  for (const [name, partitions] of Object.entries({ held: 1, jobs: 4 })) {
    await admin.createTopic({ name, partitions });
    await cluster.waitForTopic(name);
  }
  await poll(newNode, { topic: "held" });

  // Each node has a worker, which acknowledges through the next node.
  let sentCount = 0;
  let isRunning = true;
  const acknowledged = new Set<number>();
  const processed = new Set<number>();
  const repeated: number[] = [];
  const acknowledgments = new Map(nodes.map((id) => [id, 0]));
  const work = async (node: number): Promise<void> => {
    const before = new Set(acknowledged);
    const response = await post(node, "poll", { topic: "jobs", leaseMs: 3000, waitMs: 200 });
    const { records = [], lease = null }: Partial<Delivery> = response.body;
    for (const { value } of records) processed.add(value);
    repeated.push(...records.map(({ value }) => value).filter((value) => before.has(value)));
    if (lease === null || (await post((node % 3) + 1, "ack", { lease })).status !== 204) return;
    for (const { value } of records) acknowledged.add(value);
    acknowledgments.set(node, (acknowledgments.get(node) ?? 0) + 1);
  };
  const workers = nodes.map(async (node) => {
    while (isRunning) await work(node).catch(() => Bun.sleep(50));
  });
  cleanup.defer(() => ((isRunning = false), Promise.all(workers).then(() => {})));
  const expectProgress = async (): Promise<void> => {
    const before = new Map(acknowledgments);
    await until("the worker of every node acknowledges records", async () => {
      for (let partition = 0; partition < 4; partition += 1)
        await producer.send({ topic: "jobs", partition, value: `${sentCount++}` });
      return nodes.every((id) => acknowledgments.get(id) !== before.get(id));
    });
  };

  const elect = (leader: number) =>
    until(`node ${leader} is the coordinator`, async () => {
      await network.atController((connection) =>
        connection.call("ElectLeaders", {
          electionType: 0,
          topicPartitions: [{ topic: offsetsTopic, partitions: [partitionIndex(0)] }],
          timeoutMs: 30_000,
        }),
      );
      return (await admin.topic(offsetsTopic)).partitions[0]?.leader === leader;
    });
  const prefer = (leader: number) =>
    admin.reassignPartition(offsetsTopic, 0, [leader, ...nodes.filter((id) => id !== leader)]);
  await prefer(oldNode);
  await elect(oldNode);

  for (const [step, crashes] of [false, false, true, true].entries()) {
    const [from, to] = step % 2 === 0 ? [oldNode, newNode] : [newNode, oldNode];
    await expectProgress();
    await producer.send({ topic: "held", value: `${step}` });
    // The node that serves the poll has the other version than the coordinator.
    const { records, lease } = await poll(to, { topic: "held", leaseMs: 300_000, waitMs: 30_000 });
    expect(records).toMatchObject([{ value: step }]);
    await prefer(to);
    if (crashes) await cluster.server(from).kill9();
    await elect(to);
    for (const node of running())
      expect((await poll(node, { topic: "held", waitMs: 600 })).records).toEqual([]);
    if (crashes) await cluster.server(from).start();
    for (const node of [from, to]) expect((await post(node, "ack", { lease })).status).toBe(204);
    expect(await admin.groups.offsets("g")).toContainEqual(
      expect.objectContaining({ topic: "held", offset: step + 1 }),
    );
    expect((await admin.groups.describe("g")).members).toHaveLength(2);
  }
  await expectProgress();
  await until("every record is processed", () => processed.size === sentCount);
  expect(repeated).toEqual([]);
}, 900_000);
