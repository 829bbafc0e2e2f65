// One transactional client cannot crash or stall a node, or hold memory that is not charged to it.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import { Attribute } from "../../src/contracts/log/batch_summary.ts";
import { resumedPerTickMax } from "../../src/core/broker/produce/resumed_batches.ts";
import { MarkerSender } from "../../src/core/coordinator/transaction/marker_sender.ts";
import type { ScriptedCluster } from "../sim/scripted.ts";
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
  expect(budgets.replication.used).toBe(0);
});

test("transaction floods: batches behind a verification are appended over several ticks", () => {
  const producer = new TestProducer(startCluster(), 2);
  const { coordinator, identity } = producer;
  const count = resumedPerTickMax + 1000;
  const partitions = Array.from({ length: count }, (_, i) => ({
    index: i % 3,
    records: batchOf(["v"], {
      ...identity,
      baseSequence: Math.floor(i / 3),
      attributes: Attribute.transactional,
    }),
  }));
  const append = spyOn(coordinator.node.broker.partitions, "append");
  const request = { ...identity, acks: -1, timeoutMs: 30_000, topics: [{ name: "t", partitions }] };
  const response = begin(coordinator, "Produce", 12, request);
  expect(append.mock.calls.length).toBeWithin(resumedPerTickMax, resumedPerTickMax + 10);
  expect(response().topics[0]?.partitions.filter(({ errorCode }) => errorCode !== 0)).toEqual([]);
});

test("transaction floods: batches that wait for a verification are charged", () => {
  const producer = new TestProducer(startCluster(), 1);
  producer.coordinator.node.broker.budgets.replication.capacity = 100_000;
  expect(flood(producer, 11, 5000)).toEqual([
    ErrorCode.TRANSACTION_ABORTABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS,
  ]);
});

test("transaction floods: requests that wait for the controller are charged after a disconnect", () => {
  const { coordinator } = new TestProducer(startCluster(), 1);
  const { replication } = coordinator.node.broker.budgets;
  replication.capacity = 2_000_000;
  const propose = spyOn(coordinator, "propose").mockImplementation(() => {});
  const request = { transactionalId: "x".repeat(10_000), producerId: 1, producerEpoch: 0 };
  const end = () => coordinator.send("EndTxn", 3, { ...request, committed: true });
  for (let i = 0; i < 100; i += 1) end();
  coordinator.runUntilIdle();
  coordinator.disconnect(1);
  const call = end();
  coordinator.runUntilIdle();
  expect(coordinator.responseTo(call)).toMatchObject({
    errorCode: ErrorCode.COORDINATOR_NOT_AVAILABLE,
  });
  expect(replication.used).toBeWithin(1_000_000, replication.capacity);
  // Another owner's request still waits for the controller, instead of failing.
  const other = { ...call, connection: 2, principal: "User:other" };
  coordinator.step({ kind: "request", call: other });
  coordinator.runUntilIdle();
  expect(coordinator.responseTo(other)).toBeUndefined();
  const held = [...propose.mock.calls];
  propose.mockRestore();
  for (const proposal of held) coordinator.propose(...proposal);
  coordinator.runUntilIdle();
  expect(coordinator.responseTo(other)).toMatchObject({
    errorCode: ErrorCode.INVALID_PRODUCER_ID_MAPPING,
  });
  expect(replication.used).toBe(0);
});

