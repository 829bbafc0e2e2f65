// A new partition gets the slot of a deleted one, and nothing else of it.

import { expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import type { ListOffsetsResponse } from "../../../proto/kafka/02_list_offsets.ts";
import type { DescribeBacklogResponse } from "../../../proto/kafka/1021_describe_backlog.ts";
import { leaderEpoch, nodeId, offset, type Slot } from "../../../src/base/ids.ts";
import { lookupsPerOwnerMax, slotQuarantineMs } from "../../../src/limits/limits.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import type { Replicator } from "../../../src/core/replication/replication.ts";
import type { ScriptedNode } from "../scripted.ts";
import { Table } from "./compaction_fixture.ts";
import {
  batchOf,
  fetchPartition,
  fetchRequest,
  produceBatch,
  produceRequest,
} from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";
import { allRemote, Tiered } from "./tiered_fixture.ts";

const idempotent = { producerId: 7, producerEpoch: 0, baseSequence: 0 };

function slotsOn(cluster: OperatedCluster, id: number): number[] {
  return [...(cluster.node(id).node.broker.image.topicByName("t")?.slots ?? [])].sort();
}

function recreate(cluster: OperatedCluster, waitMs: number): void {
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(waitMs, 500);
  cluster.createTopic("t", 3);
  cluster.runUntilIdle();
}

/** `OperatedCluster.leader` uses slots of the cluster's own image, which reuses none. */
function start(nodeCount: number): OperatedCluster {
  const cluster = new OperatedCluster(nodeCount);
  cluster.createTopic("t", 3);
  cluster.runUntilIdle();
  return cluster;
}

test.each([1, 3])(
  "slots: a reused slot starts without offsets, epochs or producers (%d nodes)",
  (count) => {
    const cluster = start(count);
    // A restart raises the epochs and fences.
    cluster.fill(2);
    cluster.restart(1);
    cluster.tick(2000, 100);
    expect(produceBatch(cluster.leader(), batchOf(["old"], idempotent))?.baseOffset).toBe(
      2 as never,
    );
    recreate(cluster, slotQuarantineMs + 3000);
    for (let id = 1; id <= count; id += 1) expect(slotsOn(cluster, id)).toEqual([0, 1, 2]);
    // The old high watermark would not fail a write, but would expose uncommitted records.
    for (let id = 1; id <= count; id += 1) {
      const { broker } = cluster.node(id).node;
      const { member } = broker.partitions.replication as Replicator;
      for (const slot of broker.image.topicByName("t")?.partitionSlots() ?? [])
        expect<number[]>([member.highWatermarkOf(slot), broker.image.epochOf(slot)]).toEqual([
          0, 1,
        ]);
    }
    for (const index of [0, 1, 2]) {
      const result = produceBatch(cluster.leader(index), batchOf(["new"], idempotent), { index });
      expect(result).toMatchObject({ errorCode: 0, baseOffset: 0 });
    }
    cluster.tick(1000, 100);
    expect([cluster.readAll(), cluster.reasons()]).toEqual([[1, 1, 1], []]);
    for (let id = 1; id <= count; id += 1) expect(cluster.storedBatches(id)).toBe(3);
    expect(cluster.node(1).machine.process?.control.core.image.slotCount).toBe(3);
  },
);

test.each([1, 3])("slots: a restart reuses the slots deleted in its log (%d nodes)", (count) => {
  const cluster = start(count);
  for (let i = 0; i < 5; i += 1) recreate(cluster, 0);
  cluster.fill(1);
  expect(cluster.node(1).node.broker.image.slotCount).toBe(18);
  expect(cluster.restart(1).node.broker.image.slotCount).toBe(3);
  cluster.tick(2000, 100);
  expect(cluster.readAll()).toEqual([1, 1, 1]);
});

test("slots: a stalled failover is forgotten as soon as its topic is deleted", () => {
  const cluster = start(3);
  cluster.fill(1);
  for (const id of [1, 2]) cluster.partition(id, 3);
  cluster.partition(1, 2);
  cluster.fence(3);
  const { failingOver } = cluster.node(1).node.broker.availability;
  cluster.tickUntil(() => failingOver.size > 0);
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.runUntilIdle();
  expect(failingOver.size).toBe(0);
});

test("slots: a slot is not reused while a read that started before the deletion is pending", () => {
  const cluster = start(1);
  cluster.fill(1);
  const node = cluster.node(1);
  node.heldReads = [];
  fetchPartition(node, 0);
  recreate(cluster, 2 * slotQuarantineMs);
  expect(slotsOn(cluster, 1)).toEqual([3, 4, 5]);
  node.releaseReads();
  recreate(cluster, slotQuarantineMs + 3000);
  expect(node.node.broker.image.slotCount).toBe(6);
});

test("slots: a paused follower does not acknowledge a deleted topic's batch for the next one", () => {
  const cluster = new OperatedCluster(3);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const leader = cluster.leader();
  const [paused, other] = [...cluster.nodes.values()].filter((node) => node !== leader);
  if (paused === undefined || other === undefined) throw new Error("expected three nodes");
  paused.machine.stallDisk();
  produceBatch(leader, batchOf(["old"]));
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(1100, 100);
  // A tick that is later than its interval shows a pause.
  const step = paused.step.bind(paused);
  paused.step = (input) => step(input.kind === "tick" ? { ...input, intervalMs: 100 } : input);
  cluster.tick(60_000, 60_000);
  const { nodeId } = leader.settings;
  const nodes = [nodeId, paused.settings.nodeId, other.settings.nodeId];
  const layout = { partitions: -1, replicationFactor: -1, configs: [], internal: false };
  const topics = [{ name: "t", ...layout, assignments: [{ partition: 0, nodes }] }];
  cluster.commit({ kind: "create-topics", topics, validateOnly: false });
  cluster.runUntilIdle();
  // Only the leader stores the new batch.
  for (const { settings } of [paused, other]) cluster.partition(nodeId, settings.nodeId);
  const call = leader.send("Produce", 9, produceRequest(batchOf(["new"])));
  cluster.runUntilIdle();
  cluster.heal();
  paused.machine.resumeDisk();
  cluster.runUntilIdle();
  expect(leader.responseTo(call)).toBeUndefined();
});

test("slots: a recovery's acknowledgment that waits for a sync is not sent for the next topic", () => {
  // The disk watch does not wait for a sync at `os`, so a slow one does not extend the quarantine.
  const cluster = new OperatedCluster(3, { durability: "os" });
  for (const name of ["t", "kept"]) cluster.createTopic(name, 1);
  cluster.runUntilIdle();
  const sender = cluster.node(1);
  const member = cluster.node(2);
  const { broker } = member.node;
  member.store.isSyncHeld = true;
  const deleted = 0 as Slot;
  const kept = 1 as Slot;
  const batch = { base: offset(0), count: 1, checksum: 0, batch: batchOf(["old"]) };
  const epochs = { by: leaderEpoch(2), target: leaderEpoch(1) };
  sender.node.broker.begin(sender);
  for (const slot of [deleted, kept])
    sender.node.broker.partitions.peers.send(nodeId(2), {
      kind: "recovery-store",
      slot,
      ...epochs,
      ...batch,
    });
  sender.node.broker.end();
  cluster.deliver();
  member.sync();
  member.machine.stallDisk();
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(slotQuarantineMs + 3000, 500);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  expect(slotsOn(cluster, 2)).toEqual([deleted]);
  const send = spyOn(broker.partitions.peers, "send");
  member.store.isSyncHeld = false;
  member.machine.resumeDisk();
  cluster.runUntilIdle();
  const acks = send.mock.calls.filter(([, { kind }]) => kind === "recovery-stored");
  expect(acks.map(([, { slot }]) => slot)).toEqual([kept]);
});

test("slots: a rejected ISR report is not repeated for the next topic in the slot", () => {
  const cluster = start(3);
  const { broker } = cluster.node(1).node;
  const deleted = 0 as Slot;
  const kept = 3 as Slot;
  cluster.createTopic("kept", 1);
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(2000, 500);
  // A report outlives its topic while the controller rejects it.
  for (const slot of [deleted, kept])
    broker.partitions.isr.report(slot, { node: 2 as never, from: 0, epoch: 9 }, "silent");
  const propose = spyOn(broker, "propose").mockImplementationOnce(() => {});
  cluster.tick(slotQuarantineMs + 3000, 500);
  cluster.createTopic("t", 3);
  cluster.runUntilIdle();
  expect(slotsOn(cluster, 1)).toEqual([0, 1, 2]);
  const report = spyOn(broker.partitions.isr, "report");
  propose.mock.calls[0]?.[1]({ kind: "rejected" } as never);
  expect(report.mock.calls.map(([slot]) => slot)).toEqual([kept]);
});

test("slots: a slow DescribeBacklog does not describe the topic that has got a deleted one's slots", () => {
  const cluster = start(1);
  const node = cluster.node(1);
  const fill = (name: string, count: number) => {
    const partitions = Array.from({ length: count }, (_, partition) => ({ partition, offset: 0 }));
    for (const { partition: index } of partitions)
      node.request("Produce", 9, produceRequest(batchOf(["v"]), { name, index }));
    return { name, partitions };
  };
  cluster.createTopic("slow", 8);
  const request = { topics: [fill("t", 3), fill("slow", 8)], clients: [] };
  const call = node.createCall("DescribeBacklog", 0, request, 1);
  // The client's other lookups fill its window, so the survey waits in "slow".
  let release = (): void => {};
  node.node.broker.clientLookups.add(call, {
    weight: lookupsPerOwnerMax,
    start: (end) => (release = end),
    fail() {},
  });
  node.step({ kind: "request", call });
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(slotQuarantineMs + 3000, 500);
  cluster.createTopic("secret", 3);
  fill("secret", 3);
  expect(node.node.broker.image.slotCount).toBe(11);
  node.node.broker.begin(node);
  release();
  node.node.broker.end();
  node.runUntilIdle();
  const { topics = [] } = node.responseTo<DescribeBacklogResponse>(call) ?? {};
  expect(topics.map(({ partitions }) => partitions.length)).toEqual([0, 8]);
});

test("slots: a slow DeleteRecords does not report the log start of a deleted topic's slot", () => {
  const cluster = start(1);
  cluster.fill(1);
  const node = cluster.node(1);
  const { broker } = node.node;
  const end = broker.partitions.highWatermarkOf(broker.image.topicByName("t")?.slots[0] as Slot);
  const propose = spyOn(broker.clientProposals, "propose").mockImplementation(() => {});
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset: -1 }] }];
  const call = node.createCall("DeleteRecords", 2, { topics }, 1);
  node.step({ kind: "request", call });
  node.runUntilIdle();
  recreate(cluster, slotQuarantineMs + 3000);
  broker.begin(node);
  propose.mock.calls[0]?.[2]({ kind: "trim" } as never);
  broker.end();
  expect(end).toBeGreaterThan(0);
  expect(node.responseTo(call)).toMatchObject({
    topics: [{ partitions: [{ lowWatermark: end }] }],
  });
});

