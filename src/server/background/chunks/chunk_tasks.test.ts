import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { constants, zstdCompressSync } from "node:zlib";
import * as fc from "fast-check";
import { elementAt, noBytes, u8At, viewOf } from "../../../base/arrays.ts";
import { Attribute, Codec } from "../../../contracts/log/batch_summary.ts";
import type { ChunkQuery, ChunkResult, ChunkTask } from "../../../contracts/host/chunk_tasks.ts";
import { noTopicId, partitionIndex } from "../../../base/ids.ts";
import { batchBytesMax, newDecompressedBytesMax } from "../../../limits/limits.ts";
import { library, resolveLibrary } from "../../../storage/storage.ts";
import {
  batchBaseOffset,
  batchCodec,
  batchesOf,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchMaxTimestamp,
  hasValidCrc,
  replaceRecords,
} from "../../../wire/batch.ts";
import { crc32c } from "../../../wire/crc32c.ts";
import {
  type BatchOptions,
  buildBatch,
  type NewRecord,
  readRecords,
  type StoredRecord,
} from "../../../wire/records.ts";
import * as compression from "../../validation/compression.ts";
import { compressRecords, decompressRecords } from "../../validation/compression.ts";
import { ChunkDirectory } from "./chunk_files.ts";
import { chunkFileName, ChunkWriter } from "./chunk_format.ts";
import { ChunkTasks } from "./chunk_tasks.ts";
import { ChunkWorkers, unacknowledgedBytesMax } from "./chunk_workers.ts";

const resolved = resolveLibrary(".");
if (resolved.kind === "found") library(resolved.path);

const chunk = { topic: noTopicId, partition: partitionIndex(3), epoch: 1, sequence: 2 };
const producers = Uint8Array.of(1, 2, 3);
const beginPass: Extract<ChunkTask, { kind: "begin-pass" }> = {
  kind: "begin-pass",
  pass: 1,
  mapBytesMax: 1e6,
  mapFrom: 0,
  recordsMax: 1e4,
  expiredBelow: 0,
  aborted: [],
  compressionLevels: [0, -1, 0, 9, 3],
};
let directory: string;
let tasks: ChunkTasks;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "pyralog-chunks-"));
  tasks = new ChunkTasks(new ChunkDirectory(directory));
});
afterEach(() => rmSync(directory, { recursive: true }));

function run<T extends ChunkTask>(task: T): ChunkResult & Pick<T, "kind"> {
  const result = tasks.run(task);
  if (result.kind === "error") throw new Error(`${result.status}: ${result.message}`);
  return result;
}

const read = (query: ChunkQuery): Uint8Array => run({ kind: "read", chunk, query }).bytes;
const concat = (parts: Uint8Array[]): Uint8Array => new Uint8Array(Buffer.concat(parts));
const baseOffsets = (bytes: Uint8Array): number[] =>
  [...batchesOf(bytes)].map((batch) => batchBaseOffset(viewOf(batch), 0));

function clean(log: Uint8Array[], options: Partial<typeof beginPass> = {}) {
  const batches = concat(log);
  run({ ...beginPass, ...options });
  const { mappedBytes, tombstones } = run({ kind: "map", pass: 1, batches });
  const filtered = run({ kind: "filter", pass: 1, batches: batches.subarray(0, mappedBytes) });
  const finished = run({ kind: "finish-chunk", pass: 1, chunk, producers });
  run({ kind: "end-pass", pass: 1 });
  const output = read({ kind: "batches", from: 0, bytesMax: 1e9 });
  return { ...filtered, ...finished, tombstones, input: batches.subarray(0, mappedBytes), output };
}

function decode(bytes: Uint8Array): StoredRecord[] {
  return [...batchesOf(bytes)].flatMap(
    (batch) =>
      readRecords(
        batch,
        new Uint8Array(decompressRecords(batch, 1e8) as Uint8Array),
      ) as StoredRecord[],
  );
}

