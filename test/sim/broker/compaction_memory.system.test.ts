// Producers cannot make a compaction pass take unbounded memory.

import { expect, spyOn, test } from "bun:test";
import { offset, type Slot } from "../../../src/base/ids.ts";
import { planMemory } from "../../../src/limits/memory_plan.ts";
import { localEndOf, totalBytes } from "../../../src/contracts/log/prefix.ts";
import { metadataWeightsOf } from "../../../src/core/metadata/metadata.ts";
import { failedRead } from "../../../src/core/partition/compaction/chunk_io.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import {
  fastCleaner,
  forbidLoans,
  mediumValue,
  settle,
  slot,
  Table,
} from "./compaction_fixture.ts";
import { startNode } from "../scripted.ts";
import { batchOf, createTopic, produceBatch } from "./data_requests.ts";
import { allRemote, Tiered } from "./tiered_fixture.ts";
import { slotOf, startCluster, TestProducer } from "./transaction_requests.ts";

const smallMap = { kafka: { "log.cleaner.dedupe.buffer.size": "600" } };
const keys = Array.from({ length: 1500 }, (_, i) => `${i}`);

test.each([false, true])(
  "compaction: a batch with more keys than the map takes several passes (restarts: %p)",
  (restarts) => {
    const table = new Table({ "delete.retention.ms": "0" }, 3, smallMap);
    table.write("1499=old kept=1");
    table.wait();
    table.write([...keys.map((key) => `${key}=1`), ...keys, "0=2"].join(" "));
    const starts = new Set<number>();
    for (let i = 0; i < 100; i += 1) {
      table.wait(100);
      const { dirtyStart } = table.prefix;
      if (restarts && dirtyStart > 2 && !starts.has(dirtyStart)) table.leader.powerCut();
      if (dirtyStart > 2) starts.add(dirtyStart);
    }
    expect([...starts]).toEqual([2 + 1024, 2 + 2048]);
    for (const node of table.cluster.nodes.values()) expect(table.read(node)).toBe("1:kept 3002:0");
  },
);

test("compaction: such a batch is also compacted if it is only in the bucket", () => {
  const log = new Tiered({}, 1, smallMap).create({ "retention.ms": "-1" });
  const record = { key: Buffer.from("a"), value: Buffer.from("1"), timestamp: 0 };
  for (let i = 0; i < 2; i += 1) produceBatch(log.leader, buildBatch(Array(1500).fill(record)));
  log.offload(3000).configure({ "cleanup.policy": "compact" });
  const prefix = log.wait(5000).cluster.image.prefixOf(slot);
  expect([localEndOf(prefix), prefix.dirtyStart, prefix.chunks.length]).toEqual([3000, -1, 1]);
  expect(prefix.chunks[0]?.bytes).toBeLessThan(300);
});

test.each([
  [1, 24_000 - 256],
  [50, 28 * 24_000 - 50 * 256],
])("compaction: %d aborted transactions leave a key map of %d bytes", (count, expected) => {
  const cluster = startCluster(1, { "log.cleaner.backoff.ms": "100" });
  const node = cluster.node(1);
  node.node.broker.budgets.background.capacity = 1_638_400;
  const producer = new TestProducer(cluster, 2);
  for (let i = 0; i < count; i += 1)
    expect([producer.produce(), producer.end("abort")]).toEqual([0, 0]);
  const tasks = spyOn(node.node.broker.partitions.cleaner.chunks.io, "run");
  const operations = [
    { name: "cleanup.policy", operation: "set", value: "compact" },
    { name: "segment.ms", operation: "set", value: "1" },
  ] as const;
  const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
  cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  cluster.tick(1000, 100);
  const begun = tasks.mock.calls.find(([task]) => task.kind === "begin-pass");
  expect(begun).toMatchObject([{ mapBytesMax: expected }]);
  expect(cluster.image.prefixOf(slotOf(cluster, "t")).end).toBe(2 * count);
});

