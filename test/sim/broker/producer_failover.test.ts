// What a new leader reads from disk to load producer state (ADR 14).

import { describe, expect, spyOn, test } from "bun:test";
import { nodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { producerSnapshotDelayMs } from "../../../src/limits/limits.ts";
import type { ScriptedOptions } from "../scripted.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

function start(nodeCount: number, options: ScriptedOptions = {}) {
  const cluster = new OperatedCluster(nodeCount, options);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const nodes = () => [...cluster.nodes.values()];
  /** The producer's first batch, or its retry. Returns the offset. */
  const produce = (producerId: number): number | undefined =>
    produceBatch(
      cluster.leader(),
      batchOf(["a"], { producerId, producerEpoch: 0, baseSequence: 0 }),
    )?.baseOffset;
  return {
    cluster,
    nodes,
    produce,
    /** Each of these producers must get the offset that equals its ID. */
    expectOffsets: (from: number, to: number): void => {
      for (let id = from; id < to; id += 1) expect(produce(id)).toBe(id);
    },
    producePlain: (count: number) =>
      produceBatch(cluster.leader(), batchOf(Array(count).fill("p"))),
    awaitSnapshot: () => cluster.tick(producerSnapshotDelayMs + 1000, 500),
    /** The offsets of the headers that any disk has read since the last call. */
    takeReads: () =>
      [...new Set(nodes().flatMap(({ store }) => store.headersRead.splice(0)))].sort(
        (a, b) => a - b,
      ),
    failOver: (): void => {
      const { id } = cluster.leader().machine;
      cluster.kill(id);
      cluster.fence(id);
      cluster.tick(500, 50);
    },
    restartAll: (): void => {
      for (const { store } of nodes()) store.syncAll();
      for (let id = 1; id <= nodeCount; id += 1) cluster.kill(id);
      for (let id = 1; id <= nodeCount; id += 1) cluster.restart(id);
      cluster.tick(3000, 100);
    },
  };
}

describe.each([...copysetStrategies])("producer failover (%s)", (strategy) => {
  test("a new leader reads no batch, and no snapshot that a replica has received", () => {
    const { nodes, expectOffsets, awaitSnapshot, failOver, takeReads } = start(3, { strategy });
    expectOffsets(0, 20);
    awaitSnapshot();
    expectOffsets(20, 30);
    const reads = nodes().map(({ store }) => spyOn(store, "readProducerSnapshot"));
    failOver();
    expectOffsets(0, 31);
    expect([takeReads(), reads.flatMap(({ mock }) => mock.calls)]).toEqual([[], []]);
  });

  test("batches that were in flight at the old leader keep their offsets behind newer ones", () => {
    const { cluster, awaitSnapshot, failOver, restartAll } = start(3, { strategy });
    const expectOffsets = (from: number, to: number): void => {
      for (let baseSequence = from; baseSequence < to; baseSequence += 1) {
        const batch = batchOf(["a"], { producerId: 1, producerEpoch: 0, baseSequence });
        const response = produceBatch(cluster.leader(), batch);
        expect(response).toMatchObject({ errorCode: 0, baseOffset: baseSequence });
      }
    };
    expectOffsets(0, 8);
    failOver();
    expectOffsets(8, 30);
    awaitSnapshot();
    expectOffsets(3, 8);
    restartAll();
    expectOffsets(25, 31);
  });

  test.each([4, 1000])("a ring of %d headers is completed from disk", (ring) => {
    const { nodes, expectOffsets, failOver, takeReads } = start(5, { strategy });
    for (const { node } of nodes()) node.broker.partitions.recentHeaders.limits = { ring, page: 3 };
    expectOffsets(0, 30);
    failOver();
    expectOffsets(0, 31);
    expect(takeReads().length > 0).toBe(ring < 30);
  });

  test("a crash of all nodes replays only the last seconds", () => {
    const { expectOffsets, awaitSnapshot, restartAll, takeReads } = start(5, { strategy });
    expectOffsets(0, 20);
    awaitSnapshot();
    expectOffsets(20, 22);
    restartAll();
    expectOffsets(0, 23);
    expect(takeReads()).toEqual([20, 21]);
  });
});

test.each([1, 3])(
  "producer failover: a clean stop leaves nothing to replay (%d nodes)",
  (count) => {
    const { cluster, expectOffsets, restartAll, takeReads } = start(count);
    expectOffsets(0, 5);
    cluster.leader().post({ kind: "hand-over" });
    cluster.tick(100);
    restartAll();
    expectOffsets(0, 6);
    expect(takeReads()).toEqual([]);
  },
);

test.each(["recent", "idle"])("producer failover: %s state loads without a message", (kind) => {
  const { cluster, nodes, expectOffsets, awaitSnapshot, failOver } = start(3);
  expectOffsets(0, 5);
  awaitSnapshot();
  if (kind === "recent") expectOffsets(5, 8);
  else for (let round = 0; round < 2; round += 1) awaitSnapshot();
  const sends = nodes().map(({ node }) => spyOn(node.broker.partitions.peers, "send"));
  failOver();
  const { producerLoader } = cluster.leader().node.broker.partitions;
  expect(producerLoader.memoryLoadCount).toBe(Number(kind === "recent"));
  expectOffsets(0, 9);
  expect(producerLoader.memoryLoadCount).toBe(1);
  const kinds = sends.flatMap(({ mock }) => mock.calls.map(([, message]) => message.kind));
  expect(kinds.filter((each) => /^(snapshot|headers)-/.test(each))).toEqual([]);
});

test("producer failover: a load from memory skips the orphans of an earlier leadership", () => {
  const { cluster, produce, expectOffsets } = start(3);
  expectOffsets(0, 1);
  const first = cluster.leader().machine.id;
  for (const other of [1, 2, 3]) if (other !== first) cluster.partition(first, other);
  expect(produce(2)).toBeUndefined();
  cluster.fence(first);
  cluster.tick(500, 50);
  expectOffsets(1, 2);
  cluster.heal();
  cluster.unfence(first);
  cluster.tick(2000, 50);
  // A handover would write a snapshot.
  cluster.kill(cluster.leader().machine.id);
  const partitions = [{ topic: cluster.topic.id, partition: partitionIndex(0), leader: first }];
  cluster.commit({ kind: "transfer", partitions });
  cluster.tick(500, 50);
  expect(cluster.node(first).node.broker.partitions.producerLoader.memoryLoadCount).toBe(1);
  expect([produce(2), produce(1)]).toEqual([2, 1]);
});

test("producer failover: a transfer to a restarted node leaves nothing to replay", () => {
  const { cluster, expectOffsets, takeReads } = start(3);
  expectOffsets(0, 5);
  const leader = nodeId((cluster.leader().machine.id % 3) + 1);
  cluster.restart(leader);
  cluster.tick(1000);
  const partitions = [{ topic: cluster.topic.id, partition: partitionIndex(0), leader }];
  cluster.commit({ kind: "transfer", partitions });
  cluster.tick(1000);
  expectOffsets(0, 6);
  expect([cluster.leader().machine.id, takeReads()]).toEqual([leader, []]);
});

test("producer failover: an idle partition keeps its snapshot when every disk is replaced in turn", () => {
  const { cluster, producePlain, produce, awaitSnapshot, restartAll, takeReads } = start(3);
  producePlain(5);
  awaitSnapshot();
  for (const id of [1, 2, 3]) {
    cluster.restart(id, { losesDisk: true });
    cluster.tick(5000, 50);
  }
  restartAll();
  expect([produce(7), takeReads()]).toEqual([5, []]);
});

test("producer failover: the first idempotent producer does not replay the batches of others", () => {
  const { producePlain, produce, awaitSnapshot, restartAll, takeReads } = start(1);
  for (let round = 0; round < 2; round += 1) {
    producePlain(2000);
    awaitSnapshot();
    awaitSnapshot();
    restartAll();
  }
  takeReads();
  expect([produce(7), takeReads()]).toEqual([4000, []]);
});

test("producer failover: a long log without a snapshot is replayed only for an idempotent producer", () => {
  const { cluster, producePlain, produce, restartAll, takeReads } = start(1);
  producePlain(2000);
  restartAll();
  producePlain(1);
  cluster.tick(producerSnapshotDelayMs + 200, 100);
  const blocked: Slot[] = [...cluster.leader().node.broker.partitions.producers.blockedSlots()];
  expect([takeReads(), blocked]).toEqual([[], []]);
  expect([produce(7), takeReads()]).toEqual([2001, [0]]);
});
