// Unclean elections (ADR 63). A stopped node's control thread keeps voting, so any number may stop.

import { expect, spyOn, test } from "bun:test";
import type { OffsetForLeaderEpochResponse } from "../../../proto/kafka/23_offset_for_leader_epoch.ts";
import type { ElectLeadersResponse } from "../../../proto/kafka/43_elect_leaders.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { offset, type Slot } from "../../../src/base/ids.ts";
import { copysetAt, copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import type { ScriptedOptions } from "../scripted.ts";
import { metadata } from "./admin_requests.ts";
import {
  baseOffsets,
  batchOf,
  fetchPartition,
  fetchRequest,
  listOffset,
  produceBatch,
} from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

/** Offsets 0 and 1 are on all three replicas. The survivor has missed offsets 2 to 5. */
function start(nodes: number, options: ScriptedOptions = {}) {
  const cluster = new OperatedCluster(nodes, options);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const slot = cluster.topic.slots[0] as Slot;
  const leader = cluster.leader().machine.id;
  const copyset = copysetAt(cluster.image.placementOf(slot), 0);
  const survivor = copyset.findLast((id) => id !== leader) ?? leader;
  const failing = [...new Set([leader, ...copyset])].filter((id) => id !== survivor);
  cluster.fill(2);
  cluster.partition(leader, survivor);
  cluster.fill(4);
  cluster.heal();
  const stop = (): void => {
    for (const id of failing) cluster.kill(id);
    for (const id of failing) cluster.fence(id);
    cluster.tick(500, 50);
  };
  const elect = () => {
    const request = { electionType: 1, topicPartitions: [{ topic: "t", partitions: [0] }] };
    const response = cluster
      .node(survivor)
      .request<ElectLeadersResponse>("ElectLeaders", 2, request);
    cluster.tick(1000, 50);
    return response?.replicaElectionResults[0]?.partitionResult[0]?.errorCode;
  };
  const isOpen = () => cluster.image.epochStateOf(slot) === "open";
  const produce = () =>
    produceBatch(
      cluster.leader(),
      batchOf(["y"], { producerId: 7, producerEpoch: 0, baseSequence: 0 }),
    );
  return { cluster, slot, leader, survivor, failing, stop, elect, isOpen, produce };
}

test.each([...copysetStrategies])(
  "unclean election: resumes with the survivor (%s)",
  (strategy) => {
    const { cluster, stop, elect, isOpen, produce } = start(6, { strategy });
    expect(elect()).toBe(ErrorCode.ELECTION_NOT_NEEDED);
    cluster.tickUntil(() => cluster.reasons().length === 0);
    stop();
    expect(isOpen()).toBe(false);
    expect(elect()).toBe(ErrorCode.NONE);
    expect(produce()).toMatchObject({ errorCode: 0, baseOffset: 6 });
    expect(cluster.readAll()).toEqual([7]);
    expect(elect()).toBe(ErrorCode.ELECTION_NOT_NEEDED);
    cluster.tickUntil(() => cluster.reasons().every((code) => code === "node-offline"));
  },
);

test("unclean election: consumers detect the truncation, and returning replicas discard the rest", () => {
  const { cluster, failing, stop, elect, produce } = start(3);
  stop();
  elect();
  for (const id of failing) cluster.restart(id);
  cluster.tickUntil(() => cluster.reasons().length === 0);
  expect(produce()).toMatchObject({ errorCode: 0, baseOffset: 2 });
  const partitions = [{ partition: 0, currentLeaderEpoch: -1, leaderEpoch: 1 }];
  const request = { replicaId: -1, topics: [{ topic: "t", partitions }] };
  expect(
    cluster.leader().request<OffsetForLeaderEpochResponse>("OffsetForLeaderEpoch", 4, request),
  ).toMatchObject({ topics: [{ partitions: [{ leaderEpoch: 1, endOffset: 2 }] }] });
  expect(fetchPartition(cluster.leader(), 6, { epoch: 1 })?.errorCode).toBe(
    ErrorCode.FENCED_LEADER_EPOCH,
  );
  expect([1, 2, 3].map((id) => cluster.storedBatches(id))).toEqual([3, 3, 3]);
});

test("unclean election: Metadata raises the leader epoch when it names the new leader", () => {
  const { cluster, survivor, stop, elect } = start(3);
  const partition = () => metadata(cluster.node(survivor), 12).topics[0]?.partitions[0];
  stop();
  const blocked = partition();
  expect(blocked).toMatchObject({ leaderId: -1 });
  elect();
  expect(partition()).toMatchObject({ leaderId: survivor });
  expect(partition()?.leaderEpoch).toBeGreaterThan(blocked?.leaderEpoch ?? Infinity);
});

test("unclean election: a truncated high watermark is never used again", () => {
  const { cluster, slot, leader, failing, stop, elect, produce } = start(3);
  const highWatermark = (id: number) =>
    cluster.node(id).node.broker.partitions.highWatermarkOf(slot);
  const follower = failing.find((id) => id !== leader) ?? 0;
  stop();
  elect();
  cluster.restart(follower);
  expect(highWatermark(follower)).toBe(offset(2));
  cluster.tick(500, 50);
  expect(produce()).toMatchObject({ errorCode: 0, baseOffset: 2 });
  cluster.restart(follower);
  expect(highWatermark(follower)).toBeLessThanOrEqual(3);
});

test("unclean election: a follower's probe does not carry its high watermark into the next epoch", () => {
  const { cluster, slot, leader, survivor, failing, elect, isOpen } = start(3);
  const follower = cluster.node(failing.find((id) => id !== leader) ?? 0);
  follower.heldReads = [];
  cluster.kill(leader);
  for (const id of failing.toReversed()) cluster.fence(id);
  cluster.tick(500, 50);
  follower.send("Fetch", 12, fetchRequest(5, { rackId: "r", maxWaitMs: 500 }));
  cluster.tick(100, 50);
  cluster.kill(follower.machine.id);
  expect(elect()).toBe(ErrorCode.NONE);
  expect(isOpen()).toBe(true);
  const { roles } = cluster.node(survivor).node.broker.partitions;
  expect(roles.started.member.highWatermarkOf(slot)).toBe(offset(2));
});

test("unclean election: the config acts after 30 s without a quorum", () => {
  const { cluster, stop, isOpen } = start(3, {
    kafka: { "unclean.leader.election.enable": "true" },
  });
  stop();
  cluster.tick(29_000, 250);
  expect(isOpen()).toBe(false);
  cluster.tick(3000, 250);
  expect(isOpen()).toBe(true);
  expect(cluster.leader().node.broker.partitions.unclean.count).toBe(1);
});

test("unclean election: without the config, the partition waits", () => {
  const { cluster, stop, isOpen } = start(3);
  stop();
  cluster.tick(40_000, 500);
  expect(isOpen()).toBe(false);
});

test("unclean election: needs an online replica", () => {
  const cluster = new OperatedCluster(3, { replicationFactor: 1, writeQuorum: 1 });
  cluster.createTopic("t", 1);
  const leader = cluster.leader().machine.id;
  cluster.kill(leader);
  cluster.fence(leader);
  const request = { electionType: 1, topicPartitions: null };
  expect(cluster.node((leader % 3) + 1).request("ElectLeaders", 2, request)).toMatchObject({
    replicaElectionResults: [
      { partitionResult: [{ errorCode: ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE }] },
    ],
  });
});

// Four nodes are too few to rebuild the partition, so the abandoned ones remain its replicas.
test.each([4, 5])(
  "unclean election: clients continue past records that no survivor has (%d nodes)",
  (nodes) => {
    const { cluster, slot, survivor, stop, elect, produce } = start(nodes);
    cluster.tickUntil(() => cluster.storedBatches(survivor) === 6);
    cluster.tick(200);
    for (const stream of cluster.node(survivor).store.streams.values())
      stream.batches = stream.batches.filter(({ base }) => base !== 2 && base !== 5);
    stop();
    elect();
    const read = (from: number) => baseOffsets(fetchPartition(cluster.leader(), from)?.records);
    expect([read(0), read(2), read(5)]).toEqual([[0, 1], [3, 4], [5]]);
    expect(produce()).toMatchObject({ errorCode: 0, baseOffset: 6 });
    expect(listOffset(cluster.leader(), 1)).toMatchObject({ errorCode: 0, offset: 0 });
    expect(cluster.reasons()).not.toContain("records-offline");
    expect(cluster.image.reassignmentOf(slot) === null).toBe(nodes === 5);
  },
);

test("unclean election: the old leader cannot trim beyond the new end", () => {
  const { cluster, slot, stop, elect } = start(3);
  stop();
  elect();
  const partition = { topic: cluster.topic.id, partition: cluster.image.slotPartition(slot) };
  cluster.commit({
    kind: "trim",
    trims: [{ ...partition, offset: offset(5), intoBatch: 0, target: 1 }],
  });
  expect(cluster.image.logStartOf(slot)).toBe(offset(0));
});

test("unclean election: resumes although the log starts within a lost batch", () => {
  const { cluster, slot, stop, elect, isOpen } = start(3);
  stop();
  const partition = { topic: cluster.topic.id, partition: cluster.image.slotPartition(slot) };
  cluster.commit({
    kind: "trim",
    trims: [{ ...partition, offset: offset(5), intoBatch: 1, target: 1 }],
  });
  elect();
  expect([isOpen(), cluster.image.targetStartOf(slot)]).toEqual([true, offset(4)]);
});

test.each(["kept", "removed"])(
  "unclean election: a read that spans it does not give its old limit to a peer (replica %s)",
  (replica) => {
    const { cluster, slot, leader, failing, elect } = start(6);
    const node = cluster.node(leader);
    // A stalled read would otherwise go to the peers before the election.
    node.node.broker.partitions.diskWatch.tick = () => {};
    node.heldReads = [];
    const fetch = node.send("Fetch", 12, fetchRequest(2));
    cluster.runUntilIdle();
    for (const id of cluster.nodes.keys()) if (id !== leader) cluster.partition(id, leader);
    for (const id of failing) if (id !== leader) cluster.kill(id);
    for (const id of failing) cluster.fence(id);
    cluster.tick(500, 50);
    expect(elect()).toBe(ErrorCode.NONE);
    if (replica === "removed") {
      cluster.commit({ kind: "drain", node: leader, isMachine: false });
      cluster.tickUntil(() => !node.node.broker.partitions.isStored(slot));
    }
    const send = spyOn(node.node.broker.partitions.peers, "send");
    node.releaseReads();
    expect(send.mock.calls.filter(([, { kind }]) => kind === "read")).toEqual([]);
    expect(node.responseTo(fetch)).toBeDefined();
  },
);
