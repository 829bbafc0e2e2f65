// How coordinators and leaders validate a transactional producer (KIP-360 and KIP-890).

import { expect, test } from "bun:test";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { messageCodec } from "../../../src/core/coordinator/transaction/messages.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";
import { heartbeatRequest } from "./consumer_group_requests.ts";
import { delayMessages, deleteTopic, startWithOtherLeader } from "./coordinator_faults.ts";
import { batchOf } from "./data_requests.ts";
import { joinRequest, noRebalanceDelay } from "./group_requests.ts";
import {
  begin,
  groupOffset,
  leaderOf,
  logOf,
  slotOf,
  startCluster,
  TestProducer,
} from "./transaction_requests.ts";

/** Sends the producer's first batch to each partition, and returns the error codes. */
function produceTo(node: ScriptedNode, identity: TestProducer["identity"], ...indexes: number[]) {
  const records = batchOf(["v"], {
    ...identity,
    baseSequence: 0,
    attributes: Attribute.transactional,
  });
  const topics = [{ name: "t", partitions: indexes.map((index) => ({ index, records })) }];
  const response = begin(node, "Produce", 11, {
    ...identity,
    acks: -1,
    timeoutMs: 30_000,
    topics,
  })();
  return response.topics[0]?.partitions.map(({ errorCode }) => errorCode);
}

test("verification: each partition of a Produce request gets its own result", () => {
  const producer = new TestProducer(startCluster(), 1);
  for (const partition of [0, 1, 2]) producer.add(partition);
  producer.end("abort");
  producer.add(1);
  expect(produceTo(producer.coordinator, producer.identity, 0, 1, 2)).toEqual([
    ErrorCode.TRANSACTION_ABORTABLE,
    0,
    ErrorCode.TRANSACTION_ABORTABLE,
  ]);
});

test("verification: it times out with a retriable error, and a late response appends nothing", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  const deliver = delayMessages(producer.coordinator, () =>
    expect(producer.produce(partition)).toBe(ErrorCode.NOT_ENOUGH_REPLICAS),
  );
  deliver();
  expect([logOf(cluster, partition), producer.produce(partition)]).toEqual(["", 0]);
});

test("verification: a response without a code for each partition is ignored", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  const { peers } = producer.coordinator.node.broker.partitions;
  const send = peers.send.bind(peers);
  let responses = 0;
  peers.send = (to, message) => {
    const decoded = message.kind === "transaction" ? messageCodec.decode(message.body) : null;
    if (message.kind !== "transaction" || decoded?.kind !== "verify-response" || ++responses > 1)
      return send(to, message);
    return send(to, { ...message, body: messageCodec.encode({ ...decoded, codes: [] }) });
  };
  expect([producer.produce(partition), responses]).toEqual([0, 2]);
  expect(logOf(cluster, partition)).toBe("data");
});

test("verification: deleting one topic fails the whole request at once, with retriable errors", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  const { identity } = producer;
  const leader = leaderOf(cluster, "t", partition);
  cluster.createTopic("u", 3);
  const indexes = {
    t: partition,
    u: [0, 1, 2].findIndex((i) => leaderOf(cluster, "u", i) === leader),
  };
  const produce = () => {
    const records = batchOf(["v"], {
      ...identity,
      baseSequence: 0,
      attributes: Attribute.transactional,
    });
    const topics = Object.entries(indexes).map(([name, index]) => ({
      name,
      partitions: [{ index, records }],
    }));
    return begin(leader, "Produce", 12, { ...identity, acks: -1, timeoutMs: 30_000, topics });
  };
  // After their first transaction, both partitions are ready and share one verification.
  let response = produce();
  response();
  producer.end("commit");
  const deliver = delayMessages(leader, () => (response = produce()));
  const { wall } = cluster;
  deleteTopic(cluster);
  deliver();
  expect(response().topics.map(({ partitions }) => partitions[0]?.errorCode)).toEqual([
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.NOT_ENOUGH_REPLICAS,
  ]);
  expect(cluster.wall - wall).toBeLessThan(1000);
  expect(producer.state).toBe("CompleteCommit");
});