/** Deletes "t", and after `wait` gives its slot to a topic with one record. */
function replaceWithSecret(node: ScriptedNode, wait: () => void): void {
  const { cluster } = node;
  const { image } = node.node.broker;
  const topic = image.topicByName("t");
  cluster.commit({ kind: "delete-topics", topics: topic ? [topic.id] : [] });
  wait();
  cluster.createTopic("secret", 1);
  cluster.runUntilIdle();
  expect(image.topicByName("secret")?.slots[0]).toBe(0);
  const leader = cluster.node(image.leaderOf(0 as Slot));
  expect(produceBatch(leader, batchOf(["secret"]), { name: "secret" })?.errorCode).toBe(0);
}

function fetchedText(node: ScriptedNode, call: Call): string | undefined {
  const partition = node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
  return partition && Buffer.from(partition.records ?? []).toString();
}

test("slots: a read of a chunk does not continue in the next topic after its replicas time out", () => {
  const table = new Table({}, 6, { replicationFactor: 6 });
  table.write("a=1");
  table.wait();
  const { cluster, leader } = table;
  leader.machine.drive.chunks.files.clear();
  for (const { machine } of table.followers) cluster.partition(leader.machine.id, machine.id);
  const fetch = leader.send("Fetch", 12, fetchRequest(0));
  const partitions = [{ partitionIndex: 0, currentLeaderEpoch: -1, timestamp: 0 }];
  const request = { replicaId: -1, isolationLevel: 0, topics: [{ name: "t", partitions }] };
  const lookup = leader.send("ListOffsets", 9, request, 2);
  leader.runUntilIdle();
  replaceWithSecret(leader, () => {
    cluster.heal();
    cluster.tick(slotQuarantineMs + 2000, 500);
  });
  cluster.tick(6000, 500);
  const found = leader.responseTo<ListOffsetsResponse>(lookup)?.topics[0]?.partitions[0];
  expect([fetchedText(leader, fetch), found?.timestamp]).toEqual(["", -1]);
});

