// Striped partitions while nodes join, fail, fill up and leave (ADR 97).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { copysetAt, nodesetOf } from "../../../src/contracts/log/copyset.ts";
import { buildImage, snapshotOf } from "../../../src/core/metadata/fixture.ts";
import { messageTables } from "../../../src/core/partition/peers/peer_messages.ts";
import { restartWaitMs } from "../../../src/limits/limits.ts";
import { encodeMetadata } from "../../../src/wire/metadata_records.ts";
import { ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { delayMetadata } from "./coordinator_faults.ts";
import { batchOf, listOffset, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";
import { begin } from "./transaction_requests.ts";

const strategy = "per_record_coordinator";
const batchBytes = batchOf(["x".repeat(1000)]).byteLength;

class StripedCluster extends OperatedCluster {
  constructor(nodes: number, { kafka, ...options }: ScriptedOptions = {}, partitions = 1) {
    const configs = { "log.retention.check.interval.ms": "200", ...kafka };
    super(nodes, { strategy, blockShift: 0, kafka: configs, ...options });
    this.createTopic("t", partitions);
  }

  get slot(): Slot {
    return this.topic.slots[0] as Slot;
  }

  get nodeset(): number[] {
    return nodesetOf(this.image.placementOf(this.slot).table).toSorted((a, b) => a - b);
  }

  settle(): void {
    this.tickUntil(
      () => !this.image.isReassigning(this.slot) && this.image.epochStateOf(this.slot) === "open",
    );
  }

  /** The batches that each node writes during `act`. */
  writes(act: () => void): Map<number, number> {
    const written = (id: number): number => this.node(id).store.writtenBytes / batchBytes;
    const before = new Map(Array.from(this.nodes.keys(), (id) => [id, written(id)]));
    act();
    return new Map(
      Array.from(this.nodes.keys(), (id) => [id, written(id) - (before.get(id) ?? 0)]),
    );
  }

  /** The bytes on all disks, after the stores have had time to merge. */
  storedBytes(): number {
    this.tick(500, 50);
    const batches = [...this.nodes.values()].flatMap(({ store }) =>
      [...store.streams.values()].flatMap((stream) => stream.batches),
    );
    return batches.reduce((sum, { bytes }) => sum + bytes.byteLength, 0);
  }

  setReplicationFactor(replicationFactor: number): void {
    expect(
      this.commit({ kind: "set-replication-factor", topic: this.topic.id, replicationFactor }),
    ).toMatchObject({ result: { code: ErrorCode.NONE } });
  }

  /** Runs until the reassignment waits only for this node, whose reads are held back. */
  reassignExcept(id: number, start: () => void): void {
    this.node(id).heldReads = [];
    start();
    // The others wait this long for its digest.
    this.tick(restartWaitMs, 200);
    this.tick(2000, 50);
    expect(this.image.reassignmentOf(this.slot)?.caughtUp.length).toBeGreaterThan(0);
  }

  get retainedBatches(): number {
    const { partitions } = this.leader().node.broker;
    return partitions.highWatermarkOf(this.slot) - this.image.logStartOf(this.slot);
  }
}

const total = (writes: Map<number, number>): number => writes.values().reduce((a, b) => a + b);

test("striping: new nodes get an even share of the writes, and nothing is copied", () => {
  const cluster = new StripedCluster(5, { kafka: { "pyralog.auto.rebalance.delay.ms": "500" } });
  cluster.fill(40);
  const copied = cluster.writes(() => {
    cluster.addNode();
    cluster.addNode();
    cluster.tickUntil(() => cluster.image.rebalance.state === "completed");
  });
  expect(total(copied)).toBe(0);
  const writes = cluster.writes(() => cluster.fill(60));
  expect(cluster.nodeset.map((id) => writes.get(id))).toEqual(Array(6).fill(30));
});

test.each(["per_record_hybrid", strategy] as const)(
  "striping: a drain copies exactly what the node stored (%s)",
  (each) => {
    const cluster = new StripedCluster(5, { strategy: each });
    cluster.fill(40);
    cluster.addNode();
    cluster.settle();
    cluster.fill(40);
    const node = nodeId(cluster.nodeset[1] ?? 0);
    const stored = cluster.storedBatches(node);
    const copied = cluster.writes(() => {
      cluster.commit({ kind: "drain", node, isMachine: false });
      cluster.tickUntil(() => cluster.storedBatches(node) === 0);
    });
    expect(stored).toBeGreaterThan(30);
    expect(total(copied)).toBe(stored);
    expect(cluster.readAll()).toEqual([80]);
  },
);

test("striping: a drain is part of snapshots, and continues with a new leader", () => {
  const cluster = new StripedCluster(6);
  cluster.fill(50);
  const node = nodeId(cluster.nodeset[4] ?? 0);
  cluster.commit({ kind: "drain", node, isMachine: false });
  const { settings } = cluster.image;
  const restored = buildImage(settings, snapshotOf(cluster.image));
  expect(restored.reassignmentOf(cluster.slot)?.moves).toHaveLength(1);
  expect(snapshotOf(restored)).toEqual(snapshotOf(cluster.image));
  const leader = cluster.image.leaderOf(cluster.slot);
  cluster.fence(leader);
  cluster.unfence(leader);
  cluster.tickUntil(() => cluster.storedBatches(node) === 0);
  expect(cluster.readAll()).toEqual([50]);
});

test("striping: a reassignment sets the nodeset of old and new records", () => {
  const cluster = new StripedCluster(7);
  cluster.fill(60);
  const name = { topic: cluster.topic.id, partition: partitionIndex(0) };
  const reassign = (nodes: number[]) =>
    cluster.commit({ kind: "reassign", partitions: [{ ...name, nodes }] });
  const { nodeset } = cluster;
  expect(reassign(nodeset.slice(0, 3))).toMatchObject({
    partitions: [{ code: ErrorCode.INVALID_REPLICA_ASSIGNMENT }],
  });
  const kept = nodeset.slice(0, 4);
  const dropped = nodeset.slice(4);
  expect(total(cluster.writes(() => (reassign(kept), cluster.settle())))).toBe(60);
  cluster.addNode();
  cluster.fill(4);
  expect([cluster.nodeset, dropped.map((id) => cluster.storedBatches(id))]).toEqual([kept, [0, 0]]);
  expect(cluster.readAll()).toEqual([64]);
  reassign([...cluster.nodes.keys()]);
  expect(cluster.nodeset).toHaveLength(7);
});

test("striping: a lower replication factor frees space, and a higher one copies again", () => {
  const cluster = new StripedCluster(6);
  cluster.fill(60);
  const stored = [2, 3].map((factor) => {
    cluster.setReplicationFactor(factor);
    cluster.settle();
    return cluster.storedBytes();
  });
  expect(stored).toEqual([2 * 60 * batchBytes, 3 * 60 * batchBytes]);
  expect(cluster.readAll()).toEqual([60]);
});

test("striping: a canceled drain frees its copies, and the next one makes them again", () => {
  const cluster = new StripedCluster(7);
  cluster.fill(60);
  const node = nodeId(cluster.nodeset[0] ?? 0);
  const slow = cluster.nodeset[1] ?? 0;
  const drain = () => cluster.commit({ kind: "drain", node, isMachine: false });
  cluster.reassignExcept(slow, drain);
  expect(cluster.storedBytes()).toBeGreaterThan(3 * 60 * batchBytes);
  cluster.commit({ kind: "undrain", node, isMachine: false });
  cluster.node(slow).releaseReads();
  cluster.settle();
  expect([cluster.storedBytes(), cluster.storedBatches(node)]).toEqual([3 * 60 * batchBytes, 30]);
  drain();
  cluster.tickUntil(() => cluster.storedBatches(node) === 0);
  expect(cluster.storedBytes()).toBe(3 * 60 * batchBytes);
});

test("striping: a snapshot during a drain does not free what was copied for it", () => {
  const cluster = new StripedCluster(7);
  cluster.fill(60);
  const node = nodeId(cluster.nodeset[0] ?? 0);
  const slow = cluster.nodeset[1] ?? 0;
  cluster.reassignExcept(slow, () => cluster.commit({ kind: "drain", node, isMachine: false }));
  const stored = cluster.storedBytes();
  const lagging = cluster.image.reassignmentOf(cluster.slot)?.caughtUp ?? [];
  for (const id of lagging) delayMetadata(cluster.node(id));
  cluster.configure("topic", "retention.ms", "-1");
  for (const record of snapshotOf(cluster.image)) {
    const batches = encodeMetadata([record], cluster.image.index, cluster.wall);
    for (const id of lagging)
      ScriptedNode.prototype.step.call(cluster.node(id), { kind: "metadata", batches });
    expect(cluster.storedBytes()).toBe(stored);
  }
  for (const id of lagging) expect(cluster.node(id).image.index).toBe(cluster.image.index);
});

test.each([
  ["running", false],
  ["restarted", true],
])("striping: a leader with stale metadata does not count on %s nodes", (_, restarts) => {
  const cluster = new StripedCluster(6, { kafka: { "min.insync.replicas": "1" } });
  cluster.fill(10);
  const leader = cluster.leader();
  const slow = cluster.nodeset[0] ?? 0;
  cluster.reassignExcept(slow, () => cluster.setReplicationFactor(1));
  const deliverMetadata = delayMetadata(leader);
  cluster.node(slow).releaseReads();
  cluster.settle();
  expect(cluster.storedBytes()).toBe(10 * batchBytes);
  if (restarts) for (const id of cluster.nodeset) cluster.restart(id);
  const { placement } = cluster.image.epochsOf(cluster.slot).ranges[0] ?? expect.unreachable();
  cluster.partition(leader.settings.nodeId, copysetAt(placement, 0)[0] ?? 0);
  expect(listOffset(leader, 0)).toBeUndefined();
  deliverMetadata();
  cluster.heal();
  cluster.tick(500, 50);
  expect(listOffset(leader, 0)).toMatchObject({ errorCode: ErrorCode.NONE, offset: 0 });
});

test("striping: a drain does not wait for the nodes of an epoch that was deleted", () => {
  const cluster = new StripedCluster(7);
  cluster.fill(12);
  const node = nodeId(cluster.nodeset[4] ?? 0);
  const dead = cluster.nodeset[5] ?? 0;
  cluster.kill(dead);
  cluster.fence(dead);
  cluster.settle();
  cluster.fill(12);
  cluster.commit({ kind: "drain", node, isMachine: false });
  cluster.tick(2000, 50);
  expect(cluster.image.reassignmentCount).toBe(1);
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset: 12 }] }];
  cluster.leader().request("DeleteRecords", 2, { topics, timeoutMs: 1000 });
  cluster.tick(2000, 50);
  expect(cluster.image.reassignmentCount).toBe(0);
});

