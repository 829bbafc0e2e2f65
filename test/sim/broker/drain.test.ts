// Neither a user nor an operator's tool can keep a drain from finishing.

import { expect, test } from "bun:test";
import type { CreateTopicsResponse } from "../../../proto/kafka/19_create_topics.ts";
import type { CreatePartitionsResponse } from "../../../proto/kafka/37_create_partitions.ts";
import type { IncrementalAlterConfigsResponse } from "../../../proto/kafka/44_incremental_alter_configs.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { drainCheckIntervalMs } from "../../../src/limits/limits.ts";
import type { Acl } from "../../../src/contracts/access/acls.ts";
import type { ApiName } from "../../../src/wire/apis.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const invalid = ErrorCode.INVALID_REPLICA_ASSIGNMENT;

function start(nodes: number): OperatedCluster {
  const superUsers = ["User:admin", "User:ANONYMOUS"];
  const authorization = { mode: "on", superUsers, allowsUnprotected: false } as const;
  const cluster = new OperatedCluster(nodes, { authorization });
  const acl: Acl = {
    principal: "User:tenant",
    host: "*",
    operation: "All",
    permission: "Allow",
    resourceType: "Topic",
    resourceName: "t",
    patternType: "Prefixed",
  };
  cluster.commit({ kind: "create-acls", acls: [acl] });
  return cluster;
}

function request<R>(cluster: OperatedCluster, api: ApiName, body: object, user = "tenant") {
  const node = cluster.node(1);
  const call = node.createCall(api, 1, { ...body, timeoutMs: 1000, validateOnly: false }, 1);
  const own = { ...call, principal: `User:${user}` };
  node.step({ kind: "request", call: own });
  cluster.tick(10);
  return node.responseTo<R>(own);
}

/** `replicas` is a replication factor or the assignment of the only partition. */
function create(cluster: OperatedCluster, replicas: number | readonly number[], name = "t") {
  const isManual = typeof replicas !== "number";
  const topic = {
    name,
    numPartitions: isManual ? -1 : 1,
    replicationFactor: isManual ? -1 : replicas,
    assignments: isManual ? [{ partitionIndex: 0, brokerIds: replicas }] : [],
    configs: [],
  };
  return request<CreateTopicsResponse>(cluster, "CreateTopics", { topics: [topic] })?.topics[0]
    ?.errorCode;
}

function grow(cluster: OperatedCluster, brokerIds: readonly number[]) {
  const count = cluster.topic.slots.length + 1;
  const topics = [{ name: "t", count, assignments: [{ brokerIds }] }];
  return request<CreatePartitionsResponse>(cluster, "CreatePartitions", { topics })?.results[0]
    ?.errorCode;
}

function alter(cluster: OperatedCluster, name: string, value: string) {
  const configs = [{ name, configOperation: 0, value }];
  const body = { resources: [{ resourceType: 2, resourceName: "t", configs }] };
  return request<IncrementalAlterConfigsResponse>(cluster, "IncrementalAlterConfigs", body)
    ?.responses[0]?.errorCode;
}

function drain(cluster: OperatedCluster, node: number): void {
  cluster.commit({ kind: "drain", node: nodeId(node), isMachine: false });
}

test("drain: a manual assignment cannot name the node, whether it is running or not", () => {
  const cluster = start(4);
  create(cluster, [1, 2, 3]);
  drain(cluster, 4);
  expect([create(cluster, [1, 2, 4], "t2"), grow(cluster, [1, 2, 4])]).toEqual([invalid, invalid]);
  cluster.kill(4);
  cluster.fence(4);
  expect([create(cluster, [1, 2, 4], "t2"), grow(cluster, [1, 2, 4])]).toEqual([invalid, invalid]);
  expect(cluster.image.slotsOn(nodeId(4)).length).toBe(0);
});

test("drain: a new topic cannot need the node, unless the default replication factor does", () => {
  const cluster = start(4);
  drain(cluster, 4);
  expect(create(cluster, 4)).toBe(ErrorCode.INVALID_REPLICATION_FACTOR);
  drain(cluster, 3);
  expect(create(cluster, 3)).toBe(ErrorCode.NONE);
});

