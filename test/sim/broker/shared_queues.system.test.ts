// One owner cannot fill the queues of lookups and proposals, or keep memory by disconnecting.

import { expect, spyOn, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import {
  auditBacklogBytesMax,
  lookupsPerOwnerMax,
  proposalsMax,
} from "../../../src/limits/limits.ts";
import { gatewayApiKeys } from "../../../src/core/node/node.ts";
import type { ApiName } from "../../../src/wire/apis.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { ScriptedCluster, type ScriptedNode, startNode } from "../scripted.ts";
import {
  batchOf,
  createTopic,
  produceBatch,
  produceRequest,
  expire,
  withTopic,
} from "./data_requests.ts";

function sendAs(node: ScriptedNode, user: string, api: ApiName, request: object, connection = 1) {
  const call = { ...node.createCall(api, 7, request, connection), principal: `User:${user}` };
  node.step({ kind: "request", call });
  return call;
}

const byTime = {
  replicaId: -1,
  isolationLevel: 0,
  topics: [
    { name: "t", partitions: [{ partitionIndex: 0, currentLeaderEpoch: -1, timestamp: 1 }] },
  ],
  timeoutMs: 0,
};

test("lookups: a flood waits on the leader, and a disconnect drops it", () => {
  const node = withTopic();
  produceBatch(node, batchOf(["a"]));
  const lookup = spyOn(node, "lookup");
  const ownersOnDisk = () => lookup.mock.calls.map(([, { owner }]) => owner);
  node.heldReads = [];
  for (let i = 0; i < 1000; i += 1) sendAs(node, "flood", "ListOffsets", byTime, 1);
  const kept = sendAs(node, "flood", "ListOffsets", byTime, 2);
  const other = sendAs(node, "other", "ListOffsets", byTime, 3);
  node.runUntilIdle();
  expect(ownersOnDisk()).toEqual([...Array(lookupsPerOwnerMax).fill("User:flood"), "User:other"]);
  node.disconnect(1);
  node.releaseReads();
  expect(lookup).toHaveBeenCalledTimes(lookupsPerOwnerMax + 2);
  const found = { topics: [{ partitions: [{ errorCode: 0, offset: 0 }] }] };
  for (const call of [kept, other]) expect(node.responseTo(call)).toMatchObject(found);
});

test.each([
  ["slots", 1, proposalsMax],
  ["memory", 1000, 100],
])(
  "proposals: an owner is charged for %s even after a disconnect",
  (_, topicCount, requestCount) => {
    const node = withTopic();
    const { requests } = node.node.broker.budgets;
    const held: number[] = [];
    node.propose = (id) => void held.push(id);
    const topic = { numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] };
    const topics = Array.from({ length: topicCount }, (_, i) => ({ ...topic, name: `n${i}` }));
    const create = (user: string) =>
      sendAs(node, user, "CreateTopics", { topics, timeoutMs: 0, validateOnly: true });
    for (let i = 0; i < requestCount; i += 1) create("flood");
    node.disconnect(1);
    expect(node.responseTo(create("flood"))).toMatchObject({
      topics: topics.map(() => ({ errorCode: ErrorCode.THROTTLING_QUOTA_EXCEEDED })),
    });
    expect(held.length).toBeLessThan(requestCount / 2);
    expect(requests.heldBy("User:flood")).toBeWithin(1, 1.1 * auditBacklogBytesMax);
    const before = held.length;
    expect(node.responseTo(create("other"))).toBeUndefined();
    expect(node.responseTo(create("other"))).toBeUndefined();
    expect(held.length).toBeGreaterThan(before);
    const result = { code: ErrorCode.REQUEST_TIMED_OUT, message: null };
    for (const request of held)
      node.step({ kind: "proposed", request, outcome: { kind: "rejected", result } });
    expect(requests.used).toBe(0);
  },
);

