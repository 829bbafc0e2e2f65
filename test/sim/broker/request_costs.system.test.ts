// Small requests that could make a node repeat expensive work, or keep state without a limit.

import { expect, spyOn, test } from "bun:test";
import type { IncrementalAlterConfigsResponse } from "../../../proto/kafka/44_incremental_alter_configs.ts";
import type { CreateTopicsResponse } from "../../../proto/kafka/19_create_topics.ts";
import type { DeleteTopicsResponse } from "../../../proto/kafka/20_delete_topics.ts";
import type { CreatePartitionsResponse } from "../../../proto/kafka/37_create_partitions.ts";
import { viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId, type Slot } from "../../../src/base/ids.ts";
import {
  batchRecordsMax,
  peerProbeIntervalMs,
  planningWorkPerTick,
} from "../../../src/limits/limits.ts";
import { clientStreamsMax } from "../../../src/core/broker/client_proposals.ts";
import { partitionCost, workPerTick } from "../../../src/limits/work_queue.ts";
import { PeerProbes } from "../../../src/core/broker/health/peer_probes.ts";
import { MetadataFixture } from "../../../src/core/metadata/fixture.ts";
import { Stripes } from "../../../src/core/metadata/placement/stripes.ts";
import { ProducerTable } from "../../../src/core/partition/producers/producers.ts";
import type { ApiName } from "../../../src/wire/apis.ts";
import { stampCrc } from "../../../src/wire/batch.ts";
import { planForMetadata } from "../../harness/metadata_limit.ts";
import { allow } from "../../node/access/probes.ts";
import { ScriptedCluster, type ScriptedNode, startNode } from "../scripted.ts";
import { create } from "./admin_requests.ts";
import {
  batchOf,
  createTopic,
  fetchRequest,
  produceBatch,
  produceRequest,
  withTopic,
} from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const authorization = {
  mode: "on",
  superUsers: ["User:ANONYMOUS"],
  allowsUnprotected: false,
} as const;

function sendAs(node: ScriptedNode, user: string, api: ApiName, request: object, connection = 1) {
  const call = { ...node.createCall(api, 7, request, connection), principal: `User:${user}` };
  node.step({ kind: "request", call });
  return call;
}

function setConfig(name: string, value: string) {
  const configs = [{ name, configOperation: 0, value }];
  return { resources: [{ resourceType: 2, resourceName: "t", configs }], validateOnly: false };
}

test("metadata: on a busy node, a large response waits for a tick, and a disconnect drops it", () => {
  const node = startNode();
  createTopic(node, "t", 20);
  node.node.broker.work.run("User:flood", 1, workPerTick, () => {});
  const dropped = sendAs(node, "other", "Metadata", { topics: null }, 5);
  const wide = sendAs(node, "other", "Metadata", { topics: null }, 7);
  const narrow = sendAs(node, "other", "Metadata", { topics: [] }, 8);
  expect([wide, narrow].map((each) => node.responseTo(each) !== undefined)).toEqual([false, true]);
  node.disconnect(5);
  node.step(node.cluster.currentTickOf(node.machine.id));
  expect(node.responseTo(wide)).toBeDefined();
  expect(node.responseTo(dropped)).toBeUndefined();
});

test("fetch: waking every partition of a wide fetch does not evaluate all of them each time", () => {
  const count = 500;
  const node = startNode();
  createTopic(node, "t", count);
  const request = fetchRequest(0, { maxWaitMs: 60_000 });
  const topics = request.topics.map((topic) => ({
    ...topic,
    partitions: Array.from({ length: count }, (_, partition) => ({
      ...topic.partitions[0],
      partition,
    })),
  }));
  const call = node.send("Fetch", 12, { ...request, topics }, 2);
  node.runUntilIdle();
  const { broker } = node.node;
  const evaluations = spyOn(broker.partitions, "endOf");
  broker.begin(node);
  for (const slot of broker.image.topicByName("t")?.partitionSlots() ?? [])
    broker.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  broker.end();
  expect(evaluations.mock.calls.length).toBeWithin(count, workPerTick / partitionCost + count + 1);
  evaluations.mockRestore();
  produceBatch(node, batchOf(["a"]));
  node.tick(10);
  expect(node.responseTo(call)).toBeDefined();
});