function record(key: string, value: string | null, timestamp = 1): NewRecord {
  return { key: Buffer.from(key), value: value === null ? null : Buffer.from(value), timestamp };
}

function single(
  baseOffset: number,
  key: string,
  value: string | null,
  options: BatchOptions = {},
): Uint8Array {
  return buildBatch([record(key, value)], { baseOffset, ...options });
}

const anyRecord = fc.record({
  key: fc.option(fc.nat(40).map((size) => new Uint8Array(size))),
  value: fc.option(fc.uint8Array()),
  timestamp: fc.integer({ min: -1, max: 1e9 }),
  headers: fc.array(fc.record({ key: fc.string(), value: fc.option(fc.uint8Array()) }), {
    maxLength: 2,
  }),
});
const anyLog = fc.array(fc.tuple(fc.nat(4), fc.array(anyRecord, { minLength: 1 })), {
  minLength: 1,
});

test("cleaner: keeps exactly the latest record of each key, in every codec and with any map size", async () => {
  const first = 2 ** 40;
  const property = fc.property(anyLog, fc.nat(1500), fc.nat(100), (shape, mapBytesMax, expired) => {
    const log = shape.map(([codec, records], i) => {
      const batch = buildBatch(records, {
        baseOffset: first + 20 * i,
        leaderEpoch: i,
        producerId: i,
        baseSequence: i,
      });
      return replaceRecords(
        batch,
        compressRecords(batch.subarray(batchHeaderBytes), codec, 1),
        codec,
      );
    });
    const result = clean(log, { mapBytesMax, expiredBelow: first + expired });
    const input = decode(result.input);
    const latest = new Map(input.map(({ key, offset }) => [key?.length, offset]));
    const expected = input.filter(
      ({ key, value, offset }) =>
        key === null ||
        (latest.get(key.length) === offset && (value !== null || offset >= first + expired)),
    );
    const tombstones = input.filter(({ key, value }) => key !== null && value === null);
    expect(input).not.toBeEmpty();
    expect(decode(result.output)).toEqual(expected);
    expect(result).toMatchObject({
      retainedBytes: result.output.length,
      tombstones: {
        start: tombstones[0]?.offset ?? Infinity,
        end: (tombstones.at(-1)?.offset ?? -1) + 1,
      },
      maxTimestamp: Math.max(-1, ...expected.map(({ timestamp }) => timestamp)),
    });
    for (const batch of batchesOf(result.output)) {
      const header = viewOf(batch);
      const records = decode(batch);
      const base = batchBaseOffset(header, 0);
      const original = elementAt(log, (base - first) / 20);
      expect(hasValidCrc(batch, header, crc32c)).toBe(true);
      expect(batchCodec(batch)).toBe(batchCodec(original));
      expect([batch.subarray(12, 16), batch.subarray(43, 57)]).toEqual([
        original.subarray(12, 16),
        original.subarray(43, 57),
      ]);
      expect(records.at(-1)?.offset).toBe(base + batchLastOffsetDelta(header, 0));
      expect(batchMaxTimestamp(header, 0)).toBe(
        Math.max(...records.map(({ timestamp }) => timestamp)),
      );
    }
  });
  await fc.assert(property, { numRuns: 60 });
});

test("cleaner: the key map takes 30 bytes per key, and a full map ends the pass", () => {
  const log = Array.from({ length: 500 }, (_, i) => single(i, `${i}`.repeat(50), "v"));
  expect(decode(clean(log, { mapBytesMax: 3000 }).input)).toHaveLength(99);
});

