// The transaction coordinator under timeouts, failovers and delayed messages. The differential test
// covers the error codes of requests that are out of order.

import { describe, expect, test } from "bun:test";
import { assert } from "../../../src/base/assert.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId, partitionIndex, producerId } from "../../../src/base/ids.ts";
import { transactionBytesMax } from "../../../src/limits/limits.ts";
import { ShardOperation } from "../../../src/core/coordinator/runtime/state_machine.ts";
import { TransactionShard } from "../../../src/core/coordinator/transaction/shard.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { delayMessages, failOver, startWithOtherLeader } from "./coordinator_faults.ts";
import {
  begin,
  groupOffset,
  leaderOf,
  logOf,
  slotOf,
  startCluster,
  TestProducer,
} from "./transaction_requests.ts";
import { Budget } from "../../../src/limits/budget.ts";
import { ShardMemory } from "../../../src/core/coordinator/runtime/shard_memory.ts";

const unstable = `error ${ErrorCode.UNSTABLE_OFFSET_COMMIT}`;

function commitDirectly(cluster: ScriptedCluster, committedOffset: number): void {
  begin(cluster.node(1), "OffsetCommit", 8, {
    groupId: "g",
    topics: [{ name: "t", partitions: [{ committedOffset }] }],
  })();
}

/** Skips the 32,766 transactions that it takes to exhaust a producer id. */
function exhaustEpochs({ coordinator, identity }: TestProducer): void {
  const { broker } = coordinator.node;
  identity.producerEpoch = 32_766;
  broker.begin(coordinator);
  broker.transactions.logOf("tx")?.runInternal((shard, { records }) => {
    const value = shard.transactions.get("tx");
    assert(value !== undefined, "the producer is initialized");
    records.push({ id: "tx", value: { ...value, producerEpoch: identity.producerEpoch } });
  });
  broker.end();
}