test("striping: a lower replication factor can be canceled after the table has changed", () => {
  const cluster = new StripedCluster(6);
  cluster.fill(10);
  const slow = cluster.nodeset[0] ?? 0;
  cluster.reassignExcept(slow, () => cluster.setReplicationFactor(2));
  cluster.fill(5);
  cluster.addNode();
  const name = { topic: cluster.topic.id, partition: partitionIndex(0) };
  cluster.commit({ kind: "reassign", partitions: [{ ...name, nodes: null }] });
  cluster.node(slow).releaseReads();
  cluster.settle();
  expect(cluster.storedBytes()).toBe(3 * 15 * batchBytes);
});

test("striping: a timestamp lookup works with two dead nodes of different copysets", () => {
  const cluster = new StripedCluster(7);
  cluster.fill(10);
  const placement = cluster.image.placementOf(cluster.slot);
  const killFrom = (base: number) =>
    cluster.kill(copysetAt(placement, base).find((id) => !cluster.node(id).loop.isStopped) ?? 0);
  for (const base of [0, 1]) killFrom(base);
  expect(listOffset(cluster.leader(), 0)).toMatchObject({ errorCode: ErrorCode.NONE, offset: 0 });
  killFrom(0);
  expect(listOffset(cluster.leader(), 0)).toBeUndefined();
});