test("configs: the topics of one response share the entries that they do not override", () => {
  const node = startNode();
  const lookups = spyOn(node.node.broker.image.configs, "topicValue");
  const configs = [{ name: "retention.ms", value: "5" }];
  const topics = Array.from({ length: 50 }, (_, i) => ({ name: `t${i}`, configs }));
  const entries = create(node, topics).at(-1)?.configs ?? [];
  expect(entries.find(({ name }) => name === "retention.ms")).toMatchObject({
    value: "5",
    configSource: 1,
  });
  expect(lookups).toHaveBeenCalledTimes(entries.length);
  const resources = topics.map(({ name }) => ({ resourceType: 2, resourceName: name }));
  node.request("DescribeConfigs", 4, { resources, includeSynonyms: true });
  expect(lookups).toHaveBeenCalledTimes(2 * entries.length);
});

test("placement: topics share the placements that were generated for the same nodes", () => {
  const fixture = new MetadataFixture({ "default.replication.factor": "3" }, 4);
  const configs = { "pyralog.copyset.strategy": "per_record_hybrid" };
  const generated = spyOn(Stripes.prototype, "place");
  for (let i = 0; i < 20; i += 1) fixture.create(`t${i}`, 128, configs);
  const count = generated.mock.calls.length;
  generated.mockRestore();
  expect(count).toBeWithin(128, 4 * 128 + 1);
  fixture.start(5);
  fixture.create("later", 1, configs);
  expect([...fixture.image.placementOf(fixture.slot("later")).table.members]).toContain(5);
});

test.each([
  ["completes", true, ErrorCode.NONE, 4],
  ["stops when the login ends", false, ErrorCode.SASL_AUTHENTICATION_FAILED, 1],
])("configs: a large request is split into small commands, and %s", (_, isValid, last, count) => {
  const node = startNode();
  const propose = spyOn(node, "propose");
  const configs = [{ name: "consumer.session.timeout.ms", configOperation: 0, value: "50000" }];
  const resources = Array.from({ length: 2 * planningWorkPerTick }, (_, i) => ({
    resourceType: 32,
    resourceName: `group-${i}`,
    configs,
  }));
  const call = {
    ...node.createCall("IncrementalAlterConfigs", 1, { resources, validateOnly: true }, 1),
    identity: { isValid: () => isValid || propose.mock.calls.length === 0 },
  };
  node.step({ kind: "request", call });
  for (let i = 0; i < 4; i += 1) node.tick(10);
  const responses = node.responseTo<IncrementalAlterConfigsResponse>(call)?.responses ?? [];
  expect(responses).toHaveLength(resources.length);
  expect([responses[0]?.errorCode, responses.at(-1)?.errorCode]).toEqual([ErrorCode.NONE, last]);
  expect(propose).toHaveBeenCalledTimes(count);
});

test.each([
  ["after a minute", (node: ScriptedNode) => node.cluster.tick(61_000, 61_000)],
  ["at shutdown", (node: ScriptedNode) => (node.node.broker.clientProposals.isStopping = true)],
])("topics: a split request ends %s, so that its changes are audited", (_, interrupt) => {
  const node = startNode();
  const base = { numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] };
  const topics = Array.from({ length: 1000 }, (_, i) => ({ ...base, name: `t${i}` }));
  const call = sendAs(node, "tenant", "CreateTopics", { topics, validateOnly: false });
  interrupt(node);
  node.cluster.tickControl();
  node.cluster.tickControl();
  const codes = node.responseTo<CreateTopicsResponse>(call)?.topics.map((each) => each.errorCode);
  expect(codes?.indexOf(ErrorCode.THROTTLING_QUOTA_EXCEEDED)).toBe(
    node.node.broker.image.partitionCount,
  );
  expect(codes?.[0]).toBe(ErrorCode.NONE);
});

