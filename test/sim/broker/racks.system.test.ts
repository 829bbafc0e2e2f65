// The loss and return of a whole rack, and the warning beforehand.

import { expect, setDefaultTimeout, test } from "bun:test";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { nodeId, partitionIndex } from "../../../src/base/ids.ts";
import { findDomainRisks } from "../../../src/core/broker/health/domain_risks.ts";
import { runSlice } from "../../../src/limits/work_queue.ts";
import { SteadyCluster } from "../scaling/steady_cluster.ts";
import { OperatedCluster } from "./operations_fixture.ts";

setDefaultTimeout(60_000);

test.each(["aaabbcc", "aabc", "aaabc"])(
  "racks: a controller remains after the loss of any rack (%s)",
  (racks) => {
    const cluster = new SteadyCluster(racks.length, {}, (id) => racks[id - 1] ?? null).start();
    for (const rack of "abc") {
      cluster.runFor(1500);
      const lost = cluster.nodes.filter(({ id }) => racks[id - 1] === rack);
      for (const node of lost) node.cutPower(1);
      cluster.runUntil(`a controller without rack ${rack}`, () =>
        lost.every(({ id }) => cluster.image.nodeOf(id)?.state === "fenced"),
      );
      for (const node of lost) node.start();
      cluster.runUntil("registration", () => lost.every((node) => node.isReady));
    }
  },
);

function risksOf(cluster: OperatedCluster): string[] {
  const voters = cluster.node(1).machine.process?.control.core.members.voters ?? [];
  const { value } = runSlice(findDomainRisks(cluster.image, voters));
  return typeof value === "number" ? ["unfinished"] : value.map(({ message }) => message);
}

test("racks: a lower min.insync.replicas ends the risk for older records too", () => {
  const cluster = new OperatedCluster(5, { racks: "abcab", replicationFactor: 5, writeQuorum: 4 });
  cluster.createTopic("t", 1);
  cluster.fill(1);
  expect(risksOf(cluster)).toHaveLength(2);
  cluster.configure("topic", "min.insync.replicas", "3");
  cluster.tick(500);
  expect(risksOf(cluster)).toEqual([]);
});

test.each([...copysetStrategies])(
  "racks: records written without a rack spread when it returns (%s)",
  (strategy) => {
    const kafka = { "pyralog.auto.rebalance.delay.ms": "500" };
    const cluster = new OperatedCluster(6, { racks: "abcabc", strategy, kafka });
    // Stripes keep their members in a rack that is only fenced.
    const setAway = (isAway: boolean): void => {
      for (const node of [3, 6].map(nodeId))
        if (strategy !== "per_partition")
          cluster.commit({ kind: isAway ? "drain" : "undrain", node, isMachine: false });
        else if (isAway) cluster.fence(node);
        else cluster.unfence(node);
    };
    setAway(true);
    cluster.createTopic("t", 4);
    cluster.fill(3);
    setAway(false);
    expect(cluster.reasons()).toContain("rack-at-risk");
    cluster.tickUntil(() => cluster.image.rebalance.state === "completed");
    expect(cluster.reasons()).toEqual([]);

    for (const id of [1, 4]) cluster.kill(id);
    for (const id of [1, 4]) cluster.fence(id);
    cluster.tick(500);
    cluster.fill(1);
    expect(cluster.readAll()).toEqual([4, 4, 4, 4]);
  },
);

test.each([
  ["aabc", []],
  ["aaa", []],
  ["ab", []],
  ["aab", ['the loss of rack "a" would stop the controller and 3 partitions (such as t/0)']],
])("racks: health names each rack that the cluster depends on (%s)", (racks, expected) => {
  const cluster = new OperatedCluster(racks.length, { racks });
  cluster.createTopic("t", 3);
  cluster.fence(2);
  cluster.unfence(2);
  expect(risksOf(cluster)).toEqual(expected);
});

test("racks: health reports a manual assignment to one rack, but not a single replica", () => {
  const cluster = new OperatedCluster(5, { racks: "aabbc" });
  cluster.createTopic("t", 2);
  const partitions = [[1], [1, 3, 4]].map((nodes, index) => ({
    topic: cluster.topic.id,
    partition: partitionIndex(index),
    nodes: nodes.map(nodeId),
  }));
  cluster.commit({ kind: "reassign", partitions });
  expect(risksOf(cluster)).toEqual(['the loss of rack "b" would stop 1 partition (t/1)']);
});