test("cleaner: dirty records supersede clean ones, while the map grows and across a large gap", () => {
  const update = (baseOffset: number, from: number, to: number) =>
    buildBatch(
      Array.from({ length: to - from }, (_, i) => record(`${from + i}`, "v")),
      { baseOffset },
    );
  const far = 2 ** 32 + 3000;
  const dirty = [
    update(3000, 1, 10),
    update(3009, 10, 100),
    update(3099, 99, 2000),
    update(far, 1, 3),
    update(far + 2, 2, 3),
  ];
  const batches = concat([update(0, 0, 2001), ...dirty]);
  run(beginPass);
  run({ kind: "map", pass: 1, batches: concat(dirty) });
  run({ kind: "filter", pass: 1, batches });
  run({ kind: "finish-chunk", pass: 1, chunk, producers });
  const latest = new Map(decode(batches).map(({ key, offset }) => [String(key), offset]));
  const output = decode(read({ kind: "batches", from: 0, bytesMax: 1e9 }));
  expect(output.map(({ offset }) => offset)).toEqual([...latest.values()].sort((a, b) => a - b));
});

test("cleaner: aborted records are removed and supersede nothing, and markers expire", () => {
  const data = { attributes: Attribute.transactional, producerId: 7 };
  const marker = { ...data, attributes: Attribute.transactional | Attribute.control };
  const log = [
    single(0, "a", "committed", data),
    single(1, "m", "commit", marker),
    single(2, "a", "aborted", data),
    single(3, "m", "another producer", { ...data, producerId: 8 }),
    single(4, "m", "abort", marker),
    single(5, "b", "committed", data),
    single(6, "m", "commit", marker),
    single(7, "b", null, data),
    single(8, "m", "abort", marker),
  ];
  const aborted = [
    { producerId: 7, firstOffset: 7, lastOffset: 8 },
    { producerId: 7, firstOffset: 2, lastOffset: 4 },
  ];
  const { output, tombstones } = clean(log, { aborted, expiredBelow: 4 });
  expect(baseOffsets(output)).toEqual([0, 3, 4, 5, 6, 8]);
  expect(tombstones).toEqual({ start: 1, end: 9 });
});

test.each(Object.entries(Codec))(
  "cleaner: an unreadable batch stays, and so do later tombstones (%s)",
  (_, codec) => {
    const valid = buildBatch([record("a", "new"), record("b", "hidden")], { baseOffset: 2 });
    const broken = replaceRecords(valid, valid.subarray(batchHeaderBytes, -1), codec);
    const log = [single(0, "a", "old"), single(1, "c", null), broken, single(4, "b", null)];
    const { output, unreadable } = clean(log, { expiredBelow: 5 });
    expect(output).toEqual(concat(log.toSpliced(1, 1)));
    expect(unreadable).toEqual([2]);
  },
);

test("cleaner: a batch with a wrong CRC fails the pass and leaves no file", () => {
  run(beginPass);
  const batches = concat([single(0, "a", "v".repeat(1e5)), single(1, "b", "value").fill(0, -3)]);
  expect(() => run({ kind: "filter", pass: 1, batches })).toThrow("corrupt: the batch at offset 1");
  expect(() => run({ kind: "finish-chunk", pass: 1, chunk, producers })).toThrow("failed");
  run({ kind: "end-pass", pass: 1 });
  expect(readdirSync(directory)).toEqual([]);
});

test("chunks: a write that would take the log's space fails", () => {
  const files = new ChunkDirectory(directory);
  tasks = new ChunkTasks(files);
  run({ kind: "check-space", bytes: 1 });
  files.reservedBytes = 2 ** 52;
  expect(() => run({ kind: "check-space", bytes: 1 })).toThrow("to leave space for writes");
  expect(() => clean([single(0, "a", "v")])).toThrow("to leave space for writes");
});