test.each([
  [true, ErrorCode.NONE, 0],
  [false, ErrorCode.TOPIC_AUTHORIZATION_FAILED, 100],
])("topics: a large deletion is split (keeps its permission: %p)", (isAllowed, last, left) => {
  const node = startNode({}, { authorization });
  const base = { numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] };
  const topics = Array.from({ length: 600 }, (_, i) => ({ ...base, name: `t${i}` }));
  node.request("CreateTopics", 7, { topics, validateOnly: false });
  const acl = allow("tenant", ["Delete", "Topic"], "*");
  node.cluster.commit({ kind: "create-acls", acls: [acl] });
  const propose = spyOn(node, "propose");
  const call = sendAs(node, "tenant", "DeleteTopics", {
    topics: topics.map(({ name }) => ({ name, topicId: noTopicId })),
  });
  if (!isAllowed)
    node.cluster.commit({ kind: "create-acls", acls: [{ ...acl, permission: "Deny" }] });
  for (let i = 0; i < 4; i += 1) node.tick(10);
  const responses = node.responseTo<DeleteTopicsResponse>(call)?.responses ?? [];
  expect([responses[0]?.errorCode, responses[599]?.errorCode]).toEqual([ErrorCode.NONE, last]);
  expect(propose).toHaveBeenCalledTimes(isAllowed ? 2 : 1);
  expect(node.node.broker.image.partitionCount).toBe(left);
});

const longNames = Array.from({ length: 100 }, (_, i) => `t${i}`.padEnd(30_000, "x"));
const newTopic = { numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] };

test.each([
  ["CreateTopics", { topics: longNames.map((name) => ({ ...newTopic, name })) }],
  [
    "CreatePartitions",
    { topics: longNames.map((name) => ({ name, count: 2, assignments: null })) },
  ],
  [
    "IncrementalAlterConfigs",
    {
      resources: longNames.map((resourceName) => ({ resourceType: 32, resourceName, configs: [] })),
    },
  ],
] as const)("proposals: %s with long names reaches the control thread in parts", (api, request) => {
  const node = startNode();
  const propose = spyOn(node, "propose");
  sendAs(node, "tenant", api, { ...request, validateOnly: true });
  expect(JSON.stringify(propose.mock.calls[0]).length).toBeWithin(30_000, 300_000);
});

test.each([
  { configs: longNames.map((name) => ({ name, value: "" })) },
  { assignments: [{ partitionIndex: 0, brokerIds: Array(300_000).fill(1) }] },
])("proposals: one huge resource does not reach the control thread (%#)", (fields) => {
  const node = startNode();
  const propose = spyOn(node, "propose");
  const call = sendAs(node, "tenant", "CreateTopics", {
    topics: [{ ...newTopic, name: "t", ...fields }],
  });
  expect(node.responseTo(call)).toMatchObject({
    topics: [{ errorCode: ErrorCode.POLICY_VIOLATION }],
  });
  expect(propose).not.toHaveBeenCalled();
});

test("partitions: the results of a split request keep the order of its topics", () => {
  const node = withTopic();
  const topics = Array.from({ length: 500 }, (_, i) => ({
    name: i === 300 ? "t" : `missing-${i}`,
    count: 9,
    assignments: null,
  }));
  const request = { topics, timeoutMs: 1000, validateOnly: false };
  const results = node.request<CreatePartitionsResponse>("CreatePartitions", 3, request)?.results;
  expect(results?.filter(({ errorCode }) => errorCode === ErrorCode.NONE)).toMatchObject([
    { name: "t" },
  ]);
  expect(node.node.broker.image.partitionCount).toBe(9);
});

test("topics: a split request ends when its ACL is revoked", () => {
  const node = startNode({}, { authorization });
  const acl = allow("tenant", ["All", "Topic"], "*");
  node.cluster.commit({ kind: "create-acls", acls: [acl] });
  const base = { numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] };
  const topics = Array.from({ length: 2000 }, (_, i) => ({ ...base, name: `t${i}` }));
  const call = sendAs(node, "tenant", "CreateTopics", { topics, validateOnly: false });
  node.cluster.commit({ kind: "create-acls", acls: [{ ...acl, permission: "Deny" }] });
  for (let i = 0; i < 10; i += 1) node.tick(10);
  const codes = node.responseTo<CreateTopicsResponse>(call)?.topics.map((each) => each.errorCode);
  expect([codes?.[0], codes?.at(-1)]).toEqual([
    ErrorCode.NONE,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
  ]);
});

