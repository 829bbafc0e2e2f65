// One transactional client cannot crash or stall a node, or hold memory that is not charged to it.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { ShardLog } from "../../../src/core/coordinator/runtime/shard_log.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { batchOf } from "./data_requests.ts";
import {
  begin,
  groupOffset,
  leaderOf,
  slotOf,
  startCluster,
  TestProducer,
} from "./transaction_requests.ts";

/** Sends `count` batches for one partition in one request. Returns the distinct error codes. */
function flood({ coordinator, identity }: TestProducer, version: number, count: number, first = 0) {
  const partitions = Array.from({ length: count }, (_, i) => ({
    index: 0,
    records: batchOf(["v"], {
      ...identity,
      baseSequence: first + i,
      attributes: Attribute.transactional,
    }),
  }));
  const request = { ...identity, acks: -1, timeoutMs: 30_000, topics: [{ name: "t", partitions }] };
  const [topic] = begin(coordinator, "Produce", version, request)().topics;
  return [...new Set(topic?.partitions.map(({ errorCode }) => errorCode))];
}

test("transaction floods: batches behind a failed verification share its result", () => {
  const producer = new TestProducer(startCluster(), 1);
  const { transactions, budgets } = producer.coordinator.node.broker;
  const verify = spyOn(transactions, "verify");
  expect(flood(producer, 11, 20_000)).toEqual([ErrorCode.TRANSACTION_ABORTABLE]);
  expect(verify).toHaveBeenCalledTimes(2);
  expect(budgets.requests.used).toBe(0);
});

test("transaction floods: batches that wait for a verification are charged", () => {
  const producer = new TestProducer(startCluster(), 1);
  const charge = spyOn(producer.coordinator.node.broker.budgets.requests, "chargeReserved");
  expect(flood(producer, 11, 5000)).toEqual([ErrorCode.TRANSACTION_ABORTABLE]);
  expect(charge.mock.calls.filter(([, bytes]) => bytes > 0)).toHaveLength(5000);
});

test("transaction floods: a batch that waits for its verification holds up no other request", () => {
  const producer = new TestProducer(startCluster(), 1);
  const { coordinator } = producer;
  const { requests } = coordinator.node.broker.budgets;
  const reservation = requests.reserve("127.0.0.1", 10_000, () => {});
  const createCall = coordinator.createCall.bind(coordinator);
  coordinator.createCall = (...call) => ({ ...createCall(...call), reservation });
  flood(producer, 11, 1);
  expect(requests.reserve("127.0.0.1", requests.limit, () => {}).isGranted).toBe(true);
});

test.each([1, 2] as const)(
  "transaction floods: an inherited ID grows at its client's expense (protocol %d)",
  (protocol) => {
    const cluster = startCluster(3);
    const producer = new TestProducer(cluster, protocol);
    cluster.restart(producer.coordinator.machine.id);
    cluster.tick(500);
    expect(producer.produce(0)).toBe(0);
    const owners = producer.coordinator.node.broker.budgets.state.holders();
    expect(owners.map(({ owner }) => owner)).toContain("127.0.0.1");
  },
);

/** Aborts `count` transactions of one owner, each with all 2,000 partitions of a new topic. */
function abortWide(cluster: ScriptedCluster, count: number, beforeEnd = () => {}) {
  cluster.createTopic("wide", 2000);
  cluster.tick(500);
  const node = leaderOf(cluster, "__transaction_state");
  const topics = [{ name: "wide", partitions: Array.from({ length: 2000 }, (_, i) => i) }];
  const producers = Array.from({ length: count }, (_, i) => new TestProducer(cluster, 1, `w${i}`));
  for (const { identity } of producers)
    begin(node, "AddPartitionsToTxn", 5, { transactions: [{ ...identity, topics }] })();
  beforeEnd();
  for (const { identity } of producers) begin(node, "EndTxn", 4, { ...identity, committed: false });
  return producers;
}

function markedCount(cluster: ScriptedCluster, leader = cluster.node(1)): number {
  const slots = Array.from({ length: 2000 }, (_, i) => slotOf(cluster, "wide", i));
  return slots.filter((slot) => leader.node.broker.partitions.endOf(slot) > 0).length;
}

test("producer floods: the last producers of a partition are for the clients that have not filled it", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  const send = (ids: number[]) => {
    const partitions = ids.map((producerId) => ({
      index: 0,
      records: batchOf(["v"], { producerId, producerEpoch: 0, baseSequence: 0 }),
    }));
    const request = { acks: -1, timeoutMs: 30_000, topics: [{ name: "t", partitions }] };
    return begin(node, "Produce", 11, request)().topics[0]?.partitions.map(
      (each) => each.errorCode,
    );
  };
  send([0]);
  const { producers } = node.node.broker.partitions;
  const table = producers.tableOf(slotOf(cluster, "t"));
  for (let id = 1000; id < 2000; id += 1) table.recordBatch(id, 0, 0, 1, 0, 0, 0, "User:hog");

  producers.limits = { partition: table.count + 100 };
  const admits = (owner: string) => producers.admit(slotOf(cluster, "t"), 999, owner) === null;
  expect([admits("User:hog"), admits("User:other")]).toEqual([false, true]);
});

