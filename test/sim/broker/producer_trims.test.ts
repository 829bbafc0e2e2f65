// A new leader knows the producers whose batches were deleted (ADR 14).

import { describe, expect, spyOn, test } from "bun:test";
import { fail } from "node:assert";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, offset as offsetOf, slot } from "../../../src/base/ids.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { HeaderReplay } from "../../../src/core/partition/producers/header_replay.ts";
import { ProducerTable } from "../../../src/core/partition/producers/producers.ts";
import {
  peerRequestMsMax,
  producerSnapshotDelayMs,
  trimSnapshotWaitMsMax,
} from "../../../src/limits/limits.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import type { ScriptedNode, ScriptedOptions } from "../scripted.ts";
import { settle, Table } from "./compaction_fixture.ts";
import { batchOf, expire, produceBatch, withTopic } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const gap = -ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER;

/** Returns the offset or the negated error code of each batch. */
function produce(node: ScriptedNode, ...sequences: number[]): number[] {
  return sequences.map((baseSequence) => {
    const batch = batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence });
    const result = produceBatch(node, batch);
    return result?.errorCode === 0 ? result.baseOffset : -Number(result?.errorCode);
  });
}

const trims = {
  DeleteRecords(node: ScriptedNode, offset: number): void {
    const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset }] }];
    node.request("DeleteRecords", 1, { topics, timeoutMs: 1000 });
  },
  retention(node: ScriptedNode, offset: number): void {
    expire(node, slot(0), offset);
    node.runUntilIdle();
  },
};

/** A snapshot has the first of three batches. */
function withOldSnapshot(): ScriptedNode {
  const node = withTopic();
  produce(node, 0);
  node.tick(producerSnapshotDelayMs);
  produce(node, 1, 2);
  return node;
}

describe.each(Object.entries(trims))("producer state after %s", (_, trim) => {
  test.each([...copysetStrategies])("survives a failover (%s)", (strategy) => {
    const cluster = new OperatedCluster(5, { strategy });
    cluster.createTopic("t", 1);
    cluster.runUntilIdle();
    produce(cluster.leader(), 0, 1, 2);
    trim(cluster.leader(), 3);
    const { id } = cluster.leader().machine;
    cluster.kill(id);
    cluster.fence(id);
    cluster.tick(500, 50);
    expect<number>(cluster.image.logStartOf(slot(0))).toBe(3);
    expect(produce(cluster.leader(), 2, 4, 3)).toEqual([2, gap, 3]);
  });

  test("survives a power cut, also if it was not loaded before", () => {
    const node = withOldSnapshot().powerCut();
    produceBatch(node, batchOf(["plain"]));
    trim(node, 3);
    for (let i = 0; i < 3; i += 1) node.tick(10);
    expect<number>(node.image.logStartOf(slot(0))).toBe(3);
    expect(produce(node.powerCut(), 2, 4, 3)).toEqual([2, gap, 4]);
  });

  test("on a full disk allows one gap, also after further snapshots", () => {
    let node = withOldSnapshot();
    node.post({ kind: "disk-state", isWritable: false });
    node.runUntilIdle();
    trim(node, 3);
    expect<number>(node.image.logStartOf(slot(0))).toBe(3);
    node = node.powerCut();
    expect(produce(node, 0)).toEqual([0]);
    node.tick(producerSnapshotDelayMs);
    node.store.syncAll();
    expect(produce(node.powerCut(), 3, 5, 4)).toEqual([3, gap, 4]);
  });

  test("delays the trim for a limited time", () => {
    const node = withOldSnapshot();
    spyOn(node, "appendProducerSnapshot").mockReturnValue(false);
    trim(node, 3);
    const starts = [trimSnapshotWaitMsMax - 1, 1].map((ms): number => {
      node.tick(ms);
      return node.image.logStartOf(slot(0));
    });
    expect(starts).toEqual([0, 3]);
  });
});

