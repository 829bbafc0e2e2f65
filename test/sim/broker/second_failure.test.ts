// A second node fails before the replicas of the first are rebuilt, so old epochs have no read quorum.

import { expect, spyOn, test } from "bun:test";
import { fail } from "node:assert";
import { type CopysetStrategy, copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { batchOf, listOffset, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";
import { PeerChannel } from "../../../src/core/partition/peers/peer_channel.ts";

const count = 40;

/** With `hasGap`, one batch is stored only on the two nodes that fail. */
function failTwice(strategy: CopysetStrategy, { hasGap = false, isMixed = false } = {}) {
  const cluster = new OperatedCluster(5, { strategy });
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const produce = (baseSequence: number) =>
    produceBatch(
      cluster.leader(),
      batchOf(["x".repeat(20_000)], { producerId: 7, producerEpoch: 0, baseSequence }),
    );
  const throttle = (rate: number) => cluster.configure("broker", "pyralog.repair.rate", `${rate}`);
  const lose = (id: number): void => {
    cluster.kill(id);
    cluster.fence(id);
    const { node, incarnation } =
      cluster.image.nodeOf(nodeId(id)) ?? fail("the node is registered");
    cluster.commit({ kind: "declare-lost", node, incarnation });
    cluster.tick(2000, 50);
  };
  throttle(1);
  cluster.tick(1000);
  if (isMixed) cluster.fill(1);
  for (let i = 0; i < count; i += 1) expect(produce(i)?.errorCode).toBe(0);
  const replicas = [1, 2, 3, 4, 5].filter((id) =>
    cluster
      .node(id)
      .store.streams.values()
      .some(({ batches }) => batches.length >= count),
  );
  expect(replicas).toHaveLength(3);
  const leader = cluster.leader().machine.id;
  // A coordinator is not a replica.
  const [first = 0, survivor = 0, second = leader] = replicas.filter((id) => id !== leader);
  lose(first);
  if (hasGap) {
    for (const { batches } of cluster.node(survivor).store.streams.values())
      batches.splice(count - 2, 1);
    cluster.node(survivor).node.broker.partitions.recentHeaders.read = () => null;
  }
  expect(produce(count)?.errorCode).toBe(0);
  lose(second);
  if (second !== leader) {
    // Only a new leader loads producer state.
    cluster.restart(leader);
    cluster.tick(2000, 50);
  }
  const isRebuilt = () => cluster.image.reassignmentOf(cluster.topic.slots[0] as Slot) === null;
  expect(isRebuilt()).toBe(false);
  return { cluster, produce, second, throttle, isRebuilt };
}

test.each([...copysetStrategies])(
  "second failure: survivors that have every batch serve producers and rebuild (%s)",
  (strategy) => {
    const { cluster, produce, throttle, isRebuilt } = failTwice(strategy);
    expect(produce(count - 2)).toMatchObject({ errorCode: 0, baseOffset: count - 2 });
    expect(produce(count + 1)).toMatchObject({ errorCode: 0, baseOffset: count + 1 });
    // No time passes, so no read may wait for an offline replica.
    expect(cluster.readAll()).toEqual([count + 2]);
    throttle(1e9);
    cluster.tickUntil(isRebuilt);
    expect(cluster.readAll()).toEqual([count + 2]);
    expect(cluster.reasons()).toEqual(["node-offline", "node-offline"]);
  },
);

test("second failure: a batch that only offline nodes have blocks producers and the rebuild", () => {
  const { cluster, produce, second, throttle, isRebuilt } = failTwice("per_partition", {
    hasGap: true,
  });
  throttle(1e9);
  for (let i = 0; i < 20; i += 1) {
    expect(produce(count - 2)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
    cluster.tick(500, 50);
  }
  expect(cluster.reasons()).toContain("producers-blocked");
  expect(isRebuilt()).toBe(false);
  cluster.restart(second);
  cluster.tickUntil(() => isRebuilt() && !cluster.reasons().includes("producers-blocked"));
  expect(produce(count - 2)).toMatchObject({ errorCode: 0, baseOffset: count - 2 });
});

test("second failure: a batch without a producer id is not a gap", () => {
  const { produce } = failTwice("per_partition", { isMixed: true });
  expect(produce(count - 2)).toMatchObject({ errorCode: 0, baseOffset: count - 1 });
  expect(produce(count + 1)).toMatchObject({ errorCode: 0, baseOffset: count + 2 });
});

test("second failure: failing timestamp lookups are reported until the rebuild ends", () => {
  const { cluster, throttle, isRebuilt } = failTwice("per_partition");
  for (let i = 0; i < 20; i += 1) {
    listOffset(cluster.leader(), 1);
    cluster.tick(500, 50);
  }
  expect(cluster.reasons()).toContain("lookups-failing");
  throttle(1e9);
  cluster.tickUntil(isRebuilt);
  expect(listOffset(cluster.leader(), 1)).toMatchObject({ errorCode: 0, offset: 0 });
  cluster.tick(1000);
  expect(cluster.reasons()).toEqual(["node-offline", "node-offline"]);
});

test("second failure: producer state loads without two nodes whose disks are stalled", () => {
  const cluster = new OperatedCluster(6, { strategy: "per_record_coordinator" });
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const produce = (baseSequence: number) =>
    produceBatch(
      cluster.leader(),
      batchOf(["x"], { producerId: 7, producerEpoch: 0, baseSequence }),
    );
  for (let i = 0; i < count; i += 1) expect(produce(i)?.errorCode).toBe(0);
  const leader = cluster.leader().machine.id;
  const [first = 0, second = 0, successor = 0] = [2, 3, 4, 5].filter((id) => id !== leader);
  for (const id of [first, second]) {
    cluster.kill(id);
    const { node, incarnation } =
      cluster.image.nodeOf(nodeId(id)) ?? fail("the node is registered");
    cluster.commit({
      kind: "mark-node",
      node,
      incarnation,
      isDiskImpaired: true,
      isIsolated: false,
    });
  }
  cluster.tick(500, 50);
  cluster.node(successor).node.broker.partitions.recentHeaders.read = () => null;
  const name = { topic: cluster.topic.id, partition: partitionIndex(0) };
  // The snapshot of the handover is lost. It would end the search without a quorum.
  spyOn(cluster.leader().node.broker.partitions.peers, "send").mockImplementation(function (
    this: PeerChannel,
    to,
    message,
  ) {
    if (message.kind !== "producer-snapshot") PeerChannel.prototype.send.call(this, to, message);
  });
  cluster.commit({ kind: "transfer", partitions: [{ ...name, leader: nodeId(successor) }] });
  cluster.tick(500, 50);
  expect(cluster.leader().machine.id).toBe(nodeId(successor));
  expect(produce(count - 1)).toMatchObject({ errorCode: 0, baseOffset: count - 1 });
});
