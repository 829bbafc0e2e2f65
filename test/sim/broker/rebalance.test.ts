// Rebalances, changes of the replication factor, and the leadership handover.

import { expect, test } from "bun:test";
import type { DescribeLogDirsResponse } from "../../../proto/kafka/35_describe_log_dirs.ts";
import {
  copysetStrategies,
  type CopysetStrategy,
  nodesetOf,
} from "../../../src/contracts/log/copyset.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { epochSettleMs, laggingMs } from "../../../src/limits/limits.ts";
import type { ScriptedOptions } from "../scripted.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const partitions = 10;
const batches = 4;

function start(nodes: number, options: ScriptedOptions = {}): OperatedCluster {
  const cluster = new OperatedCluster(nodes, {
    kafka: { "pyralog.auto.rebalance.delay.ms": "500" },
    ...options,
  });
  cluster.createTopic("t", partitions);
  cluster.fill(batches, 100_000);
  return cluster;
}

function leaderCounts(cluster: OperatedCluster): number[] {
  const leaders = cluster.partitions().map(({ leaderId }) => leaderId);
  return Array.from(cluster.nodes.keys(), (id) => leaders.filter((leader) => leader === id).length);
}

const stored = (cluster: OperatedCluster): number[] =>
  Array.from(cluster.nodes.keys(), (id) => cluster.storedBatches(id));
const complete = (cluster: OperatedCluster) =>
  cluster.tickUntil(() => cluster.image.rebalance.state === "completed");
const everyBatch = Array<number>(partitions).fill(batches);

/** Returns once data is moving to two new nodes. */
function growSlowly(options: ScriptedOptions = {}): OperatedCluster {
  const cluster = start(3, options);
  cluster.configure("broker", "follower.replication.throttled.rate", "100000");
  cluster.addNode();
  cluster.addNode();
  cluster.tickUntil(() => cluster.storedBatches(5) > 0);
  return cluster;
}

test.each([...copysetStrategies])(
  "rebalance: leaders are even again after a node returns, without copying (%s)",
  (strategy) => {
    const cluster = start(3, { strategy });
    cluster.fence(1);
    cluster.unfence(1);
    expect(leaderCounts(cluster)[0]).toBe(0);
    expect(cluster.tickUntil(() => leaderCounts(cluster)[0] !== 0)).toBeGreaterThan(epochSettleMs);
    complete(cluster);
    expect(leaderCounts(cluster).sort()).toEqual([3, 3, 4]);
    expect(cluster.image.rebalance).toMatchObject({ isAutomatic: true, bytesDone: 0 });
  },
);

const striped = [
  ["per_record_hybrid", 5],
  ["per_record_coordinator", 4],
] as const;

function expectStriped(cluster: OperatedCluster, strategy: CopysetStrategy, nodes: number): void {
  for (const slot of cluster.topic.slots) {
    cluster.tickUntil(() => !cluster.image.isReassigning(slot as Slot));
    const { table } = cluster.image.placementOf(slot as Slot);
    expect([table.strategy, nodesetOf(table).length]).toEqual([strategy, nodes]);
  }
  cluster.fill(1);
  expect(cluster.readAll()).toEqual(everyBatch.map((count) => count + 1));
}

test.each(striped)(
  "rebalance: moves the leaders of striped partitions, but no records (%s)",
  (strategy, nodes) => {
    const cluster = start(3, { strategy });
    cluster.addNode();
    cluster.addNode();
    complete(cluster);
    expect(stored(cluster)).toEqual([40, 40, 40, 0, 0]);
    expect(leaderCounts(cluster)).toEqual([2, 2, 2, 2, 2]);
    expectStriped(cluster, strategy, nodes);
  },
);

test("rebalance: a new replica becomes the leader only after the move's epoch has settled", () => {
  const cluster = start(3);
  cluster.addNode();
  cluster.tickUntil(() => cluster.storedBatches(4) > 0);
  expect(cluster.tickUntil(() => leaderCounts(cluster)[3] !== 0)).toBeGreaterThan(
    epochSettleMs - 100,
  );
});

test("rebalance: DescribeLogDirs lists only the replicas that a node has", () => {
  const cluster = start(3);
  cluster.addNode();
  const listed = (id: number) =>
    cluster
      .node(id)
      .request<DescribeLogDirsResponse>("DescribeLogDirs", 4, { topics: null })
      ?.results[0]?.topics.map((topic) => topic.partitions.map((each) => each.partitionIndex));
  expect(listed(4)).toEqual([]);
  complete(cluster);
  for (const id of cluster.nodes.keys()) {
    const assigned = cluster.partitions().filter(({ replicaNodes }) => replicaNodes.includes(id));
    expect(listed(id)).toEqual([assigned.map((each) => each.partitionIndex)]);
  }
});

