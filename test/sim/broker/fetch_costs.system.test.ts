// The work and the memory that waiting fetches cost a node.

import { expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { type NodeId, offset, type Slot } from "../../../src/base/ids.ts";
import { peerRequestMsMax, retryIntervalMs } from "../../../src/limits/limits.ts";
import { immediateVisitsMax } from "../../../src/core/broker/fetch/fetches.ts";
import type { PeerChannel } from "../../../src/core/partition/peers/peer_channel.ts";
import { FollowerRanges } from "../../../src/core/partition/transactions/follower_ranges.ts";
import type { ScriptedNode } from "../scripted.ts";
import { fetchRequest, withTopic } from "./data_requests.ts";
import { leaderOf, slotOf, startCluster, TestProducer } from "./transaction_requests.ts";

function poll(
  node: ScriptedNode,
  connection: number,
  overrides: Parameters<typeof fetchRequest>[1] = {},
) {
  const call = node.send(
    "Fetch",
    12,
    fetchRequest(0, { maxWaitMs: 60_000, ...overrides }),
    connection,
  );
  node.runUntilIdle();
  return () => node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0];
}

function wakeInOneStep(node: ScriptedNode, count: number, bytes: number): void {
  const { broker } = node.node;
  const slot = slotOf(node.cluster, "t");
  broker.begin(node);
  for (let i = 0; i < count; i += 1) broker.fetches.wake(slot, bytes);
  broker.end();
}

function withAborts(nodes: number, count: number, partitions = [0]) {
  const cluster = startCluster(nodes);
  const producer = new TestProducer(cluster, 2);
  for (let i = 0; i < count; i += 1) {
    for (const partition of partitions) expect(producer.produce(partition)).toBe(0);
    expect(producer.end("abort")).toBe(0);
  }
  cluster.tick(100);
  return cluster;
}

test("fetch: many commits in one step visit the waiting fetches a few times, and all bytes count", () => {
  const node = withTopic();
  for (let i = 0; i < 100; i += 1) poll(node, 10 + i, { minBytes: 4000 });
  const visits = spyOn(node.node.broker.shares, "wake");
  const evaluations = spyOn(node.node.broker.partitions, "endOf");
  wakeInOneStep(node, 3999, 1);
  expect([visits.mock.calls.length, evaluations.mock.calls.length]).toEqual([
    immediateVisitsMax / 100 + 1,
    0,
  ]);
  wakeInOneStep(node, 1, 1);
  expect(evaluations).toHaveBeenCalledTimes(100);
});

test("read_committed: aborted transactions are charged during a read, and not kept by a parked fetch", () => {
  const node = withAborts(1, 20).node(1);
  const { budgets, fetches } = node.node.broker;
  const start = (connection: number, minBytes = 1) =>
    poll(node, connection, { isolationLevel: 1, minBytes });
  node.heldReads = [];
  start(10, 1e6);
  const charge = budgets.responses.used;
  expect(charge).toBeGreaterThan(0);
  start(11);
  expect(budgets.responses.used).toBe(2 * charge);
  node.disconnect(11);
  expect(budgets.responses.used).toBe(charge);
  // The fetch is not exposed, but it passes through this map when it parks.
  const stored = spyOn(Map.prototype, "set");
  node.releaseReads();
  const job: unknown = stored.mock.calls.find(([key]) => key?.isParked === true)?.[0];
  stored.mockRestore();
  expect([budgets.responses.used, fetches.parkedCount]).toEqual([0, 1]);
  expect(job).toHaveProperty("ranges", null);
});

test("read_committed: without room for aborted transactions, a fetch returns only its first partition", () => {
  const node = withAborts(1, 20, [0, 1]).node(1);
  const first = fetchRequest(0, { isolationLevel: 1 });
  const second = fetchRequest(0, { index: 1 });
  const request = { ...first, topics: [...first.topics, ...second.topics] };
  const abortedCounts = () => {
    const call = node.send("Fetch", 12, request);
    node.tick(2 * retryIntervalMs);
    const { responses = [] } = node.responseTo<FetchResponse>(call) ?? {};
    return responses
      .flatMap(({ partitions }) => partitions)
      .map(
        ({ records, abortedTransactions }) => records?.byteLength && abortedTransactions?.length,
      );
  };
  expect(abortedCounts()).toEqual([20, 20]);
  const { responses: pool } = node.node.broker.budgets;
  pool.charge("User:other", pool.limit);
  expect(abortedCounts()).toEqual([20, 0]);
});

test("read_committed: a follower caches a bounded number of aborted transactions", () => {
  const cluster = withAborts(3, 10);
  const node = cluster.node((leaderOf(cluster, "t").machine.id % 3) + 1);
  const { broker } = node.node;
  broker.budgets.state.capacity = 256 * 5;
  /** The aborted transactions that are cached now. If there are none, the follower requests them. */
  const cachedAt = (from: number): number | undefined => {
    broker.begin(node);
    const range = broker.partitions.transactions.stableRange(slotOf(cluster, "t"), from);
    broker.end();
    cluster.tick(10);
    return range?.aborted.length;
  };
  const response = poll(node, 2, { isolationLevel: 1, rackId: "remote" });
  cluster.tick(100);
  expect([response()?.abortedTransactions?.length, cachedAt(0)]).toEqual([10, 10]);
  // A stale range is requested again, and the response takes the place of the first one.
  cluster.tick(retryIntervalMs);
  expect([cachedAt(16), cachedAt(0), cachedAt(0)]).toEqual([2, 0, 10]);
});

