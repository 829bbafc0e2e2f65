// A new node finds the controller although that is not one of its bootstrap servers.

import { expect, test } from "bun:test";
import { SteadyCluster } from "./scaling/steady_cluster.ts";

/** Node 1 is the only bootstrap server, and node 2 or 3 is the controller. */
function startCluster(): SteadyCluster {
  const cluster = new SteadyCluster(1).start();
  for (const node of [cluster.addNode(), cluster.addNode()]) node.start();
  const first = cluster.node(1);
  cluster.runUntil("three voters", () => first.process?.control.core.members.voters.length === 3);
  cluster.runFor(500);
  first.crash();
  cluster.runUntil("a new controller", () => cluster.controller !== undefined);
  first.start();
  cluster.runUntil("node 1 to register", () => first.isReady);
  return cluster;
}

test("joining: a node that loses power before it has metadata finds the controller again", () => {
  const cluster = startCluster();
  const node = cluster.addNode();
  node.start();
  cluster.runUntil("the node to join", () => node.drive.metadata.durable > 0);
  node.cutPower(0);

  // The controller's heartbeats reach the node before node 1 can tell it the controller's address.
  const heal = cluster.network.partition([node.id], [1], "both");
  node.start();
  cluster.runFor(1000);
  expect(node.process?.control.core.clusterId).toBe(cluster.image.clusterId);
  expect(node.process?.control.core.image.nodeCount).toBe(0);
  heal();
  cluster.runUntil("the node to register", () => node.isReady);
  expect(cluster.image.nodeOf(node.id)?.state).toBe("active");
});

test("joining: a node finds a controller that joined while it was down", () => {
  const cluster = new SteadyCluster(2).start();
  const first = cluster.node(1);
  const second = cluster.node(2);
  cluster.commit({ kind: "allocate-producer-ids", count: 1 });
  cluster.runFor(500);
  second.crash();
  cluster.runFor(500);
  for (const node of [cluster.addNode(), cluster.addNode()]) node.start();
  cluster.runUntil("three voters", () => first.process?.control.core.members.voters.length === 3);
  cluster.runFor(500);
  first.crash();
  cluster.runUntil("a new controller", () => cluster.controller !== undefined);
  for (const node of [first, second]) node.start();
  cluster.runUntil("node 2 to register", () => second.isReady);
  expect(cluster.controller?.id).toBeGreaterThan(2);
});

test.each([
  ["an initial member", 3],
  ["a later one", 4],
])("joining: a removed node logs that, and joins again with an empty disk (%s)", (_, id) => {
  const cluster = new SteadyCluster(3).start();
  cluster.addNode().start();
  cluster.runUntil("node 4 to register", () => cluster.node(4).isReady);
  const node = cluster.node(id);
  node.crash();
  cluster.runFor(2000);
  cluster.commit({ kind: "unregister", node: node.id, force: true });
  expect(cluster.image.nodeOf(node.id)).toBeUndefined();
  const logged: number[] = [];
  cluster.observers.push({
    onLog: (each, _level, event) => void (event === "node-removed" && logged.push(each.id)),
  });
  node.start();
  cluster.runFor(1000);
  expect(logged).toEqual([id]);
  node.crash();
  node.replaceDrive();
  node.start();
  cluster.runUntil("the node to register", () => node.isReady);
  expect(cluster.image.nodeOf(node.id)?.state).toBe("active");
});

test("joining: once a voter has registered with a new disk, the quorum survives another failure", () => {
  const cluster = new SteadyCluster(3).start();
  const controller = cluster.node(cluster.controller?.id ?? 0);
  const replaced = cluster.node((controller.id % 3) + 1);
  const oldMember = cluster.image.nodeOf(replaced.id)?.memberId;
  replaced.crash();
  replaced.replaceDrive();
  replaced.start();
  cluster.runUntil(
    "the new disk to register",
    () => cluster.image.nodeOf(replaced.id)?.memberId !== oldMember,
  );
  controller.crash();
  cluster.runUntil("a new controller", () => cluster.controller !== undefined);
  expect(cluster.controller?.process?.control.core.members.voters).toHaveLength(3);
});
