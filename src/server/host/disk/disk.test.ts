// Reads and lookups on a real store, including overload and concurrent deletion.

import { afterAll, beforeAll, expect, jest, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { until } from "../../../../test/harness/until.ts";
import { Budget } from "../../../limits/budget.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import {
  leaderEpoch,
  offset,
  type PartitionIndex,
  type Slot,
  type TopicId,
} from "../../../base/ids.ts";
import {
  concurrentLookupsMax,
  diskRequestsQueuedMax,
  queuedLookupsPerOwnerMax,
} from "../../../limits/limits.ts";
import type { Input, ReadPart } from "../../../contracts/host/node_contract.ts";
import { Directory, resolveLibrary } from "../../../storage/storage.ts";
import { batchHeaderBytes, replaceRecords } from "../../../wire/batch.ts";
import { buildBatch, readBatch } from "../../../wire/records.ts";
import { executeTask } from "../../validation/batch_tasks.ts";
import * as scheduler from "../../validation/task_scheduler.ts";
import { coldPartBytesMin, Disk, type Reader } from "./disk.ts";
import { type Retained, retainedMsMax } from "./held_records.ts";

const folder = mkdtempSync(join(tmpdir(), "pyralog-disk-"));
let directory: Directory;
let disk: Disk;
let inputs: Input[] = [];
let isStepping = true;
let onProgress: () => void = () => {};
let onRecords: (records: Uint8Array) => void = () => {};

beforeAll(() => {
  const library = resolveLibrary(folder);
  if (library.kind !== "found") throw new Error(library.tried.join("\n"));
  const opened = Directory.open(library.path, folder, {
    segmentBytes: 16 * 1024 * 1024,
    spareSegmentsMax: 8,
    ringBytes: 32 * 1024 * 1024,
    indexInterval: 4096,
    enableMmap: false,
    io: "auto",
    flushIntervalMs: 1000,
    retentionCheckMs: 300_000,
    scrubBytesPerSecond: 0,
    scrubIntervalMs: 0,
    mergeBytesPerSecond: 0,
  });
  if (!(opened instanceof Directory)) throw new Error(opened.reason);
  directory = opened;
  disk = new Disk(directory.log);
  disk.attach({
    input: (input) => inputs.push(isStepping ? input : consume(input)),
    onWritableChange: () => {},
    isStepping: () => isStepping,
    onProgress: () => onProgress(),
    onFailure: (number) => {
      throw new Error(`the disk failed: ${number}`);
    },
    onCorruption: () => {
      throw new Error("unexpected corruption");
    },
  });
});

afterAll(() => {
  directory.close(true);
  rmSync(folder, { recursive: true, force: true });
});

/** Outside a step, the records of a read are valid only during the call. */
function consume(input: Input): Input {
  if (input.kind !== "read-done") return input;
  for (const { records } of input.parts) onRecords(records);
  return {
    ...input,
    parts: input.parts.map((part) => ({ ...part, records: part.records.slice() })),
  };
}

function openPartition(slot: number): Slot {
  const opened = slot as Slot; // proof: the test assigns the slots
  // proof: 22 characters of base64url; the first partition
  disk.open(opened, "AAAAAAAAAAAAAAAAAAAABQ" as TopicId, slot as PartitionIndex);
  expect(inputs.some((input) => input.kind === "opened" && input.partition !== null)).toBe(true);
  return opened;
}

function countOutcomes(status: string): number {
  return inputs.filter((input) => input.kind === "looked-up" && input.outcome.status === status)
    .length;
}

const lookupQuery = { by: "timestamp", value: 5, from: offset(0), limit: offset(0) } as const;

test("server: lookups beyond an owner's limit fail immediately, and owners take turns", async () => {
  const slot = openPartition(0);
  inputs = [];
  const lookupCount = queuedLookupsPerOwnerMax + 1000;
  for (let request = 1; request <= lookupCount; request += 1) {
    const owner = request === lookupCount ? "other" : "flood";
    disk.lookup(request, { ...lookupQuery, slot, owner });
  }
  const failedCount = countOutcomes("failed");
  expect(failedCount).toBeGreaterThan(0);
  expect(failedCount).toBeLessThan(1000);
  await new Promise<void>((resolve) => {
    onProgress = () => {
      if (inputs.length >= lookupCount && countOutcomes("ok") + failedCount === lookupCount)
        resolve();
    };
    onProgress();
  });
  expect(countOutcomes("failed")).toBe(failedCount);
  const at = inputs.findIndex(
    (input) => input.kind === "looked-up" && input.request === lookupCount,
  );
  expect(at).toBeWithin(failedCount, failedCount + 1000);
}, 60_000);