test.each(["timestamp lookup", "producer state load"])(
  "striping: a %s does not count responses from before a drain",
  (kind) => {
    const kafka = { "min.insync.replicas": "1" };
    const cluster = new StripedCluster(5, { replicationFactor: 1, coordinators: [4, 5], kafka });
    const batch = batchOf(["x"], { producerId: 7, producerEpoch: 0, baseSequence: 0 });
    produceBatch(cluster.leader(), batch);
    const node = copysetAt(cluster.image.placementOf(cluster.slot), 0)[0] ?? nodeId(0);
    cluster.fence(cluster.image.leaderOf(cluster.slot));
    cluster.settle();
    const leader = cluster.leader();
    // The other nodes respond that they have nothing, and then copy the batch.
    const transmit = cluster.node(node).transmit.bind(cluster.node(node));
    const lost = [messageTables["lookup-response"].type, messageTables["headers-response"].type];
    cluster.node(node).transmit = (to, parts) => {
      if (!lost.includes(parts[0]?.[0] ?? 0)) transmit(to, parts);
    };
    if (kind === "timestamp lookup") listOffset(leader, 0);
    else produceBatch(leader, batch);
    cluster.commit({ kind: "drain", node, isMachine: false });
    cluster.tick(2000, 50);
    const found = kind === "timestamp lookup" ? { offset: 0 } : { baseOffset: 0 };
    const partitions = [{ errorCode: ErrorCode.NONE, ...found }];
    expect(leader.responses.at(-1)?.response).toMatchObject({ topics: [{ partitions }] });
  },
);

