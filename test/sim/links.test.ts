// The links simulator, and what a slow link must not hide or break.

import { expect, setDefaultTimeout, spyOn, test } from "bun:test";
import type { FindCoordinatorResponse } from "../../proto/kafka/10_find_coordinator.ts";
import type { InitProducerIdResponse } from "../../proto/kafka/22_init_producer_id.ts";
import type { OffsetCommitResponse } from "../../proto/kafka/08_offset_commit.ts";
import { elementAt } from "../../src/base/arrays.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { keyIndexConfig } from "../../src/contracts/operations/keys.ts";
import { controlLimits } from "../../src/core/node/node.ts";
import { portionSizes } from "../../src/limits/portions.ts";
import { checkFalseFailures } from "./checkers/false_failures.ts";
import { isOk } from "./client.ts";
import { LinkedCluster, type LinkedOptions } from "./linked_cluster.ts";
import { simulate } from "./links.ts";
import { idealLink } from "./network.ts";
import type { SimNode } from "./node/node.ts";
import { addressOf } from "./node/transport.ts";
import { SimRandom } from "./random.ts";
import { megabit, topologyNames, uniformLinks } from "./topologies.ts";
import { fail } from "./violation.ts";

// Only ends a hang.
setDefaultTimeout(1_200_000);

for (const [index, topology] of topologyNames.entries())
  for (const strategy of copysetStrategies) {
    const isPlain = topology === "regions" && strategy === "per_record_coordinator";
    test(`${isPlain ? "" : "[system] "}links: ${topology} (${strategy})`, () => {
      simulate(index + 1, { topology, strategy, recordBytes: 900_000, megabytes: 2 });
    });
  }

/** Three nodes and a partition. `logs` has the events from now on. */
function start(linkOf: LinkedOptions["linkOf"], options: Partial<LinkedOptions> = {}) {
  const strategy = "per_partition";
  const cluster = new LinkedCluster(new SimRandom(1), { nodes: 3, strategy, linkOf, ...options });
  cluster.createTopic("t", 1);
  const logs: Record<string, unknown>[] = [];
  cluster.observers.push({ onLog: (_, __, event, fields) => logs.push({ event, ...fields }) });
  const leader = cluster.leaderOf("t", 0);
  const follower = cluster.nodes.find((node) => node !== leader && node !== cluster.controller);
  return { cluster, logs, leader, follower: follower ?? fail("no follower") };
}

function slowLinksOf({ id }: SimNode, megabits: number): LinkedOptions["linkOf"] {
  const slow = { ...idealLink, bytesPerMs: megabits * megabit };
  return (from, to) => (Math.abs(from) === id || Math.abs(to) === id ? slow : idealLink);
}

test("links: a leader that cannot send resigns after a second, although its peers keep sending", () => {
  const { cluster, leader } = start(uniformLinks({ bytesPerMs: 5 * megabit }));
  cluster.createTopic("busy", 3);
  for (const partition of [0, 1, 2])
    if (cluster.leaderOf("busy", partition) !== leader)
      for (let i = 0; i < 20; i += 1) cluster.write(`${i}`, "busy", partition, 100_000);
  cluster.runFor(500);
  const addresses = cluster.nodes.map(({ id }) => addressOf(id, "data"));
  cluster.network.partition([addressOf(leader.id, "data")], addresses, "outbound");
  cluster.write("light", "t", 0, 10);
  const ms = cluster.runUntil("a new leader", () => cluster.leaderOf("t", 0) !== leader);
  expect(ms).toBeLessThan(1050);
});

test("links: a replica with a stalled disk leaves the ISR after half a second, and the log says why", () => {
  const { cluster, logs, follower } = start(uniformLinks({ delayMs: 1 }));
  follower.stallDisk();
  cluster.writeAll("t", [10]);
  expect(cluster.runUntil("a gap", () => !cluster.isInSync("t", follower))).toBeLessThan(600);
  follower.resumeDisk();
  cluster.runUntil("the repair", () => cluster.isInSync("t", follower));
  cluster.runFor(100);
  const change = { replica: follower.id, partitionCount: 1, partitions: "t/0" };
  expect(logs.filter((log) => "replica" in log)).toEqual([
    { event: "isr-shrunk", ...change, reason: expect.stringContaining("did not acknowledge") },
    { event: "isr-expanded", ...change, reason: "it has caught up" },
  ]);
});

