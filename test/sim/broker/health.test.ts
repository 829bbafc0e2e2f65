// The ISR, health reasons, readiness and the restart check while replicas fail and catch up.

import { expect, spyOn, test } from "bun:test";
import type { DescribeHealthResponse } from "../../../proto/kafka/1002_describe_health.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { nodeId, offset, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { totalMetadataWeightOf } from "../../../src/core/metadata/metadata.ts";
import { linkStateOf } from "../../../src/text/link_summary.ts";
import { planForMetadata } from "../../harness/metadata_limit.ts";
import type { ScriptedOptions } from "../scripted.ts";
import { batchOf, fetchPartition, listOffset, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

function start(options: ScriptedOptions = {}) {
  const cluster = new OperatedCluster(3, options);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const [leader = 0, follower = 0, victim = 0] = cluster.partitions()[0]?.replicaNodes ?? [];
  return {
    cluster,
    leader,
    follower,
    victim,
    isInSync: (id: number) => cluster.partitions()[0]?.isrNodes.includes(nodeId(id)) === true,
    isReady: (id: number) => cluster.node(id).node.broker.health.notReadyReasons().length === 0,
    checkRestart: (id: number) => cluster.checkRestart(id),
    stop: (id: number) => {
      cluster.kill(id);
      cluster.fence(id);
    },
  };
}

test("health: a returning replica is out of sync until it has the data", () => {
  const { cluster, follower, victim, isInSync, isReady, checkRestart, stop } = start();
  cluster.configure("broker", "pyralog.repair.rate", "20000");
  stop(victim);
  cluster.fill(100);
  cluster.tick(1000);
  expect(cluster.reasons()).toEqual(["node-offline", "under-replicated"]);
  expect(checkRestart(follower).reasons).toHaveLength(2);
  const node = cluster.restart(victim);
  const remaining = new Set<number>();
  const ms = cluster.tickUntil(() => {
    if (cluster.storedBatches(victim) === 100) return true;
    expect([isInSync(victim), isReady(victim), checkRestart(follower).safe]).toEqual([
      false,
      false,
      false,
    ]);
    expect(cluster.reasons(node)).toEqual(["catching-up", "under-replicated"]);
    remaining.add(node.node.broker.health.repairProgress().repairRemainingOffsets);
    return false;
  });
  expect(ms).toBeGreaterThan(4800);
  expect(remaining.size).toBeGreaterThan(20);
  cluster.tickUntil(() => isInSync(victim));
  expect([cluster.reasons(node), isReady(victim), checkRestart(follower).safe]).toEqual([
    [],
    true,
    true,
  ]);
});

test("health: a replica that lacks only chunks is out of sync, and copies them under the throttle", () => {
  const { cluster, victim, isInSync, stop } = start({
    kafka: { "log.cleaner.backoff.ms": "50", "log.roll.ms": "100" },
  });
  cluster.fill(2, 600_000);
  cluster.configure("broker", "pyralog.repair.rate", "200000");
  stop(victim);
  cluster.configure("topic", "cleanup.policy", "compact");
  cluster.tickUntil(() => cluster.image.prefixOf(cluster.topic.slots[0] as Slot).end === 2);
  const { chunks } = cluster.restart(victim).node.broker.partitions;
  expect(cluster.tickUntil(() => isInSync(victim))).toBeGreaterThan(2000);
  expect(chunks.missing()).toEqual([]);
  cluster.tickUntil(() => chunks.scrubbedBytes > 600_000);
});

test("health: the restarted follower of an idle partition proves itself without a gap", () => {
  const { cluster, victim, isInSync, isReady, stop } = start();
  cluster.fill(3);
  cluster.tick(2000);
  stop(victim);
  cluster.tick(2000);
  cluster.restart(victim);
  const { index } = cluster.image;
  expect([isInSync(victim), isReady(victim)]).toEqual([false, false]);
  cluster.tick(300);
  expect([isInSync(victim), isReady(victim), cluster.image.index - index]).toEqual([true, true, 1]);
});

test("health: a follower that lagged for minutes rejoins the ISR within seconds of recovering", () => {
  const { cluster, leader, victim, isInSync } = start();
  const produceFor = (seconds: number): void => {
    for (let i = 0; i < seconds; i += 1) {
      cluster.fill(1);
      cluster.tick(1000, 100);
    }
  };
  cluster.partition(leader, victim);
  produceFor(140);
  expect(isInSync(victim)).toBe(false);
  expect(cluster.partitions()[0]?.leaderEpoch).toBeLessThan(15);
  cluster.heal();
  produceFor(10);
  expect(isInSync(victim)).toBe(true);
});

test("health: a follower that falls behind later leaves the ISR but stays ready", () => {
  const { cluster, leader, follower, victim, isInSync, isReady } = start();
  cluster.tick(2000);
  for (const peer of [leader, follower]) cluster.partition(peer, victim);
  cluster.fill(3);
  cluster.tick(3000);
  expect([isInSync(victim), isReady(victim)]).toEqual([false, true]);
  cluster.heal();
  cluster.tickUntil(() => isInSync(victim));
  expect(cluster.storedBatches(victim)).toBe(3);
});

test("health: a rebuild from a complete replica does not wait for an offline node", () => {
  const { cluster, follower, victim, isInSync, stop } = start();
  cluster.fill(3);
  stop(follower);
  cluster.restart(victim, { losesDisk: true });
  cluster.tickUntil(() => isInSync(victim));
  expect(cluster.storedBatches(victim)).toBe(3);
});

test("health: a rebuild that waits for an offline node does not block readiness", () => {
  const { cluster, leader, follower, victim, isInSync, isReady, stop } = start();
  cluster.fill(3);
  cluster.node(leader).store.failsDigests = true;
  stop(follower);
  cluster.restart(victim, { losesDisk: true });
  expect(isReady(victim)).toBe(false);
  cluster.tickUntil(() => isReady(victim));
  expect(isInSync(victim)).toBe(false);
});

test("health: repair on a disk that is slower than every timeout adds no reads, and finishes", () => {
  const { cluster, victim, isInSync, stop } = start();
  stop(victim);
  cluster.fill(600, 10);
  cluster.tick(1000);
  cluster.restart(victim);
  for (let round = 0; round < 8; round += 1) {
    for (const node of cluster.nodes.values()) node.heldReads ??= [];
    cluster.tick(3000, 50);
    for (const node of cluster.nodes.values()) {
      const reads = node.heldReads?.splice(0) ?? [];
      expect(reads.length).toBeLessThanOrEqual(4);
      for (const read of reads) node.step(read());
    }
  }
  expect([isInSync(victim), cluster.storedBatches(victim)]).toEqual([true, 600]);
});

test("health: a producer state load that waits for the disk is a stalled read", () => {
  const cluster = new OperatedCluster(1);
  cluster.createTopic("t", 1);
  cluster.fill(1);
  cluster.kill(1);
  cluster.restart(1);
  const node = cluster.node(1);
  node.heldReads = [];
  cluster.tick(1000, 100);
  produceBatch(node, batchOf(["x"], { producerId: 7, producerEpoch: 0, baseSequence: 0 }));
  cluster.tick(7000, 100);
  expect(cluster.reasons()).toContain("storage-stalled");
  node.releaseReads();
  cluster.tick(1000, 100);
  expect(cluster.reasons()).toEqual([]);
});

test("health: reports stalled reads, stalled syncs and disk space", () => {
  const cluster = new OperatedCluster(1);
  cluster.createTopic("t", 1);
  cluster.fill(1);
  const node = cluster.node(1);
  const reasonsAfter = (ms: number): string[] => {
    cluster.tick(ms, 100);
    return cluster.reasons();
  };
  node.heldReads = [];
  fetchPartition(node, 0);
  expect([reasonsAfter(2000), reasonsAfter(5000)]).toEqual([[], ["storage-stalled"]]);
  node.releaseReads();
  node.autoSync = false;
  produceBatch(node, batchOf(["x"]));
  expect([reasonsAfter(2000), reasonsAfter(5000)]).toEqual([[], ["storage-stalled"]]);
  node.autoSync = true;
  node.post({ kind: "disk-space", totalBytes: 1e11, freeBytes: 1e9 });
  expect(reasonsAfter(2000)).toEqual(["disk-low"]);
  node.post({ kind: "disk-state", isWritable: false });
  expect(cluster.reasons()).toEqual(["disk-full"]);
  expect(cluster.checkRestart(1, node)).toMatchObject({
    safe: true,
    warnings: { length: 2 },
  });
});

test("health: reports a certificate from its expiry until it is replaced", () => {
  const cluster = new OperatedCluster(1);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const node = cluster.node(1);
  node.node.step({ kind: "certificates", expiresAt: cluster.wall + 1000 }, node);
  expect(cluster.reasons()).toEqual([]);
  cluster.tick(2000, 100);
  expect(cluster.reasons()).toEqual(["certificate-expired"]);
  node.node.step({ kind: "certificates", expiresAt: cluster.wall + 1000 }, node);
  expect(cluster.reasons()).toEqual([]);
});

test("health: reports records that no replica can serve", () => {
  const { cluster } = start();
  cluster.fill(2);
  for (const { store } of cluster.nodes.values()) store.lose(cluster.topic.slots[0] as Slot, 1);
  cluster.tickUntil(() => {
    fetchPartition(cluster.leader(), 0);
    return cluster.reasons().includes("reads-failing");
  });
});

test("health: reports lookups that fail with I/O errors, until one succeeds or 15 s pass", () => {
  const cluster = new OperatedCluster(1);
  cluster.createTopic("t", 1);
  cluster.fill(1);
  const node = cluster.node(1);
  const failLookup = (): void => {
    const lookup = spyOn(node.store, "lookup");
    lookup.mockReturnValue({ status: "failed", records: new Uint8Array(0), nextOffset: offset(0) });
    listOffset(node, 1);
    lookup.mockRestore();
    expect(cluster.reasons()).toEqual(["lookups-failing"]);
  };
  failLookup();
  listOffset(node, 1);
  expect(cluster.reasons()).toEqual([]);
  failLookup();
  expect(cluster.tickUntil(() => cluster.reasons().length === 0)).toBeGreaterThan(14_000);
});

test("health: reports a listener that some online nodes lack", () => {
  const { cluster, stop } = start();
  const restartWithListener = (id: number): void => {
    stop(id);
    cluster.node(id).machine.listeners = [{ name: "external", host: "example.com", port: id }];
    cluster.restart(id);
    cluster.tick(2000);
  };
  const messages = () =>
    [...cluster.node(1).node.broker.clusterHealth.reasons()]
      .filter(({ code }) => code === "listener-missing")
      .map(({ message }) => message.split(":")[0]);
  restartWithListener(1);
  expect(messages()).toEqual(['listener "external" is missing on nodes 2, 3']);
  restartWithListener(2);
  expect(messages()).toEqual(['listener "external" is missing on node 3']);
  stop(3);
  expect(messages()).toEqual([]);
  cluster.restart(3);
  restartWithListener(3);
  expect(cluster.reasons()).toEqual([]);
});

test("health: a partition without a write quorum is unavailable", () => {
  const { cluster, follower, victim, stop } = start();
  stop(follower);
  stop(victim);
  expect(cluster.reasons()).toContain("partitions-unavailable");
  expect(cluster.reasons()).toContain("under-min-isr");
});

test.each([...copysetStrategies])(
  "health: Kafka's tools see the replication factor and any offline member (%s)",
  (strategy) => {
    const cluster = new OperatedCluster(5, { strategy });
    cluster.createTopic("t", 10);
    const sizes = () =>
      cluster
        .partitions()
        .map(({ replicaNodes, isrNodes }) => [replicaNodes.length, isrNodes.length]);
    expect(sizes()).toEqual(Array(10).fill([3, 3]));
    cluster.fence(5);
    const affected = cluster.image.slotsOn(nodeId(5));
    expect(sizes()).toEqual(
      Array.from(cluster.topic.slots, (slot) => [3, affected.includes(slot as Slot) ? 2 : 3]),
    );
  },
);

test("health: the last online replica of two is not safe to restart", () => {
  const cluster = new OperatedCluster(5, { kafka: { "default.replication.factor": "2" } });
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  cluster.fill(1);
  const [leader = 0, follower = 0] = cluster.partitions()[0]?.replicaNodes ?? [];
  const check = () => cluster.checkRestart(leader, cluster.node(leader));
  expect(check()).toMatchObject({ safe: true, warnings: { length: 1 } });
  cluster.kill(follower);
  cluster.fence(follower);
  cluster.tick(1000);
  expect(check().reasons.join()).toContain("1 partition would have fewer in-sync replicas");
});

test.each([
  [3, 2],
  [5, 3],
])(
  "health: after a hybrid failover, the leader is listed as a replica (%d nodes, %d replicas)",
  (nodes, replicationFactor) => {
    const cluster = new OperatedCluster(nodes, {
      strategy: "per_record_hybrid",
      replicationFactor,
      writeQuorum: replicationFactor,
    });
    cluster.createTopic("t", nodes * nodes);
    cluster.fill(1);
    const before = cluster.partitions();
    const victim = cluster.leader(1).machine.id;
    cluster.kill(victim);
    cluster.fence(victim);
    cluster.tick(500, 100);
    const moved = cluster.partitions().filter((_, index) => before[index]?.leaderId === victim);
    expect(moved).toHaveLength(nodes);
    for (const { leaderId, replicaNodes, isrNodes, offlineReplicas } of moved) {
      expect(replicaNodes).toContain(nodeId(leaderId));
      expect([replicaNodes.length, isrNodes.length, offlineReplicas]).toEqual([
        replicationFactor,
        replicationFactor - 1,
        [victim],
      ]);
      expect(isrNodes).toContain(nodeId(leaderId));
    }
  },
);

test("health: a hybrid leader is listed outside the ISR if older records have no replica in sync", () => {
  const { cluster, leader, stop } = start({
    strategy: "per_record_hybrid",
    replicationFactor: 1,
    writeQuorum: 1,
  });
  cluster.fill(1);
  const next = nodeId((leader % 3) + 1);
  cluster.commit({
    kind: "transfer",
    partitions: [{ topic: cluster.topic.id, partition: partitionIndex(0), leader: next }],
  });
  cluster.runUntilIdle();
  stop(leader);
  expect(cluster.partitions()).toMatchObject([
    { leaderId: next, replicaNodes: [next, leader], isrNodes: [], offlineReplicas: [leader] },
  ]);
});

test("health: metadata at 85% of its limit is reported", () => {
  const { cluster, leader } = start();
  const { settings, image, health } = cluster.node(leader).node.broker;
  const codesAt = (ratio: number) => {
    Object.assign(settings, { memory: planForMetadata(totalMetadataWeightOf(image) / ratio) });
    return Array.from(health.reasons(), ({ code }) => code);
  };
  expect([codesAt(0.84), codesAt(0.86)]).toEqual([[], ["pool-full"]]);
});

test("health: the link to a silent or offline peer is unreachable, although its connection is open", () => {
  const { cluster, stop } = start();
  const node = cluster.node(1);
  const { health, peerProbes } = node.node.broker;
  Reflect.deleteProperty(peerProbes, "tick");
  const figures = { roundTripMs: 1, bytesPerSecond: 0, retransmittedRatio: 0, slowMs: 0 };
  const totals = { sentBytes: 0, sentSegments: 0, retransmittedSegments: 0 };
  health.links = [2, 3].map((peer) => ({ peer, ...figures, ...totals }));
  const statesAfter = (ms: number) => {
    cluster.tick(ms, 100);
    return node
      .request<DescribeHealthResponse>("DescribeHealth", 0, { includeCluster: false })
      ?.links.map((link) => linkStateOf({ ...link, isSlow: false }));
  };
  expect(statesAfter(3000)).toEqual(["connected", "connected"]);
  cluster.partition(1, 2);
  expect(statesAfter(3500)).toEqual(["unreachable", "connected"]);
  cluster.heal();
  stop(3);
  expect(statesAfter(1000)).toEqual(["connected", "unreachable"]);
});
