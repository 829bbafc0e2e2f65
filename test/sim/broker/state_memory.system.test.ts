// Producers, groups, transactional ids and uncommitted batches under small memory pools: one client
// cannot use a pool up, and a failover loads everything.

import { elementAt } from "../../../src/base/arrays.ts";
import { expect, spyOn, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import type { OffsetCommitResponse } from "../../../proto/kafka/08_offset_commit.ts";
import type { InitProducerIdResponse } from "../../../proto/kafka/22_init_producer_id.ts";
import type { TxnOffsetCommitResponse } from "../../../proto/kafka/28_txn_offset_commit.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { groupBytesMax } from "../../../src/limits/limits.ts";
import { type PoolName, planMemory } from "../../../src/limits/memory_plan.ts";
import { ShardMemory } from "../../../src/core/coordinator/runtime/shard_memory.ts";
import { sampleGroups } from "../../../src/server/observability/group_sampler.ts";
import { History } from "../../../src/server/observability/history.ts";
import {
  followStateRejections,
  stateRejectionCounts,
} from "../../../src/server/observability/state_rejections.ts";
import { type ApiName, apis } from "../../../src/wire/apis.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import { complete } from "../../compat/differential/session.ts";
import { batchOf, produceRequest } from "./data_requests.ts";
import { codeOf, commitRequest, findCoordinator, roundTripRequest } from "./group_requests.ts";
import { TestProducer } from "./transaction_requests.ts";

const kafka = { "offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1" };

function sendAs(node: ScriptedNode, user: string, api: ApiName, version: number, body: unknown) {
  const call = { ...node.createCall(api, version, body, 1), principal: `User:${user}` };
  node.post({ kind: "request", call });
  node.runUntilIdle();
  return call;
}

function poolOf(node: ScriptedNode, name: PoolName, capacity: number) {
  return Object.assign(node.node.broker.budgets[name], { capacity });
}

function produce(node: ScriptedNode, user: string, name: string, batch: Uint8Array, index = 0) {
  const call = sendAs(node, user, "Produce", 9, produceRequest(batch, { name, index }));
  return node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0]?.errorCode;
}

function produceFirst(node: ScriptedNode, user: string, topic: string, producerId: number) {
  const batch = batchOf(["v"], { producerId, producerEpoch: 0, baseSequence: 0 });
  return produce(node, user, topic, batch);
}

/** Each adds entry `i` of the user and returns the error code. Repeating it adds nothing. */
const entries = {
  producers: (node: ScriptedNode, user: string, i: number) => produceFirst(node, user, user, i),
  groups(node: ScriptedNode, user: string, i: number) {
    const request = roundTripRequest(
      "OffsetCommit",
      8,
      commitRequest(node, 8, 1, { groupId: `${user}-${i}` }),
    );
    return codeOf(
      node.responseTo<OffsetCommitResponse>(sendAs(node, user, "OffsetCommit", 8, request)),
    );
  },
  transactions(node: ScriptedNode, user: string, i: number) {
    const request = {
      transactionalId: `${user}-${i}`,
      transactionTimeoutMs: 1000,
      producerId: -1,
      producerEpoch: -1,
    };
    const call = sendAs(node, user, "InitProducerId", 4, request);
    return node.responseTo<InitProducerIdResponse>(call)?.errorCode;
  },
};

function start(): ScriptedNode {
  const cluster = new ScriptedCluster(1, { kafka });
  for (const topic of ["t", "hog", "other"]) cluster.createTopic(topic, 1);
  for (const keyType of [0, 1]) findCoordinator(cluster.node(1), 3, keyType);
  return cluster.node(1);
}

function countUntilRejected(add: (i: number) => number | undefined): number {
  let count = 0;
  while (count < 1000 && add(count) === ErrorCode.NONE) count += 1;
  return count;
}

