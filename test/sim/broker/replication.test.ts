// An in-memory cluster, driven by Kafka requests: replication, failover and client-visible errors.

import { describe, expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import type { DeleteRecordsResponse } from "../../../proto/kafka/21_delete_records.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { type CopysetStrategy, copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { nodeId, noTopicId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { lookupWaitMsMax, restartSkewMs } from "../../../src/limits/limits.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchPartition,
  fetchRequest,
  listOffset,
  produceBatch,
  produceRequest,
} from "./data_requests.ts";

function leaderOf(cluster: ScriptedCluster, name = "t", index = 0): ScriptedNode {
  const slot = cluster.image.topicByName(name)?.slotOf(index);
  return cluster.node(cluster.image.leaderOf(slot ?? (-1 as Slot))); // proof: an unknown topic throws
}

const baseTimestamp = 1_700_000_000_000;

function slotOf(cluster: ScriptedCluster): Slot {
  const slot = cluster.image.topicByName("t")?.slotOf(0);
  if (slot === undefined) throw new Error("partition not found");
  return slot;
}

function withTopic(count: number, strategy: CopysetStrategy = "per_partition"): ScriptedCluster {
  const cluster = new ScriptedCluster(count, { strategy });
  createTopic(cluster.node(1), "t", 1);
  return cluster;
}

function others(cluster: ScriptedCluster, node: ScriptedNode): ScriptedNode[] {
  return [...cluster.nodes.values()].filter((each) => each !== node);
}

/** Everything that a consumer reads from the start, as base offsets. */
function readAll(cluster: ScriptedCluster): number[] {
  const found: number[] = [];
  for (let at = 0; ;) {
    const response = fetchPartition(leaderOf(cluster), at, { maxWaitMs: 0 });
    cluster.tick(200);
    expect(response?.errorCode).toBe(ErrorCode.NONE);
    const some = baseOffsets(response?.records);
    const last = some.at(-1);
    if (last === undefined) return found;
    found.push(...some);
    at = last + 1;
  }
}