test("links: a replica on a slow link stays in the ISR for 30 s, and delays no producer", () => {
  const { cluster, logs, follower } = start(uniformLinks({}));
  cluster.network.linkOf = slowLinksOf(follower, 0.2);
  cluster.observers.push(checkFalseFailures(cluster, () => false));
  const startMs = cluster.clock.now;
  for (let i = 0; i < 10; i += 1) {
    const sentAt = cluster.clock.now;
    cluster.writeAll("t", [200_000]);
    expect(cluster.clock.now - sentAt).toBeLessThan(20);
    cluster.runFor(200);
  }
  cluster.runFor(4000);
  for (const { process } of cluster.nodes)
    expect(process?.data.node.broker.peerProbes.missingLinks()).toEqual([]);
  cluster.runUntil("a gap", () => !cluster.isInSync("t", follower));
  expect(cluster.clock.now - startMs).toBeWithin(30_000, 32_000);
  cluster.runFor(100);
  expect(logs).toContainEqual(expect.objectContaining({ reason: expect.stringContaining("30 s") }));
});

test("links: a full link that loses retransmissions is not missing, and keeps its replica in the ISR", () => {
  const { cluster, logs, follower } = start(uniformLinks({}));
  const full = { delayMs: 15, bytesPerMs: 2 * megabit, stallsPerMille: 5, isFull: true };
  const address = addressOf(follower.id, "data");
  cluster.network.linkOf = (from, to) => (from === address || to === address ? full : idealLink);
  cluster.observers.push(checkFalseFailures(cluster, () => false));
  for (let i = 0; i < 200; i += 1) {
    cluster.writeAll("t", [20_000]);
    cluster.runFor(100);
    for (const { process } of cluster.nodes)
      expect(process?.data.node.broker.peerProbes.missingLinks()).toEqual([]);
  }
  expect(logs.filter(({ event }) => event === "isr-shrunk")).toEqual([]);
});

function coordinatorOf(cluster: LinkedCluster, key: string, keyType: number): SimNode {
  for (;;) {
    const request = ["FindCoordinator", 3, { key, keyType }] as const;
    const found = cluster.call<FindCoordinatorResponse>(cluster.node(1), ...request);
    cluster.runFor(1500);
    if (isOk(found)) return cluster.node(found.nodeId);
  }
}

/** Puts eight seconds of batches into the node's connections to both of its peers. */
function congest(cluster: LinkedCluster, node: SimNode): void {
  cluster.createTopic("large", 3);
  const partition = [0, 1, 2].findIndex((each) => cluster.leaderOf("large", each) === node);
  const slow = { ...idealLink, bytesPerMs: 0.9 * megabit };
  cluster.network.linkOf = (from, to) =>
    from === addressOf(node.id, "data") && to < 0 ? slow : idealLink;
  cluster.write("large", "large", partition, 900_000);
  cluster.runFor(100);
}

test("links: a coordinator stays loaded while its write waits behind a transfer", () => {
  const { cluster, logs } = start(uniformLinks({}));
  const coordinator = coordinatorOf(cluster, "g", 0);
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0, committedOffset: 1 }] }];
  const commit = () =>
    cluster.call<OffsetCommitResponse>(coordinator, "OffsetCommit", 8, { groupId: "g", topics });
  commit();
  congest(cluster, coordinator);
  const startMs = cluster.clock.now;
  expect(isOk(commit().topics[0]?.partitions[0])).toBe(true);
  expect(cluster.clock.now - startMs).toBeGreaterThan(7000);
  expect(logs.filter(({ event }) => event === "coordinator-unloaded")).toEqual([]);
});

test("links: a queue's leader keeps its state while the coordinator's write waits behind a transfer", () => {
  const { cluster, logs } = start(uniformLinks({}));
  const coordinator = coordinatorOf(cluster, "q", 0);
  congest(cluster, coordinator);
  const partitionIndex = [0, 1, 2].findIndex(
    (each) => cluster.leaderOf("large", each) === coordinator,
  );
  const topicId = cluster.image.topicByName("large")?.id;
  const topics = [{ topicId, partitions: [{ partitionIndex }] }];
  const fetch = {
    groupId: "q",
    memberId: "m",
    shareSessionEpoch: 0,
    maxRecords: 1,
    maxWaitMs: 20_000,
    topics,
  };
  cluster.send("worker", coordinator, ["ShareFetch", 1, fetch], () => {});
  cluster.runFor(12_000);
  expect(logs.filter(({ event }) => event === "share-state-dropped")).toEqual([]);
  expect([...(coordinator.process?.data.node.broker.shares.loaded.all() ?? [])]).toHaveLength(1);
});

test("links: the time of a transfer does not count as a round trip", () => {
  const { cluster } = start(uniformLinks({}));
  congest(cluster, cluster.node(1));
  cluster.runFor(10_000);
  const { windows } = cluster.node(1).process?.data.node.broker.partitions.replication ?? {};
  expect(windows?.longestDelays(() => true).roundTripMs).toBeLessThan(200);
});

