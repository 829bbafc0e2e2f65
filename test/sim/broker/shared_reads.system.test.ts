// One owner cannot fill the node's memory or queues with reads from chunks or the bucket.

import { expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { lookupsPerOwnerMax } from "../../../src/limits/limits.ts";
import { FetchSession } from "../../../src/core/broker/fetch/fetch_sessions.ts";
import type { ApiName } from "../../../src/wire/apis.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import { createTopic, fetchRequest, produceRequest, withTopic } from "./data_requests.ts";
import { Tiered } from "./tiered_fixture.ts";
import { leaderOf, slotOf } from "./transaction_requests.ts";

const partitionCount = 200;
const value = new Uint8Array(10_000);

function sendAs(
  node: ScriptedNode,
  user: string,
  api: ApiName,
  request: object,
  connection: number,
) {
  const version = api === "Fetch" ? 12 : 2;
  const sender = { principal: `User:${user}`, isKafkaConnection: true };
  const call = { ...node.createCall(api, version, request, connection), ...sender };
  node.step({ kind: "request", call });
  return call;
}

function range(length: number): number[] {
  return Array.from({ length }, (_, i) => i);
}

/** Each partition has a chunk with one batch of two records. */
function compacted(count = partitionCount, valueOf = (_index: number) => value): ScriptedNode {
  const cluster = new ScriptedCluster(1, { kafka: { "log.cleaner.backoff.ms": "100" } });
  const node = cluster.node(1);
  // Otherwise `responses` would borrow from it.
  node.node.broker.budgets.state.capacity = 0;
  const configs = [
    { name: "cleanup.policy", value: "compact,delete" },
    { name: "segment.ms", value: "1" },
  ];
  createTopic(node, "t", count, configs);
  for (const index of range(count)) {
    const record = { value: valueOf(index), timestamp: cluster.wall };
    const batch = buildBatch(["a", "b"].map((key) => ({ ...record, key: Buffer.from(key) })));
    node.request("Produce", 9, produceRequest(batch, { index }));
  }
  const isCompacted = (slot: number) => cluster.image.prefixOf(slot as Slot).end === 2;
  for (let i = 0; i < 500 && !range(count).every(isCompacted); i += 1) cluster.tick(100);
  expect(range(count).every(isCompacted)).toBe(true);
  return node;
}

function fetchAll(maxBytes: number, count = partitionCount) {
  const request = fetchRequest(0, { maxBytes });
  const [topic] = request.topics;
  const partitions = range(count).map((partition) => ({
    ...topic?.partitions[0],
    partition,
    partitionMaxBytes: 1,
  }));
  return { ...request, topics: [{ ...topic, partitions }] };
}

function batchCountOf(node: ScriptedNode, call: Call): number | undefined {
  const partitions = node.responseTo<FetchResponse>(call)?.responses[0]?.partitions;
  return partitions?.filter(({ records }) => (records?.length ?? 0) > 0).length;
}

/** Returns the chunk reads that have started, as functions that run them. */
function holdChunkReads(node: ScriptedNode): (() => void)[] {
  const held: (() => void)[] = [];
  const run = node.runChunkTask.bind(node);
  node.runChunkTask = (request, task) =>
    task.kind === "read" ? void held.push(() => run(request, task)) : run(request, task);
  return held;
}

function runAll(node: ScriptedNode, held: readonly (() => void)[], afterEach = () => {}): void {
  for (const read of held) {
    read();
    node.runUntilIdle();
    afterEach();
  }
}

test.each([
  ["max_bytes", 1000, Infinity, 1],
  ["the owner's allowance", 1e8, 200_000, 7],
])("reads: a fetch from many chunks holds no more than %s", (_, maxBytes, capacity, batchCount) => {
  const node = compacted();
  const { responses } = node.node.broker.budgets;
  responses.capacity = Math.min(responses.capacity, capacity);
  const held = holdChunkReads(node);
  const call = sendAs(node, "flood", "Fetch", fetchAll(maxBytes), 1);
  node.runUntilIdle();
  let usedMax = 0;
  runAll(node, held, () => (usedMax = Math.max(usedMax, responses.heldBy("User:flood"))));
  expect(batchCountOf(node, call)).toBe(batchCount);
  expect(usedMax).toBeWithin(2 * value.length, batchCount * 2.1 * value.length);
  expect(held.length).toBeLessThan(lookupsPerOwnerMax + batchCount);
  expect(responses.used).toBe(0);
});

test("reads: a batch that takes most of the response pool is returned alone, and at once", () => {
  const node = compacted(2);
  node.node.broker.budgets.responses.capacity = 3 * value.length;
  const held = holdChunkReads(node);
  const call = sendAs(node, "a", "Fetch", fetchAll(1e8, 2), 1);
  node.runUntilIdle();
  runAll(node, held.slice(0, 1));
  expect([held.length, batchCountOf(node, call)]).toEqual([2, 1]);
});

test.each([0, 1])("reads: a large batch of partition %d does not overflow the pool", (large) => {
  const node = compacted(2, (index) => new Uint8Array(index === large ? 45_000 : 10_000));
  node.node.broker.budgets.responses.capacity = 100_000;
  const held = holdChunkReads(node);
  const call = sendAs(node, "a", "Fetch", fetchAll(1e8, 2), 1);
  node.runUntilIdle();
  runAll(node, large === 0 ? held.toReversed() : held);
  expect(batchCountOf(node, call)).toBe(1);
});

test("reads: an owner with too many unread responses gets no large batch, and others do", () => {
  const node = compacted(1, () => new Uint8Array(100_000));
  const { responses } = node.node.broker.budgets;
  const fetchAs = (user: string) => {
    const call = sendAs(node, user, "Fetch", fetchRequest(0, { maxWaitMs: 0 }), 1);
    node.runUntilIdle();
    return batchCountOf(node, call);
  };
  const unread = responses.hold("User:a");
  unread.resize(responses.roomFor("User:a"));
  expect([fetchAs("a"), fetchAs("b")]).toEqual([0, 1]);
  unread.resize(0);
  expect(fetchAs("a")).toBe(1);
});

test("reads: the batches of a chunk read are freed once the response has them", () => {
  const large = new Uint8Array(20_000);
  const node = compacted(1, () => large);
  const step = spyOn(node.node, "step");
  const call = sendAs(node, "a", "Fetch", fetchRequest(0), 1);
  node.runUntilIdle();
  const sizes = step.mock.calls.flatMap(([input]) =>
    input.kind === "chunk-task-done" && input.result.kind === "read"
      ? [input.result.bytes.buffer.byteLength]
      : [],
  );
  expect([batchCountOf(node, call), sizes]).toEqual([1, [0]]);
});

const deleteAll = {
  topics: [
    {
      name: "t",
      partitions: range(partitionCount).map((partitionIndex) => ({ partitionIndex, offset: 1 })),
    },
  ],
  timeoutMs: 0,
};

test.each([
  ["Fetch", fetchAll(1e8), lookupsPerOwnerMax],
  ["DeleteRecords", deleteAll, 8],
] as const)("reads: a flood waits, and a disconnect drops it (%s)", (api, request, window) => {
  const node = compacted();
  const held = holdChunkReads(node);
  for (const connection of [1, 2, 3]) sendAs(node, "flood", api, request, connection);
  const other = sendAs(node, "other", "Fetch", fetchRequest(1), 4);
  node.runUntilIdle();
  expect(held).toHaveLength(window + 1);
  for (const connection of [1, 2, 3]) node.disconnect(connection);
  runAll(node, held);
  expect([held.length, batchCountOf(node, other)]).toEqual([window + 1, 1]);
  expect(node.node.broker.budgets.responses.used).toBe(0);
});

test("reads: a read from a peer counts with the stored batches after max.message.bytes is lowered", () => {
  const cluster = new ScriptedCluster(5, { strategy: "per_record_coordinator" });
  const limit = (bytes: number) => ({ name: "max.message.bytes", value: `${bytes}` });
  createTopic(cluster.node(1), "t", 1, [limit(3_000_000)]);
  const node = leaderOf(cluster, "t");
  const batch = buildBatch([{ key: null, value: new Uint8Array(2 ** 21), timestamp: node.wall }]);
  node.request("Produce", 9, produceRequest(batch));
  const configs = [{ ...limit(1000), configOperation: 0 }];
  const resources = [{ resourceType: 2, resourceName: "t", configs }];
  node.request("IncrementalAlterConfigs", 1, { resources, validateOnly: false });
  cluster.tick(100);
  expect(cluster.image.topicByName("t")?.maxMessageBytes).toBe(1000);
  const { peers, reads } = node.node.broker.partitions;
  reads.recent.drop(slotOf(cluster, "t"));
  const first = sendAs(node, "flood", "Fetch", fetchRequest(0), 1);
  cluster.tick(10);
  expect([batchCountOf(node, first), reads.peerBytes]).toEqual([1, batch.byteLength]);
  spyOn(peers, "send").mockImplementation(() => {});
  for (const i of range(lookupsPerOwnerMax)) sendAs(node, "flood", "Fetch", fetchRequest(0), 2 + i);
  node.runUntilIdle();
  expect(peers.requests.countOf("read-response")).toBe(lookupsPerOwnerMax / 4);
});

test("reads: owners take turns at the bucket, and a disconnect drops a waiting fetch", () => {
  const log = new Tiered({ cacheBytes: 600_000 }).create(
    { "remote.storage.enable": "false" },
    "t",
    60,
  );
  const node = log.fill(1, 50_000).offload(1).leader.powerCut();
  log.wait(100).cluster.bucket.latencyMs = () => 100;
  const flood = range(59).map((index) =>
    sendAs(node, "flood", "Fetch", fetchRequest(0, { index }), index + 1),
  );
  const other = sendAs(node, "other", "Fetch", fetchRequest(0, { index: 59 }), 100);
  const tasks = spyOn(node, "runRemoteTask");
  for (let i = 0; i < 200 && batchCountOf(node, other) === undefined; i += 1) node.tick(10);
  expect(batchCountOf(node, other)).toBe(1);
  expect(flood.filter((call) => batchCountOf(node, call) === 1).length).toBeLessThan(10);
  for (const { connection } of flood) node.disconnect(connection);
  for (let i = 0; i < 60; i += 1) node.tick(10);
  expect(tasks.mock.calls.filter(([, { kind }]) => kind === "read").length).toBeLessThan(20);
  expect(node.node.broker.partitions.reads.failures.size).toBe(0);
});

test("reads: a fetch session does not keep a long rack ID", () => {
  const node = withTopic();
  const select = spyOn(FetchSession.prototype, "select");
  const rackId = "r".repeat(32_000);
  const opened = node.request<FetchResponse>("Fetch", 12, fetchRequest(0, { sessionEpoch: 0 }));
  node.request(
    "Fetch",
    12,
    fetchRequest(0, { sessionId: opened?.sessionId ?? 0, sessionEpoch: 1, rackId }),
  );
  const kept = JSON.stringify(select.mock.calls);
  select.mockRestore();
  expect(kept.length).toBeWithin(10, 1000);
});