describe("replication", () => {
  test("a batch is acknowledged by two replicas and reaches the third", () => {
    const cluster = withTopic(3);
    const leader = leaderOf(cluster);
    expect(produceBatch(leader, batchOf(["a"]))).toMatchObject({ errorCode: 0, baseOffset: 0 });
    expect(produceBatch(leader, batchOf(["b"]))).toMatchObject({ errorCode: 0, baseOffset: 1 });
    for (const node of cluster.nodes.values()) expect(node.store.keys.length).toBe(1);
    expect(baseOffsets(fetchPartition(leader, 0)?.records)).toEqual([0, 1]);
  });

  test("a leader that cannot confirm its leadership does not report an out-of-order sequence", () => {
    const leader = leaderOf(withTopic(3));
    const from = (baseSequence: number) =>
      batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence });
    expect(produceBatch(leader, from(0))?.errorCode).toBe(ErrorCode.NONE);
    expect(produceBatch(leader, from(5))?.errorCode).toBe(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER);
    const result = { code: ErrorCode.REQUEST_TIMED_OUT, message: null };
    leader.propose = (request) =>
      leader.post({ kind: "proposed", request, outcome: { kind: "rejected", result } });
    expect(produceBatch(leader, from(5))?.errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  });

  test("a follower's error includes the current leader", () => {
    const cluster = withTopic(3);
    const leader = leaderOf(cluster);
    const [other] = others(cluster, leader);
    if (other === undefined) throw new Error("expected three nodes");
    const currentLeader = { leaderId: leader.settings.nodeId, leaderEpoch: 1 };
    const rejected = { errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER, currentLeader };
    expect(produceBatch(other, batchOf(["a"]), { version: 10 })).toMatchObject(rejected);
    expect(fetchPartition(other, 0)).toMatchObject(rejected);
  });

  test("a batch without a write quorum is acknowledged when a replica returns", () => {
    const cluster = withTopic(3);
    const leader = leaderOf(cluster);
    const [one, two] = others(cluster, leader).map(({ settings }) => settings.nodeId);
    cluster.kill(one ?? 0);
    cluster.kill(two ?? 0);
    expect(produceBatch(leader, batchOf(["a"]))).toBeUndefined();
    cluster.restart(one ?? 0);
    cluster.tick(500);
    expect(leader.responses.at(-1)?.response).toMatchObject({
      topics: [{ partitions: [{ errorCode: 0, baseOffset: 0 }] }],
    });
  });

  test("a batch without a write quorum times out", () => {
    const cluster = withTopic(3);
    const leader = leaderOf(cluster);
    const ids = others(cluster, leader).map(({ settings }) => settings.nodeId);
    for (const id of ids) cluster.kill(id);
    const call = leader.send("Produce", 9, { ...produceRequest(batchOf(["a"])), timeoutMs: 300 });
    cluster.tick(200);
    expect(leader.responseTo(call)).toBeUndefined();
    cluster.tick(200);
    const timedOut = { errorCode: ErrorCode.REQUEST_TIMED_OUT, baseOffset: -1 };
    expect(leader.responseTo(call)).toMatchObject({ topics: [{ partitions: [timedOut] }] });
    const responses = leader.responses.length;
    for (const id of ids) cluster.restart(id);
    cluster.tick(500);
    expect(leader.responses.length).toBe(responses);
    expect(produceBatch(leader, batchOf(["b"]))).toMatchObject({ errorCode: 0, baseOffset: 1 });
  });

  test.each([...copysetStrategies])("%s: acknowledged records survive a failover", (strategy) => {
    const cluster = withTopic(5, strategy);
    const first = leaderOf(cluster);
    for (let i = 0; i < 20; i += 1)
      expect(produceBatch(first, batchOf([`a${i}`]))).toMatchObject({
        errorCode: 0,
        baseOffset: i,
      });
    cluster.kill(first.settings.nodeId);
    cluster.fence(first.settings.nodeId);
    cluster.tick(300);
    const second = leaderOf(cluster);
    expect(second).not.toBe(first);
    for (let i = 20; i < 30; i += 1)
      expect(produceBatch(second, batchOf([`b${i}`]))).toMatchObject({
        errorCode: 0,
        baseOffset: i,
      });
    expect(readAll(cluster)).toEqual(Array.from({ length: 30 }, (_, i) => i));
    cluster.restart(first.settings.nodeId);
    cluster.tick(2_000);
    expect(readAll(cluster)).toEqual(Array.from({ length: 30 }, (_, i) => i));
  });

  test("a new leader loads producer state before the first batch arrives", () => {
    const cluster = withTopic(3);
    const first = leaderOf(cluster);
    const batch = (baseSequence: number) =>
      batchOf(["x"], { producerId: 7, producerEpoch: 0, baseSequence });
    expect(produceBatch(first, batch(0))).toMatchObject({ errorCode: 0, baseOffset: 0 });
    cluster.kill(first.settings.nodeId);
    cluster.fence(first.settings.nodeId);
    cluster.tick(300);
    const { producers } = leaderOf(cluster).node.broker.partitions;
    expect(producers.isReady(slotOf(cluster), true)).toBe(true);
  });

  test("a batch waiting for producer state keeps its order when leadership is lost", () => {
    const cluster = withTopic(3);
    const first = leaderOf(cluster);
    const batch = (baseSequence: number, producerId = 7) =>
      batchOf(["x"], { producerId, producerEpoch: 0, baseSequence });
    expect(produceBatch(first, batch(0))?.errorCode).toBe(ErrorCode.NONE);
    // Snapshot reads hang on every node, so the next leader's load does not complete.
    const resumes = Array.from(cluster.nodes.values(), (node) => {
      node.node.broker.partitions.recentHeaders.read = () => null;
      const read = spyOn(node, "readProducerSnapshot").mockReturnValue();
      return () => {
        const calls = [...read.mock.calls];
        read.mockRestore();
        for (const [slot] of calls) node.readProducerSnapshot(slot);
      };
    });
    cluster.kill(first.settings.nodeId);
    cluster.fence(first.settings.nodeId);
    cluster.tick(300);
    const second = leaderOf(cluster);
    const call = second.send("Produce", 9, produceRequest(batch(0, 8)));
    second.runUntilIdle();
    cluster.fence(second.settings.nodeId);
    cluster.tick(300);
    const rejected = { errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER };
    expect(second.responseTo(call)).toMatchObject({ topics: [{ partitions: [rejected] }] });
    for (const resume of resumes) resume();
    const { nodeId: node } = second.settings;
    cluster.restart(first.settings.nodeId);
    cluster.commit({
      kind: "unfence",
      node,
      incarnation: cluster.image.nodeOf(node)?.incarnation ?? 0,
    });
    const topic = cluster.image.topicByName("t")?.id ?? noTopicId;
    cluster.commit({
      kind: "transfer",
      partitions: [{ topic, partition: partitionIndex(0), leader: node }],
    });
    cluster.tick(300);
    expect(produceBatch(second, batch(1, 8))?.errorCode).toBe(ErrorCode.NOT_ENOUGH_REPLICAS);
    expect(produceBatch(second, batch(0, 8))?.errorCode).toBe(ErrorCode.NONE);
  });

  test.each([...copysetStrategies])(
    "%s: a batch retried after a failover keeps its offset",
    (strategy) => {
      const cluster = withTopic(5, strategy);
      const first = leaderOf(cluster);
      const batch = (sequence: number) =>
        batchOf(["x"], { producerId: 7, producerEpoch: 0, baseSequence: sequence });
      for (let i = 0; i < 9; i += 1)
        expect(produceBatch(first, batch(i))).toMatchObject({ errorCode: 0, baseOffset: i });
      cluster.kill(first.settings.nodeId);
      cluster.fence(first.settings.nodeId);
      cluster.tick(300);
      const again = { errorCode: 0, baseOffset: 8 };
      const call = leaderOf(cluster).send("Produce", 9, produceRequest(batch(8)));
      cluster.tick(300);
      expect(leaderOf(cluster).responseTo(call)).toMatchObject({
        topics: [{ partitions: [again] }],
      });
      expect(produceBatch(leaderOf(cluster), batch(9))).toMatchObject({
        errorCode: 0,
        baseOffset: 9,
      });
      const gap = { errorCode: ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER };
      expect(produceBatch(leaderOf(cluster), batch(11))).toMatchObject(gap);
    },
  );

  test("a reassignment waits while its source cannot read its disk", () => {
    const cluster = new ScriptedCluster(3, { replicationFactor: 1, writeQuorum: 1 });
    createTopic(cluster.node(1), "t", 1);
    const source = leaderOf(cluster);
    for (const value of ["a", "b"]) produceBatch(source, batchOf([value]));
    const topic = cluster.image.topicByName("t")?.id ?? noTopicId;
    const nodes = [(source.settings.nodeId % 3) + 1];
    cluster.commit({
      kind: "reassign",
      partitions: [{ topic, partition: partitionIndex(0), nodes }],
    });
    // The new leader seals the epoch at once, and starts copying it in the next tick.
    cluster.runUntilIdle();
    source.store.failsDigests = true;
    cluster.tick(2000);
    expect(source.store.keys, "the only replica").toHaveLength(1);
    source.store.failsDigests = false;
    cluster.tick(3000);
    expect(source.store.keys).toHaveLength(0);
    expect(readAll(cluster)).toEqual([0, 1]);
  });

  test("a replica that missed records gets them after another one is removed by force", () => {
    const cluster = withTopic(3);
    const leader = leaderOf(cluster);
    const [behind = 0, removed = 0] = others(cluster, leader).map(
      ({ settings }) => settings.nodeId,
    );
    for (const peer of [leader.settings.nodeId, removed]) cluster.partition(peer, behind);
    produceBatch(leader, batchOf(["a"]));
    cluster.tick(15_000, 100);
    cluster.kill(removed);
    cluster.fence(removed);
    cluster.commit({ kind: "unregister", node: nodeId(removed), force: true });
    cluster.nodes.delete(nodeId(removed));
    cluster.tick(1000);
    const stored = () =>
      [...cluster.node(behind).store.streams.values()].flatMap(({ batches }) => batches);
    expect(stored()).toHaveLength(0);
    cluster.heal();
    cluster.tick(5000, 100);
    expect(stored(), "the missed batch").toHaveLength(1);
  });

  test("a long poll completes when its node loses leadership", () => {
    const cluster = withTopic(3);
    const leader = leaderOf(cluster);
    const call = leader.send("Fetch", 12, fetchRequest(0, { maxWaitMs: 60_000 }));
    cluster.tick(100);
    expect(leader.responseTo(call)).toBeUndefined();
    cluster.fence(leader.settings.nodeId);
    const partitions = [{ errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER }];
    expect(leader.responseTo(call)).toMatchObject({ responses: [{ partitions }] });
  });

  test("a new epoch fences new, parked and reading fetches, even under the same leader", () => {
    const cluster = withTopic(4);
    const first = leaderOf(cluster);
    produceBatch(first, batchOf(["a"]));
    const topic = cluster.image.topicByName("t")?.id ?? noTopicId;
    const [one, two, three] = others(cluster, first).map(({ settings }) => settings.nodeId);
    const fetchAt = (offset: number, connection: number) =>
      first.send("Fetch", 12, fetchRequest(offset, { epoch: 1, maxWaitMs: 60_000 }), connection);
    first.heldReads = [];
    const calls = [fetchAt(0, 2), fetchAt(1, 3)];
    cluster.runUntilIdle();
    expect(calls.map((call) => first.responseTo(call))).toEqual([undefined, undefined]);
    for (const nodes of [
      [one, two],
      [two, three],
    ] as const)
      cluster.commit({
        kind: "reassign",
        partitions: [
          {
            topic,
            partition: partitionIndex(0),
            nodes: [first.settings.nodeId, ...nodes].map((node) => nodeId(node ?? 0)),
          },
        ],
      });
    cluster.runUntilIdle();
    cluster.tick(100);
    produceBatch(first, batchOf(["b"]));
    const epoch = cluster.image.epochOf(slotOf(cluster));
    expect(epoch).toBeGreaterThan(1);
    expect(leaderOf(cluster)).toBe(first);
    calls.push(fetchAt(0, 4));
    first.releaseReads();
    for (const call of calls)
      expect(first.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0]).toMatchObject({
        errorCode: ErrorCode.FENCED_LEADER_EPOCH,
        currentLeader: { leaderId: first.settings.nodeId, leaderEpoch: epoch },
        records: new Uint8Array(0),
      });
    expect(baseOffsets(fetchPartition(first, 0, { epoch })?.records)).toEqual([0, 1]);
    cluster.kill(first.settings.nodeId);
    cluster.fence(first.settings.nodeId);
    cluster.tick(300);
    const fenced = { errorCode: ErrorCode.FENCED_LEADER_EPOCH };
    expect(fetchPartition(leaderOf(cluster), 0, { epoch })).toMatchObject(fenced);
  });

  for (const isReassigned of [false, true])
    test(`a batch that contains the log start survives a failover (reassigned: ${isReassigned})`, () => {
      const cluster = withTopic(6);
      const first = leaderOf(cluster);
      for (const letter of "abc")
        produceBatch(first, batchOf([`${letter}0`, `${letter}1`, `${letter}2`]));
      const partition = { partitionIndex: 0, offset: 7 };
      const request = { topics: [{ name: "t", partitions: [partition] }], timeoutMs: 1000 };
      const deletion = first.request<DeleteRecordsResponse>("DeleteRecords", 1, request);
      expect(deletion?.topics[0]?.partitions[0]).toMatchObject({ errorCode: 0, lowWatermark: 7 });
      const topic = cluster.image.topicByName("t")?.id ?? noTopicId;
      const nodes = others(cluster, first)
        .filter(({ node }) => node.broker.partitions.isStored(slotOf(cluster)) === false)
        .map(({ settings }) => settings.nodeId);
      expect(nodes.length).toBe(3);
      if (isReassigned)
        cluster.commit({
          kind: "reassign",
          partitions: [{ topic, partition: partitionIndex(0), nodes }],
        });
      cluster.runUntilIdle();
      if (isReassigned) cluster.tick(5000);
      cluster.kill(first.settings.nodeId);
      cluster.fence(first.settings.nodeId);
      cluster.tick(300);
      expect(baseOffsets(fetchPartition(leaderOf(cluster), 7)?.records)).toEqual([6]);
      expect(fetchPartition(leaderOf(cluster), 6)?.errorCode).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
      expect(`${produceBatch(leaderOf(cluster), batchOf(["d"]))?.baseOffset}`).toBe("9");
    });

  test("a recovering partition never returns OFFSET_OUT_OF_RANGE", () => {
    const cluster = withTopic(3);
    const first = leaderOf(cluster);
    for (let i = 0; i < 5; i += 1) produceBatch(first, batchOf([`a${i}`]));
    const [one, two] = others(cluster, first).map(({ settings }) => settings.nodeId);
    cluster.kill(first.settings.nodeId);
    cluster.kill(two ?? 0);
    cluster.fence(first.settings.nodeId);
    const second = cluster.node(one ?? 0);
    expect(leaderOf(cluster)).toBe(second);
    const request = (maxWaitMs: number) => second.send("Fetch", 12, fetchRequest(5, { maxWaitMs }));
    const codeOf = (call: ReturnType<typeof request>): number | undefined =>
      second.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0]?.errorCode;
    const short = request(100);
    const long = request(60_000);
    cluster.tick(1_000);
    expect([codeOf(short), codeOf(long)]).toEqual([ErrorCode.OFFSET_NOT_AVAILABLE, undefined]);
    cluster.restart(two ?? 0);
    cluster.tick(restartSkewMs + 500);
    expect(produceBatch(second, batchOf(["b"]))).toMatchObject({ errorCode: 0, baseOffset: 5 });
    expect(codeOf(long)).toBe(ErrorCode.NONE);
  });

  test("a recovering partition does not block the other partitions of a fetch", () => {
    const cluster = new ScriptedCluster(5);
    const create = (name: string, brokerIds: readonly number[]): void => {
      const assignment = { assignments: [{ partitionIndex: 0, brokerIds }], configs: [] };
      const topic = { name, numPartitions: -1, replicationFactor: -1, ...assignment };
      const request = { topics: [topic], timeoutMs: 1_000, validateOnly: false };
      cluster.node(5).request("CreateTopics", 7, request);
    };
    create("stuck", [1, 2, 3]);
    for (const id of [1, 2]) cluster.kill(id);
    for (const id of [2, 1]) cluster.fence(id);
    const reader = leaderOf(cluster, "stuck");
    const alive = [3, 4, 5].filter((id) => id !== reader.settings.nodeId);
    create("well", [reader.settings.nodeId, ...alive]);
    expect(produceBatch(reader, batchOf(["a"]), { name: "well" })?.errorCode).toBe(0);
    const topics = ["stuck", "well"].flatMap((name) => [...fetchRequest(0, { name }).topics]);
    const request = { ...fetchRequest(0, { maxWaitMs: 60_000 }), topics };
    const parts = reader
      .request<FetchResponse>("Fetch", 12, request)
      ?.responses.map(({ partitions }) => partitions[0]);
    expect(parts?.map((part) => part?.errorCode)).toEqual([ErrorCode.OFFSET_NOT_AVAILABLE, 0]);
    expect(baseOffsets(parts?.[1]?.records)).toEqual([0]);
  });

  test("a timestamp lookup succeeds only if unreachable nodes cannot hide an earlier record", () => {
    const cluster = withTopic(6, "per_record_coordinator");
    const leader = leaderOf(cluster);
    for (let i = 0; i < 9; i += 1) produceBatch(leader, batchOf([`a${i}`], {}, baseTimestamp + i));
    expect(listOffset(leader, baseTimestamp + 4)).toMatchObject({ errorCode: 0, offset: 4 });
    const [one, two] = others(cluster, leader).map(({ settings }) => settings.nodeId);
    cluster.kill(one ?? 0);
    expect(listOffset(leader, baseTimestamp + 5)).toMatchObject({ errorCode: 0, offset: 5 });
    cluster.kill(two ?? 0);
    expect(listOffset(leader, baseTimestamp + 6)).toBeUndefined();
    cluster.tick(lookupWaitMsMax);
    const partitions = [{ errorCode: ErrorCode.KAFKA_STORAGE_ERROR, offset: -1 }];
    expect(leader.responses.at(-1)?.response).toMatchObject({ topics: [{ partitions }] });
  });

  test("a response to a lookup of the previous process is not taken for a new one", () => {
    const cluster = withTopic(3);
    const before = leaderOf(cluster);
    produceBatch(before, batchOf(["a"], {}, baseTimestamp));
    const held: (() => void)[] = [];
    for (const node of others(cluster, before)) {
      const lookup = node.lookup.bind(node);
      node.lookup = (...args) => void held.push(() => lookup(...args));
    }
    // The followers will find nothing for this timestamp.
    expect(listOffset(before, baseTimestamp + 1)).toBeUndefined();

    const { nodeId: id } = before.settings;
    cluster.kill(id);
    const after = cluster.restart(id);
    for (let i = 0; i < 2 && leaderOf(cluster) !== after; i += 1) {
      const { nodeId: other } = leaderOf(cluster).settings;
      cluster.tick(1000, 50);
      cluster.fence(other);
      cluster.unfence(other);
    }
    cluster.tick(500, 50);
    // Without its own result, the leader relies on the followers.
    after.lookup = () => {};
    expect(listOffset(after, baseTimestamp)).toBeUndefined();
    for (const lookup of held) lookup();
    cluster.runUntilIdle();
    const partitions = [{ errorCode: ErrorCode.NONE, offset: 0 }];
    expect(after.responses.at(-1)?.response).toMatchObject({ topics: [{ partitions }] });
  });

  test("a node that may have lost its fence forces a new epoch", () => {
    for (const isCorrupt of [false, true]) {
      const cluster = withTopic(3);
      const leader = leaderOf(cluster);
      const epoch = cluster.image.epochOf(slotOf(cluster));
      const [other] = others(cluster, leader);
      if (other === undefined) throw new Error("expected three nodes");
      const id = other.settings.nodeId;
      cluster.kill(id);
      cluster.node(id).store.isCorrupt = isCorrupt;
      cluster.restart(id);
      expect(produceBatch(leader, batchOf(["b"]))?.errorCode).toBe(0);
      cluster.tick(300);
      expect(cluster.image.epochOf(slotOf(cluster)) > epoch).toBe(isCorrupt);
    }
  });

  test.each([...copysetStrategies])("%s: a wiped disk is repaired", (strategy) => {
    const cluster = withTopic(3, strategy);
    const leader = leaderOf(cluster);
    for (let i = 0; i < 9; i += 1) produceBatch(leader, batchOf([`a${i}`]));
    const [other] = others(cluster, leader);
    if (other === undefined) throw new Error("expected three nodes");
    const id = other.settings.nodeId;
    cluster.kill(id);
    cluster.restart(id, { losesDisk: true });
    expect(cluster.image.nodeOf(id)?.isLimbo).toBe(true);
    for (let i = 0; i < 9; i += 1) {
      expect(produceBatch(leader, batchOf([`b${i}`]))?.errorCode).toBe(0);
      cluster.tick(1000);
    }
    expect(cluster.image.nodeOf(id)?.isLimbo).toBe(false);
    // Only the leader and the repaired node remain.
    cluster.kill(
      others(cluster, leader).find((each) => each.settings.nodeId !== id)?.settings.nodeId ?? 0,
    );
    expect(readAll(cluster).length).toBe(18);
  });

  test("a fetch can start in a batch that extends into the next block", () => {
    const cluster = withTopic(7, "per_record_coordinator");
    const old = leaderOf(cluster).settings.nodeId;
    const batch = batchOf(Array.from({ length: 3000 }, () => "x"));
    for (let i = 0; i < 6; i += 1) produceBatch(leaderOf(cluster), batch);
    cluster.tick(100);
    // The next leader has none of these batches cached.
    cluster.kill(old);
    cluster.fence(old);
    cluster.tick(500);
    cluster.restart(old);
    cluster.tick(1_000);
    for (let at = 500; at < 18_000; at += 500) {
      const leader = leaderOf(cluster);
      const call = leader.send("Fetch", 12, fetchRequest(at));
      cluster.tick(200);
      const response = leader.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
      expect([at, response?.errorCode, baseOffsets(response?.records)[0]]).toEqual([
        at,
        0,
        at - (at % 3000),
      ]);
    }
  });
});