test("proposals: starting a rebalance takes the owner's slots, like any other change", () => {
  const node = withTopic();
  const propose = spyOn(node, "propose").mockImplementation(() => {});
  for (let i = 0; i < proposalsMax; i += 1) {
    const call = node.createCall("Metadata", 0, { action: "start" }, 1);
    node.step({
      kind: "request",
      call: { ...call, apiKey: gatewayApiKeys.get("AlterRebalance") ?? 0 },
    });
  }
  expect(propose.mock.calls.length).toBeWithin(1, proposalsMax / 2);
});

/** Holds the node's proposals. The result submits them and returns their kinds. */
function holdProposals(node: ScriptedNode): () => string[] {
  const propose = spyOn(node, "propose").mockImplementation(() => {});
  return () => {
    const held = [...propose.mock.calls];
    propose.mockRestore();
    for (const proposal of held) node.propose(...proposal);
    node.runUntilIdle();
    return held.map(([, command]) => command.kind);
  };
}

test("proposals: the trims of a retention pass share one command at a time", () => {
  const node = startNode();
  createTopic(node, "t", 100);
  const { image } = node.node.broker;
  const slots = [...(image.topicByName("t")?.partitionSlots() ?? [])];
  for (const index of slots.keys())
    for (const value of "ab") produceBatch(node, batchOf([value]), { index });
  const release = holdProposals(node);
  for (const offset of [2, 1]) for (const slot of slots) expire(node, slot, offset);
  node.runUntilIdle();
  expect(release()).toEqual(["trim"]);
  expect<number[]>(slots.map((slot) => image.logStartOf(slot))).toEqual(slots.map(() => 2));
});

test.each([
  ["retried", 1],
  ["out-of-order", 7],
])("produce: %s batches stay charged after their request has expired", (_, baseSequence) => {
  const cluster = new ScriptedCluster(3);
  createTopic(cluster.node(1), "t", 1);
  const slot = cluster.image.topicByName("t")?.slotOf(0);
  if (slot === undefined) throw new Error("partition not found");
  const leader = cluster.node(cluster.image.leaderOf(slot));
  const producer = { producerId: 7, producerEpoch: 0 };
  produceBatch(leader, batchOf(["a"], { ...producer, baseSequence: 0 }));
  const { requests, stalled, state } = leader.node.broker.budgets;
  [stalled.capacity, state.capacity] = [2_000_000, 10_000];
  const peers = [1, 2, 3].filter((id) => cluster.node(id) !== leader);
  for (const peer of peers) cluster.partition(cluster.image.leaderOf(slot), peer);
  const release = holdProposals(leader);
  const records = batchOf(["b"], { ...producer, baseSequence });
  const flood = (user: string, length: number): number | undefined => {
    const partitions = Array.from({ length }, () => ({ index: 0, records }));
    const request = { ...produceRequest(null), timeoutMs: 0, topics: [{ name: "t", partitions }] };
    const call = sendAs(leader, user, "Produce", request);
    cluster.tick(20);
    return leader.responseTo<ProduceResponse>(call)?.topics[0]?.partitions.at(-1)?.errorCode;
  };
  expect([flood("flood", 2000), flood("flood", 2000), flood("other", 10)]).toEqual([
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.REQUEST_TIMED_OUT,
  ]);
  for (const held of [stalled.used, requests.heldBy("User:flood")])
    expect(held).toBeWithin(1_000_000, stalled.capacity);
  cluster.heal();
  release();
  cluster.tick(1000);
  expect(stalled.used + requests.used).toBe(0);
});

test.each([1, 3])(
  "produce: a disconnect releases a waiting request, and its batch commits (%d nodes)",
  (size) => {
    const cluster = new ScriptedCluster(size);
    createTopic(cluster.node(1), "t", 1);
    const slot = cluster.image.topicByName("t")?.slotOf(0);
    if (slot === undefined) throw new Error("partition not found");
    const leader = cluster.node(cluster.image.leaderOf(slot));
    produceBatch(leader, batchOf(["a"]));
    const request = produceRequest(batchOf(["b"]));
    const padding = { ...request.topics[0], partitions: [{ index: 0, records: null }] };
    const topics = [...request.topics, padding];
    const call = sendAs(leader, "alice", "Produce", { ...request, topics }, 5);
    leader.step({ kind: "closed", connection: 6 });
    expect(call.request).toMatchObject({ topics });
    leader.step({ kind: "closed", connection: 5 });
    expect(call.request).toMatchObject({ topics: [] });
    expect(call.summaries).toHaveLength(0);
    cluster.tick(200);
    expect<number>(leader.node.broker.partitions.highWatermarkOf(slot)).toBe(2);
    expect(leader.node.broker.expiring.size).toBe(0);
  },
);

