import { expect, test } from "bun:test";
import { gzipSync } from "node:zlib";
import embedded from "#native" with { type: "file" };
import { largestBatchOf, planMemory } from "../../limits/memory_plan.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { library } from "../../storage/storage.ts";
import { replaceRecords } from "../../wire/batch.ts";
import { buildBatch } from "../../wire/records.ts";
import { compressRecords, convertRecords, decompressRecords } from "./compression.ts";
import { planBatchWorkers, tryInline } from "./task_scheduler.ts";

library(embedded);

test.each([
  ["gzip", 6, 9],
  ["lz4", 12, 17],
  ["zstd", 9, 22],
] as const)("compression: %s levels above %d act as that level", (name, levelMax, highest) => {
  // Two letters make the search for matches slowest.
  const records = Uint8Array.from({ length: 65_536 }, (_, i) => Number(Bun.hash(`${i}`) & 1n));
  const sizeAt = (level: number) => compressRecords(records, Codec[name], level).length;
  expect(sizeAt(highest)).toBe(sizeAt(levelMax));
  expect(sizeAt(levelMax)).toBeLessThan(sizeAt(1));
});

const mebibyte = 1024 * 1024;
const fourLetters = Uint8Array.from({ length: 40_000 }, (_, i) => Number(Bun.hash(`${i}`) & 3n));

test.each([
  ["gzip", 1, -1, 6],
  ["gzip", 3, -1, 3],
  ["gzip", 11, 6, 1],
  ["lz4", 3, 12, 9],
  ["zstd", 3, 9, 3],
] as const)("conversion: %s of %d MiB at level %d uses %d", (name, size, level, expected) => {
  const records = Buffer.alloc(size * mebibyte, fourLetters);
  const { length } = compressRecords(records, Codec[name], expected);
  expect(convertRecords(records, Codec[name], { level, bytesMax: length })).toHaveLength(length);
  for (const bytesMax of [length - 1, -1])
    expect(convertRecords(records, Codec[name], { level, bytesMax })).toBeNull();
});

test.each([1, 2, 16])("batch workers: a slow batch leaves a worker free (%d cores)", (cores) => {
  const planOf = (limit: number) => planBatchWorkers(planMemory(limit * mebibyte), cores);
  for (const limit of [490, 512, 560, 640, 768, 1024, 2048, 8192]) {
    const { workersMax, shareBytes, newBytesMax, storedBytesMax } = planOf(limit);
    expect(workersMax > 1 || newBytesMax <= 24 * mebibyte).toBe(true);
    expect(workersMax * shareBytes).toBeLessThanOrEqual(planMemory(limit * mebibyte).pools.workers);
    expect(storedBytesMax).toBeGreaterThanOrEqual(newBytesMax);
  }
  expect(planOf(512).workersMax).toBe(1);
  expect(planOf(1024).newBytesMax).toBe(2 * largestBatchOf(planMemory(1024 * mebibyte)));
});

const batchOf = (records: Uint8Array, codec: number): Uint8Array =>
  replaceRecords(buildBatch([{ key: null, value: null, timestamp: 0 }]), records, codec, {});

/** Each block has three full-size FSE tables and yields three bytes. */
function zstdOfTinyBlocks(count: number): Uint8Array {
  const block = Buffer.from("6c00000001a8f43ff31ff43f00000004", "hex");
  const head = Buffer.from("28b52ffd0038400000", "hex");
  const last = Uint8Array.of(1, 0, 0);
  const frame = [head, Buffer.alloc(8), Buffer.alloc(count * block.length, block), last];
  return batchOf(Buffer.concat(frame), Codec.zstd);
}

test("compression: a zstd block counts toward the size limit even if it yields little", () => {
  expect(decompressRecords(zstdOfTinyBlocks(1000), 1024 * 1000)).toHaveLength(8 + 3 * 1000);
  expect(decompressRecords(zstdOfTinyBlocks(1001), 1024 * 1000)).toBe("too-large");
});

const largeGzip = gzipSync(new Uint8Array(2 * mebibyte), { level: 0 });
const repeated = (bytes: Uint8Array, count: number) => Buffer.alloc(count * bytes.length, bytes);
const gunzip = (...parts: Uint8Array[]) =>
  decompressRecords(batchOf(Buffer.concat(parts), Codec.gzip), 4 * mebibyte);

test.each([
  ["stored", "000000ffff", 1],
  ["fixed", "0208208000", 4],
])("compression: empty %s blocks of a large gzip batch count toward the limit", (_, hex, each) => {
  const header = largeGzip.subarray(0, 10);
  const rest = largeGzip.subarray(10);
  const blocks = (count: number) => repeated(Buffer.from(hex, "hex"), count / each);
  expect(gunzip(header, blocks(4000), rest)).toHaveLength(2 * mebibyte);
  expect(gunzip(header, blocks(4100), rest)).toBe("too-large");
});

test("compression: a large gzip batch is checked to its last member", () => {
  expect(gunzip(largeGzip, largeGzip)).toHaveLength(4 * mebibyte);
  expect(gunzip(largeGzip, largeGzip, gzipSync("x"))).toBe("too-large");
  expect(gunzip(largeGzip, repeated(gzipSync(""), 4100))).toBe("too-large");
  expect(gunzip(largeGzip.subarray(0, -1))).toBe("malformed");
  expect(gunzip(largeGzip.with(10, 7))).toBe("malformed");
});

test("compression: input that can be slow to decompress stays off the data thread", () => {
  const gzipOf = (bytes: number) =>
    batchOf(gzipSync(new Uint8Array(bytes), { level: 0 }), Codec.gzip);
  const isInline = (batch: Uint8Array): boolean =>
    tryInline({ kind: "page", batch, from: 0, countMax: 1, bytesMax: 1 }) !== null;
  expect([zstdOfTinyBlocks(2000), gzipOf(200_000)].map(isInline)).toEqual([false, false]);
  expect([zstdOfTinyBlocks(200), gzipOf(20_000)].map(isInline)).toEqual([true, true]);
});
