// Idle partitions take on a new durability or placement over several ticks, but before any write.

import { expect, spyOn, test } from "bun:test";
import type { Slot } from "../../../src/base/ids.ts";
import { reconfiguredPerTick } from "../../../src/core/partition/roles.ts";
import { batchOf, produceBatch, produceRequest } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

function start(partitions: number, nodes = 3) {
  const kafka = { "pyralog.durability": "os" };
  const cluster = new OperatedCluster(nodes, { kafka });
  cluster.createTopic("t", partitions);
  cluster.tick(100);
  const leader = cluster.leader();
  const followers = [...cluster.nodes.values()].filter((node) => node !== leader);
  const bumpedCount = () =>
    cluster.topic.slots.filter((slot) => cluster.image.epochOf(slot as Slot) > 1).length;
  return { cluster, leader, followers, bumpedCount };
}

test("reconfiguration: a tick bumps a limited number of idle partitions", () => {
  const { normal } = reconfiguredPerTick;
  const { cluster, leader, bumpedCount } = start(3 * normal);
  const epochsOf = spyOn(leader.node.broker.image, "epochsOf");
  cluster.configure("topic", "min.insync.replicas", "3");
  cluster.configure("topic", "pyralog.durability", "fsync");
  expect(epochsOf.mock.calls.length).toBe(0);
  for (const ticks of [1, 2, 3]) {
    expect(leader.node.broker.partitions.hasBacklog).toBe(true);
    cluster.tick(1);
    expect(bumpedCount()).toBe(ticks * normal);
  }
});

test("reconfiguration: few partitions freeze while the controller does not respond", () => {
  const { normal, proposing } = reconfiguredPerTick;
  const { cluster, leader } = start(6 * normal);
  cluster.configure("topic", "min.insync.replicas", "3");
  spyOn(leader, "propose").mockImplementation(() => {});
  cluster.tick(6, 1);
  const frozen = [...(leader.node.broker.partitions.replication?.blockedSlots() ?? [])];
  expect(frozen.length).toBeWithin(1, normal + 5 * proposing);
});

test("reconfiguration: the next write needs the new write quorum", () => {
  const { cluster, leader } = start(1);
  cluster.configure("topic", "min.insync.replicas", "3");
  const transmit = spyOn(leader, "transmit");
  leader.send("Produce", 9, produceRequest(batchOf(["x"])));
  const propose = spyOn(leader, "propose").mockImplementation(() => {});
  cluster.runUntilIdle();
  expect([transmit.mock.calls.length, propose.mock.calls.length]).toEqual([0, 1]);
});

test("reconfiguration: followers sync the next write", () => {
  const { cluster, leader, followers } = start(1);
  cluster.configure("topic", "pyralog.durability", "fsync");
  for (const node of followers) node.autoSync = false;
  const call = leader.send("Produce", 9, produceRequest(batchOf(["x"])));
  cluster.runUntilIdle();
  cluster.tick(20);
  expect(leader.responseTo(call)).toBeUndefined();
  for (const node of followers) node.sync();
  cluster.runUntilIdle();
  expect(leader.responseTo(call)).toMatchObject({ topics: [{ partitions: [{ errorCode: 0 }] }] });
});

test("reconfiguration: a sole replica syncs the next write", () => {
  const { cluster, leader } = start(1, 1);
  cluster.fill(1);
  cluster.tick(100);
  cluster.configure("topic", "pyralog.durability", "fsync");
  leader.autoSync = false;
  const call = leader.send("Produce", 9, produceRequest(batchOf(["x"])));
  cluster.runUntilIdle();
  cluster.tick(20);
  expect(leader.responseTo(call)).toBeUndefined();
});

test("reconfiguration: a failover does not wait for a tick", () => {
  const { cluster, leader } = start(1);
  cluster.configure("topic", "pyralog.durability", "fsync");
  cluster.kill(leader.machine.id);
  cluster.fence(leader.machine.id);
  expect(produceBatch(cluster.leader(), batchOf(["x"]))?.errorCode).toBe(0);
});
