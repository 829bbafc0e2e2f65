// The majority floor of the write quorum, spares, and partitions that stay in limbo (ADR 62).

import { expect, test } from "bun:test";
import { listEpochs } from "../../../src/contracts/log/epochs.ts";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { pausedTimeoutMsMax } from "../../../src/limits/limits.ts";
import { copysetAt, copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import type { Call, Input } from "../../../src/contracts/host/node_contract.ts";
import { snapshotBatches } from "../../../src/core/controller/image_codec.ts";
import { findLeaderTransfers } from "../../../src/core/metadata/metadata.ts";
import { replicationLimits } from "../../../src/core/replication/replication.ts";
import { ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { batchOf, createTopic, listOffset, produceBatch, produceRequest } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const noFloor = { "pyralog.write.quorum.floor": "none" };

/** One batch is committed. No time has passed, so only the leader knows that. */
function start(nodes: number, options: ScriptedOptions) {
  const cluster = new OperatedCluster(nodes, { writeQuorum: 1, ...options });
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  cluster.fill(1);
  const slot = cluster.topic.slots[0] as Slot;
  const epochs = () => listEpochs(cluster.image.epochsOf(slot));
  const stop = (id: number): void => {
    cluster.kill(id);
    cluster.fence(id);
  };
  const isOpen = () => cluster.image.epochStateOf(slot) === "open";
  const leader = cluster.leader().machine.id;
  const copyset = copysetAt(cluster.image.placementOf(slot), 0);
  return { cluster, slot, epochs, stop, isOpen, leader, copyset };
}

/** Two replicas on three nodes, after a failover that needed the third one as a spare. */
function failOverToSpare() {
  const started = start(3, { replicationFactor: 2 });
  const { cluster, stop, isOpen, leader, copyset, epochs } = started;
  stop(leader);
  cluster.tickUntil(isOpen);
  const [survivor = 0] = copyset.filter((id) => id !== leader);
  const spare = nodeId(6 - leader - survivor);
  expect(epochs()[0]?.placement.spares).toEqual({ nodes: [spare], from: 0 });
  return { ...started, survivor, spare };
}

test("write quorum: min.insync.replicas=1 survives the loss of the leader's disk", () => {
  const { cluster, leader, isOpen } = start(3, {});
  cluster.restart(leader, { losesDisk: true });
  cluster.tickUntil(isOpen);
  cluster.fill(1);
  expect(cluster.readAll()).toEqual([2]);
  cluster.tickUntil(() => cluster.reasons().length === 0);
  expect(cluster.storedBatches(leader)).toBe(2);
});

test("write quorum: the floor applies from the next epoch on", () => {
  const { cluster, epochs } = start(3, { kafka: noFloor });
  cluster.configure("topic", "pyralog.write.quorum.floor", "majority");
  cluster.tickUntil(() => epochs().length === 2);
  expect(epochs().map(({ placement }) => placement.writeQuorum)).toEqual([1, 2]);
});

const failures = copysetStrategies.flatMap((strategy) =>
  [0, 1].map((position) => [strategy, position] as const),
);

test.each(failures)("spares: two replicas survive a failed node (%s, %d)", (strategy, position) => {
  const { cluster, stop, isOpen, copyset } = start(3, { strategy, replicationFactor: 2 });
  stop(copyset[position] ?? 0);
  cluster.tick(300);
  expect(isOpen()).toBe(true);
  const batch = batchOf(["y"], { producerId: 7, producerEpoch: 0, baseSequence: 0 });
  expect(produceBatch(cluster.leader(), batch)).toMatchObject({ errorCode: 0, baseOffset: 1 });
  expect(cluster.readAll()).toEqual([2]);
  expect(listOffset(cluster.leader(), 1)).toMatchObject({ errorCode: 0, offset: 0 });
});

test("spares: members repair from the spare", () => {
  const { cluster, leader, survivor, spare } = failOverToSpare();
  for (const { batches } of cluster.node(survivor).store.streams.values()) batches.length = 0;
  cluster.restart(leader, { losesDisk: true });
  cluster.tickUntil(() => cluster.image.nodeOf(leader)?.isLimbo === false);
  expect([leader, spare].map((id) => cluster.storedBatches(id))).toEqual([1, 1]);
});

test("spares: reads reach the spare, which keeps its batches when the partition moves on", () => {
  const { cluster, slot, leader, survivor, spare, copyset } = failOverToSpare();
  cluster.restart(leader);
  cluster.configure("broker", "pyralog.repair.rate", "1");
  for (const id of copyset)
    for (const { batches } of cluster.node(id).store.streams.values()) batches.length = 0;
  cluster.kill(leader);
  const partition = { topic: cluster.topic.id, partition: cluster.image.slotPartition(slot) };
  cluster.commit({ kind: "reassign", partitions: [{ ...partition, nodes: [survivor, leader] }] });
  cluster.tick(200);
  expect(cluster.image.slotsOn(spare)).toEqual([slot]);
  cluster.restart(leader);
  cluster.tick(200);
  expect(cluster.readAll()).toEqual([1]);
});

test("spares: a spare that lost its disk copies its batches again", () => {
  const { cluster, leader, spare } = failOverToSpare();
  cluster.restart(leader);
  cluster.tickUntil(() => cluster.reasons().length === 0);
  cluster.restart(spare, { losesDisk: true });
  cluster.tickUntil(() => cluster.image.nodeOf(spare)?.isLimbo === false);
  expect(cluster.storedBatches(spare)).toBe(1);
});

test("spares: draining the spare moves its batches", () => {
  const { cluster, leader, spare, epochs } = failOverToSpare();
  cluster.restart(leader);
  cluster.commit({ kind: "drain", node: spare, isMachine: false });
  cluster.tickUntil(() => cluster.image.slotsOn(spare).length === 0);
  expect(epochs()[0]?.placement.spares).toBeUndefined();
  expect(cluster.readAll()).toEqual([1]);
});

test("spares: a node that returns during the failover becomes the spare", () => {
  const { cluster, stop, isOpen, leader, copyset } = start(3, { replicationFactor: 2 });
  const spare = 6 - copyset.reduce<number>((sum, id) => sum + id, 0);
  stop(spare);
  stop(leader);
  cluster.tick(2000, 50);
  expect(isOpen()).toBe(false);
  cluster.restart(spare);
  cluster.tickUntil(isOpen);
  expect(cluster.readAll()).toEqual([1]);
});

const everyReplica = copysetStrategies.map((strategy) => ({ strategy, writeQuorum: 3 }));

test.each(everyReplica)("no spare: a lower min.insync.replicas ends the wait (%j)", (options) => {
  const { cluster, stop, isOpen, leader, epochs } = start(3, options);
  stop(leader);
  cluster.tick(5000, 50);
  expect(isOpen()).toBe(false);
  cluster.configure("topic", "min.insync.replicas", "2");
  cluster.tickUntil(isOpen);
  cluster.fill(1);
  expect(cluster.readAll()).toEqual([2]);
  expect(epochs()[0]).toMatchObject({ lossPossible: false, placement: { writeQuorum: 2 } });
  cluster.restart(leader, { losesDisk: true });
  cluster.tickUntil(() => cluster.reasons().length === 0);
  expect(cluster.storedBatches(leader)).toBe(2);
});

test("no spare: a failover does not lower the write quorum below a majority", () => {
  const { cluster, stop, isOpen, leader, copyset } = start(3, { writeQuorum: 3, kafka: noFloor });
  stop(leader);
  stop(copyset.find((id) => id !== leader) ?? 0);
  cluster.configure("topic", "min.insync.replicas", "1");
  cluster.tick(5000, 50);
  expect(isOpen()).toBe(false);
});

test.each(everyReplica)("no spare: the leader serves reads without a follower (%j)", (options) => {
  const { cluster, leader, copyset, epochs } = start(3, options);
  const follower = copyset.find((id) => id !== leader) ?? 0;
  cluster.kill(follower);
  cluster.leader().send("Produce", 9, produceRequest(batchOf(["in flight"])));
  cluster.fence(follower);
  cluster.tick(60_000, 50);
  expect(epochs().map(({ state }) => state)).toEqual(["open"]);
  expect(cluster.readAll()).toEqual([1]);
  expect(cluster.reasons()).toContain("partitions-unavailable");
  cluster.restart(follower);
  cluster.tickUntil(() => cluster.reasons().length === 0);
  expect(produceBatch(cluster.leader(), batchOf(["y"]))).toMatchObject({ errorCode: 0 });
});

/** Every replica must acknowledge, and a batch is waiting for a follower that is not fenced yet. */
function stallOnFollower() {
  const started = start(3, { writeQuorum: 3 });
  const { cluster, leader, copyset } = started;
  const [other = 0, follower = 0] = copyset.filter((id) => id !== leader);
  cluster.kill(follower);
  cluster.leader().send("Produce", 9, produceRequest(batchOf(["in flight"])), 900);
  return { ...started, other, follower };
}

test("no spare: the leader stays through a late fence, a false return and a restart", () => {
  const { cluster, follower, epochs, leader } = stallOnFollower();
  cluster.tick(pausedTimeoutMsMax, 50);
  cluster.fence(follower);
  cluster.tick(60_000, 50);
  cluster.unfence(follower);
  cluster.tick(500, 50);
  cluster.fence(follower);
  cluster.tick(60_000, 50);
  expect(epochs().map(({ state }) => state)).toEqual(["open"]);
  cluster.restart(follower);
  cluster.tick(1000, 50);
  expect(cluster.readAll()).toEqual([2]);
  cluster.tick(10_000, 50);
  expect(epochs().map((each) => each.leader)).toEqual(epochs().map(() => leader));
});

test("no spare: a leader that waits for an offline follower rejects further batches", () => {
  const { cluster, follower, slot } = stallOnFollower();
  cluster.fence(follower);
  cluster.tick(2000, 50);
  expect(produceBatch(cluster.leader(), batchOf(["y"]))).toMatchObject({
    errorCode: ErrorCode.NOT_ENOUGH_REPLICAS,
  });
  expect<number>(cluster.leader().node.broker.partitions.endOf(slot)).toBe(2);
});

/** Sends requests that would wait for a minute, to a leader whose follower is not fenced yet. */
function produceWithoutFollower() {
  const started = start(3, { writeQuorum: 3 });
  const { cluster, leader, copyset } = started;
  const follower = copyset.find((id) => id !== leader) ?? 0;
  const node = cluster.leader();
  const batch = (baseSequence: number) =>
    batchOf(["y"], { producerId: 7, producerEpoch: 0, baseSequence });
  const send = (records: Uint8Array): Call => {
    const call = node.send("Produce", 9, { ...produceRequest(records), timeoutMs: 60_000 });
    node.runUntilIdle();
    return call;
  };
  const codesOf = (call: Call) =>
    node
      .responseTo<ProduceResponse>(call)
      ?.topics.map(({ partitions }) => partitions[0]?.errorCode);
  expect(codesOf(send(batch(0)))).toEqual([0]);
  cluster.kill(follower);
  return { ...started, node, follower, batch, send, codesOf };
}

const afterAppend = ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND;

test.each(["restart", "lower", "depose"])(
  "no spare: a batch and its retries fail early, and it is stored once (%s)",
  (remedy) => {
    const { cluster, node, leader, follower, batch, send, codesOf } = produceWithoutFollower();
    const { stalled } = node.node.broker.budgets;
    const waiting = [send(batch(1)), send(batch(1))];
    cluster.fence(follower);
    cluster.tick(1500, 50);
    expect(waiting.map(codesOf)).toEqual([[afterAppend], [afterAppend]]);
    const { used } = stalled;
    expect(used).toBeGreaterThan(0);
    expect(codesOf(send(batch(1)))).toEqual([afterAppend]);
    expect(codesOf(send(batch(2)))).toEqual([ErrorCode.NOT_ENOUGH_REPLICAS]);
    expect(stalled.used).toBe(used);

    if (remedy === "depose") cluster.fence(leader);
    if (remedy === "lower") cluster.configure("topic", "min.insync.replicas", "2");
    else cluster.restart(follower);
    if (remedy === "depose") cluster.unfence(leader);
    cluster.tick(5000, 50);
    const offsets = [1, 2].map((each) => produceBatch(cluster.leader(), batch(each))?.baseOffset);
    expect<unknown>(offsets).toEqual([2, 3]);
    expect(cluster.readAll()).toEqual([4]);
    expect(node.responses.filter(({ call }) => waiting.includes(call))).toHaveLength(2);
    expect(stalled.used).toBe(0);
  },
);

test("no spare: batches that wait for the leader's window fail early too", () => {
  const { cluster, follower, send, codesOf } = produceWithoutFollower();
  const { batchesInFlightMax } = replicationLimits;
  const calls = Array.from({ length: batchesInFlightMax + 1 }, () => send(batchOf(["y"])));
  cluster.fence(follower);
  cluster.tick(1500, 50);
  expect(new Set(calls.flatMap(codesOf))).toEqual(new Set([afterAppend]));
});

test("no spare: a batch that failed early and then commits does not complete its request", () => {
  const { cluster, node, follower, send, codesOf } = produceWithoutFollower();
  const assignments = [{ partitionIndex: 0, brokerIds: [node.machine.id] }];
  const topics = [
    { name: "u", numPartitions: -1, replicationFactor: -1, assignments, configs: [] },
  ];
  node.request("CreateTopics", 7, { topics, timeoutMs: 1000, validateOnly: false });
  cluster.fence(follower);
  cluster.tick(500, 50);
  send(batchOf(["y"]));
  // The other partition waits for the leader's disk.
  node.autoSync = false;
  const call = node.send("Produce", 9, {
    ...produceRequest(null),
    timeoutMs: 60_000,
    topics: ["t", "u"].flatMap((name) => produceRequest(batchOf(["y"]), { name }).topics),
  });
  cluster.tick(1200, 50);
  cluster.configure("topic", "min.insync.replicas", "2");
  cluster.restart(follower);
  // The follower was the controller, whose successor has yet to reach the leader.
  for (let i = 0; i < 100; i += 1) cluster.tickControl();
  cluster.tickUntil(() => cluster.readAll()[0] === 4);
  expect(codesOf(call)).toBeUndefined();
  node.autoSync = true;
  node.sync();
  cluster.tick(100, 50);
  expect(codesOf(call)).toEqual([afterAppend, 0]);
});

test("no spare: a lower min.insync.replicas ends the wait for an online follower", () => {
  const { cluster, leader, copyset, isOpen } = start(3, { writeQuorum: 3 });
  const [other = 0, follower = 0] = copyset.filter((id) => id !== leader);
  for (const id of [leader, other]) cluster.partition(follower, id);
  cluster.leader().send("Produce", 9, produceRequest(batchOf(["in flight"])));
  cluster.tick(8000, 50);
  expect(isOpen()).toBe(false);
  cluster.configure("topic", "min.insync.replicas", "2");
  cluster.tickUntil(isOpen);
  expect(cluster.readAll()).toEqual([2]);
});

test.each(everyReplica)("no spare: health follows a lower min.insync.replicas (%j)", (options) => {
  const { cluster, leader, copyset, stop, epochs } = start(3, options);
  const [other = 0, follower = 0] = copyset.filter((id) => id !== leader);
  const underMinIsr = () => cluster.leader().node.broker.clusterHealth.census().counts.underMinIsr;
  stop(follower);
  expect(cluster.reasons()).toContain("under-min-isr");
  cluster.configure("topic", "min.insync.replicas", "2");
  cluster.tick(1000, 50);
  cluster.fill(1);
  expect(epochs().map(({ placement }) => placement.writeQuorum)).toEqual([3, 2]);
  expect(cluster.reasons()).toEqual(["node-offline", "under-replicated"]);
  expect(underMinIsr()).toBe(0);
  expect(cluster.checkRestart(other).reasons.join()).toContain("fewer in-sync replicas");

  cluster.restart(follower);
  cluster.tickUntil(() => cluster.reasons().length === 0);
  expect(cluster.checkRestart(leader)).toEqual({ safe: true, reasons: [], warnings: [] });
  // The check is right: the records of both epochs are readable, and writes continue.
  stop(leader);
  cluster.tick(2500, 50);
  cluster.fill(1);
  expect(cluster.readAll()).toEqual([3]);
});

test("no spare: one replica serves the records of an epoch that needed all three", () => {
  const { cluster, leader, copyset, stop } = start(3, { writeQuorum: 3 });
  cluster.configure("topic", "min.insync.replicas", "2");
  cluster.tick(1000, 50);
  for (const id of copyset) if (id !== leader) stop(id);
  expect(cluster.readAll()).toEqual([1]);
  expect(cluster.reasons()).toContain("under-min-isr");
});

test("no spare: an unsealed epoch counts with its own write quorum", () => {
  const { cluster, leader, copyset, stop } = start(3, { writeQuorum: 3, kafka: noFloor });
  for (const id of copyset.slice(0, 2)) stop(id);
  expect(cluster.leader().machine.id).not.toBe(leader);
  cluster.configure("topic", "min.insync.replicas", "1");
  cluster.tick(5000, 50);
  expect(cluster.reasons()).toContain("under-min-isr");
});

test("no spare: the leadership returns to its preferred node only with a write quorum", () => {
  const { cluster, leader, copyset, stop } = start(3, { writeQuorum: 3 });
  const [other = 0, follower = 0] = copyset.filter((id) => id !== leader);
  const partitions = [
    { topic: cluster.topic.id, partition: partitionIndex(0), leader: nodeId(other) },
  ];
  cluster.commit({ kind: "transfer", partitions });
  cluster.tick(1000, 50);
  const periodic = () => findLeaderTransfers(cluster.image, 10, () => true);
  expect(periodic()).toHaveLength(1);
  stop(follower);
  expect(periodic()).toEqual([]);
});

test("limbo: a partition that cannot fail over holds up neither others nor readiness", () => {
  const { cluster, leader, isOpen } = start(3, { kafka: noFloor });
  createTopic(cluster.leader(), "other", 1, [{ name: "min.insync.replicas", value: "2" }]);
  const other = cluster.image.topicByName("other")?.slots[0] as Slot;
  cluster.restart(leader, { losesDisk: true });
  cluster.tickUntil(() => cluster.node(leader).node.broker.health.notReadyReasons().length === 0);
  expect(cluster.image.nodeOf(leader)?.isLimbo).toBe(false);
  expect(cluster.image.gaps.of(other)).toEqual([]);
  // The node may have had the only replica of an acknowledged batch, and must not forget that.
  cluster.restart(leader);
  cluster.tick(3000, 50);
  expect(isOpen()).toBe(false);
});

test("limbo: a partition leaves limbo after its node", () => {
  const { cluster, slot, stop, isOpen, leader, copyset } = start(3, {});
  const [offline = 0, wiped = nodeId(0)] = copyset.filter((id) => id !== leader);
  stop(offline);
  cluster.kill(leader);
  cluster.restart(wiped, { losesDisk: true });
  cluster.fence(leader);
  cluster.tickUntil(() => cluster.image.nodeOf(wiped)?.isLimbo === false);
  expect(cluster.image.gaps.find(slot, wiped)?.limboEpoch).toBeGreaterThan(0);
  cluster.restart(offline);
  cluster.restart(leader);
  cluster.tickUntil(() => isOpen() && cluster.reasons().length === 0);
  expect(cluster.storedBatches(wiped)).toBe(1);
});

/** After a restart, its metadata begins with a snapshot that already includes its registration. */
class LateNode extends ScriptedNode {
  override step(input: Input): void {
    if (input.kind !== "metadata" || this.image.index > 0) return super.step(input);
    const { image } = this.cluster;
    if (image.nodeOf(this.settings.nodeId)?.bootId !== this.settings.bootId) return;
    super.step({ kind: "metadata", batches: snapshotBatches(image, this.wall) });
  }
}

test("limbo: a node enters it if its registration arrives in a snapshot", () => {
  let NextNode = ScriptedNode;
  const { cluster, slot, isOpen, leader, copyset } = start(3, {
    createNode: (...args) => new NextNode(...args),
  });
  const [behind = 0, wiped = 0] = copyset.filter((id) => id !== leader);
  cluster.partition(leader, behind);
  cluster.fill(1);
  cluster.kill(leader);
  NextNode = LateNode;
  cluster.restart(wiped, { losesDisk: true });
  NextNode = ScriptedNode;
  cluster.fence(leader);
  cluster.tick(300, 50);
  cluster.heal();
  cluster.restart(leader);
  cluster.tickUntil(isOpen);
  expect<number>(cluster.image.targetStartOf(slot)).toBe(2);
  expect(cluster.readAll()).toEqual([2]);
});

test("limbo: a leader whose registration arrives in a snapshot opens its partition", () => {
  let NextNode = ScriptedNode;
  const { cluster, leader, isOpen, epochs } = start(3, {
    replicationFactor: 1,
    createNode: (...args) => new NextNode(...args),
  });
  cluster.configure("topic", "pyralog.durability", "os");
  NextNode = LateNode;
  cluster.restart(leader);
  cluster.tickUntil(isOpen);
  expect(epochs()[0]?.lossPossible).toBe(true);
  cluster.fill(1);
  expect(cluster.readAll()).toEqual([2]);
});
