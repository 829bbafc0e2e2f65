// The metadata of three real processes: found together, agreed on, and seen by all, whoever dies.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { createTopic, metadata } from "../harness/kafka/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { until } from "../harness/until.ts";

let cluster: Cluster;

beforeAll(async () => {
  cluster = await Cluster.start(3);
});
afterAll(() => cluster?.dispose());

async function create(id: number, topic: string): Promise<number> {
  const connection = await Connection.open(cluster.server(id).address);
  const { error } = await createTopic(connection, topic, { partitions: 3 });
  connection.close();
  return error;
}

async function sees(id: number, topic: string): Promise<boolean> {
  const connection = await Connection.open(cluster.server(id).address);
  const [found] = await metadata(connection, [topic]);
  connection.close();
  return found?.error === 0 && found.partitions.length === 3;
}

test("cluster: a topic that is created at any node is there, and soon on all", async () => {
  expect(cluster.controller).toBeGreaterThan(0);
  for (const id of [1, 2, 3]) {
    expect(await create(id, `of-${id}`)).toBe(0);
    expect(await sees(id, `of-${id}`)).toBe(true);
    expect(await create(id === 3 ? 1 : id + 1, `of-${id}`)).toBe(36); // TOPIC_ALREADY_EXISTS
  }
  for (const id of [1, 2, 3])
    for (const other of [1, 2, 3])
      await until(`node ${id} sees the topic of ${other}`, () => sees(id, `of-${other}`));
});

test("cluster: the others go on when the leader of the metadata is killed, and it follows them again", async () => {
  const dead = cluster.controller;
  const [one = 0, other = 0] = [1, 2, 3].filter((id) => id !== dead);
  await cluster.server(dead).kill9();
  await until("another node leads", () => cluster.controller > 0);
  expect(cluster.controller).not.toBe(dead);
  expect(await create(one, "without-it")).toBe(0);
  await until("the other survivor sees it", () => sees(other, "without-it"));
  await cluster.server(dead).start();
  for (const topic of ["of-1", "of-2", "of-3", "without-it"])
    expect(await sees(dead, topic)).toBe(true);
  expect(await create(dead, "after-it")).toBe(0);
  for (const id of [one, other])
    await until(`node ${id} sees what it creates`, () => sees(id, "after-it"));
});

test("cluster: a leader that is told to stop hands over, and ends in order", async () => {
  const leader = cluster.controller;
  await cluster.server(leader).stop();
  await until("another node leads", () => ![0, leader].includes(cluster.controller));
  expect(await create([1, 2, 3].find((id) => id !== leader) ?? 0, "handed-over")).toBe(0);
  await cluster.server(leader).start();
  expect(await sees(leader, "handed-over")).toBe(true);
});

test("cluster: a node whose metadata has rotted gets it from the others", async () => {
  const rotten = [1, 2, 3].find((id) => id !== cluster.controller) ?? 0;
  expect(await create(rotten, "behind-it")).toBe(0);
  const server = cluster.server(rotten);
  await server.kill9();
  expect(cluster.corruptMetadata(rotten, "handed-over")).toBeGreaterThan(0);
  await server.start();
  expect(server.log()).toContain("journal-damaged");
  expect(await sees(rotten, "handed-over")).toBe(true);
});

test("cluster: all of them start again with what they knew", async () => {
  for (const id of [1, 2, 3]) await cluster.server(id).kill9();
  await Promise.all([1, 2, 3].map((id) => cluster.server(id).start()));
  for (const id of [1, 2, 3]) expect(await sees(id, "after-it")).toBe(true);
  expect(await create(2, "third-life")).toBe(0);
});
