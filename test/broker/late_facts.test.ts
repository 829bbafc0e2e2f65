// What a node says late, or again, is of another moment: batches that nobody kept, partitions that are
// gone, leaders that have been replaced. None of it may answer a producer or end a process.

import { expect, test } from "bun:test";
import type { ProduceResponse } from "../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { nodeId, noTopicId, offset, partitionIndex, type Slot } from "../../src/base/ids.ts";
import { snapshotRecords } from "../../src/core/metadata/image/snapshot.ts";
import { encodeMetadata } from "../../src/wire/metadata_records.ts";
import type { MetadataRecord } from "../../proto/records/metadata.ts";
import { ScriptedCluster, type ScriptedNode, type ScriptedOptions } from "../sim/scripted.ts";
import { batchOf, createTopic, fetchRequest, produced, produceRequest } from "./data_asks.ts";

type MetadataInput = Parameters<ScriptedNode["step"]>[0];

class Trio {
  readonly cluster: ScriptedCluster;

  constructor(options: ScriptedOptions = {}) {
    this.cluster = new ScriptedCluster(3, options);
    createTopic(this.cluster.node(1), "t", 1);
  }

  get slot(): Slot {
    const slot = this.cluster.image.topicByName("t")?.slotOf(0);
    if (slot === undefined) throw new Error("the topic has a partition");
    return slot;
  }

  get leader(): ScriptedNode {
    return this.cluster.node(this.cluster.image.leaderOf(this.slot));
  }

  others(node: ScriptedNode): readonly [ScriptedNode, ScriptedNode] {
    const [one, two] = [...this.cluster.nodes.values()].filter((each) => each !== node);
    if (one === undefined || two === undefined) throw new Error("there are three");
    return [one, two];
  }

  get partition() {
    const topic = this.cluster.image.topicByName("t")?.id ?? noTopicId;
    return { topic, partition: partitionIndex(0) };
  }

  lead({ settings }: ScriptedNode): void {
    const leader = settings.nodeId;
    if (this.cluster.image.leaderOf(this.slot) !== leader)
      this.cluster.decide({
        kind: "transfer",
        partitions: [{ ...this.partition, leader }],
      });
    this.cluster.settle();
    this.cluster.tick(300);
  }

  isolate(node: ScriptedNode): void {
    for (const { settings } of this.others(node))
      this.cluster.cut(node.settings.nodeId, settings.nodeId);
  }
}

function answerOf(node: ScriptedNode, call: ReturnType<ScriptedNode["send"]>) {
  const part = node.answerTo<ProduceResponse>(call)?.topics[0]?.partitions[0];
  return part === undefined ? null : [part.errorCode, part.baseOffset];
}

const first = { producerId: 7, producerEpoch: 0, baseSequence: 0 };

/** From now on metadata waits; the answer lets it in. */
function deafToMetadata(node: ScriptedNode): () => void {
  const late: MetadataInput[] = [];
  const receive = node.step.bind(node);
  node.step = (input) => {
    if (input.kind === "metadata") late.push(input);
    else receive(input);
  };
  return () => {
    node.step = receive;
    for (const input of late) receive(input);
  };
}

test("broker: the header of a batch that nobody kept is no answer to its retry", () => {
  const trio = new Trio();
  const { cluster, leader: old } = trio;
  const id = old.settings.nodeId;
  produced(old, batchOf(["a"]));
  const [next, away] = trio.others(old);
  cluster.cut(id, next.settings.nodeId);
  const batch = batchOf(["x"], first);
  old.send("Produce", 9, produceRequest(batch));
  cluster.deliver();
  // Only one member has it when the leader dies, and that one hears of nothing for a while.
  away.store.syncAll();
  cluster.kill(id);
  const hear = deafToMetadata(away);
  trio.isolate(away);
  cluster.fence(id);
  trio.lead(next);
  cluster.heal();
  trio.isolate(away);
  cluster.restart(id);
  cluster.tick(500);
  expect(produced(next, batchOf(["other"]))).toMatchObject({ errorCode: 0, baseOffset: 1 });
  cluster.kill(id);
  cluster.heal();
  const call = next.send("Produce", 9, produceRequest(batch));
  cluster.settle();
  cluster.tick(500);
  hear();
  cluster.restart(id);
  cluster.tick(2000);
  expect(answerOf(next, call)).toEqual([ErrorCode.NONE, 2]);
});

test("broker: no batch goes before one that was refused while another node led", () => {
  const trio = new Trio();
  const [next] = trio.others(trio.leader);
  const send = (baseSequence: number): number | undefined =>
    produced(next, batchOf(["x"], { ...first, baseSequence }))?.errorCode;
  expect(send(0)).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  trio.lead(next);
  expect(send(1)).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  expect(send(0)).toBe(ErrorCode.NONE);
  expect(send(1)).toBe(ErrorCode.NONE);
});