test("server: a lookup starts without waiting for another owner's lookups to finish", async () => {
  const slot = openPartition(41);
  inputs = [];
  using started = spyOn(directory.log, "lookupAsync");
  const floodCount = 2 * concurrentLookupsMax;
  for (let request = 1; request <= floodCount; request += 1)
    disk.lookup(request, { ...lookupQuery, slot, owner: "flood" });
  started.mockClear();
  disk.lookup(floodCount + 1, { ...lookupQuery, slot, owner: "other" });
  const startedCount = started.mock.calls.length;
  while (countOutcomes("ok") <= floodCount) await new Promise((resolve) => setImmediate(resolve));
  expect(startedCount).toBe(1);
});

test("server: a queued lookup is dropped after its timeout", async () => {
  const slot = openPartition(42);
  inputs = [];
  for (let request = 1; request <= 100; request += 1)
    disk.lookup(request, { ...lookupQuery, slot, owner: "peer", timeoutMs: 0 });
  disk.lookup(101, { ...lookupQuery, slot, owner: "peer", timeoutMs: 60_000 });
  while (countOutcomes("ok") + countOutcomes("failed") < 101)
    await new Promise((resolve) => setImmediate(resolve));
  expect(countOutcomes("ok")).toBe(concurrentLookupsMax / 2 + 1);
});

test("server: a producer snapshot that the store has no space for is dropped", () => {
  const slot = openPartition(40);
  const state = new Uint8Array(16 * 1024 * 1024);
  expect(() => disk.appendProducerSnapshot(slot, offset(0), state)).not.toThrow();
});

test("server: a lookup returns only the matching record of a compressed batch", async () => {
  const slot = openPartition(3);
  const records = Array.from({ length: 100 }, (_, at) => ({
    key: null,
    value: null,
    timestamp: at,
  }));
  const compressed = gzipBatch(buildBatch(records));
  disk.replicas.append(slot, leaderEpoch(0), offset(0), 100, offset(0), false, compressed);
  inputs = [];
  const lookupCount = 40;
  for (let request = 1; request <= lookupCount; request += 1)
    disk.lookup(request, { ...lookupQuery, slot, limit: offset(100) });
  while (countOutcomes("ok") < lookupCount) await new Promise((resolve) => setImmediate(resolve));
  const found = inputs.flatMap((input) => (input.kind === "looked-up" ? [input] : []));
  expect(new Set(found.map((input) => input.request)).size).toBe(lookupCount);
  for (const { outcome } of found)
    expect(readBatch(outcome.records)).toMatchObject([{ offset: 5, timestamp: 5 }]);
});

test("server: an owner's large batches wait for a worker one at a time", async () => {
  const slot = openPartition(42);
  const batch = buildBatch([{ key: null, value: new Uint8Array(15_000_000), timestamp: 5 }]);
  const append = () =>
    disk.replicas.append(slot, leaderEpoch(0), offset(0), 1, offset(0), false, batch);
  await until("the batch is staged", () => append() !== null);
  const worker = Promise.withResolvers<void>();
  using tasks = spyOn(scheduler, "runOnWorker").mockImplementation((task) =>
    worker.promise.then(() => executeTask(task, Infinity)),
  );
  using reads = spyOn(directory.log, "takeSlot");
  inputs = [];
  const owners = ["flood", "flood", "flood", "other"];
  for (const [request, owner] of owners.entries())
    disk.lookup(request, { ...lookupQuery, slot, limit: offset(1), owner });
  await until("each lookup has found the batch", () => reads.mock.calls.length >= owners.length);
  const waiting = tasks.mock.calls.map(([, owner]) => owner);
  worker.resolve();
  await until("the lookups have ended", () => countOutcomes("ok") === owners.length);
  expect(waiting).toBeArrayOfSize(2);
  expect(waiting).toContain("other");
});

