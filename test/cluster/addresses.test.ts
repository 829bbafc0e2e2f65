// Nodes that stop or change their addresses, and a node with a duplicate ID.

import { afterEach, beforeEach, expect, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import { ExitCode } from "../../src/server/process/exit.ts";
import { apis } from "../../src/wire/apis.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { createTopic, latest, listOffset, produce } from "../harness/kafka/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { BodyWriter, Connection } from "../harness/kafka/connection.ts";
import { until } from "../harness/until.ts";

let cluster: Cluster;

beforeEach(async () => {
  cluster = await Cluster.start(3);
  await until("the election is logged", () => cluster.controller > 0);
});
afterEach(() => cluster?.dispose());

async function create(node: number, name: string): Promise<void> {
  const connection = await Connection.open(cluster.server(node).address);
  expect(await createTopic(connection, name, { replicationFactor: 3 })).toMatchObject({ error: 0 });
  connection.close();
}

test("cluster: the cluster recovers when all nodes restart at new addresses", async () => {
  for (const each of [1, 2, 3]) await cluster.server(each).kill9();
  await cluster.move(1, 2, 3);
  await cluster.whenReady();
  await create(1, "t");
}, 30_000);

test("cluster: the cluster recovers when the nodes swap addresses", async () => {
  for (const each of [1, 2, 3]) await cluster.server(each).kill9();
  await cluster.rotate(1, 2, 3);
  await cluster.whenReady();
  await create(1, "t");
}, 30_000);

test("cluster: a node rejoins from an address that is not in its peers' configuration", async () => {
  const moved = cluster.controller === 3 ? 2 : 3;
  await cluster.server(moved).kill9();
  await until("it is fenced", () => cluster.hasLogged(`"node":${moved},"reason"`));
  await cluster.move(moved);
  await cluster.server(moved).whenReady();
  await create(moved, "t");
}, 30_000);

test("cluster: a planned shutdown is not logged as a failure", async () => {
  const stopped = cluster.controller;
  await cluster.server(stopped).stop();
  await until("it is logged", () => cluster.hasLogged('"event":"node-stopped"'));
  expect(cluster.hasLogged(`"node":${stopped},"reason":"connection refused"`)).toBe(false);
  await cluster.server(stopped).start();
  await cluster.server(stopped).kill9();
  await until("a crash is", () => cluster.hasLogged(`"node":${stopped},"reason"`));
}, 60_000);

test("cluster: a stopping node redirects a producer that sends after the handover", async () => {
  const server = cluster.server(1);
  const connection = await Connection.open(server.address);
  await createTopic(connection, "t", { assignment: [[1, 2, 3]] });
  const batch = buildBatch([{ key: null, value: null, timestamp: Date.now() }]);
  expect(await produce(connection, "t", 0, batch)).toMatchObject({ error: 0 });
  // Unlike a signal, this request makes the node wait for a slow handover.
  const clusterId = /"clusterId":"([^"]+)"/.exec(server.log())?.[1] ?? "";
  const admin = await Connection.open(server.address);
  const request = new BodyWriter().int8(clusterId.length + 1).raw(Buffer.from(clusterId));
  await admin.requestFlexible(apis.ShutdownNode.key, 0, request.int32(1).int8(1).int8(0));
  let error = 0;
  while (error === 0) ({ error } = await produce(connection, "t", 0, batch));
  expect(error).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  expect(await server.exited).toBe(ExitCode.ok);
}, 60_000);

test("cluster: a stopping node appends nothing after a handover that failed", async () => {
  const server = cluster.server(1);
  const connection = await Connection.open(server.address);
  await createTopic(connection, "t", { assignment: [[1, 2, 3]] });
  const batch = buildBatch([{ key: null, value: null, timestamp: Date.now() }]);
  expect(await produce(connection, "t", 0, batch)).toMatchObject({ error: 0 });
  const peers = [cluster.server(2), cluster.server(3)];
  for (const { pid } of peers) process.kill(pid, "SIGSTOP");
  const stopped = server.stop();
  await until("the node stops accepting", async () => {
    const other = await Connection.open(server.address).catch(() => null);
    other?.close();
    return other === null;
  });
  await Promise.allSettled([produce(connection, "t", 0, batch), stopped]);
  for (const { pid } of peers) process.kill(pid, "SIGCONT");
  const connections = await Promise.all(peers.map(({ address }) => Connection.open(address)));
  let end = -1;
  await until("a peer leads", async () => {
    const results = await Promise.all(connections.map((to) => listOffset(to, "t", 0, latest)));
    end = results.find(({ error }) => error === 0)?.offset ?? -1;
    return end >= 0;
  });
  expect(end).toBe(1);
}, 60_000);

test("cluster: a node with a duplicate ID is rejected and the original stays", async () => {
  const second = await cluster.startDuplicate(3);
  // Rejected by the two other nodes and by the original.
  const rejection = /"reason":"node-id-in-use","remedy":"two nodes have the same server.node_id/g;
  await until("all nodes reject it", () => [...second.log().matchAll(rejection)].length === 3);
  await create(3, "t");
  expect(cluster.hasLogged('"event":"node-fenced"')).toBe(false);
  expect(second.log()).not.toContain("cluster-joined");
}, 30_000);

test("cluster: an empty disk at another address replaces a stopped node only on request", async () => {
  const original = cluster.server(3);
  await original.kill9();
  const copy = await cluster.startDuplicate(3);
  expect(await copy.exited).toBe(ExitCode.wrongDisk);
  expect(copy.log()).toContain("or set cluster.replace_node = true");
  await original.start();
  await create(3, "t");
  await original.kill9();
  await (await cluster.startDuplicate(3, { "cluster.replace_node": true })).whenReady();
}, 120_000);
