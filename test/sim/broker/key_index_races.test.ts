// What happens to the index of keys (ADR 281) while its reads and writes are in flight, or fail.

import { expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt, noBytes } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { run } from "../../../src/base/steps.ts";
import { keyIndexConfig } from "../../../src/contracts/operations/keys.ts";
import type { IndexView } from "../../../src/core/partition/keys/index_view.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { digestOfKey } from "../../../src/wire/record_keys.ts";
import { buildBatch, readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import type { ScriptedCluster, ScriptedNode } from "../scripted.ts";
import { slot, Table } from "./compaction_fixture.ts";
import { expire, fetchRequest, produceBatch, produceRequest } from "./data_requests.ts";
import {
  fill,
  partitionsOf,
  read,
  runFilesOf,
  runsOf,
  smallRuns,
  uncompacted,
} from "./key_fixture.ts";
import { configure } from "./share_requests.ts";
import { startCluster, TestProducer } from "./transaction_requests.ts";

/** Sends a Fetch of one key. The result awaits each partition's error code and offsets. */
function startRead(node: ScriptedNode, name: string, options = {}, indexes = [0]) {
  const request = fetchRequest(0, { key: Buffer.from(name), isolationLevel: 1, ...options });
  const topics = request.topics.map((topic) => ({
    ...topic,
    partitions: indexes.map((partition) => ({ ...topic.partitions[0], partition })),
  }));
  const call = node.send("Fetch", 12, { ...request, topics });
  node.runUntilIdle();
  return () => {
    for (let i = 0; i < 100 && node.responseTo(call) === undefined; i += 1)
      node.cluster.tick(50, 50);
    return node
      .responseTo<FetchResponse>(call)
      ?.responses[0]?.partitions.map((each) => [
        each.errorCode,
        ...[...batchesOf(each.records ?? noBytes)].flatMap((batch) =>
          (readBatch(batch) as StoredRecord[]).map(({ offset }) => offset),
        ),
      ]);
  };
}

function deleteRunFiles(node: ScriptedNode): void {
  for (const [name] of runFilesOf(node)) node.machine.drive.chunks.files.delete(name);
}

/** The topic has three partitions, and any of them can have a key. */
function startIndexed(options = {}): ScriptedCluster {
  const cluster = startCluster(1, {}, options);
  expect(configure(cluster, { [keyIndexConfig]: "true" }, 2, "t")).toBe(ErrorCode.NONE);
  return cluster;
}

function batchOf(name: string, count: number, timestamp: number): Uint8Array {
  const record = { key: Buffer.from(name), value: null, timestamp: Math.floor(timestamp) };
  return buildBatch(Array.from({ length: count }, () => record));
}

test("key index: a write that is in flight when the leader loses its partition leaves no file", () => {
  const table = new Table(uncompacted, 3, smallRuns);
  const { cluster, leader } = table;
  const runTask = leader.runChunkTask.bind(leader);
  const writes: Parameters<typeof runTask>[] = [];
  using _slow = spyOn(leader, "runChunkTask").mockImplementation((request, task) => {
    if (task.kind === "write-run") writes.push([request, task]);
    else runTask(request, task);
  });
  fill(cluster, 10);
  expect(writes).toHaveLength(1);
  cluster.fence(leader.machine.id);
  cluster.unfence(leader.machine.id);
  table.wait(3000);
  for (const write of writes) runTask(...write);
  table.wait(3000);
  expect(runsOf(cluster)).toHaveLength(1);
  const namesOn = (node: ScriptedNode) => runFilesOf(node).map(([name]) => name);
  expect(namesOn(leader)).toEqual(namesOn(table.leader));
});

test("key index: a run that too few replicas store is deleted once retention has passed it", () => {
  const table = new Table(uncompacted, 3, smallRuns);
  const { cluster, leader } = table;
  for (const { machine } of table.followers) machine.drive.chunks.isFull = true;
  fill(cluster, 10);
  const errorOf = () => partitionsOf(cluster).keyIndexes.describe(slot)?.error;
  for (let i = 0; i < 120 && errorOf() === null; i += 1) cluster.tick(100, 100);
  expect(errorOf()).toContain("too few replicas");
  expect(runFilesOf(leader)).not.toEqual([]);
  expire(leader, slot, 10);
  table.wait(5000);
  expect([runsOf(cluster), runFilesOf(leader)]).toEqual([[], []]);
});

test("key index: a tail that is due by its size is indexed after a failure", () => {
  const table = new Table(uncompacted);
  const { cluster, leader } = table;
  leader.machine.drive.chunks.isFull = true;
  for (let i = 0; i < 17; i += 1) table.write(`k=${"v".repeat(1_000_000)}`);
  table.wait(1000);
  leader.machine.drive.chunks.isFull = false;
  table.wait(3000);
  expect(runsOf(cluster)).toMatchObject([{ start: 0, end: 17 }]);
});

test("key index: a run waits until its records are committed", () => {
  const table = new Table(uncompacted, 3, smallRuns);
  const { cluster, leader } = table;
  for (const node of table.followers) node.autoSync = false;
  leader.request("Produce", 9, produceRequest(batchOf("k", 10, cluster.wall)));
  cluster.tick(100, 50);
  expect(runsOf(cluster)).toEqual([]);
  for (const node of table.followers) node.autoSync = true;
  table.wait(1000);
  expect(runsOf(cluster)).toMatchObject([{ start: 0, end: 10 }]);
});

test("key index: a merge that finds a run missing has it built again", () => {
  const table = new Table(uncompacted, 1, smallRuns);
  const { cluster, leader } = table;
  fill(cluster, 30);
  deleteRunFiles(leader);
  fill(cluster, 10);
  table.wait(10_000);
  expect(runsOf(cluster)).toMatchObject([{ start: 0, end: 40, count: 40 }]);
  expect(read(cluster, "k3 k35").offsets).toEqual([3, 35]);
});

test("key index: the partial copy of a lost run is deleted as soon as the run is replaced", () => {
  const table = new Table(uncompacted, 3, smallRuns);
  const { cluster, leader } = table;
  fill(cluster, 10);
  const partialCopy = `${elementAt(runFilesOf(leader), 0)[0]}.tmp`;
  for (const node of cluster.nodes.values()) deleteRunFiles(node);
  const { files } = cluster.restart(elementAt(table.followers, 0).machine.id).machine.drive.chunks;
  table.wait(3000);
  files.set(partialCopy, new Uint8Array(1));
  expect(read(cluster, "k3").offsets).toEqual([3]);
  table.wait(3000);
  expect(files.has(partialCopy)).toBe(false);
});

test("key index: the partial copy of a lost run is deleted although no read needs the run", () => {
  const table = new Table(uncompacted, 3, smallRuns);
  const { cluster, leader } = table;
  fill(cluster, 10);
  const partialCopy = `${elementAt(runFilesOf(leader), 0)[0]}.tmp`;
  for (const node of cluster.nodes.values()) deleteRunFiles(node);
  const { files } = cluster.restart(elementAt(table.followers, 0).machine.id).machine.drive.chunks;
  table.wait(3000);
  files.set(partialCopy, new Uint8Array(1));
  table.wait(61_000);
  expect(files.has(partialCopy)).toBe(false);
});

test("key index: concurrent readers share the load of the tail", () => {
  const { cluster, leader } = new Table(uncompacted, 1, smallRuns);
  fill(cluster, 5);
  const reads = spyOn(partitionsOf(cluster).reads, "readOne");
  leader.heldReads = [];
  const results = ["k1", "k2"].map((name) => startRead(leader, name));
  leader.releaseReads();
  expect(results.map((result) => result())).toEqual([[[0, 1]], [[0, 2]]]);
  expect(reads.mock.calls.filter(([, client]) => client === undefined)).toHaveLength(1);
});

test("key index: a view does not trust a tail whose start a run has replaced", () => {
  const { cluster } = new Table(uncompacted, 1, smallRuns);
  const { keyIndexes } = partitionsOf(cluster);
  const viewOf = keyIndexes.view.bind(keyIndexes);
  const views: IndexView[] = [];
  using _view = spyOn(keyIndexes, "view").mockImplementation(function* (viewed) {
    views.push(yield* viewOf(viewed));
    return elementAt(views, views.length - 1);
  });
  /** Searches with the view of the first read. */
  const find = () => {
    const probes = [{ digest: digestOfKey(Buffer.from("k1")), bound: 0 }];
    const results: unknown[] = [];
    run(elementAt(views, 0).findFrom(probes, 0, 5, 10), (result) => void results.push(result));
    return results[0];
  };
  fill(cluster, 5);
  read(cluster, "k1");
  expect(find()).toEqual({ offsets: [1], to: 5 });
  fill(cluster, 10);
  expect([runsOf(cluster).length, read(cluster, "k1").offsets]).toEqual([1, [1]]);
  expect(find()).toEqual({ offsets: [], to: 0 });
});

test("key index: an abort hides only the records of its own producer", () => {
  const cluster = startIndexed();
  const aborting = new TestProducer(cluster, 2, "aborting");
  const committing = new TestProducer(cluster, 2, "committing");
  for (const producer of [aborting, committing]) {
    producer.hasKeys = true;
    producer.produce();
  }
  committing.end("commit");
  aborting.end("abort");
  cluster.tick(100, 50);
  expect(read(cluster, "0").offsets).toEqual([1]);
});

test("key index: a read returns no record after its node has lost the partition", () => {
  const { cluster, leader } = new Table(uncompacted, 3, smallRuns);
  fill(cluster, 5);
  leader.heldReads = [];
  const result = startRead(leader, "k1", { maxWaitMs: 1000 });
  cluster.fence(leader.machine.id);
  leader.releaseReads();
  expect(result()?.[0]).toHaveLength(1);
  expect(read(cluster, "k1").offsets).toEqual([1]);
});

test("key index: a read that a trim overtakes is out of range", () => {
  const table = new Table(uncompacted, 1, smallRuns);
  const { cluster, leader } = table;
  fill(cluster, 30);
  leader.heldReads = [];
  const result = startRead(leader, "k3", { keyLast: 1 });
  expire(leader, slot, 20);
  table.wait();
  leader.releaseReads();
  expect(result()).toEqual([[ErrorCode.OFFSET_OUT_OF_RANGE]]);
});

test("key index: a read whose runs are deleted meanwhile scans, and reports no loss", () => {
  const table = new Table(uncompacted, 1, smallRuns);
  const { cluster, leader } = table;
  fill(cluster, 30);
  leader.heldReads = [];
  const result = startRead(leader, "k3", { maxWaitMs: 2000 });
  table.configure(keyIndexConfig, "false");
  table.wait();
  deleteRunFiles(leader);
  leader.releaseReads();
  expect(result()).toEqual([[0, 3]]);
  expect(leader.logs.filter(({ event }) => event === "key-run-lost")).toEqual([]);
});

test("key index: a read stops before a transaction whose outcome is not known in time", () => {
  const cluster = startIndexed(smallRuns);
  const producer = new TestProducer(cluster, 2);
  producer.hasKeys = true;
  produceBatch(cluster.node(1), batchOf("0", 1, cluster.wall));
  for (const outcome of ["abort", "commit"] as const) {
    producer.produce();
    producer.end(outcome);
    cluster.tick(100, 50);
  }
  const { transactions } = partitionsOf(cluster);
  const stableRange = transactions.stableRange.bind(transactions);
  const slow = spyOn(transactions, "stableRange").mockImplementation((...query) =>
    query[2] === query[1] + 1 ? null : stableRange(...query),
  );
  expect(startRead(cluster.node(1), "0")()).toEqual([[0, 0]]);
  slow.mockRestore();
  expect(read(cluster, "0").offsets).toEqual([0, 3]);
});

test("key index: a fetch of several partitions stops at its limit of bytes", () => {
  const cluster = startIndexed();
  const node = cluster.node(1);
  for (const index of [0, 1]) produceBatch(node, batchOf("k", 1, cluster.wall), { index });
  expect(startRead(node, "k", {}, [0, 1])()).toEqual([
    [0, 0],
    [0, 0],
  ]);
  expect(startRead(node, "k", { maxBytes: 1 }, [0, 1])()).toEqual([[0, 0], [0]]);
});

test("key index: a tail that loses its memory to another partition becomes a run", () => {
  const cluster = startIndexed();
  const node = cluster.node(1);
  for (const index of [0, 1]) produceBatch(node, batchOf("k", 2000, cluster.wall), { index });
  // An eighth of it holds one of these tails.
  node.node.broker.budgets.state.capacity = 8 * 40_000;
  startRead(node, "none", {}, [0])();
  cluster.tick(500, 50);
  expect(runsOf(cluster)).toEqual([]);
  startRead(node, "none", {}, [1])();
  cluster.tick(500, 50);
  expect(runsOf(cluster)).toMatchObject([{ start: 0, end: 2000 }]);
});