test("chunks: reads and timestamp lookups agree with a scan, from every offset", () => {
  const log = Array.from({ length: 40 }, (_, i) =>
    buildBatch(
      [0, 1].map((j) => record(`${i}/${j}`, "v".repeat(4000), (i * 37 + j * 11) % (60 - i))),
      { baseOffset: 3 * i + 2 },
    ),
  );
  const all = decode(clean(log).output);
  const offsetOf = (query: ChunkQuery) => decode(read(query))[0]?.offset;
  for (let from = 0; from < 125; from += 1) {
    const bases = baseOffsets(concat(log)).filter((base) => base + 2 > from);
    expect(baseOffsets(read({ kind: "batches", from, bytesMax: 0 }))).toEqual(bases.slice(0, 1));
    expect(baseOffsets(read({ kind: "batches", from, bytesMax: 1e5 }))).toEqual(bases.slice(0, 12));
    const rest = all.filter(({ offset }) => offset >= from);
    const firstAt = (time: number) => rest.find(({ timestamp }) => timestamp >= time)?.offset;
    expect(offsetOf({ kind: "timestamp", from, value: from % 61 })).toBe(firstAt(from % 61));
    expect(offsetOf({ kind: "max-timestamp", from, value: 0 })).toBe(
      firstAt(Math.max(...rest.map(({ timestamp }) => timestamp))),
    );
  }
});

test("chunks: every changed byte, every truncation and a wrong name are detected", () => {
  clean([single(5, "a", "v")]);
  const path = join(directory, chunkFileName(chunk));
  const intact = readFileSync(path);
  for (let at = 0; at < intact.length; at += 1) {
    for (const bytes of [
      intact.subarray(0, at),
      intact.with(at, u8At(intact, at) ^ (1 << (at % 7))),
    ]) {
      rmSync(path);
      writeFileSync(path, bytes);
      expect(() => run({ kind: "verify", chunk })).toThrow("corrupt");
      expect(() => [
        read({ kind: "batches", from: 0, bytesMax: 1 }),
        read({ kind: "producers" }),
      ]).toThrow("corrupt");
    }
  }
  const other = { ...chunk, sequence: 3 };
  writeFileSync(path, intact);
  renameSync(path, join(directory, chunkFileName(other)));
  expect(() => run({ kind: "verify", chunk: other })).toThrow("corrupt");
  expect(() => run({ kind: "verify", chunk })).toThrow("absent");
});

test("chunks: an import becomes visible only when it is complete and intact", () => {
  const { bytes: size } = clean([single(5, "a", "v")]);
  const file = read({ kind: "file", from: 0, bytesMax: 1e4 });
  expect(file).toHaveLength(size);
  const head = {
    kind: "import",
    chunk,
    position: 0,
    bytes: file.slice(0, 50),
    isLast: false,
  } as const;
  const rest = { ...head, position: 50, bytes: file.slice(50), isLast: true };
  run({ kind: "delete", chunk });
  run(head);
  expect(run({ kind: "list" }).chunks).toEqual([]);
  expect(readdirSync(directory)).toEqual([]);
  run(head);
  run(rest);
  run({ ...head, bytes: new Uint8Array(50) });
  expect(() => run(rest)).toThrow("corrupt");
  run({ kind: "verify", chunk });
  expect(run({ kind: "list" }).chunks).toEqual([chunk]);
  expect(read({ kind: "producers" })).toEqual(producers);
});

test("chunk workers: a crash fails the tasks in flight, and the next pass succeeds", async () => {
  const workers = new ChunkWorkers(directory);
  const submit = (task: ChunkTask) =>
    new Promise<ChunkResult>((resolve) => workers.run(task, resolve));
  const pass = async (offsets: number[]) => {
    const batches = concat(offsets.map((offset) => single(offset, "a", "v")));
    await submit(beginPass);
    const results = await Promise.all([
      submit({ kind: "filter", pass: 1, batches }),
      submit({ kind: "finish-chunk", pass: 1, chunk, producers: noBytes }),
    ]);
    return results.map(({ kind }) => kind);
  };
  try {
    expect(await submit({ kind: "list" })).toEqual({ kind: "list", chunks: [] });
    expect(readdirSync(directory)).toEqual([]);
    // Batches that are out of order fail an assertion.
    expect(await pass([2, 1])).toEqual(["error", "error"]);
    expect(await pass([1, 2])).toEqual(["filter", "finish-chunk"]);
    expect(
      await submit({ kind: "read", chunk, query: { kind: "batches", from: 2, bytesMax: 1 } }),
    ).toEqual({ kind: "read", bytes: single(2, "a", "v") });
  } finally {
    workers.close();
  }
});