test("server: a page of headers has at most 64 KiB", async () => {
  const slot = openPartition(500);
  const batchCount = 2000;
  const batch = buildBatch([{ key: null, value: null, timestamp: 0 }]);
  for (let at = 0; at < batchCount; at += 1)
    disk.replicas.append(slot, leaderEpoch(0), offset(at), 1, offset(0), false, batch);
  inputs = [];
  const pages = () => inputs.flatMap((each) => (each.kind === "headers-read" ? each.outcome : []));
  disk.readHeaders(slot, offset(0), offset(batchCount));
  await until("the page has arrived", () => pages().length > 0);
  expect(pages()[0]?.headers.byteLength).toBeWithin(63 * 1024, 64 * 1024 + 1);
});

function gzipBatch(batch: Uint8Array): Uint8Array {
  return replaceRecords(batch, gzipSync(batch.subarray(batchHeaderBytes)), Codec.gzip);
}

test("server: a read fails for a just-deleted partition and succeeds for the others", () => {
  const deleted = openPartition(1);
  const remaining = openPartition(2);
  disk.remove(deleted);
  inputs = [];
  const part = { offset: offset(0), limit: offset(0), bytesMax: 100 };
  disk.read(
    9,
    [
      { ...part, slot: deleted },
      { ...part, slot: remaining },
    ],
    100,
  );
  const [done] = inputs;
  if (done?.kind !== "read-done") throw new Error("the read did not complete");
  expect(done.parts.map((each) => each.status)).toEqual(["failed", "ok"]);
});

test("server: the read buffer shrinks when reads of large batches stop", async () => {
  const slot = openPartition(8);
  for (const [at, size] of [5e6, 10].entries()) {
    const batch = buildBatch([{ key: null, value: new Uint8Array(size), timestamp: 0 }]);
    while (
      disk.replicas.append(slot, leaderEpoch(0), offset(at), 1, offset(0), false, batch) === null
    )
      await Bun.sleep(1);
  }
  jest.useFakeTimers();
  const bufferMebibytes = [0, 0, 1, 1].map((at) => {
    inputs = [];
    disk.read(1, [{ slot, offset: offset(at), limit: offset(2), bytesMax: 1 }], 1);
    jest.advanceTimersByTime(6000);
    return Number(reads()[0]?.parts[0]?.records.buffer.byteLength) / 2 ** 20;
  });
  jest.useRealTimers();
  expect(bufferMebibytes).toEqual([8, 8, 8, 2]);
});

const coldCount = 100;
const reads = () => inputs.filter((input) => input.kind === "read-done");

/** The batches after the first `coldCount` push those out of the staging ring. */
async function writeColdPartition(index: number, coldBytes = 100) {
  const slot = openPartition(index);
  const batches = Array.from({ length: coldCount + 40 }, (_, at) => {
    const value = new Uint8Array(at === 0 || at >= coldCount ? 1_200_000 : coldBytes).fill(at);
    return buildBatch([{ key: null, value, timestamp: at }]);
  });
  for (const [at, batch] of batches.entries())
    while (
      disk.replicas.append(slot, leaderEpoch(0), offset(at), 1, offset(0), false, batch) === null
    )
      await Bun.sleep(1);
  const partAt = (at: number, bytesMax = 1000): ReadPart => ({
    slot,
    offset: offset(at),
    limit: offset(at + 1),
    bytesMax,
  });
  inputs = [];
  return { slot, batches, partAt };
}

function readerOf(owner: string, responses = new Budget(1e9), isConnected = () => true): Reader {
  return { owner, responses, isConnected };
}

test("server: cold reads with more parts than read slots complete, with oversized batches too", async () => {
  const { batches, partAt } = await writeColdPartition(4);
  const parts = Array.from({ length: coldCount }, (_, at) => partAt(at));
  const expected = batches
    .slice(0, coldCount)
    .map((batch) => Bun.hash(batch.subarray(batchHeaderBytes)));
  for (isStepping of [false, true]) {
    inputs = [];
    for (const request of [1, 2, 3]) disk.read(request, parts, 10_000_000);
    expect(reads()).toEqual([]);
    while (reads().length < 3) await Bun.sleep(1);
    for (const read of reads())
      expect(read.parts.map(({ records }) => Bun.hash(records.subarray(batchHeaderBytes)))).toEqual(
        expected,
      );
  }
}, 60_000);