test("rebalance: does not start by itself when switched off", () => {
  const cluster = start(3);
  cluster.configure("broker", "pyralog.auto.rebalance.enable", "false");
  cluster.addNode();
  cluster.tick(3000, 50);
  expect([cluster.image.rebalance.state, cluster.storedBatches(4)]).toEqual(["idle", 0]);
});

test("rebalance: waits one minute for a replica that does not catch up", () => {
  const cluster = start(3);
  cluster.configure("broker", "pyralog.repair.rate", "1000");
  cluster.kill(3);
  cluster.fence(3);
  cluster.fill(batches, 100_000);
  // Until then, the leaders would resend the batches without a throttle.
  cluster.tick(2 * laggingMs, 50);
  cluster.restart(3);
  cluster.addNode();
  cluster.tickUntil(() => cluster.image.rebalance.waitingFor === "replicas to catch up");
  const waitedMs = cluster.tickUntil(
    () => cluster.image.rebalance.waitingFor !== "replicas to catch up",
  );
  expect(Math.round(waitedMs / 1000)).toBe(60);
  expect([...cluster.image.gaps.slots()]).not.toEqual([]);
  cluster.tickUntil(() => cluster.image.rebalance.movesTotal > 0);
});

test("rebalance: survives a failure of the node that runs it", () => {
  const cluster = growSlowly();
  expect(cluster.reasons()).toEqual([]);
  cluster.kill(1);
  cluster.fence(1);
  cluster.tickUntil(() => cluster.image.rebalance.waitingFor?.includes("node 1") === true);
  cluster.restart(1);
  complete(cluster);
  expect(stored(cluster)).toEqual([24, 24, 24, 24, 24]);
  expect(leaderCounts(cluster)).toEqual([2, 2, 2, 2, 2]);
  expect(cluster.readAll()).toEqual(everyBatch);
});

test("rebalance: canceling reverts unfinished moves and keeps the records written meanwhile", () => {
  const cluster = growSlowly();
  cluster.fill(1);
  cluster.restart(3);
  const stale = cluster.image.rebalance;
  cluster.commit({ kind: "cancel-rebalance", at: cluster.wall });
  cluster.commit({ kind: "rebalance", status: stale, moves: [] });
  cluster.tick(5000, 50);
  expect(cluster.image.rebalance.state).toBe("canceled");
  expect(stored(cluster)).toEqual([50, 50, 50, 0, 0]);
  expect(cluster.readAll()).toEqual(everyBatch.map((count) => count + 1));
});

test.each([...copysetStrategies])(
  "replication factor: existing records gain and lose replicas (%s)",
  (strategy) => {
    const cluster = start(5, { strategy, replicationFactor: 1, writeQuorum: 1 });
    const set = (replicationFactor: number) =>
      cluster.commit({
        kind: "set-replication-factor",
        topic: cluster.topic.id,
        replicationFactor,
      });
    for (const factor of [4, 2]) {
      expect(set(factor)).toMatchObject({ result: { code: 0 } });
      cluster.tickUntil(() => cluster.image.reassignmentCount === 0);
      for (const { replicaNodes, isrNodes } of cluster.partitions())
        expect([replicaNodes.length, isrNodes.length]).toEqual([factor, factor]);
      const total = stored(cluster).reduce((sum, count) => sum + count);
      // A node that stays in a striped nodeset keeps its former batches until they expire.
      if (strategy === "per_partition") expect(total).toBe(factor * partitions * batches);
      else expect(total).toBeGreaterThanOrEqual(factor * partitions * batches);
      expect(cluster.readAll()).toEqual(everyBatch);
    }
    cluster.configure("topic", "min.insync.replicas", "2");
    for (const factor of [0, 1, 6])
      expect(set(factor)).toMatchObject({ result: { code: ErrorCode.INVALID_REPLICATION_FACTOR } });
  },
);

test.each([...copysetStrategies])(
  "shutdown: the node hands over its leaderships evenly (%s)",
  (strategy) => {
    const cluster = start(3, { strategy });
    const { clusterId } = cluster.image;
    const shutDown = (at: number, nodeId: number) =>
      cluster.node(at).request("ShutdownNode", 0, { clusterId, nodeId, force: false });
    expect(shutDown(1, 2)).toMatchObject({ errorCode: ErrorCode.INVALID_REQUEST });
    expect(shutDown(1, 1)).toMatchObject({ errorCode: 0 });
    cluster.tickUntil(() => cluster.node(1).node.broker.handover.remainingCount === 0);
    expect(leaderCounts(cluster)).toEqual([0, 5, 5]);
    cluster.fence(1);
    expect(shutDown(2, 2)).toMatchObject({ errorCode: ErrorCode.NOT_ENOUGH_REPLICAS });
  },
);
