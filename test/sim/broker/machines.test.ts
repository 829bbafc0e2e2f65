// Health, restart checks, spares and handovers with several nodes on each machine (ADR 94).

import { expect, setDefaultTimeout, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { nodeId, partitionIndex, slot as slotOf } from "../../../src/base/ids.ts";
import { copysetAt } from "../../../src/contracts/log/copyset.ts";
import { OperatedCluster } from "./operations_fixture.ts";

setDefaultTimeout(60_000);

const checkRestart = (cluster: OperatedCluster, id: number) =>
  cluster.checkRestart(id, cluster.node(1));
const messagesOf = (cluster: OperatedCluster, code: string): string[] =>
  [...cluster.node(1).node.broker.clusterHealth.reasons()]
    .filter((reason) => reason.code === code)
    .map(({ message }) => message);

function start(machines: string, partitions: number): OperatedCluster {
  const cluster = new OperatedCluster(machines.length, { machines });
  cluster.createTopic("t", partitions);
  cluster.fence(2);
  cluster.unfence(2);
  cluster.tick(2000, 50);
  return cluster;
}

test("machines: one may restart only while the others are complete", () => {
  const cluster = start("abcabc", 6);
  cluster.fill(1);
  expect(cluster.reasons()).toEqual([]);
  expect(checkRestart(cluster, 2)).toEqual({ safe: true, reasons: [], warnings: [] });
  cluster.kill(6);
  cluster.fence(6);
  // Stopping the rest of a machine costs no further replica.
  expect(checkRestart(cluster, 3).safe).toBe(true);
  expect(checkRestart(cluster, 2)).toEqual(checkRestart(cluster, 5));
  expect(checkRestart(cluster, 2).reasons).toEqual([
    "3 partitions would have fewer in-sync replicas than min.insync.replicas",
  ]);
  expect(messagesOf(cluster, "node-offline")).toEqual(["node 6 is offline"]);
  cluster.kill(3);
  cluster.fence(3);
  expect(messagesOf(cluster, "node-offline")).toContain("node 6 is offline, like all of machine 3");
  expect(checkRestart(cluster, 5).reasons).toContain("only 1 of 3 metadata voters would be online");
});

test("machines: a cluster of one machine gets warnings, because waiting would not help", () => {
  const cluster = start("aaa", 3);
  const { safe, warnings } = checkRestart(cluster, 2);
  expect([safe, warnings.length]).toEqual([true, 2]);
  expect(cluster.reasons()).toEqual([]);
});

test("machines: health reports replicas that share one, until a rebalance spreads them", () => {
  const cluster = start("abcabc", 2);
  const partition = { topic: cluster.topic.id, partition: partitionIndex(1) };
  cluster.fill(2);
  cluster.commit({
    kind: "reassign",
    partitions: [{ ...partition, nodes: [1, 2, 5].map(nodeId) }],
  });
  cluster.tick(1000, 50);
  expect(messagesOf(cluster, "machine-at-risk")).toEqual([
    "the loss of machine 2 would stop 1 partition (t/1)",
  ]);
  expect(checkRestart(cluster, 5).warnings).toHaveLength(1);
  cluster.commit({
    kind: "rebalance",
    status: { ...cluster.image.rebalance, id: 1, state: "running" },
    moves: [],
  });
  cluster.tickUntil(() => cluster.image.rebalance.state === "completed");
  expect(cluster.reasons()).toEqual([]);
  expect(cluster.readAll()).toEqual([2, 2]);
});

test("machines: a spare is not on the machine of the surviving replica", () => {
  const options = { replicationFactor: 2, strategy: "per_record_hybrid" } as const;
  const cluster = new OperatedCluster(6, { machines: "aabbcc", ...options });
  cluster.createTopic("t", 6);
  cluster.runUntilIdle();
  cluster.fill(1);
  const slots = Array.from(cluster.topic.slots, slotOf);
  const led = slots.filter((slot) => cluster.image.leaderOf(slot) >= 5);
  for (const id of [5, 6]) cluster.kill(id);
  for (const id of [5, 6]) cluster.fence(id);
  cluster.tickUntil(() => slots.every((slot) => cluster.image.epochStateOf(slot) === "open"));
  expect(led).toHaveLength(2);
  for (const slot of led) {
    const { placement } = elementAt(cluster.image.epochsOf(slot).ranges, 0);
    const holders = [...copysetAt(placement, 0), ...(placement.spares?.nodes ?? [])];
    expect<unknown>(holders.map((node) => cluster.image.machineOf(node)).sort()).toEqual([1, 3, 5]);
  }
});

test("machines: a stopping node hands its partitions to other machines", () => {
  const cluster = new OperatedCluster(6, {
    machines: "abcabc",
    strategy: "per_record_coordinator",
  });
  cluster.createTopic("t", 30);
  const led = Array.from(cluster.topic.slots, slotOf).filter(
    (slot) => cluster.image.leaderOf(slot) === 1,
  );
  cluster.node(1).post({ kind: "hand-over" });
  cluster.tickUntil(() => led.every((slot) => cluster.image.leaderOf(slot) !== 1));
  const machines = led.map((slot) => cluster.image.machineOf(cluster.image.leaderOf(slot)));
  expect<unknown>(new Set(machines)).toEqual(new Set([2, 3]));
});