test("server: cold parts pass the bytes that they do not use on to later parts", async () => {
  const { batches, partAt } = await writeColdPartition(43, 20_000);
  const batchBytes = batches[1]?.byteLength ?? NaN;
  const sizesOf = async (parts: readonly ReadPart[], bytesMax: number) => {
    inputs = [];
    disk.read(1, parts, bytesMax);
    await until("the read is done", () => reads().length > 0);
    return reads().flatMap((read) => read.parts.map(({ records }) => records.byteLength));
  };
  const parts = Array.from({ length: 40 }, (_, at) => partAt(1 + at, 100_000));
  expect(await sizesOf(parts, 1_000_000)).toEqual(parts.map(() => batchBytes));

  // The last part that starts still needs room for its whole limit.
  const count = 1 + Math.floor(200_000 / batchBytes);
  expect(await sizesOf(parts, 300_000)).toEqual(
    parts.map((_, at) => (at < count ? batchBytes : 0)),
  );

  // These parts are too small for their batch, but each costs a disk read.
  using read = spyOn(directory.log, "readAsync");
  await sizesOf(
    parts.map((part) => ({ ...part, bytesMax: coldPartBytesMin })),
    10 * coldPartBytesMin,
  );
  expect(read).toHaveBeenCalledTimes(10);
}, 60_000);

test("server: reads with waiting parts never hold all read slots", async () => {
  const { partAt } = await writeColdPartition(46, 20_000);
  const count = 2 * directory.log.readSlots;
  for (let request = 1; request <= count; request += 1)
    disk.read(request, [partAt(1, 100_000), partAt(2, 50_000)], 100_000);
  await until("the reads are done", () => reads().length === count);
  for (const { parts } of reads()) expect(parts[1]?.records.byteLength).toBeGreaterThan(20_000);
}, 60_000);

test("server: a waiting part is not read from the next partition in its slot", async () => {
  const { partAt } = await writeColdPartition(44);
  const replaced = openPartition(45);
  const waiting = { ...partAt(0, 50_000), slot: replaced };
  disk.read(1, [partAt(1, 100_000), waiting], 100_000);
  disk.remove(replaced);
  // proof: 22 characters of base64url; the first partition
  disk.open(replaced, "AAAAAAAAAAAAAAAAAAAACQ" as TopicId, 0 as PartitionIndex);
  const batch = buildBatch([{ key: null, value: new Uint8Array(10), timestamp: 0 }]);
  disk.replicas.append(replaced, leaderEpoch(0), offset(0), 1, offset(0), false, batch);
  await until("the read is done", () => reads().length > 0);
  expect(reads()[0]?.parts[1]?.records.byteLength).toBe(0);
}, 60_000);

test("server: the parts of a pending read count as progress", async () => {
  const { partAt } = await writeColdPartition(7);
  const parts = Array.from({ length: 1000 }, () => partAt(1));
  disk.read(1, parts, 10_000_000);
  const seen = new Set([disk.readProgress()]);
  onProgress = () => void (reads().length === 0 && seen.add(disk.readProgress()));
  while (reads().length === 0) await Bun.sleep(1);
  onProgress = () => {};
  expect(seen.size).toBeGreaterThan(2);
}, 60_000);

test.each(["headers", "batches"])(
  "server: the progress of a read is that of the requests for %s before it",
  async (kind) => {
    const { slot, partAt } = await writeColdPartition(kind === "headers" ? 41 : 42);
    using read = spyOn(directory.log, "readAsync");
    const { offset: from, limit } = partAt(1);
    for (let request = 1; request <= 10; request += 1)
      if (kind === "headers") disk.readHeaders(slot, from, limit);
      else disk.replicas.readBatches(request, slot, from, limit, 1000, "fetch");
    disk.read(1, [partAt(1)], 1000);
    expect(disk.readProgress()).toBe((read.mock.lastCall?.[0] ?? NaN) - 10);
    await until(
      "all requests are done",
      () => disk.readProgress() < 0 && disk.replicas.oldestId === Infinity,
    );
  },
  60_000,
);

