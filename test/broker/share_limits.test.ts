// The work that one share group request can cause, and the client that is charged for it.

import { expect, spyOn, test } from "bun:test";
import { assert } from "../../src/base/assert.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { offset, slot as slotOf } from "../../src/base/ids.ts";
import {
  abortedPerPartitionMax,
  lookupsPerOwnerMax,
  topicMetricsMax,
} from "../../src/limits/limits.ts";
import { nodeOwner } from "../../src/limits/memory_plan.ts";
import { AcknowledgeType, ShareSessionEpoch } from "../../src/contracts/log/share.ts";
import { deferredPartitionsPerTick } from "../../src/core/broker/deferred_work.ts";
import { abortedEntryBytes } from "../../src/core/broker/fetch/fetches.ts";
import { requestsPerTickMax } from "../../src/core/broker/share/loaded_partitions.ts";
import { abortedPerPartition } from "../../src/core/broker/share/share_fetches.ts";
import { rangesPerTurnMax } from "../../src/core/broker/share/share_host.ts";
import { shareOffsetReset } from "../../src/core/metadata/configs/group_configs.ts";
import { sampleQueues } from "../../src/server/observability/group_sampler.ts";
import type { MetricSources } from "../../src/server/observability/metric_sources.ts";
import { shareMetrics } from "../../src/server/observability/share_metrics.ts";
import type { ScriptedCluster, ScriptedNode } from "../sim/scripted.ts";
import { batchOf } from "./data_requests.ts";
import { idOf } from "./group_requests.ts";
import {
  acquiredIn,
  configure,
  earliest,
  enqueue,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { begin, TestProducer } from "./transaction_requests.ts";

const { accept, release, renew } = AcknowledgeType;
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

const [partitionCount, recordCount] = [60, 1000];

/** A worker that holds all records of "wide", each in a range of its own. */
function startFragmented() {
  const cluster = startQueue();
  const topicsWith = createWide(cluster, partitionCount, recordCount);
  const worker = new Worker(cluster, "a");
  const { shares } = worker.node.node.broker;
  const held = () =>
    [...shares.loaded.all()].reduce((sum, { state }) => sum + (state?.inFlightCount ?? 0), 0);
  const total = partitionCount * recordCount;
  for (let i = 0; i < partitionCount && held() < total; i += 1)
    worker.fetch({ topics: topicsWith(), maxRecords: total });
  const acknowledging = (...acknowledgeTypes: number[]) =>
    topicsWith({ firstOffset: 0, lastOffset: recordCount - 1, acknowledgeTypes });
  cluster.tick(10, 10);
  const offsets = Array.from({ length: recordCount / 2 }, (_, i) => 2 * i);
  const renewals = offsets.map((at) => ({
    firstOffset: at,
    lastOffset: at,
    acknowledgeTypes: [renew],
  }));
  worker.await(
    worker.start("ShareAcknowledge", { topics: topicsWith(...renewals), isRenewAck: true }),
  );
  cluster.tick(10, 10);
  expect(held()).toBe(total);
  return { cluster, worker, shares, held, total, topicsWith, acknowledging };
}

test("share limits: acknowledgments of many ranges take turns, and precede the session's end", () => {
  const { worker, shares, held, total, acknowledging } = startFragmented();
  const closing = { topics: acknowledging(accept), shareSessionEpoch: ShareSessionEpoch.close };
  const poll = worker.start("ShareAcknowledge", closing);
  expect(total - held()).toBeWithin(1, 4 * rangesPerTurnMax + 1);
  const codes = worker.await(poll).responses[0]?.partitions.map(({ errorCode }) => errorCode);
  expect(codes).toEqual(Array(partitionCount).fill(ErrorCode.NONE));
  expect([shares.acknowledgedCounts[accept], shares.sessions.size]).toEqual([total, 0]);
});

test("share limits: a fetch acquires a limited number of ranges", () => {
  const { worker, held, total, topicsWith, acknowledging } = startFragmented();
  const types = Array.from({ length: recordCount }, (_, i) => (i % 2 === 0 ? release : accept));
  worker.await(worker.start("ShareAcknowledge", { topics: acknowledging(...types) }));
  const counts = [1, 2].map(() => {
    worker.fetch({ topics: topicsWith(), maxRecords: total });
    return held();
  });
  expect(counts).toEqual([rangesPerTurnMax / 2, rangesPerTurnMax]);
});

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

test("share limits: a session's memory is charged to the user who continues it", () => {
  const cluster = startQueue();
  const worker = new Worker(cluster, "a");
  const sendAs = usersOf(worker.node);
  const { responses } = worker.node.node.broker.budgets;
  sendAs("User:first");
  worker.fetch({ topics: [] });
  const bytes = responses.heldBy("User:first");
  sendAs("User:second");
  expect(worker.fetch({ topics: worker.topics([], [7, 8, 9]) }).errorCode).toBe(ErrorCode.NONE);
  expect(responses.heldBy("User:first")).toBe(0);
  expect(responses.heldBy("User:second")).toBeGreaterThan(bytes);
});

test("share limits: a session stays charged for the forgotten partitions in which it acquired records", () => {
  const cluster = startQueue();
  const topicsWith = createWide(cluster, partitionCount, 1);
  const worker = new Worker(cluster, "a");
  const { responses } = worker.node.node.broker.budgets;
  usersOf(worker.node)("User:first");
  for (let i = 0; i < 3; i += 1) worker.fetch({ topics: topicsWith(), maxRecords: partitionCount });
  const bytes = responses.heldBy("User:first");
  const forgottenTopicsData = topicsWith().map(({ topicId, partitions }) => ({
    topicId,
    partitions: partitions.map(({ partitionIndex }) => partitionIndex),
  }));
  expect(worker.fetch({ topics: [], forgottenTopicsData }).errorCode).toBe(ErrorCode.NONE);
  expect(responses.heldBy("User:first")).toBe(bytes);
});

test("share limits: the state of one user's groups leaves room for the fetches of others", () => {
  const cluster = startQueue();
  const topicsWith = createWide(cluster, 100, 1);
  const { node } = new Worker(cluster, "a");
  const { responses } = node.node.broker.budgets;
  responses.capacity = 1_000_000;
  usersOf(node)("User:first");
  for (let i = 0; i < 8; i += 1) {
    const worker = new Worker(cluster, "a", 0, `group-${i}`);
    worker.startFetch({ topics: topicsWith() });
    cluster.tick(500, 10);
    node.disconnect(worker.connection);
  }
  expect(responses.heldBy("User:first")).toBeWithin(600_000, 700_000);
});

test("share limits: state that the node has resumed is charged to the first client that uses it", () => {
  const cluster = startQueue();
  enqueue(cluster, 10);
  const worker = new Worker(cluster, "a", 0, "g");
  const { shares, image } = worker.node.node.broker;
  const first = image.topicById(idOf(worker.node, "t"))?.slots[0];
  assert(first !== undefined, "the topic exists");
  const slot = slotOf(first);
  spyOn(shares.loaded, "tick").mockImplementationOnce(
    () => void shares.loaded.open("g", slot, nodeOwner),
  );
  cluster.tick(500, 10);
  expect(shares.loaded.find("g", slot)?.owner).toBe(nodeOwner);
  usersOf(worker.node)("User:first");
  expect(acquiredIn(worker.fetch())).toBe("0-9");
  expect(shares.loaded.find("g", slot)?.owner).toBe("User:first");
});

test("share limits: a woken fetch is charged for the ranges of its partitions", () => {
  const { worker, topicsWith, acknowledging } = startFragmented();
  const types = Array.from({ length: recordCount }, (_, i) => (i % 2 === 0 ? renew : accept));
  worker.await(
    worker.start("ShareAcknowledge", { topics: acknowledging(...types), isRenewAck: true }),
  );
  const poll = worker.startFetch({ topics: topicsWith(), maxWaitMs: 100 });
  const run = spyOn(worker.node.node.broker.deferred, "run");
  worker.await(poll);
  expect(run.mock.calls.at(-1)?.[1]).toBeGreaterThan((partitionCount * recordCount) / 100);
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

test("share limits: describing a group does not measure the size of each stored run", () => {
  const cluster = startQueue();
  enqueue(cluster, 400);
  const worker = new Worker(cluster, "a");
  expect(acquiredIn(worker.fetch())).toBe("0-399");
  const types = Array.from({ length: 400 }, (_, i) => (i % 2 === 0 ? release : accept));
  worker.await(
    worker.start("ShareAcknowledge", { topics: worker.acknowledging(0, 399, ...types) }),
  );
  const visits = spyOn(Object, "values");
  const progress = progressOf(cluster);
  const count = visits.mock.calls.length;
  visits.mockRestore();
  expect(progress).toMatchObject({ lag: 200, retried: 200 });
  expect(count).toBeLessThan(100);
});

/** Each partition has an open transaction at offset 0, and `count` aborted ones after it. */
function startWithAborts(count: number, partitions: number[]) {
  const cluster = startQueue({ ...earliest, "share.isolation.level": "read_committed" });
  const [open, aborting] = [new TestProducer(cluster, 2, "open"), new TestProducer(cluster, 2)];
  for (const partition of partitions) open.produce(partition);
  for (let i = 0; i < count; i += 1) {
    for (const partition of partitions) aborting.produce(partition);
    aborting.end("abort");
  }
  const worker = new Worker(cluster, "a");
  const poll = worker.startFetch({ topics: worker.topics([], partitions), maxWaitMs: 20_000 });
  cluster.tick(100);
  return { open, worker, poll, broker: worker.node.node.broker };
}

test.each([true, false])(
  "share limits: aborted transactions are charged during a read, and the first list always fits (room: %p)",
  (hasRoom) => {
    const { open, worker, poll, broker } = startWithAborts(20, [0, 1]);
    const { responses } = broker.budgets;
    spyOn(responses, "canCharge").mockReturnValue(hasRoom);
    const before = responses.used;
    open.end("commit");
    expect(acquiredIn(worker.await(poll))).toBe("0-0");
    // Both partitions have unread aborted transactions after these.
    const aborting = new TestProducer(worker.node.cluster, 2);
    for (let i = 0; i < 20; i += 1) {
      for (const partition of [0, 1]) aborting.produce(partition);
      aborting.end("abort");
    }
    const reads = spyOn(broker.partitions.reads, "read");
    const idle = responses.used;
    worker.node.heldReads = [];
    const next = worker.startFetch({ topics: [] });
    expect(reads.mock.calls[0]?.[0]).toHaveLength(hasRoom ? 2 : 1);
    expect(responses.used - idle).toBeGreaterThanOrEqual(20 * abortedEntryBytes);
    worker.node.releaseReads();
    expect(acquiredIn(worker.await(next))).toBe("0-0");
    worker.node.disconnect(worker.connection);
    worker.node.tick(100);
    expect(responses.used).toBeLessThanOrEqual(before);
  },
);

test("share limits: a woken fetch with many aborted transactions waits for its turn on a busy node", () => {
  const { open, worker, poll, broker } = startWithAborts(16 * abortedPerPartition, [0, 1]);
  const run = broker.deferred.run.bind(broker.deferred);
  const busy = spyOn(broker.deferred, "run").mockImplementation((call, partitions, work) => {
    run(call, deferredPartitionsPerTick, () => {});
    run(call, partitions, work);
  });
  open.end("commit");
  expect(poll()).toBeUndefined();
  const estimate = busy.mock.calls[0]?.[1] ?? 0;
  busy.mockRestore();
  const charges = spyOn(broker.deferred, "charge");
  expect(acquiredIn(worker.await(poll))).toBe("0-0");
  // Both partitions count, although the first one woke the fetch.
  expect(estimate + (charges.mock.calls[0]?.[0] ?? 0)).toBe(2 * (1 + 16));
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

/** Partitions 0 and 1 each have a record, and a full list of aborted transactions. */
function startWithFullLists() {
  const configs = { ...earliest, "share.isolation.level": "read_committed" };
  const cluster = startQueue(configs);
  configure(cluster, configs, 32, "h");
  for (const partition of [0, 1]) enqueue(cluster, 1, partition);
  const node = cluster.node(1);
  const { partitions, budgets } = node.node.broker;
  const aborted = Array(abortedPerPartitionMax).fill({
    producerId: 7,
    firstOffset: 0,
    lastOffset: 0,
  });
  spyOn(partitions.transactions, "stableRange").mockImplementation((_, from) => ({
    from,
    to: offset(1),
    lastStable: offset(1),
    aborted,
  }));
  const workers = ["g", "h"].map((group) => new Worker(cluster, "a", 0, group));
  for (const worker of workers) worker.fetch({ topics: worker.topics([], [0, 1]), maxRecords: 0 });
  node.heldReads = [];
  return { node, workers, responses: budgets.responses, reads: spyOn(partitions.reads, "read") };
}

test("share limits: one read holds the aborted transactions of one full list", () => {
  const { node, workers, reads } = startWithFullLists();
  for (const worker of workers) worker.startFetch({ topics: [] });
  expect(reads.mock.calls.map(([parts]) => parts.length)).toEqual([1, 1]);
  node.releaseReads();
  for (const worker of workers) expect(acquiredIn(worker.fetch({ topics: [] }))).toBe("0-0");
});

test("share limits: an owner without room has one read with aborted transactions at a time", () => {
  const { node, workers, responses, reads } = startWithFullLists();
  spyOn(responses, "canCharge").mockImplementation(
    (_, bytes) => bytes < abortedPerPartitionMax * abortedEntryBytes,
  );
  const polls = workers.map((worker) => worker.startFetch({ topics: [], maxWaitMs: 1000 }));
  expect(reads).toHaveBeenCalledTimes(1);
  node.releaseReads();
  node.cluster.tick(200, 10);
  expect(polls.map((poll) => acquiredIn(poll()))).toEqual(["0-0", "0-0"]);
});

test("share limits: a wide fetch opens its partitions over several ticks, and is charged at once", () => {
  const cluster = startQueue();
  const count = requestsPerTickMax + 50;
  const topicsWith = createWide(cluster, count, 1);
  const worker = new Worker(cluster, "a");
  const { shares, groups, budgets } = worker.node.node.broker;
  spyOn(groups, "onShareRequest").mockReturnValue();
  const charges: number[] = [];
  const open = shares.loaded.open.bind(shares.loaded);
  shares.loaded.open = (...args) => {
    charges.push(budgets.responses.used);
    return open(...args);
  };
  worker.startFetch({ topics: topicsWith() });
  expect([charges.length, new Set(charges).size]).toEqual([requestsPerTickMax, requestsPerTickMax]);
  cluster.tick(10, 10);
  expect(charges).toHaveLength(count);
});

test("share limits: a tick opens fewer partitions at a low memory limit", () => {
  const cluster = startQueue();
  const topicsWith = createWide(cluster, 550, 1);
  const worker = new Worker(cluster, "a");
  const { shares, groups, budgets } = worker.node.node.broker;
  spyOn(groups, "onShareRequest").mockReturnValue();
  budgets.responses.capacity = 29e6;
  const opens = spyOn(shares.loaded, "open");
  worker.startFetch({ topics: topicsWith() });
  expect(opens).toHaveBeenCalledTimes(500);
  cluster.tick(10, 10);
  expect(opens).toHaveBeenCalledTimes(550);
});

test.each([300_000, 120_000])(
  "share limits: a session that has no room for all its partitions serves them in turn (pool: %d)",
  (capacity) => {
    const cluster = startQueue();
    const count = 250;
    const topicsWith = createWide(cluster, count, 1);
    const worker = new Worker(cluster, "a");
    const { shares, budgets } = worker.node.node.broker;
    budgets.responses.capacity = capacity;
    const opens = spyOn(shares.loaded, "open");
    const served = new Set<number>();
    for (let i = 0; i < 2 * count && served.size < count; i += 1) {
      opens.mockClear();
      const topics = i === 0 ? topicsWith() : [];
      const { errorCode, responses } = worker.fetch({ topics });
      expect(errorCode).toBe(ErrorCode.NONE);
      expect(opens.mock.calls.length).toBeLessThan(capacity / 2048);
      if (i === 0) expect([...shares.loaded.all()]).toHaveLength(opens.mock.calls.length);
      for (const { partitionIndex, acquiredRecords } of responses[0]?.partitions ?? [])
        if (acquiredRecords.length > 0) served.add(partitionIndex);
    }
    expect(served.size).toBe(count);
  },
);

test("share limits: a scrape looks up no name for each loaded partition", async () => {
  const cluster = startQueue();
  const topics = createWide(cluster, 250, 1)();
  const worker = new Worker(cluster, "a");
  worker.fetch({ topics, shareSessionEpoch: ShareSessionEpoch.sessionless, maxRecords: 200 });
  const { broker } = worker.node.node;
  const isLoaded = () => [...broker.shares.loaded.all()].every(({ state }) => state !== null);
  for (let i = 0; i < 100 && !isLoaded(); i += 1) cluster.tick(10, 10);
  expect(isLoaded()).toBe(true);
  const metrics = shareMetrics({ broker } as MetricSources);
  const metric = metrics.find((each) => Reflect.get(each, "name") === "pyralog_share_records");
  using lookups = spyOn(Map.prototype, "get");
  expect((await metric?.get())?.values).toContainEqual({
    labels: { group: "g", topic: "wide", state: "in-flight" },
    value: broker.shares.fetches.stats.delivered,
  });
  expect(broker.shares.fetches.stats.delivered).toBeGreaterThan(1);
  expect(lookups.mock.calls.length).toBeLessThan(25);
});

test("share limits: the groups that loaded first do not take every in-flight series", async () => {
  const { broker } = startQueue().node(1).node;
  const slot = broker.image.topicByName("t")?.slotOf(0);
  const groupOf = (id: string, owner: string) =>
    [id, new Set([{ slot, owner, state: { inFlightCount: 1 } }])] as const;
  const flood = Array.from({ length: topicMetricsMax }, (_, i) => groupOf(`${i}`, "User:a"));
  const shares = { loaded: { byGroup: new Map([...flood, groupOf("late", "User:b")]) } };
  const metrics = shareMetrics({
    broker: { image: broker.image, groups: broker.groups, shares },
  } as never);
  const metric = metrics.find((each) => Reflect.get(each, "name") === "pyralog_share_records");
  const groups = (await metric?.get())?.values.map(({ labels }) => labels["group"]);
  expect(groups).toHaveLength(topicMetricsMax);
  expect(groups).toContain("late");
});

test("share limits: a user's idle state does not keep out its next session", () => {
  const cluster = startQueue();
  const topicsWith = createWide(cluster, 250, 1);
  const worker = new Worker(cluster, "a");
  const { shares, budgets } = worker.node.node.broker;
  const { responses } = budgets;
  responses.capacity = 850_000;
  const request = { topics: topicsWith(), shareSessionEpoch: ShareSessionEpoch.sessionless };
  worker.fetch({ ...request, maxRecords: 0 });
  expect([...shares.loaded.all()]).toHaveLength(250);
  // The user's reads have the rest of its share.
  const owner = responses.holders()[0]?.owner ?? "";
  responses.charge(owner, 35_000);
  responses.charge("User:other", 100_000);
  expect(responses.roomFor(owner)).toBeLessThan(250 * 256);
  expect(worker.fetch(request).errorCode).toBe(ErrorCode.NONE);
  responses.charge(owner, 35_000);
  expect(worker.fetch(request).errorCode).toBe(ErrorCode.SHARE_SESSION_LIMIT_REACHED);
});

test("share limits: a fetch that finds nothing continues with the partitions that had no room", () => {
  const cluster = startQueue();
  const partitions = Array.from({ length: 250 }, (_, partitionIndex) => ({ partitionIndex }));
  cluster.createTopic("wide", partitions.length);
  const worker = new Worker(cluster, "a");
  const { node } = worker;
  const last = { name: "wide", partitions: [{ index: 249, records: batchOf([""]) }] };
  begin(node, "Produce", 9, { acks: -1, timeoutMs: 1000, topics: [last] })();
  node.node.broker.budgets.responses.capacity = 300_000;
  const topics = [{ topicId: idOf(node, "wide"), partitions }];
  expect(Array.from({ length: 6 }, () => acquiredIn(worker.fetch({ topics })))).toContain("0-0");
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

test.each(["another user", "its own user"])(
  "share limits: a small group keeps all its partitions while unread responses of %s fill the pool",
  (holder) => {
    const cluster = startQueue();
    const topicsWith = createWide(cluster, 12, 1);
    const worker = new Worker(cluster, "a");
    const { shares, budgets } = worker.node.node.broker;
    worker.fetch({ topics: topicsWith() });
    const [first] = shares.loaded.all();
    for (const each of [...shares.loaded.all()]) each.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const owner = holder === "another user" ? "User:slow" : (first?.owner ?? "");
    budgets.responses.claim(owner, () => {}).resize(0.95 * budgets.responses.capacity);
    worker.fetch({ topics: [] });
    expect([...shares.loaded.all()]).toHaveLength(12);
  },
);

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

  const abandoned = describe();
  node.disconnect(1);
  node.runUntilIdle();
  expect(abandoned().groups.at(-1)?.errorCode).toBe(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
});
