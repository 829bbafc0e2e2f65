import { afterEach, expect, spyOn, test } from "bun:test";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { replaceRecords } from "../../wire/batch.ts";
import { buildBatch } from "../../wire/records.ts";
import { compressRecords, decompressRecords } from "../validation/compression.ts";
import { LargeWork, largeWork } from "./large_work.ts";

const mebibyte = 1024 * 1024;

afterEach(() => (largeWork.own = null));

function batchOf(recordBytes: number): Uint8Array {
  const plain = buildBatch([{ key: null, value: null, timestamp: 0 }]);
  const section = compressRecords(new Uint8Array(recordBytes), Codec.zstd, 1);
  return replaceRecords(plain, section, Codec.zstd);
}

test.each([
  [512, 8, 2],
  [512, 2, 0],
  [4096, 8, 0],
])("large work: with a limit of %d MiB, %d MiB of records wait %d times", (limit, size, count) => {
  using _rss = spyOn(process.memoryUsage, "rss").mockReturnValue(300 * mebibyte);
  largeWork.own = new LargeWork();
  largeWork.own.setMemoryLimit(limit * mebibyte);
  using turns = spyOn(largeWork.own, "takeTurn");
  const batch = batchOf(size * mebibyte);
  // The second one is part of the same turn, but waits for memory again.
  for (let i = 0; i < 2; i += 1)
    expect(decompressRecords(batch, 20 * mebibyte)).toHaveLength(size * mebibyte);
  expect(turns).toHaveBeenCalledTimes(count);
});

test("large work: a large output is not assembled from chunks", () => {
  const batch = batchOf(8 * mebibyte);
  const records = decompressRecords(batch, 20 * mebibyte);
  expect(records).toHaveLength(8 * mebibyte);
  // It is a view of the one chunk that has room for the largest output.
  expect(typeof records !== "string" && records.buffer.byteLength).toBeGreaterThan(20 * mebibyte);
});

test("large work: a thread waits for the running turn, and skips one that does not end", async () => {
  const first = new LargeWork();
  using wait = spyOn(Atomics, "wait").mockReturnValue("timed-out");
  first.takeTurn(0);
  expect(wait).toHaveBeenCalledTimes(0);
  new LargeWork(first.memory).takeTurn(0);
  expect(wait).toHaveBeenCalledTimes(1);
  await Promise.resolve();
  first.takeTurn(0);
  expect(wait).toHaveBeenCalledTimes(1);
});