test("slots: a fetch that waits for its turn at the bucket does not read the next topic", () => {
  const kafka = { "remote.fetch.max.wait.ms": "60000" };
  const settings = { cacheBytes: 4096, snapshotIntervalMs: 1e9, cleanupIntervalMs: 1e9 };
  const log = new Tiered(settings, 1, { kafka }).create(allRemote).write(1);
  const indexes = [0, 1, 2, 3, 4, 5, 6];
  log.create(allRemote, "slow", indexes.length);
  const node = log.leader;
  for (const index of indexes)
    produceBatch(node, batchOf(["v".repeat(1000)], {}, node.wall), { name: "slow", index });
  log.wait();
  const run = node.runRemoteTask.bind(node);
  const held: (() => void)[] = [];
  node.runRemoteTask = (request, task) =>
    task.kind === "read" ? void held.push(() => run(request, task)) : run(request, task);
  const release = (): void => {
    for (const read of held.splice(0)) read();
    log.wait(50);
  };
  for (const index of indexes)
    node.send("Fetch", 12, fetchRequest(0, { name: "slow", index }), 2 + index);
  const fetch = node.send("Fetch", 12, fetchRequest(0));
  node.runUntilIdle();
  replaceWithSecret(node, () => {
    // The reads that start now do not delay the reuse, but keep the fetch waiting.
    log.cluster.tick(2000, 1000);
    release();
    log.cluster.tick(slotQuarantineMs + 3000, 1000);
  });
  expect(fetchedText(node, fetch)).toBeUndefined();
  while (held.length > 0) release();
  expect(fetchedText(node, fetch)).toBe("");
});