test("links: a transaction's marker is not repeated while it waits behind a transfer", () => {
  const { cluster } = start(uniformLinks({}));
  const coordinator = coordinatorOf(cluster, "x", 1);
  cluster.createTopic("marked", 3);
  const partition = [0, 1, 2].findIndex((each) => cluster.leaderOf("marked", each) !== coordinator);
  const init = { transactionalId: "x", transactionTimeoutMs: 60_000 };
  const { producerId, producerEpoch } = cluster.call<InitProducerIdResponse>(
    coordinator,
    "InitProducerId",
    4,
    init,
  );
  cluster.call(coordinator, "AddPartitionsToTxn", 3, {
    v3AndBelowTransactionalId: "x",
    v3AndBelowProducerId: producerId,
    v3AndBelowProducerEpoch: producerEpoch,
    v3AndBelowTopics: [{ name: "marked", partitions: [partition] }],
  });
  congest(cluster, coordinator);
  // The decision commits after the first transfer, and its marker then waits behind a second one.
  const end = { transactionalId: "x", producerId, producerEpoch, committed: true };
  cluster.send("ender", coordinator, ["EndTxn", 3, end], () => {});
  cluster.runFor(100);
  const led = [0, 1, 2].findIndex((each) => cluster.leaderOf("large", each) === coordinator);
  cluster.write("second", "large", led, 900_000);
  const { peers } = coordinator.process?.data.node.broker.partitions ?? fail("no coordinator");
  using send = spyOn(peers, "send");
  cluster.runFor(15_000);
  expect(send.mock.calls.filter(([, { kind }]) => kind === "transaction")).toHaveLength(1);
});

test("[system] links: a run that distant replicas cannot store times out, although the links are busy", () => {
  const portions = { sizes: { ...portionSizes, offsetsPerRun: 10 } };
  const { cluster, leader } = start(uniformLinks({ delayMs: 75 }), { portions });
  const configs = [{ name: keyIndexConfig, configOperation: 0, value: "true" }];
  const resources = [{ resourceType: 2, resourceName: "t", configs }];
  cluster.call(leader, "IncrementalAlterConfigs", 1, { resources });
  for (const node of cluster.nodes) node.drive.chunks.isFull = node !== leader;
  const { keyIndexes } = leader.process?.data.node.broker.partitions ?? fail("no leader");
  const errorOf = () => keyIndexes.describe(elementAt(cluster.slotsOf("t"), 0))?.error ?? null;
  for (let i = 0; i < 130 && errorOf() === null; i += 1) {
    cluster.write("writer", "t", 0, 10);
    cluster.runFor(100);
  }
  expect(errorOf()).toContain("too few replicas");
});

/** Commits about 200 KB of metadata. */
function createManyTopics(cluster: LinkedCluster): void {
  const topics = Array.from({ length: 600 }, (_, i) => ({
    name: `${i}`.padEnd(240, "x"),
    numPartitions: 1,
    replicationFactor: 1,
  }));
  const controller = cluster.controller ?? fail("no controller");
  cluster.call(controller, "CreateTopics", 7, { topics, timeoutMs: 60_000 });
}

test("links: a large metadata change on slow links causes no election and no fence", () => {
  const { cluster } = start(uniformLinks({}));
  const { controller } = cluster;
  const slow = { ...idealLink, bytesPerMs: 0.5 * megabit };
  cluster.network.linkOf = (from, to) => (from === 0 || to === 0 ? idealLink : slow);
  cluster.observers.push(
    checkFalseFailures(cluster, () => false),
    {
      onCommitted: () => expect(cluster.controller?.id).toBe(controller?.id),
    },
  );
  const startMs = cluster.clock.now;
  createManyTopics(cluster);
  expect(cluster.clock.now - startMs).toBeGreaterThan(2000);
  expect(cluster.image.topicByName("0".padEnd(240, "x"))).toBeDefined();
});

test("links: a returning node receives the metadata snapshot once", () => {
  const raft = { ...controlLimits.raft, retainedBytes: 500 };
  const limits = { ...controlLimits, snapshotAfterBytes: 50_000, raft };
  const { cluster, follower } = start(uniformLinks({}), { controlLimits: limits });
  follower.crash();
  createManyTopics(cluster);
  cluster.runFor(3000);
  const snapshot = cluster.controller?.drive.metadata.snapshot ?? fail("no snapshot");
  cluster.network.linkOf = slowLinksOf(follower, 0.5);
  const { bytesIn } = follower.traffic.control;
  follower.start();
  cluster.runUntil("the start", () => follower.isReady);
  cluster.runFor(3000);
  expect((follower.traffic.control.bytesIn - bytesIn) / snapshot.byteLength).toBeWithin(1, 1.5);
});