describe("trim barrier", () => {
  /** Three replicas have three batches, and no snapshot. */
  function start(options: ScriptedOptions = {}) {
    const cluster = new OperatedCluster(3, options);
    cluster.createTopic("t", 1);
    cluster.runUntilIdle();
    const leader = cluster.leader();
    produce(leader, 0, 1, 2);
    cluster.tick(500, 50);
    const followers = [...cluster.nodes.values()].filter((node) => node !== leader);
    const state = () => ({
      logStart: Number(cluster.image.logStartOf(slot(0))),
      hasGivenUp: leader.logs.some(({ event }) => event === "trim-without-snapshot"),
    });
    const snapshots = () =>
      followers.map(({ store }): number => store.readProducerSnapshot(slot(0)).at);
    return { cluster, leader, followers, state, snapshots };
  }

  /** The result gets the barrier's error code. */
  function wait(node: ScriptedNode, to: number): number[] {
    const { broker } = node.node;
    const codes: number[] = [];
    broker.begin(node);
    broker.partitions.trimBarrier.wait(slot(0), offsetOf(to), (code) => codes.push(code));
    broker.end();
    node.runUntilIdle();
    return codes;
  }

  test("rejects a trim on a follower, or above the high watermark", () => {
    const { leader, followers } = start();
    const codes = [wait(leader, 4), ...followers.map((node) => wait(node, 1))];
    expect(codes).toEqual(Array(3).fill([ErrorCode.NOT_LEADER_OR_FOLLOWER]));
  });

  test("a leader that is replaced while it waits proposes no trim", () => {
    const { cluster, leader, followers } = start();
    for (const node of followers) spyOn(node, "appendProducerSnapshot").mockReturnValue(false);
    const propose = spyOn(leader, "propose");
    trims.retention(leader, 3);
    const codes = wait(leader, 2);
    cluster.fence(leader.machine.id);
    cluster.tick(trimSnapshotWaitMsMax, 100);
    expect(codes).toEqual([ErrorCode.NOT_LEADER_OR_FOLLOWER]);
    expect(propose.mock.calls.map(([, { kind }]) => kind)).not.toContain("trim");
  });

  test("waits for a slow sync, and a repeated request stores no second snapshot", () => {
    const { cluster, leader, followers, state } = start();
    const appends = followers.map((node) => spyOn(node, "appendProducerSnapshot"));
    for (const node of followers) node.autoSync = false;
    const codes = wait(leader, 3);
    cluster.tick(1000, 50);
    expect(codes).toEqual([]);
    for (const node of followers) node.autoSync = true;
    cluster.runUntilIdle();
    expect([codes, state().hasGivenUp]).toEqual([[ErrorCode.NONE], false]);
    for (const append of appends) expect(append).toHaveBeenCalledTimes(1);
  });

  test("does not wait for followers with full disks", () => {
    const { leader, followers, state } = start();
    for (const node of followers) node.post({ kind: "disk-state", isWritable: false });
    trims.DeleteRecords(leader, 3);
    expect(state()).toEqual({ logStart: 3, hasGivenUp: true });
  });

  test("still stores a snapshot whose last batch commits after the timeout", () => {
    const node = withOldSnapshot();
    node.autoSync = false;
    produce(node, 3);
    const codes = wait(node, 3);
    node.tick(trimSnapshotWaitMsMax);
    const snapshotAt = (): number => node.store.readProducerSnapshot(slot(0)).at;
    expect([codes, snapshotAt()]).toEqual([[ErrorCode.NONE], 1]);
    node.autoSync = true;
    node.runUntilIdle();
    expect(snapshotAt()).toBe(4);
  });
});

test("producer state: a replaced disk gets the snapshots of more partitions than it pulls at once", () => {
  const cluster = new OperatedCluster(3);
  cluster.createTopic("t", portionSizes.snapshotPulls + 4);
  cluster.runUntilIdle();
  cluster.fill(1);
  cluster.tick(producerSnapshotDelayMs + 1000, 500);
  const { store } = cluster.restart(3, { losesDisk: true });
  const { slots } = cluster.topic;
  const waitedMs = cluster.tickUntil(() =>
    slots.every((each) => store.readProducerSnapshot(slot(each)).at === 1),
  );
  // After that time, a leader could have sent them.
  expect(waitedMs).toBeLessThan(producerSnapshotDelayMs);
});

test("producer state: a partition with an empty tail keeps its deleted batches when it moves", () => {
  const table = new Table({ "cleanup.policy": "compact,delete" }, 2);
  const { cluster, leader } = table;
  const write = (baseSequence: number): number =>
    table.write("a=1", cluster.wall, { producerId: 7, producerEpoch: 0, baseSequence });
  const move = (to: number): void => {
    const topics = [{ name: "t", partitions: [{ partitionIndex: 0, replicas: [to] }] }];
    leader.request("AlterPartitionReassignments", 1, {
      topics,
      allowReplicationFactorChange: true,
    });
    table.wait(3000);
    expect(cluster.image.isOnlyOn(slot(0), nodeId(to))).toBe(true);
  };
  const from = leader.machine.id;
  move(from);
  write(0);
  trims.DeleteRecords(leader, 1);
  write(1);
  settle(table);
  expect([table.logStart, table.prefix.end]).toEqual([1, 2]);
  move(3 - from);
  expect(write(0)).toBe(0);
});

/**
 * A new leader searches for the snapshot while a move completes. Returns the result of a retry. If
 * `isResponseLate`, the leader's responses to its own search arrive in order, but after the move.
 */
