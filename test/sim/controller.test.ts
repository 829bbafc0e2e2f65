// The checks that keep a node from acting on metadata that is stale or of an unsupported level.

import { expect, test } from "bun:test";
import { featureLevelMin } from "../../src/core/metadata/metadata.ts";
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
    const [from, to] = [addressOf(id, "control"), addressOf(follower.id, "control")];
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