test("a produce waits for its own timeout, unless the node loses the controller", () => {
  const cluster = withTopic(3);
  const leader = leaderOf(cluster);
  for (const { settings } of others(cluster, leader)) cluster.kill(settings.nodeId);
  // Keep the leader from resigning.
  leader.propose = () => {};
  const call = leader.send("Produce", 9, { ...produceRequest(batchOf(["a"])), timeoutMs: 30_000 });
  cluster.tick(10_000);
  expect(leader.responseTo(call)).toBeUndefined();
  const state = { hasController: false, stopped: [], unreachable: [] };
  leader.post({ kind: "controller-state", state });
  cluster.tick(100);
  const partitions = [{ errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER }];
  expect(leader.responseTo(call)).toMatchObject({ topics: [{ partitions }] });
});

test("a read from slow replicas succeeds when a response finally arrives", () => {
  const cluster = withTopic(3);
  const leader = leaderOf(cluster);
  produceBatch(leader, batchOf(["a"]));
  leader.store.lose(slotOf(cluster), 1);
  const delayed: (() => void)[] = [];
  for (const replica of others(cluster, leader)) {
    const readBatches = replica.readBatches.bind(replica);
    replica.readBatches = (...request) => void delayed.push(() => readBatches(...request));
  }
  const call = leader.send("Fetch", 12, fetchRequest(0));
  cluster.tick(2_000);
  delayed[0]?.();
  cluster.tick(20);
  expect(
    baseOffsets(leader.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0]?.records),
  ).toEqual([0]);
});