test("chunk workers: batches that take long to decompress do not hold up other tasks", async () => {
  const workers = new ChunkWorkers(directory);
  const kinds: string[] = [];
  const submit = async (task: ChunkTask) =>
    kinds.push((await new Promise<ChunkResult>((resolve) => workers.run(task, resolve))).kind);
  const plain = buildBatch([record("a", "v".repeat(8 << 20))]);
  const section = compressRecords(plain.subarray(batchHeaderBytes), Codec.zstd, 1);
  const batches = concat(Array(100).fill(replaceRecords(plain, section, Codec.zstd)));
  try {
    await submit(beginPass);
    await Promise.all([
      submit({ kind: "map", pass: 1, batches }),
      submit({ kind: "end-pass", pass: 1 }),
      submit({ kind: "check-space", bytes: 1 }),
    ]);
    expect(kinds).toEqual(["begin-pass", "check-space", "map", "end-pass"]);
  } finally {
    workers.close();
  }
});

test("cleaner: a first batch with more keys than the map holds is mapped in parts", () => {
  const large = buildBatch(Array.from({ length: 5000 }, (_, i) => record(`${i}`, null)));
  const batches = concat([large, single(5000, "a", "v")]);
  const results = [0, 2000, 4000].map((mapFrom) => {
    run({ ...beginPass, mapFrom, mapBytesMax: 60_024 });
    const { mappedBytes, fullAt, tombstones } = run({ kind: "map", pass: 1, batches });
    return [mappedBytes, fullAt, tombstones.start, tombstones.end];
  });
  expect(results).toEqual([
    [large.length, 2000, 0, 2000],
    [large.length, 4000, 2000, 4000],
    [batches.length, null, 4000, 5000],
  ]);
});

/** A few kilobytes that decompress to 32 MiB. */
function denseBatch(baseOffset: number, timestamp: number): Uint8Array {
  const value = new Uint8Array(32 << 20);
  const plain = buildBatch([{ key: null, value, timestamp }], { baseOffset });
  const section = compressRecords(plain.subarray(batchHeaderBytes), Codec.zstd, 1);
  return replaceRecords(plain, section, Codec.zstd);
}

test("chunk lookups: headers that promise a timestamp cannot make one decompress the whole chunk", () => {
  const dense = denseBatch(0, 1);
  const writer = new ChunkWriter(new ChunkDirectory(directory), "lying.tmp");
  for (let offset = 0; offset < 10; offset += 1) {
    viewOf(dense).setBigInt64(0, BigInt(offset));
    viewOf(dense).setBigInt64(35, 9n); // The maximum timestamp.
    writer.append(dense);
  }
  writer.finish(chunk, noBytes);
  for (const kind of ["timestamp", "max-timestamp"] as const)
    expect(() => read({ kind, from: 0, value: 5 })).toThrow("before offset 4 lack");
});

