// Nodes that are not where the others know them, and one that says it is another.

import { afterEach, beforeEach, expect, test } from "bun:test";
import { createTopic } from "../harness/kafka/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { until } from "../harness/until.ts";

let cluster: Cluster;

beforeEach(async () => {
  cluster = await Cluster.start(3);
});
afterEach(() => cluster?.dispose());

async function create(askedOf: number, name: string): Promise<void> {
  const connection = await Connection.open(cluster.server(askedOf).address);
  expect(await createTopic(connection, name, { replicationFactor: 3 })).toMatchObject({ error: 0 });
  connection.close();
}

test("cluster: all nodes start at new addresses and are a cluster again", async () => {
  for (const each of [1, 2, 3]) await cluster.server(each).kill9();
  await cluster.move(1, 2, 3);
  await cluster.whenReady();
  await create(1, "t");
}, 30_000);

test("cluster: all nodes start at each other's addresses and are a cluster again", async () => {
  for (const each of [1, 2, 3]) await cluster.server(each).kill9();
  await cluster.rotate(1, 2, 3);
  await cluster.whenReady();
  await create(1, "t");
}, 30_000);

test("cluster: a node starts at a new address that the others are not told", async () => {
  const moved = cluster.controller === 3 ? 2 : 3;
  await cluster.server(moved).kill9();
  await until("it is fenced", () => cluster.hasLogged(`"node":${moved},"because"`));
  await cluster.move(moved);
  await cluster.server(moved).whenReady();
  await create(moved, "t");
}, 30_000);

test("cluster: a second node with an id that is in use is refused, and the first one stays", async () => {
  const second = await cluster.startDuplicate(3);
  // By both others, and by the first itself.
  const refused = /"because":"node-id-in-use","remedy":"two nodes have the same server.node_id/g;
  await until("all refuse it", () => [...second.log().matchAll(refused)].length === 3);
  await create(3, "t");
  expect(cluster.hasLogged('"event":"node-fenced"')).toBe(false);
  expect(second.log()).not.toContain("cluster-joined");
}, 30_000);
