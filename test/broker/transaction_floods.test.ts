// One transactional client cannot crash or stall a node, or hold memory that is not charged to it.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import { Attribute } from "../../src/contracts/log/batch_summary.ts";
import { batchOf } from "./data_requests.ts";
import { begin, leaderOf, slotOf, startCluster, TestProducer } from "./transaction_requests.ts";

/** Sends `count` batches for one partition in one request. Returns the distinct error codes. */
function flood({ coordinator, identity }: TestProducer, version: number, count: number) {
  const partitions = Array.from({ length: count }, (_, baseSequence) => ({
    index: 0,
    records: batchOf(["v"], { ...identity, baseSequence, attributes: Attribute.transactional }),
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

test("transaction floods: batches that wait for a verification are charged", () => {
  const producer = new TestProducer(startCluster(), 1);
  producer.coordinator.node.broker.budgets.replication.capacity = 100_000;
  expect(flood(producer, 11, 5000)).toEqual([
    ErrorCode.TRANSACTION_ABORTABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS,
  ]);
});

test("transaction floods: producers that have only a marker take a small part of the pool", () => {
  const cluster = startCluster();
  const { producers } = cluster.node(1).node.broker.budgets;
  producers.capacity = 16_000;
  for (let i = 0; i < 50; i += 1) {
    const producer = new TestProducer(cluster, 1, `tx-${i}`);
    producer.add(0);
    expect(producer.end("abort")).toBe(0);
  }
  cluster.tick(100);
  expect(producers.holders()).toEqual([{ owner: "transaction markers", held: 1000 }]);
});

test.each([1, 2] as const)(
  "transaction floods: an inherited ID grows at its client's expense (protocol %d)",
  (protocol) => {
    const cluster = startCluster(3);
    const producer = new TestProducer(cluster, protocol);
    cluster.restart(producer.coordinator.machine.id);
    cluster.tick(500);
    expect(producer.produce(0)).toBe(0);
    const owners = producer.coordinator.node.broker.budgets.transactions.holders();
    expect(owners.map(({ owner }) => owner)).toContain("127.0.0.1");
  },
);

test("transaction floods: an owner's markers start over several ticks", () => {
  const cluster = startCluster();
  cluster.createTopic("wide", 1000);
  cluster.tick(500);
  const node = leaderOf(cluster, "wide");
  const topics = [{ name: "wide", partitions: Array.from({ length: 1000 }, (_, i) => i) }];
  const producers = Array.from({ length: 7 }, (_, i) => new TestProducer(cluster, 1, `tx-${i}`));
  for (const { identity } of producers)
    begin(node, "AddPartitionsToTxn", 5, { transactions: [{ ...identity, topics }] })();
  const deliveries = spyOn(node.node.broker.transactions.markerWriter, "onRequest");
  for (const { identity } of producers) begin(node, "EndTxn", 4, { ...identity, committed: false });
  node.runUntilIdle();
  const started = () => new Set(deliveries.mock.calls.map(([, , { request }]) => request)).size;
  expect(started()).toBe(5);
  cluster.tick(50);
  expect(started()).toBe(7);
  expect(producers.map(({ state }) => state)).toEqual(producers.map(() => "CompleteAbort"));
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