test("chunk lookups: input without output counts as wasted, unless its batch is partly deleted", () => {
  const writer = new ChunkWriter(new ChunkDirectory(directory), "padded.tmp");
  for (let baseOffset = 0; baseOffset < 20; baseOffset += 2) {
    const batch = buildBatch([record("a", "v"), record("b", "v")], { baseOffset });
    viewOf(batch).setBigInt64(35, 9n); // The maximum timestamp.
    const records = batch.subarray(batchHeaderBytes);
    // A zstd frame (RFC 8878): a header, 40,000 empty compressed blocks and a raw block.
    // It counts as 41 MB, so four batches exceed the limit.
    const frame = concat([
      Uint8Array.of(0x28, 0xb5, 0x2f, 0xfd, 0, 0),
      Buffer.alloc(5 * 40_000, Uint8Array.of(20, 0, 0, 0, 0)),
      Uint8Array.of((records.length << 3) | 1, 0, 0),
      records,
    ]);
    writer.append(replaceRecords(batch, frame, Codec.zstd));
  }
  writer.finish(chunk, noBytes);
  for (const kind of ["timestamp", "max-timestamp"] as const) {
    expect(() => read({ kind, from: 0, value: 5 })).toThrow("before offset 8 lack");
    expect(() => read({ kind, from: 1, value: 5 })).toThrow("before offset 10 lack");
  }
});

test("chunk workers: one owner's lookups hold up neither reads nor other owners", async () => {
  const workers = new ChunkWorkers(directory);
  const writer = new ChunkWriter(new ChunkDirectory(join(directory, "chunks")), "dense.tmp");
  writer.append(denseBatch(0, 1));
  writer.finish(chunk, noBytes);
  const submit = (query: ChunkQuery) =>
    new Promise<ChunkResult>((resolve) => workers.run({ kind: "read", chunk, query }, resolve));
  const lookup = { kind: "timestamp", from: 0, value: 0 } as const;
  let pending = 1000;
  try {
    for (let i = 0; i < pending; i += 1)
      void submit({ ...lookup, owner: "hostile" }).then(() => (pending -= 1));
    const results = await Promise.all([
      submit({ ...lookup, owner: "other" }),
      submit({ kind: "batches", from: 0, bytesMax: 1 }),
    ]);
    expect(results.map(({ kind }) => kind)).toEqual(["read", "read"]);
    expect(pending).toBeGreaterThan(0);
  } finally {
    workers.close();
  }
}, 60_000);

test.each([
  [1.5, 1],
  [0.3, 4],
])(
  "chunk workers: reads wait while the data thread is busy (%p of the bound each)",
  async (fraction, readCount) => {
    const workers = new ChunkWorkers(directory);
    const files = new ChunkDirectory(join(directory, "chunks"));
    const writer = new ChunkWriter(files, "large.tmp");
    writer.append(single(0, "a", "v".repeat(fraction * unacknowledgedBytesMax)));
    writer.finish(chunk, noBytes);
    const task = { kind: "read", chunk, query: { kind: "batches", from: 0, bytesMax: 1 } } as const;
    const submit = () => new Promise<ChunkResult>((resolve) => workers.run(task, resolve));
    try {
      const results = Array.from({ length: 20 }, submit);
      await results[0];
      // Gives the worker time to run ahead. Only the reads that it has made by then find the file.
      Bun.sleepSync(200);
      files.remove(chunkFileName(chunk));
      const found = (await Promise.all(results)).filter(({ kind }) => kind === "read");
      expect(found.length).toBeLessThanOrEqual(readCount);
    } finally {
      workers.close();
    }
  },
);

/** A batch in which `value` supersedes another record. */
function superseding(value: Uint8Array, codec: number, compress: (of: Uint8Array) => Uint8Array) {
  const batch = buildBatch([record("k", "old"), { ...record("k", null), value }]);
  return replaceRecords(batch, compress(batch.subarray(batchHeaderBytes)), codec);
}

test("cleaner: a negative zstd level does not enlarge a batch", () => {
  const batch = superseding(Buffer.alloc(2e6, randomBytes(20_000)), Codec.zstd, zstdCompressSync);
  const { output } = clean([batch], { compressionLevels: [0, -1, 0, 9, -131072] });
  expect(decode(output)).toHaveLength(1);
  expect(output.length).toBeLessThan(2 * batch.length);
});