test("server: a flood of cold reads delays neither another owner nor a replica, and ends with its connection", async () => {
  const { slot, partAt } = await writeColdPartition(5);
  let isConnected = true;
  const flood = readerOf("flood", undefined, () => isConnected);
  for (let request = 1; request <= diskRequestsQueuedMax; request += 1)
    disk.read(request, [partAt(1)], 1000, flood);
  const rejectedCount = reads().length;
  expect(rejectedCount).toBeWithin(0.4 * diskRequestsQueuedMax, 0.5 * diskRequestsQueuedMax);
  inputs = [];
  disk.read(0, [partAt(2)], 1000, readerOf("other"));
  disk.replicas.readBatch(1, slot, leaderEpoch(0), offset(3));
  const isOther = (input: Input) => input.kind === "read-done" && input.request === 0;
  const isReplica = ({ kind }: Input) => kind === "batch-read";
  onProgress = () => (isConnected &&= !inputs.some(isOther) || !inputs.some(isReplica));
  while (reads().length <= diskRequestsQueuedMax - rejectedCount) await Bun.sleep(1);
  onProgress = () => {};
  const served = reads().filter(({ parts }) => parts[0]?.records.byteLength !== 0);
  expect(served.some(isOther)).toBe(true);
  expect(served.length).toBeLessThan(diskRequestsQueuedMax / 10);
}, 60_000);

test("server: records that wait for a cold part are charged, and without room a read returns its first part", async () => {
  const { batches, partAt } = await writeColdPartition(6);
  const hot = batches.length - 1;
  const responses = new Budget(2_000_000);
  const orders = [
    [hot, 1],
    [hot, 1],
    [1, hot],
  ];
  for (const [request, order] of orders.entries())
    disk.read(
      request,
      order.map((at) => partAt(at, 2_000_000)),
      10_000_000,
      readerOf("reader", responses),
    );
  const hotBytes = batches[hot]?.byteLength;
  const coldBytes = batches[1]?.byteLength;
  expect<unknown>(responses.used).toBe(hotBytes);
  while (reads().length < 3) await Bun.sleep(1);
  const sizes = reads()
    .toSorted((a, b) => a.request - b.request)
    .map(({ parts }) => parts.map(({ records }) => records.byteLength));
  expect<unknown>(sizes).toEqual([
    [hotBytes, coldBytes],
    [hotBytes, 0],
    [coldBytes, 0],
  ]);
  expect(responses.used).toBe(0);
}, 60_000);

test("server: retained records survive later reads, and a slow client gives their slots back", async () => {
  const { batches, partAt } = await writeColdPartition(9, 150_000);
  const parts = Array.from({ length: coldCount - 1 }, (_, at) => partAt(at + 1, 200_000));
  const hashOf = (batch: Uint8Array) => Bun.hash(batch.subarray(batchHeaderBytes));
  const read = (requested: ReadPart[], consumer: typeof onRecords) => {
    [inputs, isStepping, onRecords] = [[], false, consumer];
    disk.read(1, requested, 50_000_000);
    while (reads().length === 0) disk.poll();
    [isStepping, onRecords] = [true, () => {}];
  };
  using released = spyOn(directory.log, "takeSlot");
  jest.useFakeTimers();
  using _ = { [Symbol.dispose]: () => void jest.useRealTimers() };
  for (const waitMs of [0, retainedMsMax, 0]) {
    const retained = new Map<Retained, bigint>();
    released.mockClear();
    read(parts, (records) => {
      // A second connection that is done at once must not free the slot.
      disk.held.retain(records)?.release();
      const result = disk.held.retain(records);
      if (result !== null) retained.set(result, hashOf(records));
    });
    // The last part was beyond the limit on slots.
    expect(retained.size).toBe(parts.length - 1);
    jest.advanceTimersByTime(waitMs);
    expect(released).toHaveBeenCalledTimes(parts.length - (waitMs === 0 ? 52 : 0));
    read(parts.toReversed(), () => {});
    for (const [records, hash] of retained) {
      expect(hashOf(records.bytes)).toBe(hash);
      records.release();
    }
    jest.advanceTimersByTime(retainedMsMax);
    expect(released).toHaveBeenCalledTimes(2 * parts.length);
  }
  // The next read reuses the buffers of oversized batches and of the ring.
  for (const at of [0, batches.length - 1])
    read([partAt(at)], (records) => expect(disk.held.retain(records)).toBeNull());
}, 60_000);