test("broker: a sidecar says nothing of batches that were never committed", () => {
  const trio = new Trio();
  const { cluster, leader: old } = trio;
  for (const { node } of cluster.nodes.values())
    node.broker.partitions.producers.pace = { bytes: 1, times: 0 };
  const id = old.settings.nodeId;
  const batch = batchOf(["x"], first);
  produced(old, batchOf(["a"]));
  trio.isolate(old);
  old.send("Produce", 9, produceRequest(batch));
  cluster.settle();
  cluster.kill(id);
  cluster.fence(id);
  cluster.heal();
  cluster.tick(300);
  for (let at = 1; at < 6; at += 1) produced(trio.leader, batchOf([`b${at}`]));
  const [one, two] = trio.others(old);
  trio.lead(trio.leader === one ? two : one);
  // The epoch in which it was written leaves the chain.
  cluster.decide({ kind: "trim", trims: [{ ...trio.partition, offset: offset(6), intoBatch: 0 }] });
  cluster.settle();
  produced(trio.leader, batchOf(["c"]));
  const again = cluster.restart(id);
  cluster.tick(3000);
  trio.lead(again);
  const call = again.send("Produce", 9, produceRequest(batch));
  cluster.settle();
  cluster.tick(500);
  expect(answerOf(again, call)).toEqual([ErrorCode.NONE, 7]);
});

test("broker: a leader that learns at once that it was replaced and leads again keeps no batch that waited", () => {
  const trio = new Trio();
  const { cluster, leader: old } = trio;
  const id = old.settings.nodeId;
  produced(old, batchOf(["a"]));
  trio.isolate(old);
  deafToMetadata(old);
  // More than may be in flight at once.
  const calls = Array.from({ length: 3000 }, (_, baseSequence) => {
    const batch = batchOf([`v${baseSequence}`], { ...first, baseSequence });
    return old.send("Produce", 9, { ...produceRequest(batch), timeoutMs: 60_000 });
  });
  cluster.settle();
  cluster.fence(id);
  cluster.tick(100);
  cluster.unfence(id);
  cluster.decide({ kind: "transfer", partitions: [{ ...trio.partition, leader: id }] });
  cluster.settle();
  const records: MetadataRecord[] = [];
  snapshotRecords(cluster.image, (record) => void records.push(record));
  const batches = encodeMetadata(records, cluster.image.index, cluster.wall);
  Reflect.deleteProperty(old, "step");
  old.post({ kind: "metadata", batches });
  cluster.heal();
  cluster.tick(2000);
  const answers = new Set(calls.map((call) => answerOf(old, call)?.join()));
  expect([...answers]).toEqual([`${ErrorCode.NOT_LEADER_OR_FOLLOWER},-1`]);
});

test("broker: a topic that is deleted while its sidecar is asked for is not read any more", () => {
  const trio = new Trio();
  const { cluster, leader: old } = trio;
  produced(old, batchOf(["a"]));
  const [next, asked] = trio.others(old);
  asked.held = [];
  const send = (node: ScriptedNode, baseSequence: number): void => {
    trio.lead(node);
    node.send("Produce", 9, produceRequest(batchOf(["i"], { ...first, baseSequence })));
    cluster.settle();
  };
  send(next, 0);
  send(old, 1);
  let reads = 0;
  asked.readSidecar = () => {
    reads += 1;
  };
  cluster.decide({ kind: "delete-topics", topics: [trio.partition.topic] });
  cluster.settle();
  asked.release();
  cluster.settle();
  expect(reads).toBe(0);
});

test("broker: a topic that is deleted while a fetch reads it fails that fetch, and not the node", () => {
  const { cluster, leader, partition } = new Trio();
  produced(leader, batchOf(["a"]));
  leader.held = [];
  const call = leader.send("Fetch", 12, fetchRequest(0));
  cluster.decide({ kind: "delete-topics", topics: [partition.topic] });
  leader.release();
  const failed = [{ errorCode: ErrorCode.KAFKA_STORAGE_ERROR }];
  expect(leader.answerTo(call)).toMatchObject({ responses: [{ partitions: failed }] });
});

test("broker: a topic that is deleted while a follower looks behind lost records ends no node", () => {
  const trio = new Trio({ hasRacks: true });
  const { cluster, leader, partition, slot } = trio;
  const value = { name: "pyralog.durability", operation: "set", value: "os" } as const;
  const change = { resource: "topic", name: "t", replace: false, operations: [value] } as const;
  cluster.decide({ kind: "alter-configs", changes: [change], validateOnly: false });
  cluster.settle();
  for (const each of ["a", "b"]) produced(leader, batchOf([each]));
  cluster.tick(100);
  for (const { store } of cluster.nodes.values()) store.lose(slot, 1);
  const [follower] = trio.others(leader);
  const rackId = `r${follower.settings.nodeId}`;
  const call = follower.send("Fetch", 12, fetchRequest(0, { rackId }));
  for (const each of cluster.nodes.values()) each.lookup = () => {};
  cluster.settle();
  cluster.decide({ kind: "delete-topics", topics: [partition.topic] });
  cluster.tick(1000);
  const failed = [{ errorCode: ErrorCode.KAFKA_STORAGE_ERROR }];
  expect(follower.answerTo(call)).toMatchObject({ responses: [{ partitions: failed }] });
});