test.each([
  ["producers", 10_000],
  ["groups", 200_000],
  ["transactions", 30_000],
] as const)(
  "memory: one user cannot use up the state pool with %s, health warns first, and a smaller pool loads them all",
  (name, capacity) => {
    const add = entries[name];
    let node = start();
    let pool = poolOf(node, "state", capacity);
    const warnings: boolean[] = [];
    const count = countUntilRejected((i) => {
      const reasons = [...node.node.broker.health.reasons()];
      warnings.push(reasons.some(({ message }) => message.includes("User:hog")));
      return add(node, "hog", i);
    });
    expect(warnings.indexOf(true) / count).toBeWithin(0.7, 0.95);
    const held = pool.heldBy("User:hog");
    expect(held / capacity).toBeWithin(0.6, 0.76);
    expect([add(node, "hog", 0), add(node, "other", 0)]).toEqual([0, 0]);
    const { budgets } = node.node.broker;
    const takeRejections = followStateRejections(budgets);
    expect(takeRejections()).toMatchObject([{ count: 1, owner: "User:hog" }]);
    expect(takeRejections()).toEqual([]);
    expect(stateRejectionCounts(budgets)).toContainEqual(["state memory exhausted", 1]);

    node = node.powerCut();
    pool = poolOf(node, "state", capacity / 2);
    expect(add(node, "hog", count - 1)).toBe(0);
    expect(pool.used).toBeGreaterThanOrEqual(held);
    expect(add(node, "hog", count)).not.toBe(0);
  },
);

test("memory: a transactional offset commit charges its producer to the client", () => {
  const node = start();
  const producers = Array.from(
    { length: 100 },
    (_, i) => new TestProducer(node.cluster, 2, `${i}`),
  );
  poolOf(node, "state", node.node.broker.budgets.state.used + 30_000);
  const commit = (user: string, i: number) => {
    const { identity } = elementAt(producers, user === "hog" ? i + 1 : 0);
    const topics = [{ name: "t", partitions: [{}] }];
    const { spec } = apis.TxnOffsetCommit.request.root;
    const request = complete(spec, 5, { ...identity, groupId: "g", topics });
    const call = sendAs(node, user, "TxnOffsetCommit", 5, request);
    return node.responseTo<TxnOffsetCommitResponse>(call)?.topics[0]?.partitions[0]?.errorCode;
  };
  const count = countUntilRejected((i) => commit("hog", i));
  expect(commit("hog", count + 1)).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
  expect(count).toBeWithin(5, 90);
  expect([commit("other", 0), produceFirst(node, "other", "other", 0)]).toEqual([0, 0]);
});

test("memory: a topic's excess of producers leaves room for the same user's other topics", () => {
  const node = start();
  const pool = poolOf(node, "state", 10_000);
  const count = countUntilRejected((i) => produceFirst(node, "job", "hog", i));
  expect(produceFirst(node, "job", "hog", count)).toBe(ErrorCode.POLICY_VIOLATION);
  expect(produceFirst(node, "job", "other", 0)).toBe(0);
  const topics = ["hog", "other"].flatMap((name) => node.cluster.image.topicByName(name)?.id ?? []);
  node.cluster.commit({ kind: "delete-topics", topics });
  node.runUntilIdle();
  expect(pool.used).toBe(0);
});

test("memory: a leader without a quorum retains a bounded amount for all its partitions", () => {
  const cluster = new ScriptedCluster(3);
  cluster.createTopic("t", 60);
  cluster.runUntilIdle();
  const node = cluster.node(1);
  const pool = node.node.broker.budgets.stalled;
  pool.capacity = 4_000_000;
  poolOf(node, "state", 0);
  const { image } = node.node.broker;
  const led = [...(image.topicByName("t")?.partitionSlots() ?? [])]
    .filter((slot) => image.leaderOf(slot) === 1)
    .map((slot) => image.slotPartition(slot));
  for (const peer of [2, 3]) cluster.partition(1, peer);
  const batch = batchOf(["x".repeat(100_000)]);
  // No controller is left to fence the followers.
  const propose = spyOn(node, "propose").mockImplementation(() => {});
  Object.defineProperty(node.node.broker, "hasController", { value: false });
  // A scripted node does not probe its peers by default.
  Reflect.deleteProperty(node.node.broker.peerProbes, "tick");
  for (const index of led) produce(node, "hog", "t", batch, index);
  cluster.tick(10_000, 100);
  const codes = led.map((index) => produce(node, "hog", "t", batch, index));
  expect(codes).toEqual(led.map(() => ErrorCode.NOT_ENOUGH_REPLICAS));
  expect(pool.used).toBeWithin(2_000_000, 4_000_000);
  propose.mockRestore();
  cluster.heal();
  cluster.tick(10_000, 100);
  expect(pool.used).toBe(0);
});