test("verification: requests get retriable errors until the coordinators' topics exist", () => {
  const node = startNode();
  node.cluster.createTopic("t", 1);
  const identity = { transactionalId: "tx", producerId: 0, producerEpoch: 0 };
  expect(produceTo(node, identity, 0)).toEqual([ErrorCode.NOT_ENOUGH_REPLICAS]);
  expect(begin(node, "EndTxn", 5, identity)().errorCode).toBe(ErrorCode.NOT_COORDINATOR);
  const { topics } = begin(node, "TxnOffsetCommit", 5, {
    ...identity,
    groupId: "g",
    topics: [{ name: "t", partitions: [{}] }],
  })();
  expect(topics[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NOT_COORDINATOR);
});

test("verification: an offset commit cannot join the transaction of another transactional ID", () => {
  const cluster = startCluster();
  const victim = new TestProducer(cluster, 2);
  const other = new TestProducer(cluster, 2, "other");
  expect([victim.commitOffset(1), victim.commitOffset(2)]).toEqual([0, 0]);
  Object.assign(other.identity, { ...victim.identity, transactionalId: "other" });
  expect(other.commitOffset(3)).toBe(ErrorCode.INVALID_PRODUCER_ID_MAPPING);
});

test("verification: an offset commit starts again if its shard was unloaded meanwhile", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 2);
  producer.commitOffset(1);
  producer.end("commit");
  const node = cluster.node(1);
  node.autoSync = false;
  const response = begin(node, "TxnOffsetCommit", 5, {
    ...producer.identity,
    groupId: "g",
    topics: [{ name: "t", partitions: [{}] }],
  });
  node.step({ kind: "disk-state", isWritable: false });
  begin(node, "ConsumerGroupHeartbeat", 1, heartbeatRequest("a", 0))();
  node.step({ kind: "disk-state", isWritable: true });
  node.autoSync = true;
  node.runUntilIdle();
  expect([response().topics[0]?.partitions[0]?.errorCode, groupOffset(cluster)]).toEqual([
    ErrorCode.NONE,
    `error ${ErrorCode.UNSTABLE_OFFSET_COMMIT}`,
  ]);
  producer.end("abort");
  expect(groupOffset(cluster)).toBe(1);
});

test("verification: a classic member may commit in a transaction before SyncGroup (KIP-447)", () => {
  const producer = new TestProducer(startCluster(1, noRebalanceDelay), 2);
  const { memberId, generationId } = begin(producer.coordinator, "JoinGroup", 3, joinRequest())();
  const codes = [generationId - 1, generationId].map((generationIdOrMemberEpoch) =>
    producer.commitOffset(1, { memberId, generationIdOrMemberEpoch }),
  );
  expect(codes).toEqual([ErrorCode.ILLEGAL_GENERATION, 0]);
});

test("verification: between transactions, only the current producer is accepted, and it cannot commit", () => {
  const cluster = startCluster();
  const old = new TestProducer(cluster, 2);
  const current = new TestProducer(cluster, 2);
  for (const code of [old.init(), old.end("abort")]) expect(code).toBe(ErrorCode.PRODUCER_FENCED);
  for (const [fields, code] of [
    [{ transactionalId: "" }, ErrorCode.INVALID_REQUEST],
    [{ transactionalId: "unknown" }, ErrorCode.INVALID_PRODUCER_ID_MAPPING],
    [{ producerId: 99 }, ErrorCode.INVALID_PRODUCER_ID_MAPPING],
    [{}, ErrorCode.INVALID_TXN_STATE],
  ] as const)
    expect(current.end("commit", { ...current.identity, ...fields })).toBe(code);
});

test("verification: InitProducerId can be retried after the controller fails to allocate ids", () => {
  const node = startCluster().node(1);
  const init = () =>
    begin(node, "InitProducerId", 5, { transactionalId: "tx", transactionTimeoutMs: 1000 })()
      .errorCode;
  node.cluster.tick(20);
  const propose = node.propose.bind(node);
  const result = { code: ErrorCode.REQUEST_TIMED_OUT, message: "no controller" };
  node.propose = (request) =>
    node.post({ kind: "proposed", request, outcome: { kind: "rejected", result } });
  expect(init()).toBe(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
  node.propose = propose;
  expect(init()).toBe(0);
});

test("verification: a malformed peer message is logged and dropped", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  const { broker } = node.node;
  broker.begin(node);
  broker.transactions.receive(
    node.machine.id,
    slotOf(cluster, "__transaction_state"),
    Uint8Array.of(99),
  );
  broker.end();
  expect(node.logs.at(-1)).toEqual({ level: "error", event: "peer-message-malformed" });
});

test("verification: it is not resent if the coordinator lacks memory, which counts the rejections", () => {
  const { cluster, producer, partition } = startWithOtherLeader(2);
  const { budgets } = producer.coordinator.node.broker;
  const { capacity } = budgets.state;
  budgets.state.capacity = 0;
  const { wall } = cluster;
  for (let i = 0; i < 3; i += 1)
    expect(producer.produce(partition)).toBe(ErrorCode.NOT_ENOUGH_REPLICAS);
  expect(cluster.wall - wall).toBeLessThan(1000);
  expect(budgets.state.rejections).toBe(3);
  budgets.state.capacity = capacity;
  expect(producer.produce(partition)).toBe(0);
});