describe.each([1, 2] as const)("transactions, protocol %d", (protocol) => {
  test.each(["commit", "abort"] as const)(
    "all partitions and group offsets %s together",
    (outcome) => {
      const { cluster, producer } = startWithOtherLeader(protocol);
      expect([0, 1, 2].map((i) => producer.produce(i))).toEqual([0, 0, 0]);
      expect(producer.commitOffset(7)).toBe(0);
      expect([groupOffset(cluster), groupOffset(cluster, false)]).toEqual([unstable, -1]);
      const before = { ...producer.identity };
      expect([producer.end(outcome), producer.end(outcome, before)]).toEqual([0, 0]);
      expect(producer.identity.producerEpoch).toBe(protocol - 1);
      for (const i of [0, 1, 2]) expect(logOf(cluster, i)).toBe(`data ${outcome}`);
      expect(groupOffset(cluster)).toBe(outcome === "commit" ? 7 : -1);
    },
  );

  test("a new producer aborts the transaction of the old one, which cannot retaliate", () => {
    const cluster = startCluster();
    const old = new TestProducer(cluster, protocol);
    old.produce();
    const next = new TestProducer(cluster, protocol);
    next.produce();
    for (const code of [old.produce(0), old.produce(1), old.commitOffset(1)])
      expect(code).toBe(ErrorCode.INVALID_PRODUCER_EPOCH);
    for (const code of [old.end("commit"), old.init()])
      expect(code).toBe(ErrorCode.PRODUCER_FENCED);
    expect(next.end("commit")).toBe(0);
    expect(logOf(cluster)).toBe("data abort data commit");
  });

  test("the timeout runs across a restart, and the producer can resume afterward", () => {
    const cluster = startCluster();
    const producer = new TestProducer(cluster, protocol);
    producer.produce();
    producer.commitOffset(7);
    cluster.tick(30_000, 10_000);
    cluster.restart(1);
    cluster.tick(29_000, 1000);
    expect([logOf(cluster), groupOffset(cluster)]).toEqual(["data", unstable]);
    cluster.tick(1500, 100);
    expect([logOf(cluster), groupOffset(cluster)]).toEqual(["data abort", -1]);
    cluster.restart(1);
    expect(producer.end("commit")).toBe(ErrorCode.PRODUCER_FENCED);
    expect([producer.init(), producer.produce(), producer.end("commit")]).toEqual([0, 0, 0]);
  });

  test("the next coordinator finishes an acknowledged commit without a request", () => {
    const { cluster, producer, partition } = startWithOtherLeader(protocol);
    producer.produce(partition);
    delayMessages(producer.coordinator, () => expect(producer.end("commit")).toBe(0));
    expect(logOf(cluster, partition)).toBe("data");
    failOver(producer.coordinator);
    expect([logOf(cluster, partition), producer.state]).toEqual(["data commit", "CompleteCommit"]);
  });

  test("a marker follows its partition to a new leader", () => {
    const { cluster, producer, partition } = startWithOtherLeader(protocol);
    producer.produce(partition);
    delayMessages(producer.coordinator, () => producer.end("commit"));
    failOver(leaderOf(cluster, "t", partition));
    expect(logOf(cluster, partition)).toBe("data commit");
  });

  test.each([false, true])(
    "a delayed marker does not end the next transaction (leader restarted: %p)",
    (restarts) => {
      const { cluster, producer, partition } = startWithOtherLeader(protocol);
      producer.produce(partition);
      const deliver = delayMessages(producer.coordinator, () => producer.end("abort"));
      expect(producer.add(partition)).toBe(ErrorCode.CONCURRENT_TRANSACTIONS);
      // This request waits until the marker has been sent again.
      expect(producer.produce(partition)).toBe(0);
      if (restarts) cluster.restart(leaderOf(cluster, "t", partition).settings.nodeId);
      deliver();
      producer.end("commit");
      cluster.tick(500, 50);
      expect(logOf(cluster, partition)).toBe("data abort data commit");
    },
  );

  test("a delayed verification does not reopen an ended transaction", () => {
    const { cluster, producer, partition } = startWithOtherLeader(protocol);
    producer.add(partition);
    let response = (): number | undefined => undefined;
    const deliver = delayMessages(
      producer.coordinator,
      () => (response = producer.beginProduce(partition)),
    );
    producer.end("abort");
    deliver();
    expect(response()).toBe(
      protocol === 1 ? ErrorCode.TRANSACTION_ABORTABLE : ErrorCode.INVALID_PRODUCER_EPOCH,
    );
    expect(logOf(cluster, partition)).toBe("abort");
  });
});

