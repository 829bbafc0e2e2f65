// More batches than one tick may append are released by one event.

import { expect, spyOn, test } from "bun:test";
import type { ProduceResponse } from "../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { Attribute } from "../../src/contracts/log/batch_summary.ts";
import { PendingBatch } from "../../src/core/broker/produce/pending_produce.ts";
import { resumedPerTickMax } from "../../src/core/broker/produce/resumed_batches.ts";
import type { ScriptedNode } from "../sim/scripted.ts";
import { batchOf } from "./data_requests.ts";
import { begin, logOf, startCluster, TestProducer } from "./transaction_requests.ts";

const identity = { producerId: 7, producerEpoch: 0 };

function requestOf(partitions: { index: number; records: Uint8Array }[], name = "t") {
  return { transactionalId: null, acks: -1, timeoutMs: 30_000, topics: [{ name, partitions }] };
}

/** Produces batches with these sequence numbers to partition 0 of "t". Returns the distinct codes. */
function produce(node: ScriptedNode, first: number, count: number, principal = "User:flood") {
  const producerId = principal.length;
  const partitions = Array.from({ length: count }, (_, i) => ({
    index: 0,
    records: batchOf(["v"], { ...identity, producerId, baseSequence: first + i }),
  }));
  const call = { ...node.createCall("Produce", 9, requestOf(partitions), 1), principal };
  node.step({ kind: "request", call });
  return () => {
    const results = node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions;
    return [...new Set(results?.map(({ errorCode }) => errorCode))];
  };
}

/** Leaves ten batches waiting for a tick, after a load of producer state. */
function floodDuringLoad() {
  const cluster = startCluster();
  begin(cluster.node(1), "Produce", 9, requestOf([{ index: 0, records: batchOf(["v"]) }]))();
  const node = cluster.restart(1);
  cluster.tick(100, 10);
  const append = spyOn(node.node.broker.partitions, "append");
  const flood = produce(node, 0, resumedPerTickMax + 10);
  node.runUntilIdle();
  expect(append.mock.calls.length).toBe(resumedPerTickMax);
  return { cluster, node, flood };
}

test("resumed batches: those behind a load keep their order, and do not delay another owner", () => {
  const { cluster, node, flood } = floodDuringLoad();
  const later = produce(node, resumedPerTickMax + 10, 1);
  const other = produce(node, 0, 1, "User:another");
  node.runUntilIdle();
  expect([flood(), later(), other()]).toEqual([[], [], [ErrorCode.NONE]]);
  cluster.tick(10, 10);
  expect([flood(), later()]).toEqual([[ErrorCode.NONE], [ErrorCode.NONE]]);
  expect(node.node.broker.budgets.replication.used).toBe(0);
});

test("resumed batches: those of a deleted topic do not reach its successor", () => {
  const { cluster, flood } = floodDuringLoad();
  cluster.commit({ kind: "delete-topics", topics: [cluster.image.topicByName("t")?.id as never] });
  cluster.createTopic("t", 3);
  cluster.tick(10, 10);
  expect(flood()).toEqual([ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER]);
  expect(logOf(cluster)).toBe("");
});

test("resumed batches: those that fail together are rejected over several ticks", () => {
  const cluster = startCluster();
  begin(cluster.node(1), "Produce", 9, requestOf([{ index: 0, records: batchOf(["v"]) }]))();
  const node = cluster.restart(1);
  cluster.tick(100, 10);
  const { partitions, budgets } = node.node.broker;
  const whenReady = spyOn(partitions.producers, "whenReady").mockReturnValue();
  const onRejected = spyOn(partitions.producers, "onRejected");
  const flood = produce(node, 0, resumedPerTickMax + 10);
  for (const [, , , then] of whenReady.mock.calls) then(ErrorCode.KAFKA_STORAGE_ERROR);
  expect(onRejected.mock.calls.length).toBe(resumedPerTickMax);
  cluster.tick(10, 10);
  expect([flood(), budgets.replication.used]).toEqual([[ErrorCode.KAFKA_STORAGE_ERROR], 0]);
});

test("resumed batches: those behind the metadata barrier are rejected over several ticks", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  for (const principal of ["User:flood", "User:another"]) produce(node, 0, 1, principal);
  cluster.tick(10, 10);
  const flood = produce(node, 100, resumedPerTickMax + 10);
  const other = produce(node, 100, 1, "User:another");
  node.runUntilIdle();
  const code = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER;
  expect([flood(), other()]).toEqual([[], [code]]);
  cluster.tick(10, 10);
  expect([flood(), node.node.broker.budgets.replication.used]).toEqual([[code], 0]);
});