test("cleaner: a batch that grows severalfold loses its old value, and the pass continues", () => {
  // The repetitions are too far apart for the cleaner's window.
  const value = Buffer.alloc(18e6, Buffer.concat([randomBytes(900_000), Buffer.alloc(1_300_000)]));
  const params = { [constants.ZSTD_c_windowLog]: 23, [constants.ZSTD_c_hashLog]: 22 };
  const batch = superseding(value, Codec.zstd, (of) => zstdCompressSync(of, { params }));
  const { output } = clean([batch, single(2, "a", "old"), single(3, "a", null)]);
  expect(batch.length).toBeLessThan(1e6);
  expect(output.length).toBeGreaterThan(6e6);
  expect([batchCodec(output), decode(output).map(({ offset }) => offset)]).toEqual([
    Codec.zstd,
    [1, 3],
  ]);
});

test("cleaner: a batch beyond this node's memory fails a lookup, until it has more", () => {
  const batch = superseding(Buffer.alloc(2e6), Codec.zstd, zstdCompressSync);
  expect(decode(clean([batch]).output)).toHaveLength(1);
  tasks = new ChunkTasks(new ChunkDirectory(directory), 1e6);
  const failure = /^failed: the batch at offset 0 .* server.memory_limit/;
  expect(() => read({ kind: "timestamp", value: 0, from: 0 })).toThrow(failure);
});

test("cleaner: every task of a pass reports such a batch", () => {
  const batches = superseding(Buffer.alloc(2e6), Codec.zstd, zstdCompressSync);
  tasks = new ChunkTasks(new ChunkDirectory(directory), 1e6);
  run(beginPass);
  for (const kind of ["map", "scan", "filter"] as const)
    expect(run({ kind, pass: 1, batches })).toMatchObject({ unreadable: [0] });
  run({ kind: "finish-chunk", pass: 1, chunk, producers });
  expect(read({ kind: "batches", from: 0, bytesMax: 1 })).toEqual(batches);
});

test("cleaner: a large batch never exceeds the size of its records", () => {
  const value = randomBytes(5e6);
  const batch = superseding(value, Codec.gzip, (of) => compressRecords(of, Codec.gzip, 1));
  const { output } = clean([batch]);
  expect(output.length).toBe(buildBatch([{ ...record("k", null), value }]).length);
  expect(value.equals(decode(output)[0]?.value ?? noBytes)).toBe(true);
  expect(batchHeaderBytes + newDecompressedBytesMax).toBe(batchBytesMax);
});

test.each([
  ["gzip", Codec.gzip, 1],
  ["lz4", Codec.lz4, 9],
  ["zstd", Codec.zstd, 3],
])("cleaner: megabytes of survivors get a fast level (%s)", (_, codec, level) => {
  const value = Buffer.alloc(
    5e6,
    randomBytes(5000).map((byte) => byte & 1),
  );
  const batch = superseding(value, codec, (of) => compressRecords(of, codec, level));
  const { output } = clean([batch], { compressionLevels: [0, 6, 0, 12, 9] });
  const expected = compressRecords(decompressRecords(output, 1e8) as Uint8Array, codec, level);
  expect(Buffer.compare(output.subarray(batchHeaderBytes), expected)).toBe(0);
});

test("chunks: a lookup by timestamp does not parse record headers", () => {
  const batch = buildBatch([{ ...record("k", "v", 7), headers: [{ key: "", value: null }] }]);
  // The length of the header's value now exceeds the record.
  const section = batch.slice(batchHeaderBytes).with(-1, 100);
  const writer = new ChunkWriter(new ChunkDirectory(directory), "lookup.tmp");
  writer.append(replaceRecords(batch, section, Codec.none));
  writer.finish(chunk, producers);
  expect(decode(read({ kind: "timestamp", value: 0, from: 0 }))).toMatchObject([{ timestamp: 7 }]);
});