test("transaction floods: producers that have only a marker take a small part of the pool", () => {
  const cluster = startCluster();
  const { state: producers } = cluster.node(1).node.broker.budgets;
  producers.capacity = 16_000;
  for (let i = 0; i < 50; i += 1) {
    const producer = new TestProducer(cluster, 1, `tx-${i}`);
    producer.add(0);
    expect(producer.end("abort")).toBe(0);
  }
  cluster.tick(100);
  expect(producers.holders()).toEqual([{ owner: "transaction markers", held: 1000 }]);
  // A load replays the markers that had no room.
  cluster.restart(1);
  const restarted = cluster.node(1).node.broker.budgets.state;
  restarted.capacity = producers.capacity;
  cluster.tick(500);
  expect(new TestProducer(cluster, 2).produce(0)).toBe(0);
  expect(restarted.heldBy("transaction markers")).toBe(1000);
  expect(restarted.used).toBeLessThan(1300);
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

test("transaction floods: the markers of one transaction start over several ticks", () => {
  const cluster = startCluster();
  const producers = abortWide(cluster, 2);
  const states = () => producers.map(({ state }) => state);
  cluster.tick(10, 10);
  expect(markedCount(cluster)).toBeWithin(1, 1001);
  expect(states()).toEqual(["PrepareAbort", "PrepareAbort"]);
  cluster.tick(300, 10);
  expect([markedCount(cluster), ...states()]).toEqual([2000, "CompleteAbort", "CompleteAbort"]);
});

test("producer floods: one request adds a bounded number of producers to a large table", () => {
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
  for (let id = 1000; id < 340_000; id += 1) table.recordBatch(id, 0, 0, 1, 0, 0, 0, "User:hog");
  const codes = send(Array.from({ length: 400 }, (_, i) => i + 1));
  expect(codes?.indexOf(ErrorCode.NOT_ENOUGH_REPLICAS)).toBeWithin(250, 300);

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

test("transaction floods: a waiting batch is charged for its transactional ID", () => {
  const producer = new TestProducer(startCluster(), 1, "x".repeat(30_000));
  producer.coordinator.node.broker.budgets.replication.capacity = 1_000_000;
  expect(flood(producer, 11, 100)).toContain(ErrorCode.NOT_ENOUGH_REPLICAS);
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

/** Ends a transaction, which stays prepared until the test sets `autoSync` again. */
function holdPrepared(cluster: ScriptedCluster): TestProducer {
  const producer = new TestProducer(cluster, 1);
  expect(producer.commitOffset(1)).toBe(0);
  producer.coordinator.autoSync = false;
  begin(producer.coordinator, "EndTxn", 4, { ...producer.identity, committed: false });
  return producer;
}

test("transaction floods: requests that resume together copy a limited amount of their transaction", () => {
  const cluster = startCluster();
  const names = Array.from({ length: 400 }, (_, i) => `t${i}`);
  for (const name of names) cluster.createTopic(name, 1);
  const { coordinator, identity } = holdPrepared(cluster);
  const add = (added: readonly string[]) => {
    const topics = added.map((name) => ({ name, partitions: [0] }));
    const transactions = [{ ...identity, topics }];
    const response = begin(coordinator, "AddPartitionsToTxn", 5, { transactions });
    return () =>
      response().resultsByTransaction[0]?.topicResults[0]?.resultsByPartition[0]
        ?.partitionErrorCode;
  };
  const responses = [add(names.slice(150)), ...names.slice(0, 150).map((name) => add([name]))];
  coordinator.autoSync = true;
  expect([...new Set(responses.map((code) => code()))]).toEqual([
    ErrorCode.NONE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
  ]);
  expect(add(names)()).toBe(ErrorCode.NONE);
});

test("transaction floods: requests that resume together commit a limited number of offsets", () => {
  const { coordinator, identity } = holdPrepared(startCluster());
  const partitions = new Array(1000).fill({ committedMetadata: "m".repeat(100) });
  const commit = () => {
    const request = { ...identity, groupId: "g", topics: [{ name: "t", partitions }] };
    const response = begin(coordinator, "TxnOffsetCommit", 5, request);
    return () => response().topics[0]?.partitions[0]?.errorCode;
  };
  const responses = Array.from({ length: 25 }, commit);
  coordinator.autoSync = true;
  expect([...new Set(responses.map((code) => code()))]).toEqual([
    ErrorCode.NONE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
  ]);
  expect(commit()()).toBe(ErrorCode.NONE);
});

test("transaction floods: transactions that time out together are aborted over several ticks", () => {
  const cluster = startCluster();
  const ids = Array.from({ length: 9 }, (_, i) => `${i}`.repeat(30_000));
  const producers = ids.map((id) => new TestProducer(cluster, 1, id));
  for (const producer of producers) producer.add(0);
  const ongoing = () => producers.filter(({ state }) => state === "Ongoing").length;
  cluster.tick(59_000, 500);
  for (let i = 0; i < 200 && ongoing() === 9; i += 1) cluster.tick(10, 10);
  expect(ongoing()).toBe(6);
  cluster.tick(50, 10);
  expect(ongoing()).toBe(0);
});

test("transaction floods: an owner's markers in flight follow the memory limit, and delay no other owner", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  const { budgets, transactions } = node.node.broker;
  budgets.replication.capacity = 3000 * 4096;
  const requests = spyOn(transactions.markerWriter, "onRequest").mockImplementation(() => {});
  abortWide(cluster, 3);
  cluster.tick(200, 10);
  expect(requests.mock.calls.flatMap(([, , { partitions }]) => partitions)).toHaveLength(3000);

  requests.mockRestore();
  const other = new TestProducer(cluster, 1, "other");
  const createCall = node.createCall.bind(node);
  node.createCall = (...call) => ({ ...createCall(...call), principal: "User:other" });
  expect([other.add(0), other.end("abort")]).toEqual([0, 0]);
  cluster.tick(100, 10);
  expect(other.state).toBe("CompleteAbort");
});

test("transaction floods: markers for an offline leader do not hold back the others", () => {
  const cluster = startCluster(3, { "default.replication.factor": "1" });
  const node = leaderOf(cluster, "__transaction_state");
  const offline = cluster.node((node.machine.id % 3) + 1);
  node.node.broker.budgets.replication.capacity = 500 * 4096;
  abortWide(cluster, 1, () => {
    offline.transmit = () => {};
    cluster.fence(offline.machine.id);
  });
  cluster.tick(300, 10);
  expect(markedCount(cluster, node)).toBeWithin(666, 668);
});

test("transaction floods: the markers of inherited transactions do not delay those of another client", () => {
  const cluster = startCluster();
  const other = new TestProducer(cluster, 1, "other");
  other.add(0);
  cluster.createTopic("wide", 250);
  const topics = [{ name: "wide", partitions: Array.from({ length: 250 }, (_, i) => i) }];
  const producers = Array.from({ length: 16 }, (_, i) => new TestProducer(cluster, 1, `w${i}`));
  for (const { identity } of producers)
    begin(cluster.node(1), "AddPartitionsToTxn", 5, { transactions: [{ ...identity, topics }] })();
  const node = cluster.node(1);
  node.node.broker.transactions.resignAll();
  for (const producer of producers) producer.end("abort");

  const createCall = node.createCall.bind(node);
  node.createCall = (...call) => ({ ...createCall(...call), principal: "User:other" });
  expect(other.end("abort")).toBe(ErrorCode.NONE);
  cluster.tick(30, 10);
  expect(other.state).toBe("CompleteAbort");
});

test("transaction floods: prepared transactions of different clients take turns after a failover", () => {
  const cluster = startCluster(1, { "transaction.state.log.num.partitions": "1" });
  const node = cluster.node(1);
  cluster.createTopic("wide", 250);
  const topics = [{ name: "wide", partitions: Array.from({ length: 250 }, (_, i) => i) }];
  const producers = Array.from({ length: 16 }, (_, i) => new TestProducer(cluster, 1, `w${i}`));
  for (const { identity } of producers)
    begin(node, "AddPartitionsToTxn", 5, { transactions: [{ ...identity, topics }] })();
  const start = spyOn(MarkerSender.prototype, "start").mockImplementation(() => {});
  for (const producer of producers) producer.end("abort");
  const createCall = node.createCall.bind(node);
  node.createCall = (...call) => ({ ...createCall(...call), principal: "User:other" });
  const other = new TestProducer(cluster, 1, "other");
  other.add(0);
  other.end("abort");
  start.mockRestore();

  node.node.broker.transactions.resignAll();
  expect(other.state).toBeDefined();
  cluster.tick(30, 10);
  expect([other.state, producers.at(-1)?.state]).toEqual(["CompleteAbort", "PrepareAbort"]);
});
