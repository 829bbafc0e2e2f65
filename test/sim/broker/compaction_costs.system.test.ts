// The cost of compacting a table, of restoring it in a consumer, and of repairing a replica of it.
// The run with 2,000 partitions is [long].

import { expect } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt, viewOf } from "../../../src/base/arrays.ts";
import { nodeId, noTopicId, type Slot } from "../../../src/base/ids.ts";
import { batchEndOffset, batchesOf } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { Meter, testCosts } from "./costs.ts";
import { createTopic, fetchRequest, produceRequest } from "./data_requests.ts";

/** A chunk holds about one batch, so the larger table has several of them. */
const keysPerBatch = 4;
const value = new Uint8Array(1000);
const chunkBytes = 4000;

testCosts("compaction, restore and repair", ({ partitions, size }) => {
  const kafka = { "log.cleaner.backoff.ms": "100", "log.cleaner.io.buffer.size": "4000" };
  const meter = new Meter(3, { kafka }, ({ node }) => {
    node.broker.partitions.cleaner.limits.chunkBytes = chunkBytes;
  });
  const { cluster } = meter;
  const configs = {
    "cleanup.policy": "compact",
    "segment.ms": "1",
    "min.cleanable.dirty.ratio": "0",
  };
  const entries = Object.entries(configs).map(([name, text]) => ({ name, value: text }));
  createTopic(cluster.node(1), "t", partitions, entries);
  const slots = Array.from({ length: partitions }, (_, index) => index as Slot);
  const keys = Array.from({ length: size * keysPerBatch }, (_, key) => key);
  const tableBytes = partitions * keys.length * value.length;
  let end = 0;
  const write = (written: readonly number[]): void => {
    for (let at = 0; at < written.length; at += keysPerBatch)
      produce(cluster, slots, written.slice(at, at + keysPerBatch));
    end += written.length;
  };
  const isCompacted = (slot: Slot): boolean => {
    const prefix = cluster.image.prefixOf(slot);
    return prefix.end === end && prefix.dirtyStart < 0;
  };

  write(keys);
  meter.measure("first pass", tableBytes, () => meter.runUntil(() => slots.every(isCompacted)));
  // Every chunk loses half of its records.
  write(keys.filter((key) => key % 2 === 0));
  meter.measure("later pass", tableBytes, () => meter.runUntil(() => slots.every(isCompacted)));
  meter.measure("restore", tableBytes, () => restore(cluster, slots, end));

  // The lost replica has a tail as well as chunks.
  const operations = [{ name: "segment.ms", operation: "set", value: `${2 ** 40}` }] as const;
  const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
  cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  write(keys);
  const id = (cluster.image.leaderOf(elementAt(slots, 0)) % 3) + 1;
  const isRepaired = (): boolean => {
    const { store, node } = cluster.node(id);
    if (cluster.image.nodeOf(nodeId(id))?.isLimbo !== false) return false;
    const { chunks } = node.broker.partitions;
    return slots.every((slot) => chunks.isComplete(slot) && store.bytesOf(slot) > 0);
  };
  cluster.restart(id, { losesDisk: true });
  const restartedAt = cluster.wall;
  meter.measure("repair", 2 * tableBytes, () => meter.runUntil(isRepaired));
  // The network has no latency, so this counts the ticks that repair waits for.
  expect(cluster.wall - restartedAt).toBeLessThan(2000 + 5 * partitions);
  expect(meter.results.get("repair")?.writtenBytes).toBeGreaterThan(0.4);
  return meter;
});

function produce(cluster: ScriptedCluster, slots: readonly Slot[], keys: readonly number[]): void {
  const timestamp = cluster.wall;
  const records = buildBatch(keys.map((key) => ({ key: Buffer.from(`${key}`), value, timestamp })));
  for (const [leader, led] of Map.groupBy(slots, (slot) => cluster.image.leaderOf(slot))) {
    const partitions = led.map((index) => ({ index, records }));
    const request = {
      ...produceRequest(null),
      topics: [{ name: "t", topicId: noTopicId, partitions }],
    };
    const response = cluster.node(leader).request<ProduceResponse>("Produce", 9, request);
    expect(response?.topics[0]?.partitions.every(({ errorCode }) => errorCode === 0)).toBe(true);
  }
}

/** Reads every partition to `end`, as a consumer with large max.partition.fetch.bytes does. */
function restore(cluster: ScriptedCluster, slots: readonly Slot[], end: number): void {
  const maxBytes = 50 << 20;
  const template = fetchRequest(0).topics[0]?.partitions[0];
  for (const [leader, led] of Map.groupBy(slots, (slot) => cluster.image.leaderOf(slot))) {
    const positions = new Map<number, number>(led.map((slot) => [slot, 0]));
    for (let count = 0; positions.size > 0; count += 1) {
      expect(count).toBeLessThan(20);
      const partitions = [...positions].map(([partition, fetchOffset]) => ({
        ...template,
        partition,
        fetchOffset,
        partitionMaxBytes: maxBytes,
      }));
      const request = {
        ...fetchRequest(0, { maxBytes }),
        topics: [{ topic: "t", topicId: noTopicId, partitions }],
      };
      const node = cluster.node(leader);
      const response = node.request<FetchResponse>("Fetch", 12, request);
      node.responses.length = 0;
      for (const { partitionIndex, records } of response?.responses[0]?.partitions ?? []) {
        for (const batch of batchesOf(records ?? new Uint8Array(0)))
          positions.set(partitionIndex, batchEndOffset(viewOf(batch), 0));
        if (positions.get(partitionIndex) === end) positions.delete(partitionIndex);
      }
    }
  }
}