test("chunk tasks: large buffers are freed, not left to the garbage collector", () => {
  using writes = spyOn(ChunkDirectory.prototype, "write");
  const large = (baseOffset: number): Uint8Array =>
    buildBatch([record("a", "v"), record(`${baseOffset}`, "v".repeat(5e6))], { baseOffset });
  // Both large batches are rebuilt, and the first one joins a small one in its block.
  clean([single(0, "b", "v"), large(1), large(3), single(5, "a", "v")]);
  using reads = spyOn(ChunkDirectory.prototype, "read");
  run({ kind: "verify", chunk });
  expect(read({ kind: "timestamp", from: 0, value: 1 }).length).toBeGreaterThan(0);
  const buffers = [
    ...writes.mock.calls.map(([, , bytes]) => bytes),
    ...reads.mock.results.map(({ value }) => value as Uint8Array),
  ].map(({ buffer }) => buffer as ArrayBuffer);
  expect(buffers.filter(({ byteLength }) => byteLength > 1e6)).toHaveLength(0);
  expect(buffers.filter(({ detached }) => detached)).toHaveLength(5);
});

test("chunk tasks: a pass and a lookup free the large records that they decompress and compress", () => {
  const value = randomBytes(2e6).toString("base64");
  const plain = buildBatch([record("a", "v"), record("b", value)]);
  const section = zstdCompressSync(plain.subarray(batchHeaderBytes));
  using decompressed = spyOn(compression, "decompressRecords");
  using compressed = spyOn(compression, "compressRecords");
  const { output } = clean([replaceRecords(plain, section, Codec.zstd), single(2, "a", "v")]);
  expect(baseOffsets(read({ kind: "timestamp", from: 0, value: 1 }))).toEqual([0]);
  const buffers = [...decompressed.mock.results, ...compressed.mock.results].map(
    (result) => (result.value as Uint8Array).buffer as ArrayBuffer,
  );
  // Those of the map, the filter, its compression, the check of that, and the lookup.
  expect(buffers.filter(({ detached }) => detached)).toHaveLength(5);
  expect(decode(output).map(({ offset }) => offset)).toEqual([1, 2]);
});

test("chunk workers: the batches of a task are freed when it ends", async () => {
  const workers = new ChunkWorkers(directory);
  /** The task fails at once, because there is no such pass. */
  const send = (size: number): Promise<ChunkResult> =>
    new Promise((resolve) =>
      workers.run({ kind: "map", pass: 1, batches: new Uint8Array(size).fill(1) }, resolve),
    );
  try {
    await send(1);
    const before = process.memoryUsage.rss();
    let peak = before;
    for (let i = 0; i < 16; i += 1) {
      await send(16e6);
      peak = Math.max(peak, process.memoryUsage.rss());
    }
    expect(peak - before).toBeLessThan(60e6);
  } finally {
    workers.close();
  }
});

test("chunks: a failed read is remembered across a restart, until the file is read in full", () => {
  clean([]);
  const files = new ChunkDirectory(directory);
  files.read = () => {
    throw Object.assign(new Error("i/o error"), { code: "EIO" });
  };
  const result = new ChunkTasks(files).run({ kind: "read", chunk, query: { kind: "producers" } });
  expect(result).toMatchObject({ status: "failed", isUnreadable: true });
  expect(run({ kind: "list" })).toEqual({ kind: "list", chunks: [chunk], corrupt: [chunk] });
  run({ kind: "verify", chunk });
  expect(readdirSync(directory)).toEqual([chunkFileName(chunk)]);
});

test("chunks: a read of one batch keeps its result, and not the rest of its block", () => {
  const sizes = [100, 200, 70_000, 300_000];
  const log = sizes.map((size, i) => single(i, `k${i}`, "x".repeat(size)));
  clean(log);
  const results = sizes.map((_, from) => read({ kind: "batches", from, bytesMax: 1 }));
  expect(results).toEqual(log);
  expect(results[0]?.buffer.byteLength).toBeLessThan(1000);
});
