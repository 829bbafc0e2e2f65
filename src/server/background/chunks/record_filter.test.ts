import { expect, test } from "bun:test";
import { library, resolveLibrary } from "../../../storage/storage.ts";
import { batchHeaderBytes } from "../../../wire/batch.ts";
import { buildBatch, readRecords } from "../../../wire/records.ts";
import { largeRecordsBytesMin } from "../../validation/compression.ts";
import { RecordFilter } from "./record_filter.ts";

const resolved = resolveLibrary(".");
if (resolved.kind === "found") library(resolved.path);

test("cleaner: filtering a large uncompressed batch does not overwrite it", () => {
  const batch = buildBatch(
    [1, 2].map((byte) => ({
      key: Buffer.of(0),
      value: new Uint8Array(largeRecordsBytesMin).fill(byte),
      timestamp: 0,
    })),
  );
  const hash = Bun.hash(batch);
  const limits = { mapFrom: 0, recordsMax: 10, mapBytesMax: 2 ** 20, expiredBelow: 0 };
  const options = { ...limits, aborted: [], compressionLevels: [0] };
  const filter = new RecordFilter(options as never, 4 * largeRecordsBytesMin);
  expect(filter.map(batch)).toBe("mapped");
  const retained = filter.filter(batch)?.batch ?? batch;
  const records = readRecords(retained, retained.subarray(batchHeaderBytes));
  const kept =
    Array.isArray(records) && records.map(({ offset, value }) => [offset, value?.at(-1)]);
  expect(kept).toEqual([[1, 2]]);
  expect(Bun.hash(batch)).toBe(hash);
});
