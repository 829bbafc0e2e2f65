// Markers that cannot be written at the first attempt, and the requests that wait for them.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { ScriptedNode } from "../scripted.ts";
import {
  delayMetadata,
  delayMessages,
  deleteTopic,
  startWithOtherLeader,
} from "./coordinator_faults.ts";
import {
  begin,
  groupOffset,
  leaderOf,
  logOf,
  slotOf,
  startCluster,
  TestProducer,
} from "./transaction_requests.ts";

/** Sends an operator's abort marker and returns its error code. */
function writeMarker(
  node: ScriptedNode,
  { identity }: TestProducer,
  partition: number,
  coordinatorEpoch = 0,
) {
  const markers = [
    { ...identity, coordinatorEpoch, topics: [{ name: "t", partitionIndexes: [partition] }] },
  ];
  return begin(node, "WriteTxnMarkers", 1, { markers })().markers[0]?.topics[0]?.partitions[0]
    ?.errorCode;
}

test("markers: requests that wait for them time out with a retriable error", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  producer.produce(partition);
  const before = { ...producer.identity };
  delayMessages(producer.coordinator, () => producer.end("commit"));
  const retry = begin(producer.coordinator, "EndTxn", 5, { ...before, committed: true });
  for (const code of [producer.init(), retry().errorCode])
    expect(code).toBe(ErrorCode.CONCURRENT_TRANSACTIONS);
  expect([producer.end("commit", before), logOf(cluster, partition)]).toEqual([0, "data commit"]);
});

test("markers: a repeated request appends nothing, and an uncommitted marker is written by the next leader", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  producer.produce(partition);
  const leader = leaderOf(cluster, "t", partition);
  const deliver = delayMessages(producer.coordinator, () => producer.end("commit"));
  leader.transmit = () => {};
  deliver();
  deliver();
  expect<number>(leader.node.broker.partitions.endOf(slotOf(cluster, "t", partition))).toBe(2);
  cluster.fence(leader.machine.id);
  cluster.tick(500, 50);
  expect([producer.state, logOf(cluster, partition)]).toEqual(["CompleteCommit", "data commit"]);
});

test("markers: only the leader of the latest epoch can acknowledge one", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  producer.produce(partition);
  const old = leaderOf(cluster, "t", partition);
  const deliver = delayMessages(old, () => producer.end("commit"));
  for (const node of cluster.nodes.values()) node.heldReads = [];
  cluster.fence(old.machine.id);
  cluster.tick(10);
  deliver();
  expect(producer.state).toBe("PrepareCommit");
  for (const node of cluster.nodes.values()) node.releaseReads();
  cluster.tick(100);
  expect(producer.state).toBe("CompleteCommit");
});

test("markers: a former leader rejects them, from a coordinator or an operator", () => {
  const { cluster, producer, partition } = startWithOtherLeader(1);
  producer.produce(partition);
  const old = leaderOf(cluster, "t", partition);
  const deliver = delayMessages(producer.coordinator, () => producer.end("commit"));
  cluster.fence(old.machine.id);
  deliver();
  expect([writeMarker(old, producer, partition), producer.state]).toEqual([
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    "PrepareCommit",
  ]);
  cluster.tick(100);
  expect(logOf(cluster, partition)).toBe("data commit");
});

test("markers: a deposed coordinator stops sending them", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  producer.produce(partition);
  const { node, machine } = producer.coordinator;
  delayMessages(producer.coordinator, () => producer.end("commit"));
  expect(node.broker.transactions.preparedCount).toBe(1);
  cluster.fence(machine.id);
  expect(node.broker.transactions.preparedCount).toBe(0);
});

test("markers: one that a later coordinator epoch fences is logged and not retried", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 1);
  producer.produce();
  expect([writeMarker(cluster.node(1), producer, 0, 99), producer.end("abort")]).toEqual([0, 0]);
  expect([producer.state, logOf(cluster)]).toEqual(["CompleteAbort", "data abort"]);
  expect(cluster.node(1).logs).toContainEqual({
    level: "warn",
    event: "transaction-marker-fenced",
  });
});

test("markers: a leader that has not heard of the topic yet gets the marker again", () => {
  const { cluster, producer, partition } = startWithOtherLeader(1);
  const catchUp = delayMetadata(leaderOf(cluster, "t", partition));
  cluster.createTopic("new", 3);
  const transactions = [{ ...producer.identity, topics: [{ name: "new", partitions: [0, 1, 2] }] }];
  begin(producer.coordinator, "AddPartitionsToTxn", 5, { transactions })();
  producer.end("abort");
  cluster.tick(100);
  expect(producer.state).toBe("PrepareAbort");
  catchUp();
  cluster.tick(500);
  expect(producer.state).toBe("CompleteAbort");
});

test("markers: a deleted topic needs none, and its pending offsets never become visible", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 2);
  expect([producer.produce(), producer.commitOffset(7)]).toEqual([0, 0]);
  deleteTopic(cluster);
  expect([producer.end("commit"), producer.state]).toEqual([0, "CompleteCommit"]);
  expect(begin(cluster.node(1), "ListGroups", 4, {})().groups).toEqual([]);
});

test("markers: one for a group shard waits until the shard has loaded", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 2);
  producer.commitOffset(7);
  const node = cluster.restart(1);
  // Loads the producer state, so that the only read held below is the shard's.
  begin(node, "DescribeProducers", 0, {
    topics: [{ name: "__consumer_offsets", partitionIndexes: [0] }],
  })();
  const reads = (node.heldReads = []);
  begin(node, "OffsetFetch", 7, { groupId: "g" });
  node.heldReads = null;
  expect([producer.end("commit"), producer.state]).toEqual([0, "PrepareCommit"]);
  node.heldReads = reads;
  node.releaseReads();
  cluster.tick(100);
  expect(groupOffset(cluster)).toBe(7);
});
