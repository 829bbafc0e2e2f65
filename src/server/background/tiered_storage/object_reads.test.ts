import { expect, spyOn, test } from "bun:test";
import { zstdCompressSync } from "node:zlib";
import { noBytes } from "../../../base/arrays.ts";
import { noTopicId, partitionIndex } from "../../../base/ids.ts";
import { run } from "../../../base/steps.ts";
import { cacheSizesOf, type RemoteQuery } from "../../../contracts/host/remote_tasks.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import { singleChunk } from "../../../contracts/log/remote_log.ts";
import { library, resolveLibrary } from "../../../storage/storage.ts";
import { batchHeaderBytes, replaceRecords } from "../../../wire/batch.ts";
import { buildBatch } from "../../../wire/records.ts";
import type { Bucket } from "./bucket.ts";
import { ObjectWriter } from "./object_format.ts";
import { RemoteTasks } from "./remote_tasks.ts";
import { type Payload, SharedBuffers } from "./shared_buffers.ts";

const resolved = resolveLibrary(".");
if (resolved.kind === "found") library(resolved.path);

const cacheBytes = 1_500_000;
const count = 30;

/** One object with `count` batches. Each `step` ends all waits, like a turn of the event loop. */
function start(
  producers = noBytes,
  { isCompressed = false, recordsBytesMax = 1e6, sizes = Array<number>(count).fill(400_000) } = {},
) {
  const place = { topic: noTopicId, partition: partitionIndex(0) };
  const id = { epoch: 1, sequence: 1, metadataIndex: 1 };
  const writer = new ObjectWriter(noBytes);
  for (const [at, size] of sizes.entries()) {
    const value = new Uint8Array(size);
    const batch = buildBatch([{ key: null, value, timestamp: at }], { baseOffset: at });
    const section = isCompressed && zstdCompressSync(batch.subarray(batchHeaderBytes));
    writer.append(section ? replaceRecords(batch, section, Codec.zstd) : batch);
  }
  const name = { ...place, ...id, cluster: "c" };
  const summary = writer.finish({ kind: "put", upload: 1, name, aborted: [], producers });
  const chunk = {
    ...id,
    ...summary,
    ...singleChunk,
    end: count,
    overheadBytes: 0,
    uploadedAt: 0,
    origin: 0,
  };
  const waits: (() => void)[] = [];
  const inFlight = { bytes: 0, bytesMax: 0 };
  const bucket: Pick<Bucket, "get" | "pause"> = {
    *get(_, from, to) {
      inFlight.bytes += to - from;
      inFlight.bytesMax = Math.max(inFlight.bytesMax, inFlight.bytes);
      yield (resume) => waits.push(resume);
      inFlight.bytes -= to - from;
      return writer.buffer.slice(from, to);
    },
    *pause() {
      yield (resume) => waits.push(resume);
    },
  };
  const { reads } = new RemoteTasks(
    bucket as Bucket,
    {} as never,
    { cacheBytes } as never,
    recordsBytesMax,
  );
  const results: { query: RemoteQuery; bytes: number; step: number }[] = [];
  let step = 0;
  return {
    inFlight,
    reads,
    read(
      query: Extract<RemoteQuery, { from: number }>,
      onResult?: (bytes: Uint8Array) => void,
      owner?: string,
    ): void {
      const range = { ...place, clusters: ["c"], from: query.from, chunks: [chunk] };
      run(reads.read({ kind: "read", range, query, skipsAborted: true, owner }), (bytes) => {
        results.push({ query, bytes: bytes.length, step });
        onResult?.(bytes);
      });
    },
    finish() {
      for (; waits.length > 0; step += 1) for (const resume of waits.splice(0)) resume();
      return results;
    },
  };
}

test.each([
  ["lookups", noBytes],
  ["reads", noBytes],
  ["reads", new Uint8Array(300_000)],
])("object reads: %s of large batches do not download more than the cache holds", (kind, state) => {
  const object = start(state);
  // In reverse, so that nothing is read ahead.
  for (let at = count - 1; at >= 0; at -= 1)
    object.read(
      kind === "reads"
        ? { kind: "batches", from: at, bytesMax: 1 }
        : { kind: "timestamp", from: 0, value: at },
    );
  expect(object.finish().filter(({ bytes }) => bytes > 0)).toHaveLength(count);
  expect(object.inFlight.bytesMax).toBeLessThan(cacheSizesOf(cacheBytes).rangeBytes);
});

