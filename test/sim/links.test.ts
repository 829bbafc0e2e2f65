// The links simulator, and what a slow link must not hide or break.

import { expect, setDefaultTimeout, test } from "bun:test";
import { elementAt } from "../../src/base/arrays.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { keyIndexConfig } from "../../src/contracts/operations/keys.ts";
import { controlLimits } from "../../src/core/node/node.ts";
import { portionSizes } from "../../src/limits/portions.ts";
import { checkFalseFailures } from "./checkers/false_failures.ts";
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
