// The index of a topic's keys (ADR 281).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { keyIndexConfig } from "../../../src/contracts/operations/keys.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { slot, Table } from "./compaction_fixture.ts";
import { expire, fetchRequest, produceBatch } from "./data_requests.ts";
import {
  batchBytes,
  failReads,
  fill,
  keyed,
  partitionsOf,
  read,
  runFilesOf,
  runsOf,
  smallRuns,
  uncompacted,
  writeIf,
} from "./key_fixture.ts";
import { allRemote, Tiered } from "./tiered_fixture.ts";
import { begin, startCluster, TestProducer } from "./transaction_requests.ts";

test.each([...copysetStrategies])(
  "key index: a new leader reads a key without a scan or a rebuild (%s)",
  (strategy) => {
    const { cluster } = new Table(uncompacted, 5, {
      ...smallRuns,
      strategy,
      blockShift: 4,
      replicationFactor: 3,
    });
    fill(cluster, 205);
    const runs = runsOf(cluster);
    expect(runs.length).toBeWithin(1, 8);
    cluster.fence(cluster.image.leaderOf(slot));
    cluster.tick(1000, 50);
    const { offsets, fetches, skippedBytes } = read(cluster, "k3");
    expect([offsets, fetches, runsOf(cluster)]).toEqual([[3, 53, 103, 153, 203], 1, runs]);
    expect(skippedBytes).toBeLessThan(5 * batchBytes);
    expect(read(cluster, "k3 k9 none", { keyLast: 1 }).keyStarts).toEqual([203, 159, 0]);
    expect(read(cluster, "k3 k9", { keyLast: 2 }).offsets).toEqual([109, 153, 159, 203]);
    expect(read(cluster, "k0 k1 k2 k3 k4", { maxBytes: 1 }).offsets).toHaveLength(25);
  },
);

test("key index: an old version is checked without reading the indexed log", () => {
  const { cluster } = new Table(uncompacted, 1, smallRuns);
  fill(cluster, 200, 1000);
  const reads = spyOn(partitionsOf(cluster).reads, "readOne");
  expect([
    writeIf(cluster, "k3", 3),
    writeIf(cluster, "k3", 4),
    writeIf(cluster, "new", 0),
  ]).toEqual([ErrorCode.OFFSET_OUT_OF_RANGE, 0, 0]);
  expect(reads.mock.calls.filter(([{ offset }]) => offset < 190)).toEqual([]);
});

test.each(["deleted", "corrupt"])(
  "key index: a %s run is scanned, and then built again",
  (fault) => {
    const table = new Table(uncompacted, 3, smallRuns);
    const { cluster } = table;
    fill(cluster, 200);
    for (const node of cluster.nodes.values())
      for (const [name, bytes] of runFilesOf(node))
        if (fault === "deleted") node.machine.drive.chunks.files.delete(name);
        else bytes.fill(0, 16, 28);
    expect(read(cluster, "k3").offsets).toEqual([3, 53, 103, 153]);
    expect(partitionsOf(cluster).keyIndexes.describe(slot)?.unindexedOffsets).toBeGreaterThan(0);
    expect(writeIf(cluster, "k4", 150)).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
    table.wait(5000);
    expect(read(cluster, "k3").skippedBytes).toBeLessThan(4 * batchBytes);
    expect(cluster.image.gaps.of(slot)).toEqual([]);
    for (const node of cluster.nodes.values())
      expect(runFilesOf(node)).toHaveLength(runsOf(cluster).length);
  },
);

