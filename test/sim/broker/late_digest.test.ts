// A response to repair can take longer than a reassignment, as when the peer's disk read hangs.

import { expect, spyOn, test } from "bun:test";
import { fail } from "node:assert";
import { elementAt } from "../../../src/base/arrays.ts";
import { nodeId, slot } from "../../../src/base/ids.ts";
import type { AnyMessage } from "../../../src/core/partition/peers/peer_messages.ts";
import { OperatedCluster } from "./operations_fixture.ts";

test("repair: the digest of a lagging replica does not count after a move", () => {
  const cluster = new OperatedCluster(4);
  cluster.createTopic("t", 1);
  cluster.runUntilIdle();
  const replicas: readonly number[] = elementAt(cluster.partitions(), 0).replicaNodes;
  const leader = cluster.leader().machine.id;
  const followers = replicas.filter((id) => id !== leader);
  const follower = elementAt(followers, 0);
  const lagging = elementAt(followers, 1);
  const target = [1, 2, 3, 4].find((id) => !replicas.includes(id)) ?? fail("a node is free");
  const moveTo = (...ids: number[]): void => {
    cluster.leader().request("AlterPartitionReassignments", 1, {
      topics: [{ name: "t", partitions: [{ partitionIndex: 0, replicas: ids }] }],
      allowReplicationFactorChange: true,
    });
  };
  const filter = (id: number, isSent: (to: number, message: AnyMessage) => boolean) => {
    const { peers } = cluster.node(id).node.broker.partitions;
    const send = peers.send.bind(peers);
    return spyOn(peers, "send").mockImplementation((to, message) => {
      if (isSent(to, message)) send(to, message);
    });
  };

  const withData = ["store", "digest-response", "batch-response"];
  const dataFilters = [leader, follower].map((id) =>
    filter(id, (to, { kind }) => (to !== lagging && to !== target) || !withData.includes(kind)),
  );
  const delayed: AnyMessage[] = [];
  const digestFilter = filter(lagging, (to, message) => {
    if (to !== target || message.kind !== "digest-response") return true;
    delayed.push({ ...message, digest: message.digest.slice() });
    return false;
  });
  cluster.fill(3);
  moveTo(leader, lagging, target);
  cluster.tickUntil(() => delayed.length > 0);
  const emptyDigest = elementAt(delayed, 0);
  expect(emptyDigest).toMatchObject({ from: 0, to: 3, digest: new Float64Array(0) });

  moveTo(lagging);
  for (const each of dataFilters) each.mockRestore();
  cluster.tickUntil(() => cluster.image.isOnlyOn(slot(0), nodeId(lagging)));
  delayed.length = 0;
  moveTo(target);
  cluster.tickUntil(() => delayed.length > 0);
  digestFilter.mockRestore();
  const sender = cluster.node(lagging);
  sender.node.broker.begin(sender);
  sender.node.broker.partitions.peers.send(nodeId(target), emptyDigest);
  sender.node.broker.end();
  cluster.tickUntil(() => cluster.image.isOnlyOn(slot(0), nodeId(target)));
  cluster.tick(5000, 50);
  expect(cluster.storedBatches(target)).toBe(3);
  expect(cluster.readAll()).toEqual([3]);
});
