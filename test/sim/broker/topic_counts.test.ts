// Per-topic metrics: which topics are reported, and when their counters reset.

import { describe, expect, test } from "bun:test";
import { partitionMetricsMax, topicMetricsMax } from "../../../src/limits/limits.ts";
import type { ScriptedNode } from "../scripted.ts";
import { create } from "./admin_requests.ts";
import { batchOf, createTopic, fetchPartition, produceBatch, withTopic } from "./data_requests.ts";

const batch = batchOf(["a", "b"]);
const bytes = batch.byteLength;

function used(node: ScriptedNode) {
  return Object.fromEntries(
    Array.from(node.node.broker.topicCounts.entries(), ([name, counts]) => {
      const { producedRecords, producedBytes, fetchedBytes } = counts;
      return [name, { producedRecords, producedBytes, fetchedBytes }] as const;
    }),
  );
}

function diskBytes(node: ScriptedNode) {
  const { topicCounts } = node.node.broker;
  return Object.fromEntries(topicCounts.diskBytes((slot) => node.bytesOf(slot)));
}

describe("topic metrics", () => {
  test("records and bytes count for their topic, over all its partitions", () => {
    const node = withTopic();
    createTopic(node, "other", 1);
    for (const index of [0, 1, 1]) produceBatch(node, batch, { index });
    produceBatch(node, batch, { name: "other" });
    fetchPartition(node, 0, { index: 1 });
    expect(used(node)).toEqual({
      t: { producedRecords: 6, producedBytes: 3 * bytes, fetchedBytes: 2 * bytes },
      other: { producedRecords: 2, producedBytes: bytes, fetchedBytes: 0 },
    });
    expect(diskBytes(node)).toEqual({ t: 3 * bytes, other: bytes });
  });

  test("rejected and duplicate batches are not counted", () => {
    const node = withTopic();
    const once = batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence: 0 });
    for (let i = 0; i < 2; i += 1) expect(produceBatch(node, once)?.errorCode).toBe(0);
    expect(produceBatch(node, once.slice(0, -1))?.errorCode).not.toBe(0);
    expect(used(node)["t"]?.producedRecords).toBe(1);
  });

  test("counters survive a config change and reset when the topic is recreated", () => {
    const node = withTopic();
    produceBatch(node, batch);
    const configs = [{ name: "retention.ms", configOperation: 0, value: "1000" }];
    const resources = [{ resourceType: 2, resourceName: "t", configs }];
    node.request("IncrementalAlterConfigs", 1, { resources, validateOnly: false });
    expect(node.node.broker.image.topicByName("t")?.retentionMs).toBe(1000);
    expect(used(node)["t"]?.producedRecords).toBe(2);
    node.request("DeleteTopics", 4, { topics: [], topicNames: ["t"], timeoutMs: 1000 });
    expect([used(node), diskBytes(node)]).toEqual([{}, {}]);
    createTopic(node, "t", 1);
    produceBatch(node, batch);
    expect(used(node)["t"]?.producedRecords).toBe(2);
  });

  test("topics beyond the limit are not reported", () => {
    const node = withTopic();
    const names = Array.from({ length: topicMetricsMax }, (_, i) => `t${i}`);
    create(
      node,
      names.map((name) => ({ name })),
    );
    for (const name of names) produceBatch(node, batch, { name });
    produceBatch(node, batch);
    expect(Object.keys(used(node))).toHaveLength(topicMetricsMax);
    expect(used(node)["t"]).toBeUndefined();
    expect(Object.keys(diskBytes(node))).toHaveLength(topicMetricsMax);
    expect(diskBytes(node)["t"]).toBe(bytes);
  });

  test("disk usage is measured for a limited number of partitions", () => {
    const node = withTopic();
    createTopic(node, "wide", partitionMetricsMax - 2);
    createTopic(node, "late", 1);
    for (const name of ["t", "wide", "late"]) produceBatch(node, batch, { name });
    expect(diskBytes(node)).toEqual({ t: bytes, wide: bytes });
  });
});