test("striping: writes go around a dead node at the full replication factor", () => {
  const cluster = new StripedCluster(6);
  const dead = cluster.nodeset[4] ?? 0;
  cluster.kill(dead);
  cluster.fence(dead);
  cluster.settle();
  expect(total(cluster.writes(() => cluster.fill(20)))).toBe(60);
  cluster.restart(dead);
  cluster.settle();
  expect(cluster.writes(() => cluster.fill(5)).get(dead)).toBe(3);
});

test("striping: a nearly full node gets fewer blocks, until it has space again", () => {
  const cluster = new StripedCluster(8);
  const node = cluster.nodeset[0] ?? 0;
  const shareWith = (freeBytes: number, batches: number): number => {
    cluster.node(node).post({ kind: "disk-space", totalBytes: 1e12, freeBytes });
    cluster.tick(1000, 50);
    const writes = cluster.writes(() => cluster.fill(batches));
    return (writes.get(node) ?? 0) / (writes.get(cluster.nodeset[1] ?? 0) ?? 0);
  };
  const shares = [
    shareWith(19e10, 13),
    shareWith(9e10, 25),
    shareWith(12e10, 25),
    shareWith(3e11, 7),
  ];
  expect(shares).toEqual([0.5, 0.25, 0.25, 1]);
});

test.each([
  ["large records", 1, 20_000, 1],
  ["small records", 50, 10, 11],
  ["batches larger than a block", 60, 2000, 6],
])("striping: blocks are sized by bytes (%s)", (_, records, bytes, shift) => {
  const cluster = new StripedCluster(5, { blockShift: 5 });
  cluster.leader().node.broker.partitions.blocks.blockBytes = 32 * 1024;
  const batch = batchOf(Array(records).fill("x".repeat(bytes)));
  const count = Math.max(8, Math.ceil((256 * 1024) / batch.byteLength));
  for (let i = 0; i < count; i += 1) produceBatch(cluster.leader(), batch);
  cluster.tick(100, 50);
  expect(cluster.image.targetPlacementOf(cluster.slot).shift).toBe(shift);
});

