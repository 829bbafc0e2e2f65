import { expect, test } from "bun:test";
import { offset } from "../../src/base/ids.ts";
import { planMemory } from "../../src/contracts/host/memory_plan.ts";
import { MetadataFixture } from "../../src/core/metadata/fixture.ts";
import { metadataWeightMaxOf, metadataWeightsOf } from "../../src/core/metadata/metadata.ts";
import { SizeRetention } from "../../src/core/partition/striping/size_retention.ts";

/** Changes the limit before each of 1,000 batches. Returns the most ranges that a change found. */
function alternateLimit(
  limit: number,
  maxMessageBytes: number,
  batchBytesOf: (i: number) => number,
  batchesPerChange = 1,
) {
  const cluster = new MetadataFixture({}, 3);
  cluster.create("t", 1, { "pyralog.copyset.strategy": "per_record_coordinator" });
  const { image } = cluster;
  const slot = cluster.slot("t");
  const topic = image.topicByName("t");
  if (topic === undefined) throw new Error("the topic is missing");
  let [end, visited, rangesMax] = [0, 0, 0];
  const logs = {
    reads: { prefix: { overlaps: () => false } },
    isOpen: () => true,
    highWatermarkOf: () => offset(end),
  };
  const retention = new SizeRetention({ image } as never, logs as never);
  // A change reads this once for each range.
  Object.defineProperty(topic, "maxMessageBytes", { get: () => ((visited += 1), maxMessageBytes) });
  for (let i = 0; i < 1000 / batchesPerChange; i += 1) {
    topic.configs = { ...topic.configs, retentionBytes: limit + (i % 2) };
    visited = 0;
    retention.onChange(slot);
    rangesMax = Math.max(rangesMax, visited);
    for (let j = 0; j < batchesPerChange; j += 1) {
      end += 1;
      retention.onCommitted(slot, batchBytesOf(i));
    }
  }
  return { rangesMax, bytes: retention.bytesOf(slot) };
}

// Small batches must be merged. Larger ones cannot be, and must expire.
test.each([
  [1e12, 1000 * 68],
  [1600, null],
])("size retention: changes of the limit leave few ranges (%d bytes)", (limit, expectedBytes) => {
  const { rangesMax, bytes } = alternateLimit(limit, 1000, () => 68);
  expect(rangesMax).toBeWithin(1, 21);
  expect(bytes).toBe(expectedBytes);
});

test("size retention: the ranges that expire between two checks become one", () => {
  expect(alternateLimit(1600, 1000, () => 100, 50).rangesMax).toBeWithin(1, 20);
  expect(alternateLimit(1600, 1000, () => 100, 1000).bytes).toBe(1000 * 100);
});

// A client can lower max.message.bytes after each large batch, so that its range is discarded.
test("size retention: ranges with gaps between them do not accumulate", () => {
  const { rangesMax } = alternateLimit(100_000, 0, (i) => (i % 2 === 0 ? 68 : 20_000));
  expect(rangesMax).toBeWithin(1, 21);
});

test("size retention: saved ranges have a metadata weight, and stop growing at its share", () => {
  const cluster = new MetadataFixture();
  const { image } = cluster;
  Object.assign(image.settings, { memory: planMemory(2 ** 29) });
  cluster.create("t", 600);
  const topic = image.topicByName("t")?.id;
  if (topic === undefined) throw new Error("the topic is missing");
  const ranges = Array.from({ length: 64 }, (_, i) => ({ start: i, end: i + 1, bytes: 68 }));
  const save = (partition: number) => {
    const slot = cluster.slot("t", partition);
    const name = { topic, partition: image.slotPartition(slot), epoch: image.targetOf(slot) };
    cluster.run({ kind: "commit-sizes", ...name, ranges });
    return image.sizesOf(slot);
  };
  for (let partition = 0; partition < 600; partition += 1) save(partition);
  expect([save(0), save(599)]).toEqual([ranges, ranges.slice(-18)]);
  expect(metadataWeightsOf(image).ranges / metadataWeightMaxOf(image.settings)).toBeCloseTo(1 / 8);
  cluster.run({ kind: "delete-topics", topics: [topic] });
  expect(metadataWeightsOf(image).ranges).toBe(0);
});