test("topics: a large request is split, and one limit on partitions applies to all its parts", () => {
  const node = startNode();
  const propose = spyOn(node, "propose");
  const createAll = (count: number, numPartitions: number): Set<number> => {
    const topics = Array.from({ length: count }, (_, i) => ({
      name: `t${i}`,
      numPartitions,
      replicationFactor: 1,
      assignments: [],
      configs: [],
    }));
    const call = sendAs(node, "tenant", "CreateTopics", { topics, validateOnly: false });
    for (let i = 0; i < 4; i += 1) node.tick(10);
    const results = node.responseTo<CreateTopicsResponse>(call)?.topics ?? [];
    expect(results.map(({ name }) => name)).toEqual(topics.map(({ name }) => name));
    return new Set(results.map(({ errorCode }) => errorCode));
  };
  expect(createAll(500, 21)).toEqual(new Set([ErrorCode.POLICY_VIOLATION]));
  expect(createAll(500, 1)).toEqual(new Set([ErrorCode.NONE]));
  const commands = propose.mock.calls.map(([, command]) => command);
  expect(commands.filter(({ kind }) => kind === "create-topics")).toHaveLength(3);
  expect(node.node.broker.image.partitionCount).toBe(500);
});

test("configs: min.insync.replicas can change after three rolling restarts under writes", () => {
  const memory = planForMetadata(1_000_000);
  const cluster = new ScriptedCluster(3, { memory, authorization, replicationFactor: 3 });
  cluster.createTopic("t", 15);
  cluster.commit({ kind: "create-acls", acls: [allow("owner", ["All", "Topic"], "t")] });
  const writeAll = (): void => {
    cluster.tick(1000, 100);
    for (const [index, slot] of cluster.image.topicByName("t")?.slots.entries() ?? [])
      cluster
        .node(cluster.image.leaderOf(slot as Slot))
        .send("Produce", 9, produceRequest(batchOf(["x"]), { index }));
    cluster.tick(1000, 100);
  };
  writeAll();
  for (const id of [1, 2, 3, 1, 2, 3, 1, 2, 3]) {
    cluster.kill(id);
    cluster.fence(id);
    writeAll();
    cluster.restart(id);
    cluster.tick(6000, 100);
    writeAll();
  }
  const node = cluster.node(1);
  for (const value of ["3", "2", "3", "2"]) {
    const request = setConfig("min.insync.replicas", value);
    const call = sendAs(node, "owner", "IncrementalAlterConfigs", request);
    cluster.tick(500, 50);
    cluster.tickControl();
    expect(node.responseTo(call)).toMatchObject({ responses: [{ errorCode: ErrorCode.NONE }] });
  }
});

test("topics: created and deleted partitions count toward controller_mutation_rate (KIP-599)", () => {
  const node = startNode();
  const charged = spyOn(node, "chargeMutations");
  const remove = (version: number) =>
    node.request<DeleteTopicsResponse>("DeleteTopics", version, { topics: [], topicNames: ["t"] })
      ?.responses[0]?.errorCode;
  expect(createAs(node, "a", "t", 3)).toBe(ErrorCode.NONE);
  expect(createAs(node, "a", "t", 3)).toBe(ErrorCode.TOPIC_ALREADY_EXISTS);
  const topics = [{ name: "t", count: 5, assignments: null }];
  node.request("CreatePartitions", 3, { topics, validateOnly: false });
  node.isOverMutationQuota = () => true;
  expect(createAs(node, "a", "u", 1)).toBe(ErrorCode.THROTTLING_QUOTA_EXCEEDED);
  expect([remove(5), remove(4)]).toEqual([ErrorCode.THROTTLING_QUOTA_EXCEEDED, ErrorCode.NONE]);
  expect(charged.mock.calls.map(([, count]) => count)).toEqual([3, 0, 2, 5]);
});

function createAs(
  node: ScriptedNode,
  user: string,
  name: string,
  numPartitions: number,
): number | undefined {
  const topic = { name, numPartitions, replicationFactor: 1, assignments: [], configs: [] };
  const call = sendAs(node, user, "CreateTopics", { topics: [topic], validateOnly: false });
  node.runUntilIdle();
  return node.responseTo<CreateTopicsResponse>(call)?.topics[0]?.errorCode;
}