test("key index: a config turns it on for an existing topic and off again, and retention deletes runs", () => {
  const table = new Table({ "cleanup.policy": "delete" }, 1, smallRuns);
  const { cluster } = table;
  fill(cluster, 300);
  expect([runsOf(cluster), partitionsOf(cluster).keyIndexes.describe(slot)]).toEqual([[], null]);
  table.configure(keyIndexConfig, "true");
  expect(partitionsOf(cluster).keyIndexes.describe(slot)?.unindexedOffsets).toBe(300);
  expect(read(cluster, "k3").offsets).toHaveLength(6);
  table.wait(3000);
  expect(partitionsOf(cluster).keyIndexes.describe(slot)).toMatchObject({
    unindexedOffsets: 0,
    error: null,
  });
  expire(table.leader, slot, 200);
  table.wait();
  expect(runsOf(cluster)[0]?.end).toBeGreaterThan(200);
  expect(read(cluster, "k3").offsets).toEqual([203, 253]);
  table.configure(keyIndexConfig, "false");
  table.wait();
  expect([runsOf(cluster), runFilesOf(table.leader)]).toEqual([[], []]);
});

test("key index: it does not grow with the records that compaction has removed", () => {
  const table = new Table({ ...keyed, "delete.retention.ms": "0" }, 1, smallRuns);
  const { cluster } = table;
  table.write("kept=1 gone=1");
  fill(cluster, 98, 5);
  table.write("gone");
  fill(cluster, 400, 5);
  table.wait(3000);
  expect(runsOf(cluster).reduce((sum, { count }) => sum + count, 0)).toBeLessThan(40);
  expect([read(cluster, "k3 kept gone").offsets]).toEqual([[0, 498]]);
  expect([writeIf(cluster, "kept", 1), writeIf(cluster, "gone", 2)]).toEqual([
    0,
    ErrorCode.OFFSET_OUT_OF_RANGE,
  ]);
});

test("key index: it covers the bucket", () => {
  const { cluster } = new Tiered({}, 1, smallRuns).create({ ...keyed, ...allRemote });
  fill(cluster, 200);
  cluster.tick(5000, 50);
  expect(cluster.image.localStartOf(slot)).toBe(200);
  expect(read(cluster, "k3 k17")).toMatchObject({
    offsets: [3, 17, 53, 67, 103, 117, 153, 167],
    fetches: 1,
  });
});

test("key index: the leader removes aborted records, and stops at an open transaction", () => {
  const cluster = startCluster(1, {}, smallRuns);
  const operations = [{ name: keyIndexConfig, operation: "set", value: "true" }] as const;
  cluster.commit({
    kind: "alter-configs",
    changes: [{ resource: "topic", name: "t", replace: false, operations }],
    validateOnly: false,
  });
  const producer = new TestProducer(cluster, 2);
  producer.hasKeys = true;
  for (let i = 0; i < 9; i += 1) {
    producer.produce();
    if (i < 8) producer.end(i % 2 === 0 ? "abort" : "commit");
    cluster.tick(100, 50);
  }
  expect(runsOf(cluster)).toHaveLength(1);
  expect(read(cluster, "0").offsets).toEqual([2, 6, 10, 14]);
  fill(cluster, 20);
  expect(read(cluster, "0 k20", { keyLast: 1 }).offsets).toEqual([14]);
});

test("key index: a run goes if an unclean election uses its offsets again", () => {
  const table = new Table(uncompacted, 3, smallRuns);
  const { cluster, leader } = table;
  const [survivor, other] = table.followers.map(({ machine }) => machine.id) as [never, never];
  fill(cluster, 10);
  // The survivor gets the metadata and the runs, but no batch.
  const { peers } = leader.node.broker.partitions;
  const send = peers.send.bind(peers);
  using _dropped = spyOn(peers, "send").mockImplementation((to, message) => {
    if (to !== survivor || message.kind.startsWith("chunk-")) send(to, message);
  });
  fill(cluster, 10);
  expect(runsOf(cluster).map(({ end }) => end)).toEqual([10, 20]);
  for (const id of [leader.machine.id, other]) cluster.kill(id);
  for (const id of [leader.machine.id, other]) cluster.fence(id);
  cluster.tick(500, 50);
  const election = { electionType: 1, topicPartitions: [{ topic: "t", partitions: [0] }] };
  cluster.node(survivor).request("ElectLeaders", 2, election);
  cluster.tick(1000, 50);
  for (const id of [leader.machine.id, other]) cluster.restart(id);
  cluster.tick(3000, 50);
  expect([table.write("new=1"), read(cluster, "new").offsets]).toEqual([10, [10]]);
});