test("resumed batches: requests for producer IDs that fail together are rejected over several ticks", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  const { broker } = node.node;
  const propose = broker.propose.bind(broker);
  spyOn(broker, "propose").mockImplementationOnce((command, done) =>
    propose(command, () => done({ kind: "rejected" } as never)),
  );
  const request = {
    transactionalId: null,
    transactionTimeoutMs: 0,
    producerId: -1,
    producerEpoch: -1,
  };
  const before = node.responses.length;
  for (let i = 0; i < resumedPerTickMax + 10; i += 1) node.send("InitProducerId", 4, request);
  node.runUntilIdle();
  expect(node.responses.length - before).toBe(resumedPerTickMax);
  cluster.tick(10, 10);
  expect(node.responses.length - before).toBe(resumedPerTickMax + 10);
});

test("resumed batches: a first transactional batch waits for its turn, and is verified again", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 1);
  const { coordinator } = producer;
  expect([producer.produce(0), producer.produce(1), producer.end("commit")]).toEqual([0, 0, 0]);
  cluster.tick(100, 10);
  expect([producer.add(0), producer.add(1)]).toEqual([0, 0]);
  // These duplicates use up the tick.
  const fields = { ...producer.identity, baseSequence: 1, attributes: Attribute.transactional };
  const partition = { index: 0, records: batchOf(["v"], fields) };
  const partitions = Array.from({ length: resumedPerTickMax }, () => partition);
  begin(coordinator, "Produce", 11, { ...requestOf(partitions), ...producer.identity });
  const result = producer.beginProduce(1);
  expect(producer.end("abort")).toBe(ErrorCode.NONE);
  expect(result()).toBe(ErrorCode.TRANSACTION_ABORTABLE);
  expect(logOf(cluster, 1)).toBe("data commit abort");
});

test("resumed batches: those behind a load share a callback, and only idempotent ones fail with it", () => {
  const cluster = startCluster();
  const plain = { index: 0, records: batchOf(["v"]) };
  begin(cluster.node(1), "Produce", 9, requestOf([plain]))();
  const node = cluster.restart(1);
  cluster.tick(100, 10);
  const { producers } = node.node.broker.partitions;
  spyOn(producers, "isReady").mockReturnValue(false);
  const whenReady = spyOn(producers, "whenReady").mockReturnValue();
  const idempotent = { index: 0, records: batchOf(["v"], { ...identity, baseSequence: 0 }) };
  const partitions = Array.from({ length: 100 }, (_, i) => (i % 2 === 0 ? plain : idempotent));
  const poll = begin(node, "Produce", 9, requestOf(partitions));
  expect(whenReady.mock.calls.map(([, isIdempotent]) => isIdempotent)).toEqual([false, true]);
  // The results follow in a step, because this tick is used up.
  const { resumedBatches } = node.node.broker;
  for (let i = 0; i < resumedPerTickMax; i += 1)
    resumedBatches.awaitTurn(whenReady.mock.calls[0]?.[2] ?? "").next();
  for (const [, isIdempotent, , then] of whenReady.mock.calls)
    then(isIdempotent ? ErrorCode.KAFKA_STORAGE_ERROR : ErrorCode.NONE);
  expect(poll().topics[0]?.partitions.map(({ baseOffset }) => Number(baseOffset))).toEqual(
    partitions.map((each, i) => (each === plain ? 1 + i / 2 : -1)),
  );
});

test.each([
  ["committed", ErrorCode.NONE],
  ["failed", ErrorCode.NOT_LEADER_OR_FOLLOWER],
  ["stalled", ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND],
] as const)(
  "resumed batches: the retries of one batch get their results over several ticks (%s)",
  (event, code) => {
    const cluster = startCluster();
    const node = cluster.node(1);
    const { partitions, budgets } = node.node.broker;
    const whenCommitted = spyOn(partitions, "whenCommitted").mockReturnValue();
    const batch = { index: 0, records: batchOf(["v"], { ...identity, baseSequence: 0 }) };
    node.autoSync = false;
    begin(node, "Produce", 9, requestOf([batch]));
    cluster.tick(10, 10);
    const poll = begin(node, "Produce", 9, requestOf(Array(resumedPerTickMax + 10).fill(batch)));
    using notify = spyOn(PendingBatch.prototype, event);
    for (const [slot, , waiter] of whenCommitted.mock.calls) waiter[event]?.(slot);
    expect(notify.mock.calls.length).toBe(resumedPerTickMax);
    if (event === "stalled")
      for (const [, , waiter] of whenCommitted.mock.calls) waiter.committed();
    const results = poll().topics[0]?.partitions ?? [];
    expect([...new Set(results.map(({ errorCode }) => errorCode))]).toEqual([code]);
    node.autoSync = true;
    cluster.tick(100, 10);
    expect(budgets.replication.used).toBe(0);
  },
);