test("read_committed: a follower sends one request per partition at a time", () => {
  const cluster = withAborts(3, 20);
  const node = cluster.node((leaderOf(cluster, "t").machine.id % 3) + 1);
  const { broker } = node.node;
  cluster.tick(100);
  const send = spyOn(broker.partitions.peers, "send");
  const requested = () =>
    send.mock.calls.flatMap(([, each]) => (each.kind === "stable-request" ? [+each.from] : []));
  const find = (from: number, owner: string) =>
    broker.partitions.transactions.stableRange(slotOf(cluster, "t"), from, undefined, owner);
  broker.begin(node);
  for (let from = 30; from > 5; from -= 1) find(from, "User:greedy");
  find(0, "User:other");
  broker.end();
  expect(requested()).toEqual([30]);
  // The tail does not wait for older offsets.
  cluster.tick(110);
  send.mockClear();
  broker.begin(node);
  for (const from of [1, 2, 40]) find(from, "User:other");
  broker.end();
  expect(requested()).toEqual([1, 40]);
});

test.each(["responds", "is unreachable", "deletes the topic"])(
  "read_committed: an owner has few requests for older offsets in flight (the leader %s)",
  (fate) => {
    const cluster = startCluster(3);
    const count = 60;
    cluster.createTopic("wide", count);
    const slots = Array.from({ length: count }, (_, i) => slotOf(cluster, "wide", i));
    const node = cluster.node(1);
    const { broker } = node.node;
    const isLedBy = (leader: number) => (slot: Slot) => cluster.image.leaderOf(slot) === leader;
    const remote = slots.filter(isLedBy(2));
    const sent: Slot[] = [];
    const peers = {
      send: (_: NodeId, { slot }: { slot: Slot }) => void sent.push(slot),
      watch: () => null,
    };
    // The calls below are not part of a step.
    const env: typeof broker = Object.create(broker, { effects: { value: node } });
    const ranges = new FollowerRanges(env, peers as unknown as PeerChannel, () => {});
    const find = (slot: Slot, from: number, owner: string) =>
      ranges.find(slot, from, offset(10), owner);
    const first = elementAt(remote, 0);
    const last = elementAt(remote, remote.length - 1);
    for (const slot of [...remote, ...remote].filter((each) => each !== last))
      find(slot, 0, "greedy");
    expect(sent).toEqual(remote.slice(0, 8));
    // Neither the tail nor another owner waits, in a partition that the first one has not requested.
    find(first, 10, "greedy");
    find(last, 1, "other");
    // Nor do the partitions of another leader.
    const elsewhere = elementAt(slots.filter(isLedBy(3)), 0);
    find(elsewhere, 0, "greedy");
    ranges.remove(elsewhere);
    expect(sent.splice(8)).toEqual([first, last, elsewhere]);
    const respond = (slot: Slot, from: number) =>
      ranges.onResponse(cluster.image.leaderOf(slot), {
        kind: "stable-response",
        slot,
        highWatermark: offset(10),
        range: { from, to: 10, lastStable: 10, aborted: [] },
      });
    respond(last, 1);
    if (fate === "responds") for (const slot of sent) respond(slot, 0);
    else if (fate === "is unreachable") {
      // The leader may be scanning, so the same requests are repeated first.
      cluster.tick(retryIntervalMs);
      ranges.tick();
      expect(sent.splice(8)).toEqual(remote.slice(0, 8));
      for (let i = 0; i < 3; i += 1) {
        cluster.tick(peerRequestMsMax, 100);
        ranges.tick();
      }
    } else {
      node.request("DeleteTopics", 3, { topics: [], topicNames: ["wide"], timeoutMs: 1000 });
      cluster.tick(100);
      for (const slot of remote) ranges.remove(slot);
    }
    expect(sent.splice(0)).toEqual(
      fate === "deletes the topic" ? remote.slice(0, 8) : remote.slice(0, -1),
    );
    // The whole window is free again.
    cluster.createTopic("next", count);
    const next = slots.map((_, i) => slotOf(cluster, "next", i));
    for (const slot of next.filter(isLedBy(2))) find(slot, 0, "greedy");
    expect(sent).toHaveLength(8);
  },
);

test("read_committed: a follower serves more partitions than the leader keeps scans for", () => {
  const cluster = startCluster(3);
  cluster.node(1).request("CreatePartitions", 2, {
    topics: [{ name: "t", count: 60, assignments: null }],
    timeoutMs: 1000,
    validateOnly: false,
  });
  cluster.tick(100);
  const node = cluster.node(1);
  const indexes = Array.from({ length: 60 }, (_, i) => i).filter(
    (index) => leaderOf(cluster, "t", index) !== node,
  );
  for (const each of cluster.nodes.values())
    Object.assign(each.node.broker.partitions.transactions.scans.limits, { aborted: 1, scans: 8 });
  const producer = new TestProducer(cluster, 2);
  for (let i = 0; i < 3; i += 1) {
    for (const index of indexes) expect(producer.produce(index)).toBe(0);
    expect(producer.end("abort")).toBe(0);
  }
  cluster.tick(500);
  const responses = indexes.map((index) =>
    poll(node, 10 + index, { index, isolationLevel: 1, rackId: "remote" }),
  );
  cluster.tick(2000, 50);
  for (const response of responses) expect(response()?.records?.byteLength).toBeGreaterThan(0);
});