test("slots: no map or set of a node keeps the slot of a deleted partition", () => {
  const cluster = new OperatedCluster(3, { kafka: { "log.cleaner.backoff.ms": "100" } });
  // No other number in this test is that high.
  const slot = 331;
  cluster.createTopic("filler", slot);
  const holders = new Map<object, string | undefined>();
  const spies = [
    [Map.prototype, "set"],
    [Set.prototype, "add"],
  ].map(([prototype, name]) => {
    const original = Reflect.get(prototype as object, name as string);
    return spyOn(prototype as never, name as never).mockImplementation(function (
      this: object,
      ...args: unknown[]
    ) {
      if (args[0] === slot && !holders.has(this)) holders.set(this, new Error().stack);
      return original.apply(this, args);
    } as never);
  });
  try {
    cluster.createTopic("t", 1);
    cluster.runUntilIdle();
    produceBatch(cluster.leader(), batchOf(["old"], idempotent));
    cluster.fence(cluster.leader().machine.id);
    cluster.fill(1);
    for (const node of cluster.nodes.values()) fetchPartition(node, 0, { rackId: "r" } as never);
  } finally {
    for (const spy of spies) (spy as { mockRestore(): void }).mockRestore();
  }
  expect(holders.size).toBeGreaterThan(10);
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(slotQuarantineMs + 3000, 1000);
  const references = Array.from(
    holders,
    ([holder, stack]) => [new WeakRef(holder as Set<number>), stack] as const,
  );
  holders.clear();
  return Bun.sleep(0).then(() => {
    Bun.gc(true);
    const kept = references.filter(([reference]) => reference.deref()?.has(slot));
    expect(kept.map(([, stack]) => stack)).toEqual([]);
    expect(cluster.nodes.size).toBe(3);
  });
});