/** Three partitions whose passes run side by side, in a pool that is too small for one of them. */
function startSideBySide(bytesPerSecond: number) {
  const node = startNode({
    ...fastCleaner,
    "log.cleaner.threads": "3",
    "log.cleaner.io.buffer.size": "10000",
    "log.cleaner.io.max.bytes.per.second": `${bytesPerSecond}`,
  });
  const configs = {
    "cleanup.policy": "compact",
    "segment.ms": "1",
    "min.cleanable.dirty.ratio": "0",
    "max.message.bytes": "8000000",
  };
  createTopic(
    node,
    "t",
    3,
    Object.entries(configs).map(([name, value]) => ({ name, value })),
  );
  const { budgets, image } = node.node.broker;
  const pool = budgets.background;
  pool.capacity = 100_000;
  forbidLoans(pool);
  /** Compacts up to `end`, and returns the most that the pool has held. */
  const compact = (end: number): number => {
    let peak = 0;
    const charge = pool.charge.bind(pool);
    pool.charge = (owner, bytes) => {
      charge(owner, bytes);
      peak = Math.max(peak, pool.used);
    };
    node.cluster.tick(20_000, 50);
    expect([0, 1, 2].map((index) => image.prefixOf(index as Slot).end)).toEqual([end, end, end]);
    expect([pool.used, node.node.broker.partitions.cleaner.stats.failedPasses]).toEqual([0, 0]);
    return peak;
  };
  return { node, compact };
}

test("compaction: passes wait for each other to build or load the state of many producers", () => {
  const { node, compact } = startSideBySide(1e6);
  const count = 4000;
  const write = (producerId: number, baseSequence: number): void => {
    const batch = batchOf(["v"], { producerId, producerEpoch: 0, baseSequence });
    for (const index of [0, 1, 2]) expect(produceBatch(node, batch, { index })?.errorCode).toBe(0);
  };
  const tableBytes = 5 * 44 * count;
  for (let id = 0; id < count; id += 1) write(id, 0);
  expect(compact(count)).toBeWithin(tableBytes, 2 * tableBytes);
  write(0, 1);
  expect(compact(count + 1)).toBeWithin(tableBytes, 2 * tableBytes);
  // Each state is complete: the retry is recognized after the log is gone.
  const retry = batchOf(["v"], { producerId: count - 1, producerEpoch: 0, baseSequence: 0 });
  const restarted = node.powerCut();
  restarted.cluster.tick(1000, 50);
  for (const index of [0, 1, 2])
    expect(produceBatch(restarted, retry, { index })?.baseOffset).toBe(offset(count - 1));
});

test("compaction: passes wait for each other to hold a large batch", () => {
  const { node, compact } = startSideBySide(2e7);
  const batch = batchOf(["v".repeat(5e6)]);
  for (const index of [0, 1, 2]) expect(produceBatch(node, batch, { index })?.errorCode).toBe(0);
  expect(compact(1)).toBeWithin(3 * batch.length, 4 * batch.length);
});

/** The snapshots of 12 uploaded partitions, of which the pool has room for two, wait for the cleaner. */
function queueOffloads() {
  const log = new Tiered({ chunkBytes: 1e6 }).create({ "retention.ms": "-1" }, "t", 12);
  const { budgets, partitions } = log.leader.node.broker;
  budgets.background.capacity = 32_000;
  for (let index = 0; index < 12; index += 1)
    for (let producerId = 0; producerId < 25; producerId += 1)
      produceBatch(log.leader, idempotentBatch(producerId), { index });
  log.wait();
  const { chunks } = partitions.cleaner;
  Object.defineProperty(chunks, "isListed", { value: false, configurable: true });
  log.configure(allRemote);
  log.wait();
  const resume = () => Object.defineProperty(chunks, "isListed", { value: true, writable: true });
  return { log, pool: budgets.background, resume };
}

function idempotentBatch(producerId: number): Uint8Array {
  return batchOf(["v"], { producerId, producerEpoch: 0, baseSequence: 0 });
}

