// One of three nodes has a wrong clock, and another is down.

import { expect, test } from "bun:test";
import { buildBatch } from "../../../src/wire/records.ts";
import { ScriptedCluster } from "../scripted.ts";
import { produceBatch } from "./data_requests.ts";

const dayMs = 86_400_000;

function createTopic(cluster: ScriptedCluster): void {
  const assignments = [{ partition: 0, nodes: [1, 2, 3] }];
  const topic = { name: "t", partitions: -1, replicationFactor: -1, configs: [], internal: false };
  cluster.commit({
    kind: "create-topics",
    topics: [{ ...topic, assignments }],
    validateOnly: false,
  });
  cluster.tick(50);
}

test.each([
  { node: 2, skewMs: 2 * dayMs },
  { node: 1, skewMs: -2 * dayMs },
])("wrong clocks: the next leader recognizes a retry (%j)", ({ node, skewMs }) => {
  const cluster = new ScriptedCluster(3);
  cluster.node(node).machine.wallSkewMs = skewMs;
  createTopic(cluster);
  const producer = { producerId: 7, producerEpoch: 0, baseSequence: 0 };
  const batch = () => buildBatch([{ key: null, value: null, timestamp: cluster.wall }], producer);
  expect(produceBatch(cluster.node(1), batch())).toMatchObject({ errorCode: 0, baseOffset: 0 });
  // The snapshot has the time of the producer's last batch.
  cluster.node(1).post({ kind: "hand-over" });
  cluster.tick(200);
  cluster.kill(1);
  cluster.fence(1);
  cluster.tick(1000);
  expect(produceBatch(cluster.node(2), batch())).toMatchObject({ errorCode: 0, baseOffset: 0 });
});
