// Metadata replication and controller failover on three real processes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { createTopic, metadata } from "../harness/kafka/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { until } from "../harness/until.ts";

let cluster: Cluster;

beforeAll(async () => {
  cluster = await Cluster.start(3);
  await until("the election is logged", () => cluster.controller > 0);
});
afterAll(() => cluster?.dispose());

async function create(id: number, topic: string): Promise<number> {
  const connection = await Connection.open(cluster.server(id).address);
  const { error } = await createTopic(connection, topic, { partitions: 3 });
  connection.close();
  return error;
}

async function hasTopic(id: number, topic: string): Promise<boolean> {
  const connection = await Connection.open(cluster.server(id).address);
  const [found] = await metadata(connection, [topic]);
  connection.close();
  return found?.error === 0 && found.partitions.length === 3;
}

test("cluster: a topic created through any node becomes visible on all nodes", async () => {
  expect(cluster.controller).toBeGreaterThan(0);
  for (const id of [1, 2, 3]) {
    expect(await create(id, `of-${id}`)).toBe(0);
    expect(await hasTopic(id, `of-${id}`)).toBe(true);
    expect(await create(id === 3 ? 1 : id + 1, `of-${id}`)).toBe(36); // TOPIC_ALREADY_EXISTS
  }
  for (const id of [1, 2, 3])
    for (const other of [1, 2, 3])
      await until(`node ${id} sees the topic of ${other}`, () => hasTopic(id, `of-${other}`));
});

test("cluster: a new controller is elected after a crash, and the old one catches up", async () => {
  const dead = cluster.controller;
  const [one = 0, other = 0] = [1, 2, 3].filter((id) => id !== dead);
  await cluster.server(dead).kill9();
  await until("another node leads", () => cluster.controller > 0);
  expect(cluster.controller).not.toBe(dead);
  expect(await create(one, "without-it")).toBe(0);
  await until("the other survivor sees it", () => hasTopic(other, "without-it"));
  await cluster.server(dead).start();
  for (const topic of ["of-1", "of-2", "of-3", "without-it"])
    expect(await hasTopic(dead, topic)).toBe(true);
  expect(await create(dead, "after-it")).toBe(0);
  for (const id of [one, other])
    await until(`node ${id} sees what it creates`, () => hasTopic(id, "after-it"));
});

test("cluster: the controller transfers leadership on a clean shutdown", async () => {
  const leader = cluster.controller;
  await cluster.server(leader).stop();
  await until("another node leads", () => ![0, leader].includes(cluster.controller));
  expect(await create([1, 2, 3].find((id) => id !== leader) ?? 0, "handed-over")).toBe(0);
  await cluster.server(leader).start();
  expect(await hasTopic(leader, "handed-over")).toBe(true);
});

test("cluster: a node repairs its corrupt metadata log from its peers", async () => {
  const corrupted = [1, 2, 3].find((id) => id !== cluster.controller) ?? 0;
  expect(await create(corrupted, "behind-it")).toBe(0);
  const server = cluster.server(corrupted);
  await server.kill9();
  expect(cluster.corruptMetadata(corrupted, "handed-over")).toBeGreaterThan(0);
  await server.start();
  expect(server.log()).toContain("journal-corrupt");
  expect(await hasTopic(corrupted, "handed-over")).toBe(true);
});

test("cluster: metadata survives a crash of all nodes", async () => {
  for (const id of [1, 2, 3]) await cluster.server(id).kill9();
  await Promise.all([1, 2, 3].map((id) => cluster.server(id).start()));
  for (const id of [1, 2, 3]) expect(await hasTopic(id, "after-it")).toBe(true);
  expect(await create(2, "after-restart")).toBe(0);
});
