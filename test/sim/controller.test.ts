// The checks that keep a node from acting on metadata that is stale or of an unsupported level.

import { expect, test } from "bun:test";
import type { Settings } from "../../src/contracts/host/settings.ts";
import { featureLevelMax, featureLevelMin } from "../../src/core/metadata/metadata.ts";
import { addressOf } from "./node/transport.ts";
import { SteadyCluster } from "./scaling/steady_cluster.ts";
import { fail } from "./violation.ts";

test("controller: a barrier does not pass without a quorum", () => {
  const cluster = new SteadyCluster(3).start();
  const { id, process } = cluster.controller ?? fail("there is no controller");
  const outcomes: string[] = [];
  const requestBarrier = (): void => {
    const { length } = outcomes;
    process?.control.propose({ kind: "describe-quorum" }, ({ kind }) => outcomes.push(kind));
    cluster.runUntil("the outcome", () => outcomes.length > length);
  };
  requestBarrier();
  const all = cluster.nodes.map((node) => addressOf(node.id, "control"));
  cluster.network.partition([addressOf(id, "control")], all, "both");
  requestBarrier();
  expect(outcomes).toEqual(["describe-quorum", "rejected"]);
});

test.each(["before", "after"])(
  "controller: a proposal fails soon if its response is lost %s a reset",
  (when) => {
    const cluster = new SteadyCluster(3).start();
    const { id, process } = cluster.controller ?? fail("there is no controller");
    const follower = cluster.nodes.find((node) => node.id !== id) ?? fail("there is no follower");
    const { clock, network } = cluster;
    const outcomes: string[] = [];
    const from = addressOf(id, "control");
    const to = addressOf(follower.id, "control");
    const heal = network.partition([from], [to], "outbound");
    const reset = (): void => {
      process?.control.transport.reset(follower.id);
      clock.runTo(clock.now + 10);
    };
    if (when === "after") reset();
    follower.process?.control.propose({ kind: "describe-quorum" }, ({ kind }) =>
      outcomes.push(kind),
    );
    clock.runTo(clock.now + 100);
    expect(outcomes).toEqual([]);
    if (when === "before") reset();
    else {
      heal();
      clock.runTo(clock.now + 2000);
    }
    expect(outcomes).toEqual(["rejected"]);
  },
);

test.each([1, 3])("controller: a node exits if it registers in an older cluster of %d", (count) => {
  const cluster = new SteadyCluster(count);
  for (const node of cluster.nodes) node.featureLevelMax = featureLevelMin - 1;
  expect(() => cluster.start()).toThrow(`the cluster has feature level ${featureLevelMin - 1}`);
});

/** A stopped cluster of an older release, with one topic. `settings` apply from the next start. */
function oldCluster(count: number, settings: Partial<Settings>): SteadyCluster {
  const cluster = new SteadyCluster(count, { featureLevelMin: 2 });
  for (const node of cluster.nodes) node.featureLevelMax = 2;
  cluster.start().createTopic("t", 3);
  for (const node of cluster.nodes) {
    node.crash();
    node.featureLevelMax = featureLevelMax;
  }
  Object.assign(cluster.options.settings, { featureLevelMin, ...settings });
  return cluster;
}

test.each([null, featureLevelMin - 1])(
  "controller: an older cluster keeps its level if the operator consents to %p",
  (upgradeToLevel) => {
    const cluster = oldCluster(3, { upgradeToLevel });
    expect(() => cluster.start()).toThrow("the data directory has feature level 2");
    expect(cluster.image.featureLevel).toBe(2);
  },
);

test.each([
  [1, 1],
  [3, 1],
  [3, 3],
])(
  "controller: an older cluster of %d is raised before a node serves, whenever %d lose power",
  (count, victimCount) => {
    const start = () => {
      const cluster = oldCluster(count, { upgradeToLevel: featureLevelMin });
      for (const node of cluster.nodes) node.start();
      return cluster;
    };
    const calm = start();
    const raisedAtMs = calm.runUntil("the step", () => calm.image.featureLevel > 2);
    const levelsAtCut = new Set<number>();
    for (let cutAtMs = Math.max(0, raisedAtMs - 6); cutAtMs < raisedAtMs + 3; cutAtMs += 0.5) {
      const cluster = start();
      cluster.runFor(cutAtMs);
      levelsAtCut.add(cluster.image.featureLevel);
      const victims = victimCount === 1 ? [cluster.controller ?? cluster.node(1)] : cluster.nodes;
      for (const node of victims) node.cutPower(cutAtMs % 1 === 0 ? 0 : 1);
      for (const node of victims) node.start();
      cluster.runUntil("registration", () => {
        for (const { isReady, process } of cluster.nodes)
          if (isReady) expect(process?.control.core.image.featureLevel).toBe(featureLevelMin);
        return cluster.nodes.every((node) => node.isReady);
      });
      expect(cluster.image.topicByName("t")?.slots).toHaveLength(3);
    }
    expect([...levelsAtCut]).toEqual([2, featureLevelMin]);
  },
);