test("key index: it reports an unreadable log or a full disk, and continues afterward", () => {
  const table = new Table({ "cleanup.policy": "delete" }, 1, smallRuns);
  const { cluster, leader } = table;
  const { keyIndexes } = partitionsOf(cluster);
  fill(cluster, 30);
  const failing = failReads(cluster);
  table.configure(keyIndexConfig, "true");
  table.wait(200);
  expect(keyIndexes.describe(slot)?.error).toContain("offset 0 cannot be read");
  const { responses } = begin(
    leader,
    "Fetch",
    12,
    fetchRequest(0, { key: Buffer.from("k3") }) as never,
  )();
  expect(responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  failing.mockRestore();
  leader.machine.drive.chunks.isFull = true;
  table.wait(3000);
  expect([runsOf(cluster), read(cluster, "k3").offsets]).toEqual([[], [3]]);
  const problems = () => Array.from(leader.node.broker.health.reasons(), ({ code }) => code);
  expect(problems()).not.toContain("key-index-failing");
  cluster.tick(40_000, 250);
  expect(problems()).toContain("key-index-failing");
  leader.machine.drive.chunks.isFull = false;
  cluster.tick(70_000, 250);
  expect(problems()).not.toContain("key-index-failing");
  expect([
    runsOf(cluster).length,
    runFilesOf(leader).length,
    keyIndexes.describe(slot)?.error,
  ]).toEqual([1, 1, null]);
});

test("key index: a merge reads large runs in parts", () => {
  const { cluster, leader } = new Table(uncompacted);
  const count = 4 * portionSizes.offsetsPerRun;
  const keys = Array.from({ length: 2 ** 14 }, (_, i) => Buffer.from(`k${i}`));
  const batch = buildBatch(
    keys.map((key) => ({ key, value: null, timestamp: Math.floor(cluster.wall) })),
  );
  for (let base = 0; base < count; base += keys.length) {
    produceBatch(leader, batch);
    cluster.tick(200, 50);
  }
  cluster.tick(1000, 50);
  expect(runsOf(cluster)).toMatchObject([{ start: 0, end: count, count }]);
  expect(runsOf(cluster)[0]?.bytes).toBeLessThan(12.5 * count);
  expect(read(cluster, "k7").offsets).toEqual(
    Array.from({ length: 16 }, (_, i) => 7 + i * keys.length),
  );
});

test("key index: the newest record takes one read of each run down to its own", () => {
  const { cluster } = new Table(uncompacted, 1, smallRuns);
  fill(cluster, 30, 1000);
  const lookups = spyOn(partitionsOf(cluster).chunks.io, "read");
  const costOf = (name: string) => {
    lookups.mockClear();
    return [read(cluster, name, { keyLast: 1 }).offsets, lookups.mock.calls.length];
  };
  expect(["k25", "k3", "none"].map(costOf)).toEqual([
    [[25], 1],
    [[3], 3],
    [[], 3],
  ]);
});

test("key index: long and dense histories are complete, also while runs replace the tail", () => {
  const table = new Table(uncompacted, 1, smallRuns);
  const { cluster } = table;
  // With this many keys, a fetch takes eight offsets of each from a run or the tail.
  const names = ["hot", ...Array.from({ length: 255 }, (_, i) => `none${i}`)].join(" ");
  const offsets = [0, 1, 2, 3, 4, 5, 6, 7, 8];
  table.write("hot=1 ".repeat(8).trim());
  table.write("hot=1");
  expect([runsOf(cluster), read(cluster, names).offsets]).toEqual([[], offsets]);
  fill(cluster, 400, 20);
  expect(read(cluster, names).offsets).toEqual(offsets);
  expect(read(cluster, "k10").offsets).toEqual(Array.from({ length: 20 }, (_, i) => 10 + 20 * i));
});
