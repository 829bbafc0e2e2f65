// Replicas whose disk went back in time or was replaced (ADR 130).

import { expect, test } from "bun:test";
import { type Slot, partitionIndex } from "../../../src/base/ids.ts";
import { ReplicaStates } from "../../../src/core/metadata/metadata.ts";
import { restartSkewMs, restartWaitMs } from "../../../src/limits/limits.ts";
import { ScriptedCluster, type ScriptedOptions } from "../scripted.ts";
import { baseOffsets, batchOf, fetchPartition, produceBatch } from "./data_requests.ts";

/** One partition on these of three nodes, with five batches. */
function start(brokerIds: readonly number[], options: ScriptedOptions = {}) {
  const cluster = new ScriptedCluster(3, options);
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
    slot,
    isr: (): readonly number[] => new ReplicaStates(cluster.image).of(slot).isrNodes,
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

test.each([1, 2])(
  "a restored and a lagging follower do not end the epoch below its commits (%d starts)",
  (starts) => {
    const { cluster, slot, restore, snapshot, produce, stored } = start([1, 2, 3]);
    const old = snapshot(2);
    cluster.partition(1, 3);
    for (const sequence of [5, 6]) expect(produce(sequence)?.errorCode).toBe(0);
    cluster.tick(1000);
    // Node 1 never gets to send the batches again.
    cluster.node(1).heldReads = [];
    restore(2, old);
    cluster.tick(500);
    cluster.kill(1);
    if (starts === 2) cluster.restart(2);
    cluster.tick(2 * restartWaitMs, 100);
    cluster.fence(1);
    cluster.tick(3000);
    expect<number>(cluster.image.targetStartOf(slot)).toBe(7);
    cluster.heal();
    cluster.restart(1);
    cluster.tick(20_000, 100);
    for (const id of [1, 2, 3]) expect(stored(id)).toEqual([...all, 5, 6]);
  },
);

test("a restored follower is neither in sync nor ready until it has its batches, in the same epoch", () => {
  const { cluster, slot, restore, stored, isr, produce } = start([1, 2]);
  const isReady = () => cluster.node(2).node.broker.health.notReadyReasons().length === 0;
  cluster.node(1).heldReads = [];
  restore(2);
  for (let ms = 0; ms < 10_000; ms += 50) {
    expect([isr(), isReady()]).toEqual([[1], false]);
    cluster.tick(50, 50);
  }
  expect(produce(5)?.errorCode).toBe(0);
  cluster.node(1).releaseReads();
  cluster.tick(3000);
  expect([isr(), isReady(), stored(2)]).toEqual([[1, 2], true, [...all, 5]]);
  expect<number>(cluster.image.epochOf(slot)).toBe(1);
});

test("a node whose proof waits for an offline peer becomes ready outside the ISR", () => {
  const { cluster, restore, isr } = start([1, 2]);
  cluster.node(1).heldReads = [];
  restore(2);
  cluster.tick(500);
  cluster.kill(1);
  cluster.fence(1);
  cluster.tick(15_000, 100);
  expect(isr()).not.toContain(2);
  expect(cluster.node(2).node.broker.health.notReadyReasons()).toEqual([]);
});

test("a sole replica is in sync as soon as it has registered", () => {
  const { cluster, isr } = start([2]);
  cluster.restart(2);
  expect(isr()).toEqual([2]);
});

test("a seek by time on a restored leader waits for the replica that has the match", () => {
  const { cluster, restore, leader, stored } = start([1, 2]);
  restore(1);
  for (let ticks = 0; !leader().node.broker.partitions.isOpen(0 as Slot) && ticks < 200; ticks += 1)
    cluster.tick(5);
  expect(stored(1)).toEqual([]);
  const partitions = [{ partitionIndex: 0, currentLeaderEpoch: -1, timestamp: 0 }];
  const request = { replicaId: -1, isolationLevel: 0, topics: [{ name: "t", partitions }] };
  const call = leader().send("ListOffsets", 7, request);
  cluster.tick(500);
  expect(leader().responseTo<object>(call)).toMatchObject({
    topics: [{ partitions: [{ errorCode: 0, offset: 0 }] }],
  });
});

test("a rolling restart adds one epoch for each change of leader, and no other", () => {
  const { cluster, slot, produce, isr } = start([1, 2, 3], {
    kafka: { "auto.leader.rebalance.enable": "true" },
  });
  let sequence = 5;
  let changes = 0;
  let leader = 1;
  const write = (rounds: number): void => {
    for (let round = 0; round < rounds; round += 1) {
      for (let i = 0; i < 40; i += 1) cluster.tickControl();
      cluster.tick(200, 50);
      changes += Number(cluster.image.leaderOf(slot) !== leader);
      leader = cluster.image.leaderOf(slot);
      expect(produce(sequence++)?.errorCode).toBe(0);
    }
  };
  for (const id of [1, 2, 3]) {
    cluster.kill(id);
    cluster.fence(id);
    write(10);
    cluster.restart(id);
    write(50);
    expect(isr()).toHaveLength(3);
  }
  expect([changes, cluster.image.epochOf(slot) - 1]).toEqual([2, 2]);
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