const batchAt = (baseSequence: number) =>
  buildBatch([{ key: null, value: null, timestamp: 1 }], {
    producerId: 7,
    producerEpoch: 0,
    baseSequence,
  });

test("produce: a disconnect releases a request whose rejection waits for the controller", () => {
  const node = withTopic();
  produceBatch(node, batchAt(0));
  node.propose = () => {};
  const call = sendAs(node, "alice", "Produce", produceRequest(batchAt(9)), 5);
  expect(node.responseTo(call)).toBeUndefined();
  node.step({ kind: "closed", connection: 5 });
  expect(call.request).toMatchObject({ topics: [] });
});

test("produce: a batch does not overtake one that validation has rejected retriably", () => {
  const node = withTopic();
  const validationResults = new Map([[0, { code: ErrorCode.NOT_ENOUGH_REPLICAS, message: "" }]]);
  const call = {
    ...node.createCall("Produce", 7, produceRequest(batchAt(5)), 1),
    validationResults,
  };
  node.step({ kind: "request", call });
  const codes = [6, 5, 6].map((sequence) => produceBatch(node, batchAt(sequence))?.errorCode);
  expect(codes.map((code) => code === ErrorCode.NONE)).toEqual([false, true, true]);
});

test("reassignments: a partition that a request repeats is changed only by its first entry", () => {
  const cluster = new ScriptedCluster(3);
  const node = cluster.node(1);
  createTopic(node, "t", 1);
  const partitions = [[1], [2, 3]].map((replicas) => ({ partitionIndex: 0, replicas }));
  const call = node.send("AlterPartitionReassignments", 1, {
    allowReplicationFactorChange: true,
    topics: [{ name: "t", partitions }],
  });
  cluster.tick(200);
  expect(node.responseTo(call)).toMatchObject({
    responses: [{ partitions: [{ errorCode: 0 }, { errorCode: ErrorCode.INVALID_REQUEST }] }],
  });
});

test("audit: a change that needs no proposal is rejected too while the log is behind", () => {
  const node = withTopic();
  node.auditBacklogOf = () => auditBacklogBytesMax + 1;
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset: 0 }] }];
  const configs = [{ name: "root", configOperation: 0, value: "INFO" }];
  const resources = [{ resourceType: 8, resourceName: "1", configs }];
  const calls = [
    sendAs(node, "flood", "DeleteRecords", { topics, timeoutMs: 0 }),
    sendAs(node, "flood", "IncrementalAlterConfigs", { resources, validateOnly: false }),
  ];
  node.runUntilIdle();
  const throttled = { errorCode: ErrorCode.THROTTLING_QUOTA_EXCEEDED };
  expect(calls.map((call) => node.responseTo(call))).toMatchObject([
    { topics: [{ partitions: [throttled] }] },
    { responses: [throttled] },
  ]);
});

test("audit: only the owner whose changes the log has not written is rejected", () => {
  const node = withTopic();
  node.auditBacklogOf = ({ principal }) =>
    principal === "User:flood" ? auditBacklogBytesMax + 1 : 0;
  const topics = [
    { name: "n", numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] },
  ];
  const create = (user: string) =>
    sendAs(node, user, "CreateTopics", { topics, timeoutMs: 0, validateOnly: true });
  const calls = [
    create("flood"),
    create("other"),
    sendAs(node, "flood", "OffsetDelete", { groupId: "g", topics: [] }),
  ];
  node.runUntilIdle();
  const throttled = { errorCode: ErrorCode.THROTTLING_QUOTA_EXCEEDED };
  expect(calls.map((call) => node.responseTo(call))).toMatchObject([
    { topics: [throttled] },
    { topics: [{ errorCode: 0 }] },
    throttled,
  ]);
});
