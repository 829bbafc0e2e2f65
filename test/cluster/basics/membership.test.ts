// Membership changes: nodes crash, freeze, restart, lose their disk and join.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Network, networkOptionsOf } from "../../../src/client/network/network.ts";
import { apis } from "../../../src/wire/apis.ts";
import { createTopic, metadata } from "../../harness/kafka/apis.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { until } from "../../harness/until.ts";

let cluster: Cluster;

beforeAll(async () => {
  cluster = await Cluster.start(3);
  await until("the election is logged", () => cluster.controller > 0);
  const connection = await Connection.open(cluster.server(1).address);
  const created = await createTopic(connection, "t", { partitions: 6, replicationFactor: 3 });
  expect(created).toMatchObject({ error: 0 });
  connection.close();
});
afterAll(() => cluster?.dispose());

/** Returns the partition leaders in one node's metadata; empty if it does not know the topic. */
async function leaders(seenBy: number): Promise<readonly number[]> {
  const connection = await Connection.open(cluster.server(seenBy).address);
  const [topic] = await metadata(connection, ["t"]);
  connection.close();
  return topic?.partitions.map(({ leader }) => leader) ?? [];
}

async function waitForFailover(node: number, seenBy: number): Promise<void> {
  await until(`node ${node} leads nothing`, async () => {
    const found = await leaders(seenBy);
    return found.length === 6 && !found.includes(node);
  });
}

test("cluster: a dead node's partitions get new leaders, even if it was the controller", async () => {
  expect((await leaders(1)).length).toBe(6);
  const follower = cluster.controller === 1 ? 2 : 1;
  for (const dead of [follower, cluster.controller]) {
    const seenBy = [1, 2, 3].find((id) => id !== dead) ?? 0;
    await cluster.server(dead).kill9();
    await waitForFailover(dead, seenBy);
    await cluster.server(dead).start();
  }
});

test("cluster: a frozen node is fenced, and unfenced when it resumes", async () => {
  const frozen = cluster.controller === 3 ? 2 : 3;
  const seenBy = cluster.controller;
  const { address, pid } = cluster.server(frozen);
  const network = new Network(networkOptionsOf({ bootstrap: [address], requestTimeoutMs: 2000 }));
  await until(
    "the client knows every node",
    async () => (await network.cluster([])).nodes.length === 3,
  );
  const connection = await network.node(frozen, "produce");
  process.kill(pid, "SIGSTOP");
  try {
    // The node may have led nothing since its restart, so check the log as well as the leaders.
    const fenced = `"node":${frozen},"reason":"heartbeat timeout"`;
    await until("it is fenced", () => cluster.hasLogged(fenced));
    await waitForFailover(frozen, seenBy);
    // After one timeout, the TypeScript client must not wait for that node's metadata too.
    const request = {
      clientSoftwareName: "test",
      clientSoftwareVersion: "1",
      clusterId: null,
      nodeId: -1 as const,
    };
    expect(await connection.request(apis.ApiVersions, 3, request).catch(String)).toMatch(
      /timed out|stopped responding/,
    );
    expect((await network.any()).address).not.toBe(address);
  } finally {
    await network.close();
    process.kill(pid, "SIGCONT");
  }
  const line = `"node":${frozen},"event":"node-unfenced"`;
  await until("it is unfenced", () => cluster.hasLogged(line));
});

test("cluster: a node with a wiped disk joins the metadata quorum as a new member", async () => {
  const wiped = cluster.controller === 1 ? 2 : 1;
  const server = await cluster.wipe(wiped);
  await server.whenReady();
  expect(server.log()).toContain("cluster-joined");
  expect((await leaders(wiped)).length).toBe(6);
  await until("there are three voters", () => cluster.hasLogged('"voters":3,"learners":0'));
  // With another voter down, the quorum depends on the new member.
  const [other = 0] = [1, 2, 3].filter((id) => id !== wiped && id !== cluster.controller);
  await cluster.server(other).kill9();
  const connection = await Connection.open(server.address);
  expect((await createTopic(connection, "by-two")).error).toBe(0);
  connection.close();
  await cluster.server(other).start();
});

test("cluster: a fourth node joins and is assigned partitions", async () => {
  const server = await cluster.add(4);
  await server.whenReady();
  expect((await leaders(4)).length).toBe(6);
  const connection = await Connection.open(server.address);
  let created = 0;
  // On a busy machine the node may be fenced briefly, and a topic created then avoids it.
  await until("it leads partitions of a new topic", async () => {
    created += 1;
    const name = `wide-${created}`;
    expect(
      (await createTopic(connection, name, { partitions: 8, replicationFactor: 3 })).error,
    ).toBe(0);
    const [wide] = await metadata(connection, [name]);
    return wide?.partitions.some(({ leader }) => leader === 4) === true;
  });
  connection.close();
});
