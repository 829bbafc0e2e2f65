// The work that one share group request can cause, and the client that is charged for it.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { lookupsPerOwnerMax, topicMetricsMax } from "../../../src/limits/limits.ts";
import { AcknowledgeType, ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { shareOffsetReset } from "../../../src/core/metadata/configs/group_configs.ts";
import { sampleQueues } from "../../../src/server/observability/group_sampler.ts";
import { shareMetrics } from "../../../src/server/observability/share_metrics.ts";
import type { ScriptedCluster, ScriptedNode } from "../scripted.ts";
import { batchOf } from "./data_requests.ts";
import { idOf } from "./group_requests.ts";
import { acquiredIn, enqueue, startQueue, Worker } from "./share_requests.ts";
import { begin } from "./transaction_requests.ts";

const { accept } = AcknowledgeType;
const byDuration = { "share.auto.offset.reset": "by_duration:PT1H" };

/** Creates "wide" with one batch in each partition. Returns a function that builds `topics`. */
function createWide(cluster: ScriptedCluster, partitionCount: number, recordCount: number) {
  cluster.createTopic("wide", partitionCount);
  const node = cluster.node(1);
  const indexes = Array.from({ length: partitionCount }, (_, index) => index);
  const values = Array<string>(recordCount).fill("");
  const partitions = indexes.map((index) => ({ index, records: batchOf(values) }));
  begin(node, "Produce", 9, {
    acks: -1,
    timeoutMs: 1000,
    topics: [{ name: "wide", partitions }],
  })();
  return (...acknowledgementBatches: object[]) => [
    {
      topicId: idOf(node, "wide"),
      partitions: indexes.map((partitionIndex) => ({ partitionIndex, acknowledgementBatches })),
    },
  ];
}

/** Returns a function that changes the user who sends the next requests. */
function usersOf(node: ScriptedNode) {
  const createCall = node.createCall.bind(node);
  return (principal: string): void => {
    node.createCall = (...args) => ({ ...createCall(...args), principal });
  };
}

const partitionCount = 60;

test("share limits: the partitions of a group share its parsed configs", () => {
  const cluster = startQueue(byDuration);
  const topicsWith = createWide(cluster, 20, 1);
  const worker = new Worker(cluster, "a");
  const parses = spyOn(shareOffsetReset, "exec");
  const topics = topicsWith({ firstOffset: 0, lastOffset: 0, acknowledgeTypes: [accept] });
  worker.start("ShareAcknowledge", { topics, shareSessionEpoch: ShareSessionEpoch.sessionless });
  worker.fetch({ topics: topicsWith() });
  const count = parses.mock.calls.length;
  parses.mockRestore();
  expect(count).toBe(1);
});

test("share limits: by_duration lookups take their owner's window", () => {
  const cluster = startQueue(byDuration);
  const count = lookupsPerOwnerMax + 20;
  const topicsWith = createWide(cluster, count, 1);
  enqueue(cluster, 1);
  // Loads the coordinator.
  cluster.tick(10);
  const node = cluster.node(1);
  const sendAs = usersOf(node);
  const lookup = spyOn(node, "lookup");
  node.heldReads = [];
  sendAs("User:flood");
  new Worker(cluster, "a").startFetch({ topics: topicsWith() });
  sendAs("User:other");
  new Worker(cluster, "b").startFetch();
  const owners = lookup.mock.calls.map(([, { owner }]) => owner);
  expect(owners).toEqual([...Array(lookupsPerOwnerMax).fill("User:flood"), "User:other"]);
  node.releaseReads();
  const loaded = [...node.node.broker.shares.loaded.all()];
  expect(loaded.filter(({ state }) => state !== null)).toHaveLength(count + 1);
});

test("share limits: a sample looks up no group by its ID, and knows its user", () => {
  const worker = new Worker(startQueue(), "a");
  usersOf(worker.node)("User:a");
  worker.take();
  const { broker } = worker.node.node;
  const get = spyOn(Map.prototype, "get");
  const queues = sampleQueues(broker);
  const keys = get.mock.calls.map(([key]): unknown => key);
  get.mockRestore();
  expect(queues).toMatchObject([{ group: "g", topic: "t" }]);
  expect(keys).not.toContain("g");
  expect(keys).toContain("User:a");
});

test("share limits: a session stays charged for the forgotten partitions in which it acquired records", () => {
  const cluster = startQueue();
  const topicsWith = createWide(cluster, partitionCount, 1);
  const worker = new Worker(cluster, "a");
  const { state } = worker.node.node.broker.budgets;
  usersOf(worker.node)("User:first");
  for (let i = 0; i < 3; i += 1) worker.fetch({ topics: topicsWith(), maxRecords: partitionCount });
  const bytes = state.heldBy("User:first");
  const forgottenTopicsData = topicsWith().map(({ topicId, partitions }) => ({
    topicId,
    partitions: partitions.map(({ partitionIndex }) => partitionIndex),
  }));
  expect(worker.fetch({ topics: [], forgottenTopicsData }).errorCode).toBe(ErrorCode.NONE);
  expect(state.heldBy("User:first")).toBe(bytes);
});

test("share limits: a replaced session and a forgotten partition stop waiting for a load", () => {
  const cluster = startQueue(byDuration);
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  const { node } = worker;
  // The lookup of the start offset never ends.
  node.lookup = () => {};
  using deletions = spyOn(Set.prototype, "delete");
  const canceledCount = () =>
    deletions.mock.calls.filter(([each]) => each?.name === "waiter").length;
  for (let i = 0; i < 2; i += 1) worker.startFetch({ shareSessionEpoch: 0 });
  expect(canceledCount()).toBe(1);
  const forgottenTopicsData = [{ topicId: idOf(node, "t"), partitions: [0] }];
  worker.startFetch({ shareSessionEpoch: 1, topics: [], forgottenTopicsData });
  expect(canceledCount()).toBe(2);
});

test("share fetch: without memory for its records, it waits and costs them no delivery", () => {
  const cluster = startQueue();
  enqueue(cluster, 3);
  const worker = new Worker(cluster, "a");
  const { node } = worker;
  const createCall = node.createCall.bind(node);
  let hasRoom = false;
  node.createCall = (...args) => ({ ...createCall(...args), reserveRecords: () => hasRoom });
  const expired = worker.startFetch({ maxWaitMs: 0 });
  cluster.tick(1000, 10);
  const reads = spyOn(node.node.broker.partitions.reads, "read");
  cluster.tick(4500, 10);
  expect([expired()?.errorCode, acquiredIn(expired()), reads.mock.calls.length]).toEqual([
    0,
    "",
    0,
  ]);
  const waiting = worker.startFetch({ maxWaitMs: 0, shareSessionEpoch: 0 });
  cluster.tick(500, 10);
  expect(waiting()).toBeUndefined();
  hasRoom = true;
  expect(acquiredIn(worker.await(waiting))).toBe("0-2");
});

test("share limits: a user without memory opens and locks no more, and loses nothing", () => {
  const cluster = startQueue();
  const topics = createWide(cluster, 100, 2)();
  const worker = new Worker(cluster, "a");
  const { shares, budgets } = worker.node.node.broker;
  budgets.state.capacity = 200_000;
  const request = { maxRecords: 1, shareAcquireMode: 1 };
  for (let i = 0; i < 200; i += 1) worker.fetch({ ...request, topics: i === 0 ? topics : [] });
  const held = [...shares.loaded.all()].map(({ state }) => state?.inFlightCount);
  expect(held.length).toBeWithin(20, 100);
  expect(new Set(held.slice(1))).toEqual(new Set([1]));
  expect(budgets.state.rejections).toBeGreaterThan(0);
  expect(budgets.state.canCharge("User:other", 10_000)).toBe(true);
});

test("share limits: without memory, an acknowledgment makes room for the next lock at once", () => {
  const cluster = startQueue();
  const topics = createWide(cluster, 1, 2)();
  const worker = new Worker(cluster, "a");
  const { shares, budgets } = worker.node.node.broker;
  const request = { maxRecords: 1, shareAcquireMode: 1 };
  worker.fetch({ ...request, topics });
  budgets.state.capacity = 0;
  const acknowledgementBatches = [{ firstOffset: 0, lastOffset: 0, acknowledgeTypes: [1] }];
  const partitions = [{ partitionIndex: 0, acknowledgementBatches }];
  worker.fetch({ ...request, topics: topics.map((topic) => ({ ...topic, partitions })) });
  worker.fetch({ ...request, topics: [] });
  const state = [...shares.loaded.all()].at(-1)?.state;
  expect([state?.toStored().startOffset, state?.inFlightCount]).toEqual([1, 1]);
});

test("share limits: the groups that loaded first do not take every in-flight series", async () => {
  const { broker } = startQueue().node(1).node;
  const slot = broker.image.topicByName("t")?.slotOf(0);
  const groupOf = (id: string, owner: string) =>
    [id, new Set([{ slot, owner, state: { inFlightCount: 1 } }])] as const;
  const flood = Array.from({ length: topicMetricsMax }, (_, i) => groupOf(`${i}`, "User:a"));
  const loaded = { byGroup: new Map([...flood, groupOf("late", "User:b")]) };
  const shares = { loaded, declarations: broker.shares.declarations };
  const metrics = shareMetrics({
    broker: { image: broker.image, groups: broker.groups, shares },
  } as never);
  const metric = metrics.find((each) => Reflect.get(each, "name") === "pyralog_share_records");
  const groups = (await metric?.get())?.values.map(({ labels }) => labels["group"]);
  expect(groups).toHaveLength(topicMetricsMax);
  expect(groups).toContain("late");
});

test("share limits: dropping a partition ends its request to the coordinator", () => {
  const cluster = startQueue();
  const worker = new Worker(cluster, "a");
  const { shares, groups, partitions } = worker.node.node.broker;
  spyOn(groups, "onShareRequest").mockReturnValue();
  const { requests } = partitions.peers;
  const open = requests.open.bind(requests);
  let endCount = 0;
  requests.open = (plan) => Object.assign(open(plan), { end: () => void (endCount += 1) });
  worker.startFetch();
  worker.node.disconnect(worker.connection);
  for (const loaded of [...shares.loaded.all()]) loaded.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  expect(endCount).toBe(1);
});

test("share limits: the offsets of many groups are described over several ticks", () => {
  const cluster = startQueue();
  const node = cluster.node(1);
  const groups = Array.from({ length: 500 }, (_, i) => ({ groupId: `g${i}`, topics: null }));
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0, startOffset: 0 }] }];
  for (const { groupId } of groups) begin(node, "AlterShareGroupOffsets", 0, { groupId, topics })();
  const survey = spyOn(node.node.broker.partitions.peers.requests, "open");
  const describe = () => begin(node, "DescribeShareGroupOffsets", 1, { groups });
  const response = describe();
  expect(survey.mock.calls.length).toBeWithin(1, 200);
  const lags = response().groups.map((group) => group.topics[0]?.partitions[0]?.lag);
  expect(lags).toEqual(groups.map(() => 0));
});
