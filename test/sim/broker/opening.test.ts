// New partitions open over several ticks, but a request never waits for its partition's turn.

import { expect, test } from "bun:test";
import type { Slot } from "../../../src/base/ids.ts";
import type { ScriptedNode } from "../scripted.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const perTick = 256;

function start() {
  const cluster = new OperatedCluster(3);
  cluster.tick(10);
  cluster.createTopic("t", 3 * perTick);
  const openCountOf = ({ node: { broker } }: ScriptedNode): number =>
    cluster.topic.slots.filter((slot) => broker.partitions.isStored(slot as Slot)).length;
  return { cluster, openCounts: () => [...cluster.nodes.values()].map(openCountOf) };
}

test("opening: a node opens a limited number of new partitions per tick", () => {
  const { cluster, openCounts } = start();
  for (const ticks of [1, 2, 3]) {
    expect(openCounts()).toEqual(Array(3).fill(ticks * perTick));
    expect(cluster.node(1).node.broker.partitions.hasBacklog).toBe(true);
    cluster.tick(1);
  }
});

test("opening: a write opens its partition on every replica without a tick", () => {
  const { cluster, openCounts } = start();
  const index = 3 * perTick - 1;
  expect(produceBatch(cluster.leader(index), batchOf(["x"]), { index })?.errorCode).toBe(0);
  expect(openCounts()).toEqual(Array(3).fill(perTick + 1));
  expect([1, 2, 3].map((id) => cluster.storedBatches(id))).toEqual([1, 1, 1]);
});

test("opening: queued partitions of a deleted topic never open", () => {
  const { cluster } = start();
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(200);
  const { node, store } = cluster.node(1);
  expect([store.streams.size, node.broker.partitions.hasBacklog]).toEqual([0, false]);
});
