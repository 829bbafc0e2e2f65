// The work that waiting Metadata requests cost a node during a failover.

import { expect, spyOn, test } from "bun:test";
import { noTopicId } from "../../../src/base/ids.ts";
import { ScriptedCluster } from "../scripted.ts";

const partitionCount = 100;
const requestCount = 100;

/** Node 1 has requests that wait for the failed node 3. */
function withWaiters(topics: readonly object[] | null) {
  const cluster = new ScriptedCluster(3);
  cluster.createTopic("a", partitionCount);
  cluster.tick(20);
  cluster.kill(3);
  const node = cluster.node(1);
  const request = {
    topics,
    allowAutoTopicCreation: false,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: false,
    skipsLeaderPings: false,
  };
  for (let i = 0; i < requestCount; i += 1) node.send("Metadata", 12, request, 100 + i);
  cluster.deliver();
  const resumed = spyOn(node.node.broker.work, "run").mockImplementation(() => {});
  return { cluster, node, resumed };
}

test.each([
  ["all topics", null],
  ["one topic", [{ topicId: noTopicId, name: "a" }]],
])("metadata: waiting requests share the search for leaders (%s)", (_, topics) => {
  const { cluster, node, resumed } = withWaiters(topics);
  const visits = spyOn(node.node.broker.partitions, "isLeader");
  cluster.fence(3);
  expect(resumed).toHaveBeenCalledTimes(requestCount);
  expect(visits.mock.calls.length).toBeLessThan((partitionCount * requestCount) / 4);
});

test("metadata: a disconnect ends the wait for leaders", () => {
  const { cluster, node, resumed } = withWaiters(null);
  node.post({ kind: "closed", connection: 100 });
  cluster.deliver();
  cluster.fence(3);
  expect(resumed).toHaveBeenCalledTimes(requestCount - 1);
});