test("object reads: large results wait until the data thread has released the earlier ones", async () => {
  const object = start();
  const buffers = SharedBuffers.create();
  const payloads: Payload[] = [];
  object.reads.results = buffers;
  for (let at = count - 1; at >= 0; at -= 1)
    object.read({ kind: "batches", from: at, bytesMax: 1 }, (bytes) =>
      payloads.push(buffers.write(bytes)),
    );
  while (object.finish().length < count) {
    const bytes = payloads.reduce((sum, { length }) => sum + length, 0);
    for (const payload of payloads.splice(0)) buffers.release(payload);
    expect(bytes).toBeLessThan(2 * cacheSizesOf(cacheBytes).rangeBytes);
    await Bun.sleep(1);
  }
  expect(payloads.length).toBeLessThan(count);
});

test("object reads: lookups and reads copy batches into the same buffer", () => {
  using concatenations = spyOn(Bun, "concatArrayBuffers");
  const object = start();
  for (let at = 0; at < count; at += 1) object.read({ kind: "timestamp", from: 0, value: at });
  expect(object.finish()).toHaveLength(count);
  expect(concatenations).not.toHaveBeenCalled();
});

test("object reads: the buffer of a large batch can be freed while other reads wait", () => {
  const object = start();
  const results: Uint8Array[] = [];
  const read = (from: number): void =>
    object.read({ kind: "batches", from, bytesMax: 1 }, (bytes) => results.push(bytes));
  read(20);
  object.finish();
  read(10);
  object.reads.freeLargeBuffer();
  object.finish();
  expect(results.map(({ buffer }) => buffer.byteLength > 400_000)).toEqual([false, true]);
});

test("object reads: owners look up in round robin, with one lookup per turn of the event loop", () => {
  const object = start();
  for (const owner of [...Array<string>(count).fill("hostile"), "other"])
    object.read({ kind: "timestamp", from: 0, value: 1, owner });
  const results = object.finish();
  expect(new Set(results.map(({ step }) => step)).size).toBe(count + 1);
  const position = results.findIndex(({ query }) => "owner" in query && query.owner === "other");
  expect(position).toBeWithin(0, 5);
});

test("object reads: owners, not topics, take turns to read large batches", () => {
  const object = start();
  for (let from = count - 1; from >= 0; from -= 1)
    object.read({ kind: "batches", from, bytesMax: 1 }, undefined, from > 0 ? "hostile" : "other");
  const order = object.finish().map(({ query }) => "from" in query && query.from);
  expect(order.indexOf(0)).toBeWithin(0, 5);
});

test("object reads: a lookup fails at a batch that decompresses to more than the limit", () => {
  const lookUp = (recordsBytesMax: number) => {
    const object = start(noBytes, { isCompressed: true, recordsBytesMax });
    object.read({ kind: "timestamp", from: 0, value: 1 });
    return object.finish()[0]?.bytes;
  };
  expect(lookUp(500_000)).toBeGreaterThan(0);
  expect(() => lookUp(300_000)).toThrow(/the batch at offset 1 .* server.memory_limit/);
});

test.each([
  ["fill the memory", false],
  ["are queued before one that fills it", true],
])("object reads: a large read does not wait for all lookups that %s", (_, isCached) => {
  // The first two batches are larger than the cache, and the last one is downloaded with the index.
  const sizes = [1_200_000, 1_200_000, ...Array<number>(count - 3).fill(70_000), 10];
  const object = start(noBytes, { sizes, recordsBytesMax: 2e6 });
  const lookUp = (value: number, onResult?: () => void): void =>
    object.read({ kind: "timestamp", from: 0, value, owner: "hostile" }, onResult);
  let isStarted = false;
  const startOther = (): void => {
    if (!isStarted) object.read({ kind: "batches", from: 1, bytesMax: 1 });
    isStarted = true;
  };
  if (isCached) lookUp(0);
  for (let i = 0; i < count; i += 1) lookUp(isCached ? count - 1 : 2 + (i % 20), startOther);
  expect(object.finish().findIndex(({ query }) => query.kind === "batches")).toBeWithin(1, 10);
});
