// Delayed and repeated messages can describe truncated batches, deleted partitions or deposed
// leaders. They must never cause a wrong produce response or a crash.

import { expect, spyOn, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, noTopicId, offset, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { LeaderProbes } from "../../../src/core/broker/leader_probes.ts";
import { snapshotRecords } from "../../../src/core/metadata/image/snapshot.ts";
import { encodeMetadata } from "../../../src/wire/metadata_records.ts";
import type { MetadataRecord } from "../../../proto/records/metadata.ts";
import { allow } from "../../node/access/probes.ts";
import { ScriptedCluster, type ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { metadata } from "./admin_requests.ts";
import {
  batchOf,
  createTopic,
  fetchRequest,
  produceBatch,
  produceRequest,
} from "./data_requests.ts";
import { restartWaitMs } from "../../../src/limits/limits.ts";

type MetadataInput = Parameters<ScriptedNode["step"]>[0];

class ThreeNodes {
  readonly cluster: ScriptedCluster;

  constructor(options: ScriptedOptions = {}) {
    this.cluster = new ScriptedCluster(3, options);
    createTopic(this.cluster.node(1), "t", 1);
  }

  get slot(): Slot {
    const slot = this.cluster.image.topicByName("t")?.slotOf(0);
    if (slot === undefined) throw new Error("partition not found");
    return slot;
  }

  get leader(): ScriptedNode {
    return this.cluster.node(this.cluster.image.leaderOf(this.slot));
  }

  others(node: ScriptedNode): readonly [ScriptedNode, ScriptedNode] {
    const [one, two] = [...this.cluster.nodes.values()].filter((each) => each !== node);
    if (one === undefined || two === undefined) throw new Error("expected three nodes");
    return [one, two];
  }

  get partition() {
    const topic = this.cluster.image.topicByName("t")?.id ?? noTopicId;
    return { topic, partition: partitionIndex(0) };
  }

  transferLeadership({ settings }: ScriptedNode): void {
    const leader = settings.nodeId;
    if (this.cluster.image.leaderOf(this.slot) !== leader)
      this.cluster.commit({
        kind: "transfer",
        partitions: [{ ...this.partition, leader }],
      });
    this.cluster.runUntilIdle();
    this.cluster.tick(300);
  }

  isolate(node: ScriptedNode): void {
    for (const { settings } of this.others(node))
      this.cluster.partition(node.settings.nodeId, settings.nodeId);
  }
}

function responseOf(node: ScriptedNode, call: ReturnType<ScriptedNode["send"]>) {
  const part = node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0];
  return part === undefined ? null : [part.errorCode, part.baseOffset];
}

const first = { producerId: 7, producerEpoch: 0, baseSequence: 0 };

/** Holds back the node's metadata updates until the returned function is called. */
function delayMetadata(node: ScriptedNode): () => void {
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

test("a retry is not deduplicated against a truncated batch", () => {
  const fixture = new ThreeNodes();
  const { cluster, leader: old } = fixture;
  const id = old.settings.nodeId;
  produceBatch(old, batchOf(["a"]));
  const [next, lagging] = fixture.others(old);
  cluster.partition(id, next.settings.nodeId);
  const batch = batchOf(["x"], first);
  old.send("Produce", 9, produceRequest(batch));
  cluster.deliver();
  // When the leader dies only one follower has the batch, and that follower is then isolated.
  lagging.store.syncAll();
  cluster.kill(id);
  const deliverMetadata = delayMetadata(lagging);
  fixture.isolate(lagging);
  cluster.fence(id);
  fixture.transferLeadership(next);
  cluster.heal();
  fixture.isolate(lagging);
  cluster.restart(id);
  cluster.tick(restartWaitMs + 500, 100);
  expect(produceBatch(next, batchOf(["other"]))).toMatchObject({ errorCode: 0, baseOffset: 1 });
  cluster.kill(id);
  cluster.heal();
  const call = next.send("Produce", 9, produceRequest(batch));
  cluster.runUntilIdle();
  cluster.tick(500);
  deliverMetadata();
  cluster.restart(id);
  cluster.tick(2000);
  expect(responseOf(next, call)).toEqual([ErrorCode.NONE, 2]);
});

test("a batch cannot overtake one that was rejected before this node became the leader", () => {
  const fixture = new ThreeNodes();
  const [next] = fixture.others(fixture.leader);
  const send = (baseSequence: number): number | undefined =>
    produceBatch(next, batchOf(["x"], { ...first, baseSequence }))?.errorCode;
  expect(send(0)).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  fixture.transferLeadership(next);
  expect(send(1)).toBe(ErrorCode.NOT_ENOUGH_REPLICAS);
  expect(send(0)).toBe(ErrorCode.NONE);
  expect(send(1)).toBe(ErrorCode.NONE);
});

test("a deposed leader does not reject the sequence that follows its successor's batch", () => {
  const fixture = new ThreeNodes();
  const [two, three] = fixture.others(fixture.cluster.node(1));
  const [old, next] = two.machine === two.machine.cluster.controller ? [three, two] : [two, three];
  const batchAt = (baseSequence: number) => batchOf(["x"], { ...first, baseSequence });
  fixture.transferLeadership(old);
  expect(produceBatch(old, batchAt(0))?.errorCode).toBe(ErrorCode.NONE);
  old.machine.process?.control.loop.pause();
  fixture.transferLeadership(next);
  expect(produceBatch(next, batchAt(1))?.errorCode).toBe(ErrorCode.NONE);
  const call = old.send("Produce", 9, produceRequest(batchAt(2)));
  fixture.cluster.runUntilIdle();
  old.machine.process?.control.loop.resume();
  fixture.cluster.tick(100);
  expect(responseOf(old, call)?.[0]).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
});

test("a deposed leader does not report its successor's offsets as out of range", () => {
  const fixture = new ThreeNodes();
  const [two, three] = fixture.others(fixture.cluster.node(1));
  const [old, next] = two.machine === two.machine.cluster.controller ? [three, two] : [two, three];
  fixture.transferLeadership(old);
  old.machine.process?.control.loop.pause();
  fixture.transferLeadership(next);
  expect(produceBatch(next, batchOf(["x"]))?.errorCode).toBe(ErrorCode.NONE);
  const calls = [
    [old, old.send("Fetch", 12, fetchRequest(1))],
    [next, next.send("Fetch", 12, fetchRequest(2))],
  ] as const;
  fixture.cluster.runUntilIdle();
  old.machine.process?.control.loop.resume();
  fixture.cluster.tick(100);
  const codes = calls.map(
    ([node, call]) => node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0]?.errorCode,
  );
  expect(codes).toEqual([ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.OFFSET_OUT_OF_RANGE]);
});

test("a producer snapshot does not include uncommitted batches", () => {
  const fixture = new ThreeNodes();
  const { cluster, leader: old } = fixture;
  for (const { node } of cluster.nodes.values())
    node.broker.partitions.producers.snapshotInterval = { bytes: 1, times: 0 };
  const id = old.settings.nodeId;
  const batch = batchOf(["x"], first);
  produceBatch(old, batchOf(["a"]));
  fixture.isolate(old);
  old.send("Produce", 9, produceRequest(batch));
  cluster.runUntilIdle();
  cluster.kill(id);
  cluster.fence(id);
  cluster.heal();
  cluster.tick(300);
  for (let at = 1; at < 6; at += 1) produceBatch(fixture.leader, batchOf([`b${at}`]));
  const [one, two] = fixture.others(old);
  fixture.transferLeadership(fixture.leader === one ? two : one);
  // The trim removes the snapshot's epoch from the epoch chain.
  cluster.commit({
    kind: "trim",
    trims: [{ ...fixture.partition, offset: offset(6), intoBatch: 0, target: 0 }],
  });
  cluster.runUntilIdle();
  produceBatch(fixture.leader, batchOf(["c"]));
  const again = cluster.restart(id);
  cluster.tick(3000);
  fixture.transferLeadership(again);
  const call = again.send("Produce", 9, produceRequest(batch));
  cluster.runUntilIdle();
  cluster.tick(500);
  expect(responseOf(again, call)).toEqual([ErrorCode.NONE, 7]);
});

test("a leader that is deposed and reelected within one metadata snapshot fails its queued batches", () => {
  const fixture = new ThreeNodes();
  const { cluster, leader: old } = fixture;
  const id = old.settings.nodeId;
  produceBatch(old, batchOf(["a"]));
  fixture.isolate(old);
  delayMetadata(old);
  // More than may be in flight at once.
  const calls = Array.from({ length: 3000 }, (_, baseSequence) => {
    const batch = batchOf([`v${baseSequence}`], { ...first, baseSequence });
    return old.send("Produce", 9, { ...produceRequest(batch), timeoutMs: 60_000 });
  });
  cluster.runUntilIdle();
  cluster.fence(id);
  cluster.tick(100);
  cluster.unfence(id);
  cluster.commit({ kind: "transfer", partitions: [{ ...fixture.partition, leader: id }] });
  cluster.runUntilIdle();
  const records: MetadataRecord[] = [];
  snapshotRecords(cluster.image, (record) => void records.push(record));
  const batches = encodeMetadata(records, cluster.image.index, cluster.wall);
  Reflect.deleteProperty(old, "step");
  old.post({ kind: "metadata", batches });
  cluster.heal();
  cluster.tick(2000);
  const responses = new Set(calls.map((call) => responseOf(old, call)?.join()));
  expect([...responses]).toEqual([`${ErrorCode.NOT_LEADER_OR_FOLLOWER},-1`]);
});

test("a queued producer snapshot read is dropped when its topic is deleted", () => {
  const fixture = new ThreeNodes();
  const { cluster, leader: old } = fixture;
  produceBatch(old, batchOf(["a"]));
  const [next, replica] = fixture.others(old);
  old.node.broker.partitions.producers.schedule.changedAt.clear();
  next.node.broker.partitions.producers.schedule.onChange = () => {};
  for (const { node } of [old, next]) node.broker.partitions.recentHeaders.read = () => null;
  const started = spyOn(replica, "readProducerSnapshot");
  replica.heldReads = [];
  const send = (node: ScriptedNode, baseSequence: number): void => {
    fixture.transferLeadership(node);
    node.send("Produce", 9, produceRequest(batchOf(["i"], { ...first, baseSequence })));
    cluster.runUntilIdle();
  };
  send(next, 0);
  send(old, 1);
  expect(started).toHaveBeenCalledTimes(1);
  let reads = 0;
  replica.readProducerSnapshot = () => {
    reads += 1;
  };
  cluster.commit({ kind: "delete-topics", topics: [fixture.partition.topic] });
  cluster.runUntilIdle();
  replica.releaseReads();
  cluster.runUntilIdle();
  expect(reads).toBe(0);
});

test("deleting a topic during a read fails only the fetch", () => {
  const { cluster, leader, partition } = new ThreeNodes();
  produceBatch(leader, batchOf(["a"]));
  leader.heldReads = [];
  const call = leader.send("Fetch", 12, fetchRequest(0));
  cluster.commit({ kind: "delete-topics", topics: [partition.topic] });
  leader.releaseReads();
  const failed = [{ errorCode: ErrorCode.KAFKA_STORAGE_ERROR }];
  expect(leader.responseTo(call)).toMatchObject({ responses: [{ partitions: failed }] });
});

test("deleting a topic while a follower skips lost records fails only the fetch", () => {
  const fixture = new ThreeNodes({ hasRacks: true });
  const { cluster, leader, partition, slot } = fixture;
  const value = { name: "pyralog.durability", operation: "set", value: "os" } as const;
  const change = { resource: "topic", name: "t", replace: false, operations: [value] } as const;
  cluster.commit({ kind: "alter-configs", changes: [change], validateOnly: false });
  cluster.runUntilIdle();
  for (const each of ["a", "b"]) produceBatch(leader, batchOf([each]));
  cluster.tick(100);
  for (const { store } of cluster.nodes.values()) store.lose(slot, 1);
  const [follower] = fixture.others(leader);
  const rackId = `r${follower.settings.nodeId}`;
  const call = follower.send("Fetch", 12, fetchRequest(0, { rackId }));
  for (const each of cluster.nodes.values()) each.lookup = () => {};
  cluster.runUntilIdle();
  cluster.commit({ kind: "delete-topics", topics: [partition.topic] });
  cluster.tick(1000);
  const failed = [{ errorCode: ErrorCode.KAFKA_STORAGE_ERROR }];
  expect(follower.responseTo(call)).toMatchObject({ responses: [{ partitions: failed }] });
});

for (const [replicationFactor, writeQuorum] of [
  [1, 1],
  [3, 2],
] as const)
  test(`corruption on every replica does not block producers forever (RF ${replicationFactor})`, () => {
    const fixture = new ThreeNodes({ replicationFactor, writeQuorum });
    const { cluster, leader: old } = fixture;
    produceBatch(old, batchOf(["a"]));
    cluster.kill(old.settings.nodeId);
    cluster.restart(old.settings.nodeId);
    cluster.tick(3000);
    for (const { store, node } of cluster.nodes.values()) {
      store.headersStatus = "corrupt";
      node.broker.partitions.recentHeaders.skip(fixture.slot, 1);
    }
    const { leader } = fixture;
    const call = leader.send("Produce", 9, produceRequest(batchOf(["x"], first)));
    cluster.tick(3000);
    expect(responseOf(leader, call)).toEqual([ErrorCode.NONE, 1]);
    expect(leader.logs.map(({ event }) => event)).toContain("producers-incomplete");
  });

test("a topic from a metadata snapshot is not served under the ACLs of its predecessor", () => {
  const superUsers = ["User:ANONYMOUS"];
  const authorization = { mode: "on", superUsers, allowsUnprotected: false } as const;
  const fixture = new ThreeNodes({ authorization });
  const { cluster } = fixture;
  const acls = [allow("former", ["All", "Topic"], "t")];
  cluster.commit({ kind: "create-acls", acls });
  cluster.runUntilIdle();
  const lagging = cluster.node(3);
  const step = lagging.step.bind(lagging);
  delayMetadata(lagging);
  cluster.commit({ kind: "delete-topics", topics: [fixture.partition.topic] });
  createTopic(cluster.node(1), "t", 1);
  const leader = fixture.leader;
  expect(leader).not.toBe(lagging);
  produceBatch(leader, batchOf(["secret"]));
  const records: MetadataRecord[] = [];
  snapshotRecords(cluster.image, (record) => void records.push(record));
  // The snapshot ends with ACLs that no longer include the former owner.
  const rest = records.splice(records.findIndex(({ kind }) => kind === "acls"));
  const other = allow("next", ["All", "Topic"], "t");
  rest[0] = { kind: "acls", added: [other], removed: [] };
  const fetchAs = (principal: string): string => {
    const request = { ...fetchRequest(0), rackId: "r", maxWaitMs: 0 };
    const call = { ...lagging.createCall("Fetch", 12, request, 2), principal };
    lagging.post({ kind: "request", call });
    cluster.tick(100);
    const partition = lagging.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
    return Buffer.from(partition?.records ?? []).toString();
  };
  const load = (slice: MetadataRecord[]): void => {
    const batches = encodeMetadata(slice, cluster.image.index, cluster.wall);
    step({ kind: "metadata", batches });
    cluster.tick(1000, 100);
  };
  load(records);
  expect(fetchAs("User:former")).toBe("");
  load(rest);
  expect(fetchAs("User:next")).toContain("secret");
});

test("applying a metadata snapshot never passes a default retention to the store", () => {
  const { cluster } = new ThreeNodes();
  createTopic(cluster.node(1), "kept", 1, [{ name: "retention.ms", value: "-1" }]);
  const slot = cluster.image.topicByName("kept")?.slotOf(0);
  const lagging = cluster.node(3);
  delayMetadata(lagging);
  createTopic(cluster.node(1), "missed", 1);
  const records: MetadataRecord[] = [];
  snapshotRecords(cluster.image, (record) => void records.push(record));
  const batches = encodeMetadata(records, cluster.image.index, cluster.wall);
  const retentions = new Set<number>();
  lagging.setRetention = (of: Slot, retentionMs: number) => {
    if (of === slot) retentions.add(retentionMs);
  };
  Reflect.deleteProperty(lagging, "step");
  lagging.post({ kind: "metadata", batches });
  cluster.runUntilIdle();
  expect([...retentions]).toEqual([-1]);
});

test("a partition that is assigned and unassigned while it opens is removed", () => {
  const cluster = new ScriptedCluster(4);
  createTopic(cluster.node(1), "t", 1);
  const slot = cluster.image.topicByName("t")?.slotOf(0) as Slot; // proof: created above
  const topic = cluster.image.topicByName("t")?.id ?? noTopicId;
  const members = [...cluster.image.placementOf(slot).table.members];
  const lagging = [...cluster.nodes.values()].find(
    ({ settings }) => !members.includes(settings.nodeId),
  );
  if (lagging === undefined) throw new Error("expected one of the four nodes to have no replica");
  produceBatch(cluster.node(cluster.image.leaderOf(slot)), batchOf(["a"]));
  const deliverMetadata = delayMetadata(lagging);
  const id = lagging.settings.nodeId;
  for (const nodes of [[...members.slice(0, 2), id], members]) {
    cluster.commit({
      kind: "reassign",
      partitions: [{ topic, partition: partitionIndex(0), nodes }],
    });
    cluster.tick(3000);
  }
  deliverMetadata();
  cluster.tick(100);
  expect(cluster.image.placementOf(slot).table.members).toEqual(Int32Array.from(members));
  expect(lagging.node.broker.partitions.isStored(slot)).toBe(false);
});

test("a producer state load completes once the unreachable range is trimmed", () => {
  const cluster = new ScriptedCluster(5);
  const old = cluster.node(1);
  createTopic(old, "t", 1);
  const id = cluster.image.topicByName("t")?.id ?? noTopicId;
  const partition = { topic: id, partition: partitionIndex(0) };
  const place = (nodes: readonly number[]): void => {
    cluster.commit({ kind: "reassign", partitions: [{ ...partition, nodes }] });
    cluster.runUntilIdle();
  };
  const transferLeadership = (leader: number): void => {
    cluster.commit({ kind: "transfer", partitions: [{ ...partition, leader: nodeId(leader) }] });
    cluster.runUntilIdle();
    cluster.tick(300);
  };
  place([1, 2, 3]);
  cluster.tick(3000);
  transferLeadership(1);
  produceBatch(old, batchOf(["a"], first));
  for (const lost of [2, 3]) for (const to of [4, 5]) cluster.partition(lost, to);
  place([1, 4, 5]);
  cluster.tick(50);
  produceBatch(old, batchOf(["b"], { ...first, baseSequence: 1 }));
  for (const lost of [2, 3]) cluster.kill(lost);
  const next = cluster.node(4);
  next.node.broker.partitions.recentHeaders.read = () => null;
  transferLeadership(4);
  const call = next.send("Produce", 9, {
    ...produceRequest(batchOf(["c"], { ...first, baseSequence: 2 })),
    timeoutMs: 60_000,
  });
  cluster.runUntilIdle();
  cluster.tick(1000);
  expect(responseOf(next, call)).toBeNull();
  cluster.commit({
    kind: "trim",
    trims: [{ ...partition, offset: offset(1), intoBatch: 0, target: 0 }],
  });
  cluster.runUntilIdle();
  cluster.tick(1000);
  expect(responseOf(next, call)).toEqual([ErrorCode.NONE, 2]);
});

test("metadata: a request can waive the pings of the leaders", () => {
  const nodes = new ThreeNodes();
  const [follower] = nodes.others(nodes.leader);
  using confirm = spyOn(LeaderProbes.prototype, "confirm");
  const { topics } = metadata(follower, 12, { skipsLeaderPings: true });
  expect(topics[0]?.partitions[0]?.leaderId).toBe(nodes.leader.settings.nodeId);
  expect(confirm).not.toHaveBeenCalled();
});
