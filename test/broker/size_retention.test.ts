import { expect, test } from "bun:test";
import { offset } from "../../src/base/ids.ts";
import { MetadataFixture } from "../../src/core/metadata/fixture.ts";
import { SizeRetention } from "../../src/core/partition/striping/size_retention.ts";

// Small batches must be merged. Larger ones cannot be, and must expire.
test.each([
  [1e12, 1000 * 68],
  [1600, null],
])("size retention: changes of the limit leave few ranges (%d bytes)", (limit, bytes) => {
  const cluster = new MetadataFixture({}, 3);
  cluster.create("t", 1, { "pyralog.copyset.strategy": "per_record_coordinator" });
  const { image } = cluster;
  const slot = cluster.slot("t");
  const topic = image.topicByName("t");
  if (topic === undefined) throw new Error("the topic is missing");
  let [end, visited] = [0, 0];
  const logs = {
    reads: { prefix: { overlaps: () => false } },
    isOpen: () => true,
    highWatermarkOf: () => offset(end),
  };
  const retention = new SizeRetention({ image } as never, logs as never);
  // A change reads this once for each range.
  Object.defineProperty(topic, "maxMessageBytes", { get: () => ((visited += 1), 1000) });
  for (let i = 0; i < 1000; i += 1) {
    topic.configs = { ...topic.configs, retentionBytes: limit + (i % 2) };
    visited = 0;
    retention.onChange(slot);
    expect(visited).toBeWithin(Math.min(i, 1), 65);
    end += 1;
    retention.onCommitted(slot, 68);
  }
  expect(retention.bytesOf(slot)).toBe(bytes);
});