test("compaction: queued offloads keep only the producer snapshots that fit in the pool", () => {
  const { log, pool, resume } = queueOffloads();
  expect(pool.used).toBeWithin(2 * 25 * 44, 3 * 25 * 44);
  resume();
  log.offload(25).wait();
  expect(pool.used).toBe(0);
  const restarted = log.leader.powerCut();
  log.wait();
  for (let index = 0; index < 12; index += 1)
    expect(produceBatch(restarted, idempotentBatch(7), { index })?.baseOffset).toBe(offset(7));
});

test("compaction: deleting a topic frees the snapshots of its queued offloads", () => {
  const { log, pool } = queueOffloads();
  expect(pool.used).toBeGreaterThan(0);
  log.deleteTopics();
  expect(pool.used).toBe(0);
});

test("compaction: the cleaner waits for a failing bucket once, not for each queued offload", () => {
  const { log, resume } = queueOffloads();
  const { cleaner, remote } = log.leader.node.broker.partitions;
  const reads = spyOn(remote.io, "read").mockImplementation(function* () {
    yield* cleaner.ticked.wait();
    return { ...failedRead, message: "timeout" };
  });
  const retries = spyOn(cleaner, "canOffload").mockReturnValue(false);
  resume();
  log.wait();
  expect(reads).toHaveBeenCalledTimes(1);
  for (const spy of [reads, retries]) spy.mockRestore();
  log.offload(25);
});

test("compaction: passes over a few records leave one producer snapshot on disk", () => {
  const table = new Table();
  table.leader.node.broker.partitions.cleaner.limits.chunkBytes = 2000;
  for (let producerId = 0; producerId < 200; producerId += 1)
    table.write("a=1", table.cluster.wall, { producerId, producerEpoch: 0, baseSequence: 0 });
  table.wait();
  const bytes = totalBytes(table.prefix.chunks);
  for (let i = 0; i < 10; i += 1) {
    table.write(`key-${i}=1`);
    table.wait();
  }
  expect(table.prefix.end).toBe(210);
  expect(totalBytes(table.prefix.chunks)).toBeLessThan(bytes + 2000);
});

test("compaction: chunks have a metadata weight, and ignore segment.bytes once they weigh too much", () => {
  const table = new Table();
  const { image } = table.leader;
  Object.assign(image.settings, { memory: planMemory(2 ** 29) });
  // Below the config's minimum, to keep the test small.
  Object.defineProperty(image.topicByName("t"), "segmentBytes", { value: 15_000 });
  const write = (letters: string): number => {
    for (const key of letters) {
      table.write(`${key}=${mediumValue}`);
      settle(table);
    }
    return table.prefix.chunks.length;
  };
  expect([write("abcdef"), metadataWeightsOf(image).chunks]).toEqual([6, 1000]);
  Object.defineProperty(image, "chunksWeight", { value: 2 ** 25, configurable: true });
  expect(write("gh")).toBe(1);
  Reflect.deleteProperty(image, "chunksWeight");
  expect([write("ijklm"), metadataWeightsOf(image).chunks]).toEqual([6, 1000]);
  table.leader.request("DeleteTopics", 3, { topics: [], topicNames: ["t"], timeoutMs: 1000 });
  expect(metadataWeightsOf(image).chunks).toBe(0);
});

test("compaction: tombstone ages have a metadata weight, and stop growing at its share", () => {
  const table = new Table();
  const { image } = table.leader;
  Object.assign(image.settings, { memory: planMemory(2 ** 29) });
  const write = (letters: string): number[] => {
    for (const key of letters) {
      table.write(`${key} kept=1`);
      settle(table);
    }
    return [table.prefix.tombstones.length, metadataWeightsOf(image).ranges];
  };
  expect(write("abcdef")).toEqual([6, 600]);
  Object.defineProperty(image, "rangesWeight", { value: 2 ** 25, configurable: true });
  expect(write("gh")[0]).toBe(6);
  Reflect.deleteProperty(image, "rangesWeight");
  table.leader.request("DeleteTopics", 3, { topics: [], topicNames: ["t"], timeoutMs: 1000 });
  expect(metadataWeightsOf(image).ranges).toBe(0);
});