test("striping: retention.bytes is exact across new nodes and leaders", () => {
  const cluster = new StripedCluster(5);
  const limit = (batches: number) =>
    cluster.configure("topic", "retention.bytes", `${batches * batchBytes}`);
  const retained = (): number => (cluster.tick(2000, 10), cluster.retainedBatches);
  cluster.fill(40);
  limit(32);
  expect(retained()).toBe(32);
  cluster.addNode();
  cluster.fill(20);
  expect(retained()).toBe(32);

  // The next leader reads only the batches that were not saved.
  cluster.fill(4);
  const leader = cluster.image.leaderOf(cluster.slot);
  cluster.fence(leader);
  const { reads } = cluster.leader().node.broker.partitions;
  expect(retained()).toBe(32);
  expect(reads.peerBytes).toBeLessThanOrEqual(4 * batchBytes);
  limit(8);
  expect(retained()).toBe(8);
});

test("striping: a dedicated coordinator knows the size of its partition", () => {
  const cluster = new StripedCluster(6, { coordinators: [5, 6] });
  cluster.fill(40);
  cluster.fence(cluster.image.leaderOf(cluster.slot));
  cluster.settle();
  const value = `${30 * batchBytes}`;
  const change = {
    resourceType: 2,
    resourceName: "t",
    configs: [{ name: "retention.bytes", value }],
  };
  const reads = spyOn(cluster.leader().node.broker.partitions.reads, "read");
  expect(begin(cluster.leader(), "PreviewRetention", 0, change)().topics).toMatchObject([
    { retained: 40, expired: 10, isComplete: true },
  ]);
  // The samples count as the client's reads.
  expect(new Set(reads.mock.calls.map((call) => call[3] !== undefined))).toEqual(new Set([true]));
  cluster.configure("topic", "retention.bytes", value);
  cluster.tick(2000, 10);
  const topics = [{ name: "t", partitions: [{ partition: 0, offset: 39 }] }];
  expect(begin(cluster.leader(), "DescribeBacklog", 0, { topics })().topics).toMatchObject([
    { partitions: [{ start: 10, end: 40, bytes: 30 * batchBytes }] },
  ]);
});

test("striping: dedicated coordinators lead their partitions, and store nothing", () => {
  const cluster = new StripedCluster(6, { coordinators: [5, 6] }, 4);
  const leaders = () =>
    cluster
      .partitions()
      .map(({ leaderId }) => leaderId as number)
      .sort();
  cluster.fill(8);
  expect(leaders()).toEqual([5, 5, 6, 6]);
  cluster.fence(5);
  expect(leaders()).toEqual([6, 6, 6, 6]);
  cluster.fence(6);
  expect(Math.max(...leaders())).toBeLessThan(5);
  cluster.unfence(5);
  cluster.unfence(6);
  cluster.tickUntil(() => leaders().join() === "5,5,6,6");
  cluster.commit({ kind: "drain", node: nodeId(4), isMachine: false });
  cluster.tickUntil(() => cluster.image.reassignmentCount === 0);
  cluster.configure("topic", "pyralog.copyset.strategy", "per_partition");
  cluster.tick(500, 50);
  expect(Math.max(...leaders())).toBeLessThan(4);
  cluster.fill(1);
  expect([5, 6].map((id) => cluster.node(id).store.writtenBytes)).toEqual([0, 0]);
  expect(cluster.readAll()).toEqual([9, 9, 9, 9]);
});

test("striping: a dedicated coordinator gives up a per_partition topic although no other node can lead", () => {
  const cluster = new StripedCluster(5, { coordinators: [5] });
  cluster.fill(2);
  const storage = [1, 2, 3, 4];
  for (const id of storage) cluster.fence(id);
  cluster.configure("topic", "pyralog.copyset.strategy", "per_partition");
  expect(cluster.image.leaderOf(cluster.slot)).not.toBe(nodeId(5));
  // The partition does not depend on the node that was chosen to lead it.
  const chosen = cluster.image.placementOf(cluster.slot).table.members[0];
  for (const id of storage) if (id !== chosen) cluster.unfence(id);
  cluster.tickUntil(() => cluster.image.epochStateOf(cluster.slot) === "open");
  cluster.fill(1);
  expect(cluster.readAll()).toEqual([3]);
  expect(cluster.node(5).store.writtenBytes).toBe(0);
});