test("topics: new partitions cannot take more stream IDs than are free", () => {
  const node = startNode();
  const rejected = ErrorCode.POLICY_VIOLATION;
  const grow = (count: number) => {
    const topics = [{ name: "t", count, assignments: null }];
    return sendAs(node, "a", "CreatePartitions", { topics, validateOnly: false });
  };
  createTopic(node, "t", 10);
  node.step({ kind: "deleted-streams", count: clientStreamsMax - 30 });
  expect(createAs(node, "a", "u", 21)).toBe(rejected);
  expect(createAs(node, "a", "u", 10)).toBe(ErrorCode.NONE);
  // The store has not reported these yet.
  node.request("DeleteTopics", 3, { topics: [], topicNames: ["u"], timeoutMs: 1000 });
  expect(createAs(node, "a", "v", 11)).toBe(rejected);
  expect(node.responseTo(grow(21))).toMatchObject({
    results: [{ errorCode: rejected, errorMessage: expect.stringContaining("stream IDs") }],
  });
  node.step({ kind: "deleted-streams", count: 0 });
  expect(createAs(node, "a", "w", 100)).toBe(ErrorCode.NONE);
});

test("topics: the deleted streams of one node limit new partitions on the others", () => {
  const cluster = new OperatedCluster(3);
  cluster.createTopic("t", 1);
  const node = cluster.node(1);
  // A scripted node does not probe otherwise.
  const { peerProbes } = node.node.broker;
  peerProbes.tick = () => PeerProbes.prototype.tick.call(peerProbes);
  const createAfter = (count: number): number | undefined => {
    cluster.node(3).step({ kind: "deleted-streams", count });
    cluster.tick(3 * peerProbeIntervalMs, 100);
    return createAs(node, "flood", "flood", 50);
  };
  expect(createAfter(clientStreamsMax - 50)).toBe(ErrorCode.POLICY_VIOLATION);
  expect(createAfter(0)).toBe(ErrorCode.NONE);
});

test("produce: a batch has a bounded number of records (batchRecordsMax)", () => {
  const node = withTopic();
  const errorOf = (count: number) => {
    const batch = batchOf(["a"]);
    viewOf(batch).setInt32(23, count - 1);
    viewOf(batch).setInt32(57, count);
    stampCrc(batch, viewOf(batch), 0);
    return produceBatch(node, batch)?.errorMessage;
  };
  expect(errorOf(batchRecordsMax)).not.toContain("send smaller batches");
  expect(errorOf(batchRecordsMax + 1)).toContain("send smaller batches");
});

test("producers: a table that is replayed from the log drops those that the leader has expired", () => {
  const node = withTopic();
  const batch = batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence: 0 });
  node.request("Produce", 9, produceRequest(batch));
  const { image, partitions } = node.node.broker;
  const table = new ProducerTable();
  for (let id = 0; id < 2000; id += 1) table.recordBatch(id, 0, 0, 1, id, 0, node.wall);
  const slot = image.topicByName("t")?.slotOf(0);
  if (slot === undefined) throw new Error("partition not found");
  partitions.producers.pruneReplayed(slot, table);
  expect([table.count, table.has(7)]).toEqual([1, true]);
});

test("producers: a large replayed table makes the leader load the table that bounds it", () => {
  const first = withTopic();
  produceBatch(first, batchOf(["a"]));
  const node = first.cluster.restart(1);
  node.tick(100);
  const { broker } = node.node;
  const { producers } = broker.partitions;
  const slot = broker.image.topicByName("t")?.slotOf(0);
  if (slot === undefined) throw new Error("partition not found");
  const table = new ProducerTable();
  for (let id = 0; id < 2000; id += 1) table.recordBatch(id, 0, 0, 1, id, 0, node.wall);
  expect(producers.isLoaded(slot)).toBe(false);
  broker.begin(node);
  producers.pruneReplayed(slot, table);
  broker.end();
  node.runUntilIdle();
  producers.pruneReplayed(slot, table);
  expect(table.count).toBe(0);
});