describe("transactions", () => {
  test("no marker is sent before the decision is committed", () => {
    const cluster = startCluster();
    const producer = new TestProducer(cluster, 2);
    producer.produce();
    const node = cluster.node(1);
    node.autoSync = false;
    begin(node, "EndTxn", 5, { ...producer.identity, committed: true });
    cluster.tick(100);
    expect<number>(node.node.broker.partitions.endOf(slotOf(cluster, "t"))).toBe(1);
  });

  test("a deposed coordinator does not take EndTxn for a retry of the previous transaction", () => {
    const { cluster, producer, partition } = startWithOtherLeader(1);
    producer.produce(partition);
    producer.end("commit");
    const deposed = producer.coordinator;
    const step = deposed.node.step.bind(deposed.node);
    const held: Parameters<typeof step>[0][] = [];
    deposed.node.step = (input, effects) => {
      if (input.kind === "request") step(input, effects);
      else if (input.kind === "metadata" || input.kind === "proposed") held.push(input);
    };
    cluster.fence(deposed.settings.nodeId);
    expect(producer.produce(partition)).toBe(0);
    const response = begin(deposed, "EndTxn", 4, { ...producer.identity, committed: true });
    deposed.node.step = step;
    for (const input of held) step(input, deposed);
    expect(response().errorCode).toBe(ErrorCode.NOT_COORDINATOR);
  });

  test("a prepared transaction completes when its topic is deleted", () => {
    const { cluster, producer, partition } = startWithOtherLeader(2);
    producer.produce(partition);
    delayMessages(producer.coordinator, () => producer.end("commit"));
    expect(producer.state).toBe("PrepareCommit");
    cluster.commit({
      kind: "delete-topics",
      topics: [cluster.image.topicByName("t")?.id ?? noTopicId],
    });
    cluster.tick(20);
    expect(producer.state).toBe("CompleteCommit");
  });

  test.each(["commit", "abort", "init"] as const)(
    "an exhausted producer id is replaced once (%s)",
    (request) => {
      const cluster = startCluster();
      const producer = new TestProducer(cluster, 2);
      exhaustEpochs(producer);
      expect(producer.produce()).toBe(0);
      const old = { ...producer.identity };
      for (let attempt = 0; attempt < 2; attempt += 1) {
        expect(request === "init" ? producer.init(old) : producer.end(request, old)).toBe(0);
        expect(producer.identity).toMatchObject({
          producerId: old.producerId + 1,
          producerEpoch: 0,
        });
        cluster.restart(1);
      }
      expect([producer.produce(), producer.end("commit")]).toEqual([0, 0]);
      expect(logOf(cluster)).toBe(`data ${request === "commit" ? "commit" : "abort"} data commit`);
    },
  );

  test("idle ids expire, which makes room for new ones", () => {
    const cluster = startCluster(1, { "transactional.id.expiration.ms": "5000" });
    const idle = new TestProducer(cluster, 2, "idle".repeat(100));
    const busy = new TestProducer(cluster, 2, "busy");
    const pool = cluster.node(1).node.broker.budgets.state;
    pool.capacity = 2 * pool.used;
    const late = new TestProducer(cluster, 2, "late".repeat(100));
    expect([late.init(), busy.produce()]).toEqual([ErrorCode.COORDINATOR_NOT_AVAILABLE, 0]);
    cluster.tick(11_000, 1000);
    expect(late.init()).toBe(0);
    cluster.restart(1);
    expect([idle.state, busy.state]).toEqual(["", "Ongoing"]);
  });

  test("transactions stop growing when the memory reserve is used up, and can still end", () => {
    const cluster = startCluster();
    const producer = new TestProducer(cluster, 1);
    expect([producer.add(0), producer.produce(0)]).toEqual([0, 0]);
    const pool = cluster.node(1).node.broker.budgets.state;
    pool.capacity = Math.ceil(pool.used / 0.75);
    expect(producer.add(1)).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
    expect([producer.produce(0), producer.end("commit")]).toEqual([0, 0]);
  });

  test("AddPartitionsToTxn rejects a repeated transactional id", () => {
    const producer = new TestProducer(startCluster(), 1);
    const entry = { ...producer.identity, topics: [{ name: "t", partitions: [0] }] };
    const request = { transactions: [entry, entry] };
    const { errorCode } = begin(producer.coordinator, "AddPartitionsToTxn", 5, request)();
    expect([errorCode, producer.state]).toEqual([ErrorCode.INVALID_REQUEST, "Empty"]);
  });

  test("a producer cannot add a partition of an internal topic", () => {
    const producer = new TestProducer(startCluster(), 1);
    const response = begin(producer.coordinator, "AddPartitionsToTxn", 3, {
      v3AndBelowTransactionalId: producer.identity.transactionalId,
      v3AndBelowProducerId: producer.identity.producerId,
      v3AndBelowProducerEpoch: producer.identity.producerEpoch,
      v3AndBelowTopics: [{ name: "__transaction_state", partitions: [0] }],
    })();
    const code = response.resultsByTopicV3AndBelow[0]?.resultsByPartition[0]?.partitionErrorCode;
    expect([code, producer.state]).toEqual([ErrorCode.TOPIC_AUTHORIZATION_FAILED, "Empty"]);
  });

  test("at the producer limit, WriteTxnMarkers accepts only known producers", () => {
    const cluster = startCluster();
    const producer = new TestProducer(cluster, 1);
    producer.produce();
    cluster.node(1).node.broker.partitions.producers.limits.partition = 1;
    const markers = [123_456, producer.identity.producerId].map((id) => ({
      producerId: id,
      producerEpoch: 0,
      coordinatorEpoch: 0,
      topics: [{ name: "t", partitionIndexes: [0] }],
    }));
    const response = begin(cluster.node(1), "WriteTxnMarkers", 1, { markers })();
    const codes = response.markers.map(({ topics }) => topics[0]?.partitions[0]?.errorCode);
    expect(codes).toEqual([ErrorCode.POLICY_VIOLATION, 0]);
    expect(logOf(cluster)).toBe("data abort");
  });

  test("without memory for producers, a transaction without records ends and leaves no state", () => {
    const cluster = startCluster();
    const producer = new TestProducer(cluster, 1);
    const pool = cluster.node(1).node.broker.budgets.state;
    const idBytes = pool.used;
    expect(producer.add(0)).toBe(0);
    pool.capacity = 0;
    expect(producer.end("abort")).toBe(0);
    cluster.tick(100);
    expect([producer.state, logOf(cluster), pool.used]).toEqual([
      "CompleteAbort",
      "abort",
      idBytes,
    ]);
    expect(producer.produce()).not.toBe(0);
  });

  test("prepared transactions wait out a full disk and complete once", () => {
    const cluster = startCluster();
    const empty = new TestProducer(cluster, 2, "a");
    const other = new TestProducer(cluster, 2, "b");
    other.produce();
    const node = cluster.node(1);
    node.autoSync = false;
    for (const { identity } of [empty, other]) begin(node, "EndTxn", 5, identity);
    node.node.step({ kind: "disk-state", isWritable: false }, node);
    node.autoSync = true;
    // Each load fails at the Complete record of the transaction that needs no markers.
    cluster.tick(12_000, 500);
    node.node.step({ kind: "disk-state", isWritable: true }, node);
    cluster.tick(6000, 500);
    expect([empty.state, other.state, logOf(cluster)]).toEqual([
      "CompleteAbort",
      "CompleteAbort",
      "data abort",
    ]);
  });

  test("a transaction cannot outgrow its record", () => {
    const shard = new TransactionShard({
      expirationMs: 1,
      memory: new ShardMemory(new Budget(2 ** 40)),
      writeMarkers() {},
    });
    const producer = { transactionalId: "tx", producerId: producerId(0), producerEpoch: 0 };
    const value = shard.initProducer(new ShardOperation(0, 0), producer, 1, producer.producerId);
    assert(typeof value === "object", "the id is created");
    shard.apply({ id: "tx", value });
    const partitions = Array.from({ length: transactionBytesMax / 256 }, (_, i) => ({
      topic: String(i).padEnd(249, "x"),
      partition: partitionIndex(0),
    }));
    expect(shard.addPartitions(new ShardOperation(0, 0), producer, partitions)).toBe(
      ErrorCode.POLICY_VIOLATION,
    );
  });

  test.each([
    ["true", ErrorCode.TRANSACTION_ABORTABLE],
    ["false", ErrorCode.NONE],
  ])("a batch for a partition that was not added (verification: %s)", (isEnabled, code) => {
    const cluster = startCluster(1, { "transaction.partition.verification.enable": isEnabled });
    expect(new TestProducer(cluster, 1).beginProduce(0)()).toBe(code);
  });
});

