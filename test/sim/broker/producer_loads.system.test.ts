// What keeps working when new leaders cannot load producer state because the nodes with the older
// records are offline or stalled.

import { beforeEach, describe, expect, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, partitionIndex } from "../../../src/base/ids.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import { ScriptedCluster } from "../scripted.ts";
import { batchOf, createTopic, produceRequest } from "./data_requests.ts";

/** More than the two new leaders can load concurrently. */
const partitions = 2 * portionSizes.producerLoads + 40;
const before = [1, 2, 3].map(nodeId);
const after = [4, 5, 6].map(nodeId);

let cluster: ScriptedCluster;

function indexes(count: number): number[] {
  return Array.from({ length: count }, (_, index) => index);
}

function leaderOf(name: string, index: number): number {
  const slot = cluster.image.topicByName(name)?.slotOf(partitionIndex(index));
  if (slot === undefined) throw new Error(`there is no ${name}/${index}`);
  return cluster.image.leaderOf(slot);
}

/** Produces to each partition. The result returns the error codes, undefined while pending. */
function produceAll(name: string, count: number, batch: Uint8Array): () => (number | undefined)[] {
  const calls = indexes(count).map((index) => {
    const node = cluster.node(leaderOf(name, index));
    const request = { ...produceRequest(batch, { name, index }), timeoutMs: 5000 };
    return { node, call: node.send("Produce", 9, request) };
  });
  cluster.runUntilIdle();
  return () =>
    calls.map(
      ({ node, call }) =>
        node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0]?.errorCode,
    );
}

function fromProducer(baseSequence: number, producerId = 7): Uint8Array {
  return batchOf(["x"], { producerId, producerEpoch: 0, baseSequence });
}

/** Reassigns all partitions of the topic to `nodes` and makes `leader` their leader. */
function moveAll(name: string, nodes: typeof before, leader: number): void {
  const topic = cluster.image.topicByName(name);
  if (topic === undefined) throw new Error(`there is no ${name}`);
  const each = indexes(topic.slots.length).map((index) => ({
    topic: topic.id,
    partition: partitionIndex(index),
  }));
  cluster.commit({ kind: "reassign", partitions: each.map((one) => ({ ...one, nodes })) });
  cluster.tick(1000);
  cluster.commit({
    kind: "transfer",
    partitions: each.map((one) => ({ ...one, leader: nodeId(leader) })),
  });
  cluster.tick(1000);
}

beforeEach(() => {
  cluster = new ScriptedCluster(6);
  // As if the snapshots had been lost, and the headers were no longer in memory.
  for (const { node } of cluster.nodes.values()) {
    node.broker.partitions.producers.schedule.onChange = () => {};
    node.broker.partitions.recentHeaders.read = () => null;
  }
  createTopic(cluster.node(1), "t", partitions);
  moveAll("t", before, 1);
  expect(new Set(produceAll("t", partitions, fromProducer(0))())).toEqual(new Set([0]));
  // Two of the new replicas cannot reach the old ones, so the older records are not copied.
  for (const node of [5, 6]) for (const old of before) cluster.partition(node, old);
  moveAll("t", after, 4);
  expect(new Set(produceAll("t", partitions, fromProducer(1))())).toEqual(new Set([0]));
  cluster.heal();
  // Node 3 stays online, so the loads keep waiting for its disk.
  cluster.node(3).heldReads = [];
  for (const gone of [1, 2, 4]) {
    cluster.kill(gone);
    cluster.fence(gone);
  }
  cluster.tick(500);
  expect(new Set(indexes(partitions).map((index) => leaderOf("t", index)))).toEqual(
    new Set([5, 6]),
  );
});

describe("producers that cannot be loaded", () => {
  test("non-idempotent batches are accepted", () => {
    const codes = produceAll("t", partitions, batchOf(["plain"]));
    expect(new Set(codes())).toEqual(new Set([ErrorCode.NONE]));
  });

  test("idempotent producers of other topics are served", () => {
    createTopic(cluster.node(5), "u", 6);
    expect(new Set(produceAll("u", 6, batchOf(["plain"]))())).toEqual(new Set([ErrorCode.NONE]));
    const topic = cluster.image.topicByName("u")?.id;
    if (topic === undefined) throw new Error("the topic was not created");
    // The new leaders must load producer state.
    const partitionsOf = indexes(6).map((index) => ({
      topic,
      partition: partitionIndex(index),
      leader: nodeId(leaderOf("u", index) === 5 ? 6 : 5),
    }));
    cluster.commit({ kind: "transfer", partitions: partitionsOf });
    cluster.tick(500);
    const codes = produceAll("u", 6, fromProducer(0, 9));
    cluster.tick(1000);
    expect(codes()).toEqual(indexes(6).map(() => ErrorCode.NONE));
  });

  test("deleting the topic fails both loading and queued partitions", () => {
    const codes = produceAll("t", partitions, fromProducer(2));
    const topic = cluster.image.topicByName("t")?.id;
    if (topic === undefined) throw new Error("topic not found");
    cluster.commit({ kind: "delete-topics", topics: [topic] });
    cluster.tick(500);
    expect(new Set(codes())).toEqual(new Set([ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]));
  });
});
