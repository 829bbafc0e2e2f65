// A scripted cluster with a topic "t", for the tests of health and rebalancing.

import { expect } from "bun:test";
import type { MetadataResponse } from "../../../proto/kafka/03_metadata.ts";
import type { DescribeHealthResponse } from "../../../proto/kafka/1002_describe_health.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { nodeId, type Slot } from "../../../src/base/ids.ts";
import type { RestartCheck } from "../../../src/core/broker/health/cluster_health.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import { baseOffsets, batchOf, fetchPartition, produceBatch } from "./data_requests.ts";

export class OperatedCluster extends ScriptedCluster {
  get topic() {
    const topic = this.image.topicByName("t");
    if (topic === undefined) throw new Error("the topic does not exist");
    return topic;
  }

  leader(index = 0): ScriptedNode {
    return this.node(this.image.leaderOf(this.topic.slots[index] as Slot));
  }

  /** Writes single-record batches to every partition. */
  fill(batches: number, bytes = 1000): void {
    const batch = batchOf(["x".repeat(bytes)]);
    for (const index of this.topic.slots.keys())
      for (let i = 0; i < batches; i += 1)
        expect(produceBatch(this.leader(index), batch, { index })?.errorCode).toBe(0);
  }

  /** The number of batches that a consumer gets from each partition. */
  readAll(): number[] {
    return Array.from(this.topic.slots, (_, index) => {
      for (let count = 0; ;) {
        const { length } = baseOffsets(
          fetchPartition(this.leader(index), count, { index })?.records,
        );
        if (length === 0) return count;
        count += length;
      }
    });
  }

  storedBatches(id: number): number {
    return [...this.node(id).store.streams.values()].reduce(
      (sum, { batches }) => sum + batches.length,
      0,
    );
  }

  /** The partitions as Kafka's tools see them. */
  partitions(): MetadataResponse["topics"][number]["partitions"] {
    const request = { topics: [{ name: "t" }], responsePartitionLimit: 1000, cursor: null };
    return (
      this.leader().request<MetadataResponse>("DescribeTopicPartitions", 0, request)?.topics[0]
        ?.partitions ?? []
    );
  }

  /** The codes of the reasons that a node gives. */
  checkRestart(id: number, on = this.leader()): RestartCheck {
    const results: RestartCheck[] = [];
    on.node.broker.clusterHealth.checkRestart(nodeId(id), (check) => results.push(check));
    return elementAt(results, 0);
  }

  reasons(node = this.leader()): string[] {
    const response = node.request<DescribeHealthResponse>("DescribeHealth", 0, {
      includeCluster: true,
    });
    if (!response?.cluster) throw new Error("the node did not respond");
    return [...response.reasons, ...response.cluster.reasons].map(({ code }) => code);
  }

  configure(resource: "broker" | "topic", name: string, value: string): void {
    const operations = [{ name, operation: "set", value }] as const;
    const changes = [
      { resource, name: resource === "topic" ? "t" : "", replace: false, operations },
    ];
    expect(this.commit({ kind: "alter-configs", changes, validateOnly: false })).toMatchObject({
      changes: [{ code: 0 }],
    });
  }

  /** Returns the virtual milliseconds that it took. */
  tickUntil(isDone: () => boolean): number {
    for (let ms = 0; ms < 120_000; ms += 50) {
      if (isDone()) return ms;
      this.tick(50, 50);
    }
    throw new Error(`never true: ${String(isDone)}`);
  }
}
