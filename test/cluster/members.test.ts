// Nodes that die, fall silent, come back, come without their disk, and come for the first time.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { createTopic, metadata } from "../harness/kafka/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { until } from "../harness/until.ts";

let cluster: Cluster;

beforeAll(async () => {
  cluster = await Cluster.start(3);
  const connection = await Connection.open(cluster.server(1).address);
  const made = await createTopic(connection, "t", { partitions: 6, replicationFactor: 3 });
  expect(made).toMatchObject({ error: 0 });
  connection.close();
});
afterAll(() => cluster?.dispose());

/** Leaders of the partitions as one node sees them; none while it sees no topic. */
async function leaders(seenBy: number): Promise<readonly number[]> {
  const connection = await Connection.open(cluster.server(seenBy).address);
  const [topic] = await metadata(connection, ["t"]);
  connection.close();
  return topic?.partitions.map(({ leader }) => leader) ?? [];
}

async function othersLead(gone: number, seenBy: number): Promise<void> {
  await until(`node ${gone} leads nothing`, async () => {
    const found = await leaders(seenBy);
    return found.length === 6 && !found.includes(gone);
  });
}

test("cluster: what a dead node led goes to the others, whether it led the metadata or not", async () => {
  expect((await leaders(1)).length).toBe(6);
  const follower = cluster.controller === 1 ? 2 : 1;
  for (const dead of [follower, cluster.controller]) {
    const seenBy = [1, 2, 3].find((id) => id !== dead) ?? 0;
    await cluster.server(dead).kill9();
    await othersLead(dead, seenBy);
    await cluster.server(dead).start();
  }
});

test("cluster: a node that is stopped and goes on is fenced, and trusted again", async () => {
  const silent = cluster.controller === 3 ? 2 : 3;
  const seenBy = cluster.controller;
  const { pid } = cluster.server(silent);
  process.kill(pid, "SIGSTOP");
  try {
    // It may lead nothing yet since its last start: that alone does not show that it is fenced.
    const fenced = `"node":${silent},"because":"it is silent"`;
    await until("it is fenced", () => cluster.hasLogged(fenced));
    await othersLead(silent, seenBy);
  } finally {
    process.kill(pid, "SIGCONT");
  }
  const line = `"node":${silent},"event":"node-returned"`;
  await until("it is trusted again", () => cluster.hasLogged(line));
});

test("cluster: a node that comes without its disk is a new member of the metadata", async () => {
  const wiped = cluster.controller === 1 ? 2 : 1;
  const server = await cluster.wipe(wiped);
  await server.whenReady();
  expect(server.log()).toContain("cluster-joined");
  expect((await leaders(wiped)).length).toBe(6);
  await until("three vote again", () => cluster.hasLogged('"voters":3,"learners":0'));
  // Its vote is needed: of the other two one is gone.
  const [other = 0] = [1, 2, 3].filter((id) => id !== wiped && id !== cluster.controller);
  await cluster.server(other).kill9();
  const connection = await Connection.open(server.address);
  expect((await createTopic(connection, "by-two")).error).toBe(0);
  connection.close();
  await cluster.server(other).start();
});

test("cluster: a fourth node joins, learns, and is given work", async () => {
  const server = await cluster.add(4);
  await server.whenReady();
  expect((await leaders(4)).length).toBe(6);
  const connection = await Connection.open(server.address);
  let made = 0;
  // On a busy machine it may be fenced for a moment, and a topic lies elsewhere then.
  await until("it leads partitions of a new topic", async () => {
    made += 1;
    const name = `wide-${made}`;
    expect(
      (await createTopic(connection, name, { partitions: 8, replicationFactor: 3 })).error,
    ).toBe(0);
    const [wide] = await metadata(connection, [name]);
    return wide?.partitions.some(({ leader }) => leader === 4) === true;
  });
  connection.close();
});