function retryAfterMove({ isResponseLate }: { isResponseLate: boolean }): number[] {
  const cluster = new OperatedCluster(2, { strategy: "per_record_hybrid" });
  cluster.createTopic("t", 1);
  cluster.commit({ kind: "set-replication-factor", topic: cluster.topic.id, replicationFactor: 1 });
  cluster.tick(3000, 50);
  const from = cluster.leader().machine.id;
  const to = cluster.node(3 - from);
  produce(cluster.leader(), 0, 1, 2);
  trims.DeleteRecords(cluster.leader(), 2);
  cluster.tick(500, 50);
  // The old replica misses the new leader's search, but serves the pull that completes the move.
  const { peers } = to.node.broker.partitions;
  const send = peers.send.bind(peers);
  const missed = new Set<number>();
  const served = new Set<number>();
  const late: Parameters<typeof send>[] = [];
  const spy = spyOn(peers, "send").mockImplementation((node, message) => {
    if (message.kind === "snapshot-request" && node === from && !served.has(message.request))
      missed.add(message.request);
    else if (message.kind === "snapshot-response" && isResponseLate && served.size > 0)
      late.push([node, message]);
    else send(node, message);
  });
  cluster.commit({ kind: "drain", node: nodeId(from), isMachine: false });
  cluster.tick(3000, 50);
  // The pull has started. The retry starts a search, to which the new leader responds that it has nothing.
  for (const request of missed) served.add(request);
  produce(to, 0);
  cluster.tickUntil(() => cluster.image.isOnlyOn(slot(0), nodeId(3 - from)));
  cluster.tick(1000, 50);
  expect(late.length > 0).toBe(isResponseLate);
  spy.mockRestore();
  for (const [node, message] of late) send(node, message);
  cluster.tick(1000, 50);
  return produce(to, 0);
}

test("producer state: a load finds the snapshot that moved while it searched", () => {
  expect(retryAfterMove({ isResponseLate: false })).toEqual([0]);
});

test("producer state: a load ignores a response from before a move that arrives after it", () => {
  expect(retryAfterMove({ isResponseLate: true })).toEqual([0]);
});

/** After a failover, only an impaired replica has the snapshot. It responds once `spy` is restored. */
function withImpairedHolder() {
  const cluster = new OperatedCluster(3);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const leader = cluster.leader();
  const { id } = leader.machine;
  const followers = [...cluster.nodes.values()].filter((node) => node !== leader);
  const successor = elementAt(followers, 0);
  const holder = elementAt(followers, 1);
  // The successor misses the batches and their snapshot.
  cluster.partition(id, successor.machine.id);
  produce(leader, 0, 1, 2);
  trims.DeleteRecords(leader, 3);
  const { peers } = holder.node.broker.partitions;
  const send = peers.send.bind(peers);
  const spy = spyOn(peers, "send").mockImplementation((to, message) => {
    if (message.kind !== "snapshot-response") send(to, message);
  });
  cluster.kill(id);
  cluster.fence(id);
  const { node, incarnation } =
    cluster.image.nodeOf(holder.machine.id) ?? fail("the node is registered");
  cluster.commit({ kind: "mark-node", node, incarnation, isDiskImpaired: true, isIsolated: false });
  cluster.tick(500, 50);
  expect(cluster.leader().machine.id).toBe(successor.machine.id);
  return { cluster, successor, spy };
}

test("producer state: a load waits for an impaired replica that may have the only snapshot", () => {
  const { cluster, successor, spy } = withImpairedHolder();
  produce(successor, 0);
  cluster.tick(1000, 50);
  spy.mockRestore();
  cluster.tick(1000, 50);
  expect(produce(successor, 0, 3)).toEqual([0, 3]);
});

test("producer state: a load waits for an impaired replica for a limited time", () => {
  const { cluster, successor } = withImpairedHolder();
  produce(successor, 3);
  cluster.tick(peerRequestMsMax + 500, 50);
  expect(produce(successor, 3, 4)).toEqual([3, 4]);
});

test("producer state: a chunk's state gets the deleted batches from the snapshot", () => {
  const snapshot = new ProducerTable();
  const chunk = new ProducerTable();
  snapshot.recordBatch(7, 0, 0, 1, 0, 0, 0);
  snapshot.recordBatch(8, 0, 0, 1, 1, 0, 0);
  chunk.recordBatch(7, 0, 1, 1, 2, 0, 0);
  const replay = new HeaderReplay(snapshot, 2);
  replay.continueFrom(chunk, 3, 2);
  const { table, skippedTo } = replay;
  const kindsOf = (id: number) => [0, 1, 2].map((each) => table.validate(id, 0, each, 1).kind);
  expect([skippedTo, kindsOf(7), kindsOf(8)]).toEqual([
    0,
    ["duplicate", "duplicate", "append"],
    ["duplicate", "append", "out-of-order"],
  ]);
});

test("producer state: a marker after skipped offsets makes the next transaction start at 0", () => {
  const table = new ProducerTable();
  const marker = { producerId: 7, producerEpoch: 1, coordinatorEpoch: 0, isCommit: true };
  table.recordMarker(marker, 0, 150, 150);
  table.markSkipped(5, 100);
  expect(table.validate(7, 1, 3, 1, true).kind).toBe("append");
  table.recordMarker({ ...marker, producerEpoch: 2 }, 5, 200, 200);
  const loaded = ProducerTable.fromSnapshot(table.snapshot(), 6);
  expect(loaded?.validate(7, 2, 1, 1, true).kind).toBe("out-of-order");
});