test("manual assignment: the first replica that is online leads, and there must be one", () => {
  const cluster = start(4);
  cluster.kill(4);
  cluster.fence(4);
  expect(create(cluster, [4])).toBe(invalid);
  expect([create(cluster, [4, 2, 3]), grow(cluster, [4, 3, 2])]).toEqual([0, 0]);
  expect(Array.from(cluster.topic.slots, (slot) => cluster.image.leaderOf(slot as Slot))).toEqual(
    [2, 3].map(nodeId),
  );
  expect(produceBatch(cluster.leader(), batchOf(["x"]))?.errorCode).toBe(0);
});

/** Returns while the records of "t" are being copied to node 4, which takes about a second. */
function drainSlowly(): OperatedCluster {
  const cluster = start(4);
  create(cluster, [1, 2, 3]);
  cluster.fill(2, 50_000);
  cluster.configure("broker", "follower.replication.throttled.rate", "100000");
  cluster.tick(10);
  drain(cluster, 3);
  return cluster;
}

test.each([
  ["min.insync.replicas", "3"],
  ["pyralog.copyset.strategy", "per_record_hybrid"],
])("drain: a change of %s is accepted during a move, which still completes", (name, value) => {
  const cluster = drainSlowly();
  expect(alter(cluster, name, value)).toBe(ErrorCode.NONE);
  cluster.tickUntil(() => cluster.image.reassignmentCount === 0);
});

/** Null cancels the reassignment. */
function reassign(cluster: OperatedCluster, nodes: readonly number[] | null) {
  const partitions = [{ topic: cluster.topic.id, partition: partitionIndex(0), nodes }];
  const outcome = cluster.commit({ kind: "reassign", partitions });
  return outcome?.kind === "reassign" ? outcome.partitions[0]?.code : undefined;
}

test("drain: a reassignment cannot add the node, nor can a cancellation bring it back", () => {
  const cluster = drainSlowly();
  expect([reassign(cluster, [1, 2, 3]), reassign(cluster, null)]).toEqual([invalid, invalid]);
  cluster.commit({ kind: "undrain", node: nodeId(3), isMachine: false });
  expect(reassign(cluster, null)).toBe(ErrorCode.NONE);
});

test("drain: the nodeset of a striped partition cannot get the node, but can be reset", () => {
  const cluster = start(5);
  create(cluster, 3);
  alter(cluster, "pyralog.copyset.strategy", "per_record_coordinator");
  drain(cluster, 5);
  expect([reassign(cluster, [1, 2, 3, 5]), reassign(cluster, [1, 2, 3, 4, 5])]).toEqual([
    invalid,
    0,
  ]);
});

test.each(["the controller", "a second drain"])(
  "drain: %s moves a replica that could not move when the drain began",
  (cause) => {
    const cluster = start(3);
    create(cluster, [1, 2, 3]);
    cluster.fill(2);
    drain(cluster, 3);
    expect(reassign(cluster, [1, 3])).toBe(ErrorCode.NONE);
    if (cause === "a second drain") drain(cluster, 3);
    else for (let ms = 0; ms <= drainCheckIntervalMs; ms += 10) cluster.tickControl();
    cluster.tick(2000, 50);
    expect(cluster.image.slotsOn(nodeId(3))).toEqual([]);
    expect(cluster.readAll()).toEqual([2]);
  },
);

test("drain: the controller writes no metadata while a drain waits or copies", () => {
  const blocked = start(3);
  create(blocked, 3);
  drain(blocked, 3);
  for (const cluster of [blocked, drainSlowly()]) {
    cluster.tick(100);
    const { index } = cluster.image;
    for (let ms = 0; ms <= drainCheckIntervalMs; ms += 10) cluster.tickControl();
    expect(cluster.image.slotsOn(nodeId(3))).toHaveLength(1);
    expect(cluster.image.index).toBe(index);
  }
});
