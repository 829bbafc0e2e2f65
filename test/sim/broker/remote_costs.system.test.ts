// The cost of uploads and of a replay grows no faster than the data; see costs.ts.
// The run with 2,000 partitions is [long].

import { elementAt } from "../../../src/base/arrays.ts";
import { Meter, testCosts } from "./costs.ts";
import { Tiered } from "./tiered_fixture.ts";

const recordBytes = 2000;
const hour = 3_600_000;
/** The cache holds a twentieth of the largest topic. */
const settings = {
  chunkBytes: 2 * recordBytes,
  cacheBytes: 1536 * 1024,
  uploadIntervalMs: hour,
  snapshotIntervalMs: hour,
  cleanupIntervalMs: hour,
};

testCosts("upload and replay", ({ partitions, size }) => {
  const meters: Meter[] = [];
  const log = new Tiered(settings, 1, {}, (nodes, options) => {
    meters.push(new Meter(nodes, options));
    return elementAt(meters, 0).cluster;
  });
  const meter = elementAt(meters, 0);
  const count = 2 * size;
  const bytes = partitions * count * recordBytes;
  log.create({ "remote.storage.enable": "false" }, "t", partitions).fill(count, recordBytes);
  meter.measure("upload", bytes, () => log.offload(count));
  const all = Array.from({ length: partitions }, (_, i) => i);
  const options = { latencyMs: 20, partitionMaxBytes: 16 * 1024 };
  // Empties the cache.
  log.leader.powerCut();
  log.wait(100);
  meter.measure("replay", bytes, () => log.replay([all], count, options));
  return meter;
});