function commitAs(node: ScriptedNode, user: string, overrides: object): void {
  const request = roundTripRequest("OffsetCommit", 8, commitRequest(node, 8, 1, overrides));
  expect(codeOf(node.responseTo(sendAs(node, user, "OffsetCommit", 8, request)))).toBe(0);
}

test("memory: each offset is charged for the group ID that its tombstone repeats", () => {
  const node = start();
  const groupId = "g".repeat(30_000);
  commitAs(node, "hog", { groupId });
  const before = node.node.broker.budgets.state.used;
  commitAs(node, "hog", { groupId, topic: "other" });
  expect(node.node.broker.budgets.state.used - before).toBeGreaterThan(groupId.length);
});

test.each(["added", "inherited"])(
  "memory: a group has no more offsets than one step can delete (%s)",
  (origin) => {
    const node = start();
    const commit = (groupId: string, topic: string) => {
      const request = roundTripRequest(
        "OffsetCommit",
        8,
        commitRequest(node, 8, 1, { groupId, topic }),
      );
      return codeOf(
        node.responseTo<OffsetCommitResponse>(sendAs(node, "a", "OffsetCommit", 8, request)),
      );
    };
    const resizes = spyOn(ShardMemory.prototype, "resize");
    commit("full", "t");
    const memory = resizes.mock.contexts.at(-1);
    resizes.mockRestore();
    if (!(memory instanceof ShardMemory)) throw new Error("the commit was not charged");
    const bytes = memory.bytesOf("full");
    if (origin === "added") memory.resize("full", groupBytesMax - bytes);
    else {
      // As in a load, the group grows without a writer.
      memory.clear();
      memory.resize("full", groupBytesMax);
    }
    expect([commit("full", "other"), commit("full", "t"), commit("small", "other")]).toEqual([
      ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
      ErrorCode.NONE,
      ErrorCode.NONE,
    ]);
  },
);

test("memory: one user's groups do not displace another's from the lag samples", async () => {
  const node = start();
  for (let i = 0; i < 2010; i += 1) commitAs(node, "hog", { groupId: `hog-${i}` });
  commitAs(node, "other", { groupId: "late" });
  const samples = await sampleGroups(node.node.broker, async () => ({ kind: "lost" }));
  expect([samples.length, samples.some(([{ id }]) => id === "late")]).toEqual([2000, true]);
  const { broker } = node.node;
  Object.assign(broker.image.settings, { memory: planMemory(512e6) });
  const history = new History(broker, () => null);
  await history.sample({ count: 0, buckets: [] }, async () => ({ kind: "lost" }));
  const tracked = samples
    .map(([{ id }]) => id)
    .filter((id) => (history.progressOf(id)?.partitions.length ?? 0) > 0);
  expect([tracked.length, tracked.includes("late")]).toEqual([512, true]);
});

test("memory: a lag sample looks up no group by its ID, which a long prefix makes slow", async () => {
  const node = start();
  const { broker } = node.node;
  const groupId = "g".repeat(30_000);
  commitAs(node, "hog", { groupId });
  const history = new History(broker, () => null);
  const lookups = [spyOn(Map.prototype, "get"), spyOn(Map.prototype, "set")];
  await history.sample({ count: 0, buckets: [] }, async () => ({ kind: "lost" }));
  const keys = lookups.flatMap(({ mock }) => mock.calls.map((args): unknown => args[0]));
  for (const each of lookups) each.mockRestore();
  expect(keys.includes(groupId)).toBe(false);
  expect(history.progressOf(groupId)?.partitions).toHaveLength(1);
});

test("memory: DescribeProducers lists every producer that the node has accepted", () => {
  const node = start();
  for (let id = 0; id < 5; id += 1) produceFirst(node, "hog", "t", id);
  const request = { topics: [{ name: "t", partitionIndexes: [0] }] };
  poolOf(node, "responses", 1024);
  expect(node.request("DescribeProducers", 0, request)).toHaveProperty(
    "topics.0.partitions.0.activeProducers.length",
    5,
  );
});