describe("transactional offsets", () => {
  test.each([
    [3, ErrorCode.INVALID_TXN_STATE],
    [4, ErrorCode.TRANSACTION_ABORTABLE],
    [5, ErrorCode.NONE],
  ])("TxnOffsetCommit v%d without AddOffsetsToTxn returns %d", (version, code) => {
    const { coordinator, identity } = new TestProducer(startCluster(), 1);
    const request = { ...identity, groupId: "g", topics: [{ name: "t", partitions: [{}] }] };
    const { topics } = begin(coordinator, "TxnOffsetCommit", version, request)();
    expect(topics[0]?.partitions[0]?.errorCode).toBe(code);
  });

  test.each([false, true])(
    "the last record wins, not the last marker (reloaded: %p)",
    (reloads) => {
      const cluster = startCluster();
      const a = new TestProducer(cluster, 2, "a");
      const b = new TestProducer(cluster, 1, "b");
      const expectOffset = (expected: number): void => {
        if (reloads) cluster.restart(1);
        expect(groupOffset(cluster)).toBe(expected);
      };
      for (const [outcome, expected] of [
        ["commit", 2],
        ["abort", 1],
      ] as const) {
        a.commitOffset(1);
        b.commitOffset(2);
        b.end(outcome);
        a.end("commit");
        expectOffset(expected);
      }
      a.commitOffset(3);
      commitDirectly(cluster, 4);
      a.end("commit");
      expectOffset(4);
      a.commitOffset(5);
      begin(cluster.node(1), "DeleteGroups", 2, { groupsNames: ["g"] })();
      a.end("commit");
      expectOffset(-1);
    },
  );

  test("retention does not delete a pending offset", () => {
    const cluster = startCluster(1, {
      "offsets.retention.minutes": "1",
      "offsets.retention.check.interval.ms": "1000",
    });
    const producer = new TestProducer(cluster, 2);
    commitDirectly(cluster, 1);
    cluster.tick(50_000, 10_000);
    producer.commitOffset(2);
    cluster.tick(20_000, 5000);
    producer.end("commit");
    expect(groupOffset(cluster)).toBe(2);
  });

  test("both coordinators load compacted logs, also after the markers have expired", () => {
    const cluster = startCluster(1, {
      "log.roll.ms": "100",
      "log.cleaner.backoff.ms": "100",
      "log.cleaner.min.cleanable.ratio": "0",
      "log.cleaner.delete.retention.ms": "1",
    });
    const producer = new TestProducer(cluster, 2);
    for (const [offset, outcome] of (["commit", "commit", "abort"] as const).entries()) {
      producer.commitOffset(offset);
      producer.end(outcome);
    }
    producer.commitOffset(9);
    for (let i = 0; i < 100; i += 1) cluster.node(1).tick(100);
    expect<number>(cluster.image.tailStartOf(slotOf(cluster, "__consumer_offsets"))).toBe(6);
    expect(cluster.image.tailStartOf(slotOf(cluster, "__transaction_state"))).toBeGreaterThan(9);
    cluster.restart(1);
    expect([groupOffset(cluster, false), groupOffset(cluster)]).toEqual([1, unstable]);
    expect(producer.end("commit")).toBe(0);
    cluster.tick(100);
    expect(groupOffset(cluster)).toBe(9);
  });
});

test("ListTransactions: an expensive pattern is matched over several ticks", () => {
  const cluster = startCluster();
  for (const letter of "abc") new TestProducer(cluster, 2, letter.repeat(1000)).add(0);
  const list = (transactionalIdPattern: string) =>
    begin(cluster.node(1), "ListTransactions", 2, { transactionalIdPattern });
  const responses = Array.from({ length: 5 }, () => list("[ac]{999}.*")).map((response) =>
    response(),
  );
  for (const { transactionStates } of responses)
    expect(transactionStates.map(({ transactionalId }) => transactionalId[0])).toEqual(["a", "c"]);
  expect(list("(a|b)".repeat(1000))().errorCode).toBe(ErrorCode.INVALID_REGULAR_EXPRESSION);
});