for (const [replicationFactor, writeQuorum] of [
  [1, 1],
  [3, 2],
] as const)
  test(`broker: damage on every copy keeps no producer away for ever (${replicationFactor} copies)`, () => {
    const trio = new Trio({ replicationFactor, writeQuorum });
    const { cluster, leader: old } = trio;
    produced(old, batchOf(["a"]));
    cluster.kill(old.settings.nodeId);
    cluster.restart(old.settings.nodeId);
    cluster.tick(3000);
    for (const { store } of cluster.nodes.values()) store.headersStatus = "damaged";
    const { leader } = trio;
    const call = leader.send("Produce", 9, produceRequest(batchOf(["x"], first)));
    cluster.tick(3000);
    expect(answerOf(leader, call)).toEqual([ErrorCode.NONE, 1]);
    expect(leader.logs.map(({ event }) => event)).toContain("producers-incomplete");
  });

test("broker: a node that learns from a snapshot what it missed tells its store no retention that nobody has set", () => {
  const { cluster } = new Trio();
  createTopic(cluster.node(1), "kept", 1, [{ name: "retention.ms", value: "-1" }]);
  const slot = cluster.image.topicByName("kept")?.slotOf(0);
  const away = cluster.node(3);
  deafToMetadata(away);
  createTopic(cluster.node(1), "missed", 1);
  const records: MetadataRecord[] = [];
  snapshotRecords(cluster.image, (record) => void records.push(record));
  const batches = encodeMetadata(records, cluster.image.index, cluster.wall);
  const told = new Set<number>();
  away.retain = (of: Slot, retentionMs: number) => {
    if (of === slot) told.add(retentionMs);
  };
  Reflect.deleteProperty(away, "step");
  away.post({ kind: "metadata", batches });
  cluster.settle();
  expect([...told]).toEqual([-1]);
});

test("broker: a partition whose copies come and go while the store opens it is not kept", () => {
  const cluster = new ScriptedCluster(4);
  createTopic(cluster.node(1), "t", 1);
  const slot = cluster.image.topicByName("t")?.slotOf(0) as Slot; // proof: just made
  const topic = cluster.image.topicByName("t")?.id ?? noTopicId;
  const members = [...cluster.image.placementOf(slot).table.members];
  const away = [...cluster.nodes.values()].find(
    ({ settings }) => !members.includes(settings.nodeId),
  );
  if (away === undefined) throw new Error("one of four has no copy");
  produced(cluster.node(cluster.image.leaderOf(slot)), batchOf(["a"]));
  const hear = deafToMetadata(away);
  const id = away.settings.nodeId;
  for (const nodes of [[...members.slice(0, 2), id], members]) {
    cluster.decide({
      kind: "reassign",
      partitions: [{ topic, partition: partitionIndex(0), nodes }],
    });
    cluster.tick(3000);
  }
  hear();
  cluster.tick(100);
  expect(cluster.image.placementOf(slot).table.members).toEqual(Int32Array.from(members));
  expect(away.node.broker.partitions.isStored(slot)).toBe(false);
});

test("broker: producers are known as soon as what nobody could tell is trimmed", () => {
  const cluster = new ScriptedCluster(5);
  const old = cluster.node(1);
  createTopic(old, "t", 1);
  const id = cluster.image.topicByName("t")?.id ?? noTopicId;
  const partition = { topic: id, partition: partitionIndex(0) };
  const place = (nodes: readonly number[]): void => {
    cluster.decide({ kind: "reassign", partitions: [{ ...partition, nodes }] });
    cluster.settle();
  };
  const lead = (leader: number): void => {
    cluster.decide({ kind: "transfer", partitions: [{ ...partition, leader: nodeId(leader) }] });
    cluster.settle();
    cluster.tick(300);
  };
  place([1, 2, 3]);
  cluster.tick(3000);
  lead(1);
  produced(old, batchOf(["a"], first));
  for (const gone of [2, 3]) for (const to of [4, 5]) cluster.cut(gone, to);
  place([1, 4, 5]);
  cluster.tick(50);
  produced(old, batchOf(["b"], { ...first, baseSequence: 1 }));
  for (const gone of [2, 3]) cluster.kill(gone);
  lead(4);
  const next = cluster.node(4);
  const call = next.send("Produce", 9, {
    ...produceRequest(batchOf(["c"], { ...first, baseSequence: 2 })),
    timeoutMs: 60_000,
  });
  cluster.settle();
  cluster.tick(1000);
  expect(answerOf(next, call)).toBeNull();
  cluster.decide({ kind: "trim", trims: [{ ...partition, offset: offset(1), intoBatch: 0 }] });
  cluster.settle();
  cluster.tick(1000);
  expect(answerOf(next, call)).toEqual([ErrorCode.NONE, 2]);
});
