// Compares what the coordinators charge with the heap that their state takes.

import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { blankMetadata, ConsumerGroup } from "./consumer/consumer_group.ts";
import { Group } from "./group/group.ts";
import { consumerTablesBytes, groupBytes } from "./group/memory.ts";
import { partitionBytes, topicBytes } from "./transaction/records.ts";

/** Returns the mean heap bytes of an entry of a table. */
function heapBytesOf(create: (name: string) => unknown, length = 10_000): number {
  const heapSize = () => (Bun.gc(true), heapStats().heapSize);
  const before = heapSize();
  const table = new Map(Array.from({ length }, (_, i) => [`${i}`, create(`${i}`)]));
  return (heapSize() - before) / table.size;
}

test("coordinator memory: an empty KIP-848 group takes about what it is charged", () => {
  const bytes = heapBytesOf((id) => [new Group(id, () => {}), new ConsumerGroup(id)]);
  expect(bytes).toBeLessThan(1.25 * (groupBytes("0000") + consumerTablesBytes));
});

test("coordinator memory: a topic of a transaction takes about what it is charged", () => {
  const bytes = heapBytesOf(() => new Set([0]));
  expect(bytes).toBeLessThan(1.25 * (topicBytes("0000") + partitionBytes));
});

// A table has just grown at this size, so most of it is unused.
const shortNames = () => Array.from({ length: 1030 }, (_, i) => i.toString(36));

test.each(["names", "regexes"])(
  "coordinator memory: topics with short names take about what they are charged (%s)",
  (kind) => {
    let charged = 0;
    const bytes = heapBytesOf((id) => {
      const group = new ConsumerGroup(id);
      const subscribedTopicNames = kind === "names" ? shortNames() : [];
      group.apply({
        type: "member",
        subject: "m",
        value: { ...blankMetadata, subscribedTopicNames },
      });
      for (const subject of kind === "regexes" ? "abcdefgh" : "")
        group.apply({
          type: "regex",
          subject,
          value: { topics: shortNames(), version: 0, timestamp: 0 },
        });
      charged = group.bytes;
      return group;
    }, 20);
    expect(bytes).toBeLessThan(1.25 * charged);
  },
);
