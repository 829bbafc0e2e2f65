// What a leader sends to a follower whose disk stalls.

import { expect, spyOn, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { offset, type Slot } from "../../../src/base/ids.ts";
import { ScriptedCluster } from "../scripted.ts";
import { batchOf, createTopic, produceRequest } from "./data_requests.ts";

const batch = batchOf(["x".repeat(1000)]);

/** Stalls a follower, and produces five times as much as its staging ring holds. */
function produceDuringStall() {
  const cluster = new ScriptedCluster(3, { ringBytes: 8 * 1024 });
  createTopic(cluster.node(1), "t", 1);
  const slot = cluster.image.topicByName("t")?.slotOf(0) ?? (-1 as Slot);
  const leader = cluster.node(cluster.image.leaderOf(slot));
  const follower = elementAt(
    [...cluster.nodes.values()].filter((node) => node !== leader),
    0,
  );
  const transmit = spyOn(leader, "transmit");
  follower.machine.stallDisk();
  for (let i = 0; i < 40; i += 1) {
    const response = leader.request<ProduceResponse>("Produce", 9, produceRequest(batch));
    expect(response?.topics[0]?.partitions[0]?.errorCode).toBe(0);
  }
  const batchesSent = (): number =>
    transmit.mock.calls
      .flatMap(([to, parts]) => (to === follower.machine.id ? parts.slice(1) : []))
      .filter(({ byteLength }) => byteLength === batch.byteLength).length;
  return { cluster, slot, follower, batchesSent };
}

test("send windows: a follower whose ring is full gets every batch once", () => {
  const { cluster, slot, follower, batchesSent } = produceDuringStall();
  const { replication: peers } = follower.node.broker.budgets;
  cluster.tick(200);
  expect(peers.used).toBeGreaterThan(30 * batch.byteLength);
  // One sync completes, and the disk stalls again with most of the backlog left.
  follower.sync();
  cluster.tick(200);
  follower.machine.resumeDisk();
  follower.sync();
  cluster.tick(2000);
  expect(follower.store.streamOf(slot).batches).toHaveLength(40);
  expect(batchesSent()).toBe(40);
  expect(peers.used).toBe(0);
});

test.each([8 * 1024, 1 << 20])(
  "send windows: a disk that stalls for 2 s causes no batch to be sent twice (ring of %d bytes)",
  (ringBytes) => {
    const cluster = new ScriptedCluster(3, { ringBytes });
    createTopic(cluster.node(1), "t", 1);
    const slot = cluster.image.topicByName("t")?.slotOf(0) ?? (-1 as Slot);
    const leader = cluster.node(cluster.image.leaderOf(slot));
    const followers = [...cluster.nodes.values()].filter((node) => node !== leader);
    const stalled = elementAt(followers, 0);
    const healthy = elementAt(followers, 1);
    const spies = [leader, healthy].map((node) => spyOn(node, "transmit"));
    let count = 0;
    // The healthy follower syncs after the tick, so every tick finds an uncommitted batch.
    const produceFor = (ms: number): void => {
      for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 20, count += 1) {
        healthy.autoSync = false;
        leader.request("Produce", 9, produceRequest(batch));
        cluster.tick(20, 20);
        healthy.autoSync = true;
        cluster.runUntilIdle();
      }
    };
    cluster.tick(2000);
    const epoch = cluster.image.epochOf(slot);
    stalled.machine.stallDisk();
    produceFor(2000);
    // A new epoch pauses writes, and the follower could not repair anything yet.
    expect(cluster.image.epochOf(slot), "the stall ends the epoch").toBe(epoch);
    expect(cluster.image.gaps.find(slot, stalled.machine.id)).toBeDefined();
    stalled.machine.resumeDisk();
    produceFor(1000);
    cluster.tick(2000);

    expect(cluster.image.gaps.find(slot, stalled.machine.id)).toBeUndefined();
    const sent = spies.flatMap((spy) => spy.mock.calls);
    for (const { machine, store } of followers) {
      expect(store.streamOf(slot).batches).toHaveLength(count);
      // Repair sends several batches in one message.
      const sizes = sent
        .flatMap(([to, parts]) => (to === machine.id ? parts.slice(1) : []))
        .map(({ byteLength }) => byteLength);
      const batches = sizes.filter((size) => size % batch.byteLength === 0);
      const sentCount = batches.reduce((sum, size) => sum + size) / batch.byteLength;
      expect(sentCount, "batches are sent twice").toBe(count);
    }
  },
);

test("send windows: the backlog is released when the disk turns out to be full", () => {
  const { follower } = produceDuringStall();
  follower.post({ kind: "disk-state", isWritable: false });
  follower.runUntilIdle();
  expect(follower.node.broker.budgets.replication.used).toBe(0);
});

test("send windows: a committed batch that waits for a follower does not keep its request", async () => {
  const { cluster, slot } = produceDuringStall();
  const leader = cluster.node(cluster.image.leaderOf(slot));
  const requests = Array.from({ length: 20 }, () => {
    const request = produceRequest(batch);
    expect(leader.request("Produce", 9, request)).toBeDefined();
    return new WeakRef(request);
  });
  leader.responses.length = 0;
  // A weak reference keeps its target until the current task ends.
  await new Promise((resolve) => setImmediate(resolve));
  Bun.gc(true);
  // The collector scans the stack conservatively, so it may keep a few.
  expect(requests.filter((each) => each.deref() !== undefined).length).toBeLessThan(10);
  expect(leader.node.broker.partitions.highWatermarkOf(slot)).toBe(offset(60));
});