test("transaction floods: a request with several producers is rejected without a verification", () => {
  const { coordinator, identity } = new TestProducer(startCluster(), 2);
  const verify = spyOn(coordinator.node.broker.transactions, "verify");
  for (const other of [{ producerId: 77 }, { producerEpoch: 1 }]) {
    const partitions = [identity, { ...identity, ...other }].map((producer, index) => ({
      index,
      records: batchOf(["v"], {
        ...producer,
        baseSequence: 0,
        attributes: Attribute.transactional,
      }),
    }));
    const request = { ...identity, acks: -1, timeoutMs: 1000, topics: [{ name: "t", partitions }] };
    const [topic] = begin(coordinator, "Produce", 12, request)().topics;
    expect(topic?.partitions.map(({ errorCode }) => errorCode)).toEqual(
      partitions.map(() => ErrorCode.INVALID_PRODUCER_ID_MAPPING),
    );
  }
  expect(verify).not.toHaveBeenCalled();
});

test("transaction floods: batches that are rejected after a verification share it", () => {
  const producer = new TestProducer(startCluster(), 2);
  const verify = spyOn(producer.coordinator.node.broker.transactions, "verify");
  expect(flood(producer, 12, 100, 1)).toEqual([ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]);
  expect(verify).toHaveBeenCalledTimes(2);
});

test("transaction floods: offsets stay charged to their client when the transaction commits", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 2);
  const { state: groups } = cluster.node(1).node.broker.budgets;
  expect(producer.commitOffset(1)).toBe(0);
  const pendingBytes = groups.used;
  const topics = [{ name: "t", partitions: [{ committedOffset: 0 }] }];
  const commit = { groupId: "other", generationIdOrMemberEpoch: -1, topics };
  begin(cluster.node(1), "OffsetCommit", 8, commit)();
  const otherBytes = groups.used - pendingBytes;
  expect(producer.end("commit")).toBe(0);
  cluster.tick(100);
  expect(groupOffset(cluster)).toBe(1);
  expect(groups.holders().map(({ owner }) => owner)).toEqual(["127.0.0.1"]);
  expect(groups.used - otherBytes).toBeLessThanOrEqual(pendingBytes);
});

test("transaction floods: a request waits for only one transaction to complete", () => {
  const { coordinator, identity } = new TestProducer(startCluster(), 1);
  const transactions = [{ ...identity, topics: [{ name: "t", partitions: [0] }] }];
  const add = () => begin(coordinator, "AddPartitionsToTxn", 5, { transactions });
  const end = () => begin(coordinator, "EndTxn", 4, { ...identity, committed: false });
  add()();
  coordinator.autoSync = false;
  const responses = Array.from({ length: 10 }, () => [end(), add()] as const);
  coordinator.autoSync = true;
  expect(responses.filter(([ended]) => ended().errorCode === 0)).toHaveLength(2);
});

test("transaction floods: an owner's markers in flight follow the memory limit, and delay no other owner", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  const { budgets, transactions } = node.node.broker;
  budgets.replication.capacity = 6_000_000;
  budgets.state.capacity = 1_000_000;
  const requests = spyOn(transactions.markerWriter, "onRequest").mockImplementation(() => {});
  abortWide(cluster, 3);
  cluster.tick(200, 10);
  expect(requests.mock.calls.flatMap(([, , { partitions }]) => partitions)).toHaveLength(4000);
  expect(transactions.preparedCount).toBe(3);

  requests.mockRestore();
  const other = new TestProducer(cluster, 1, "other");
  const createCall = node.createCall.bind(node);
  node.createCall = (...call) => ({ ...createCall(...call), principal: "User:other" });
  expect([other.add(0), other.end("abort")]).toEqual([0, 0]);
  cluster.tick(100, 10);
  expect(other.state).toBe("CompleteAbort");
});

test("transaction floods: markers that wait for memory are sent once there is room", () => {
  const cluster = startCluster();
  const { budgets, transactions } = cluster.node(1).node.broker;
  const producer = new TestProducer(cluster, 1);
  expect(producer.add(0)).toBe(0);
  const held = budgets.replication.reserve("127.0.0.1", budgets.replication.limit, () => {});
  expect(producer.end("abort")).toBe(0);
  cluster.tick(100, 10);
  expect([producer.state, transactions.preparedCount]).toEqual(["PrepareAbort", 1]);
  held.release();
  cluster.tick(100, 10);
  expect([producer.state, budgets.replication.used]).toEqual(["CompleteAbort", 0]);
});

test("transaction floods: markers for an offline leader do not hold back the others", () => {
  const cluster = startCluster(3, { "default.replication.factor": "1" });
  const node = leaderOf(cluster, "__transaction_state");
  const offline = cluster.node((node.machine.id % 3) + 1);
  node.node.broker.budgets.replication.capacity = 500_000;
  abortWide(cluster, 1, () => {
    offline.transmit = () => {};
    cluster.fence(offline.machine.id);
  });
  cluster.tick(300, 10);
  expect(markedCount(cluster, node)).toBeWithin(666, 668);
  cluster.tick(1500, 100);
  const { replication, stalled } = node.node.broker.budgets;
  expect([replication.used, stalled.used > 0]).toEqual([0, true]);
});

test("transaction floods: an offset commit needs the memory for its producer", () => {
  const producer = new TestProducer(startCluster(), 2);
  const { producers } = producer.coordinator.node.broker.partitions;
  spyOn(producers, "admit").mockReturnValue("no memory");
  expect(producer.commitOffset(1)).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
});

test("transaction floods: an offset commit waits while its shard has no room", () => {
  const producer = new TestProducer(startCluster(), 2);
  using canRun = spyOn(ShardLog.prototype, "canRun");
  expect(producer.commitOffset(1)).toBe(ErrorCode.NONE);
  using postpone = spyOn(producer.coordinator.node.broker, "postpone");
  // The first call is that of the transaction's shard.
  canRun.mockReturnValueOnce(true).mockReturnValueOnce(false);
  expect(producer.commitOffset(2)).toBe(ErrorCode.NONE);
  expect(postpone).toHaveBeenCalledTimes(1);
});
