// Replicas whose disk went back in time or was replaced (ADR 130).

import { expect, test } from "bun:test";
import { type Slot, partitionIndex } from "../../src/base/ids.ts";
import { restartSkewMs } from "../../src/limits/limits.ts";
import { ScriptedCluster } from "../sim/scripted.ts";
import { baseOffsets, batchOf, fetchPartition, produceBatch } from "./data_requests.ts";

/** One partition on these of three nodes, with five batches. */
function start(brokerIds: readonly number[]) {
  const cluster = new ScriptedCluster(3);
  const assignments = [{ partitionIndex: 0, brokerIds }];
  const configs = [{ name: "min.insync.replicas", value: "1" }];
  const topics = [{ name: "t", numPartitions: -1, replicationFactor: -1, assignments, configs }];
  cluster.node(3).request("CreateTopics", 7, { topics, timeoutMs: 1000, validateOnly: false });
  const topic = cluster.image.topicByName("t");
  if (topic === undefined) throw new Error("the topic was not created");
  const slot = topic.slotOf(0) as Slot;
  const leader = () => cluster.node(cluster.image.leaderOf(slot));
  const produce = (baseSequence: number) =>
    produceBatch(leader(), batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence }));
  for (let i = 0; i < 5; i += 1) produce(i);
  cluster.tick(1000);
  const stream = (id: number) => cluster.node(id).store.streams.get(`${topic.id}/0`);
  return {
    cluster,
    leader,
    produce,
    stored: (id: number) => stream(id)?.batches.map(({ base }) => base),
    snapshot: (id: number) => ({ ...stream(id), batches: [...(stream(id)?.batches ?? [])] }),
    /** By default no batch is left. The metadata has not changed since, so Raft notices nothing. */
    restore: (
      id: number,
      snapshot: object = {
        batches: [],
        verified: { offset: 0, hash: 0 },
        truncatedHighWatermark: 0,
      },
    ): void => {
      cluster.kill(id);
      Object.assign(stream(id) ?? {}, snapshot);
      cluster.restart(id);
    },
    problems: () =>
      cluster
        .node(3)
        .node.broker.clusterHealth.problems("cluster")
        .map(({ code }) => code),
    electUnclean: (): void => {
      cluster.commit({
        kind: "elect-unclean",
        partitions: [{ topic: topic.id, partition: partitionIndex(0) }],
      });
      cluster.tick(5000);
    },
  };
}

const all = [0, 1, 2, 3, 4];

test("a restored follower gets back the batches of an idle, open epoch", () => {
  const { cluster, restore, stored } = start([1, 2, 3]);
  restore(2);
  cluster.tick(1000);
  expect(stored(2)).toEqual(all);
});

test("a restored follower closes a gap again, and nothing before it is compared", () => {
  const { cluster, restore, stored, produce, snapshot } = start([1, 2, 3]);
  cluster.partition(1, 2);
  cluster.partition(2, 3);
  produce(5);
  cluster.tick(3000);
  cluster.heal();
  produce(6);
  const withGap = snapshot(2);
  expect(stored(2)).toEqual([...all, 6]);
  cluster.tick(5000);
  expect([withGap.verified?.offset, snapshot(2).verified?.offset]).toEqual([5, 7]);
  const listedAfter = (event: () => void): number[] => {
    for (const { store } of cluster.nodes.values()) store.batchesListed = 0;
    event();
    cluster.tick(5000);
    return [1, 2, 3].map((id) => cluster.node(id).store.batchesListed);
  };
  expect(listedAfter(() => cluster.restart(2))).toEqual([0, 0, 0]);
  expect(listedAfter(() => restore(2, withGap))).toEqual([2, 1, 2]);
  expect(stored(2)).toEqual([...all, 5, 6]);
});

test("a restored leader waits for the other replica before it ends the epoch", () => {
  const { cluster, restore, stored, leader, produce } = start([1, 2]);
  cluster.partition(1, 2);
  restore(1);
  cluster.tick(3000);
  cluster.heal();
  for (let i = 0; i < 20; i += 1) cluster.tickControl();
  cluster.tick(1000);
  expect(produce(4)).toMatchObject({ errorCode: 0, baseOffset: 4 });
  expect(baseOffsets(fetchPartition(leader(), 0)?.records)).toEqual(all);
  expect([stored(1), stored(2)]).toEqual([all, all]);
});

test("the restarts of an unrelated node do not extend the wait for an offline replica", () => {
  const { cluster, restore, snapshot, leader } = start([1, 2]);
  for (const id of [1, 2]) cluster.kill(id);
  cluster.fence(2);
  restore(1, snapshot(1));
  for (let i = 0; i < 4; i += 1) {
    cluster.restart(3);
    cluster.tick(restartSkewMs / 2);
  }
  expect(baseOffsets(fetchPartition(leader(), 0)?.records)).toEqual(all);
});

test.each(["stopped", "cut off"])(
  "a replica that was %s keeps committed batches until an unclean election",
  (fault) => {
    const { cluster, restore, stored, leader, electUnclean } = start([1, 2]);
    const reasons = () =>
      Array.from(cluster.node(3).node.broker.clusterHealth.reasons(), ({ code }) => code);
    if (fault === "stopped") cluster.kill(2);
    else cluster.partition(1, 2);
    cluster.kill(1);
    cluster.fence(2);
    restore(1);
    cluster.tick(restartSkewMs + 1000);
    expect(cluster.node(2).logs.some(({ event }) => event === "replica-conflict")).toBe(
      fault === "cut off",
    );
    cluster.heal();
    for (let restarts = 0; restarts < 2; restarts += 1) {
      cluster.restart(2);
      cluster.tick(1000);
      // An election for all partitions leaves this one out.
      leader().request("ElectLeaders", 2, {
        electionType: 1,
        topicPartitions: null,
        timeoutMs: 1000,
      });
      expect(stored(2)).toEqual(all);
      expect(reasons()).toContain("replica-conflict");
      expect(fetchPartition(leader(), 0, { maxWaitMs: 0 })).toMatchObject({ highWatermark: 0 });
    }
    electUnclean();
    expect(reasons()).toEqual([]);
    expect(produceBatch(leader(), batchOf(["b"]))).toMatchObject({ errorCode: 0, baseOffset: 0 });
    // Node 3 has taken its place in the copyset.
    expect([stored(2), stored(3)]).toEqual([undefined, [0]]);
  },
);

test("health reports a partition whose only replica was replaced, until its remedy is applied", () => {
  const { cluster, leader, problems, electUnclean } = start([1]);
  cluster.restart(1, { losesDisk: true });
  expect(problems()).toEqual(["replica-lost"]);
  cluster.tick(60_000, 500);
  expect(problems()).toEqual(["replica-lost"]);
  electUnclean();
  expect(problems()).toEqual([]);
  expect(produceBatch(leader(), batchOf(["b"]))?.errorCode).toBe(0);
});
