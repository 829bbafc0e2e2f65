import { expect, test } from "bun:test";
import { zstdCompressSync } from "node:zlib";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { batchHeaderBytes, replaceRecords } from "../../wire/batch.ts";
import { buildBatch } from "../../wire/records.ts";
import { scan } from "./scan.ts";

test("scan: a batch that decompresses to more than the limit is a failure", () => {
  const plain = buildBatch([{ key: null, value: new Uint8Array(2000), timestamp: 0 }]);
  const section = zstdCompressSync(plain.subarray(batchHeaderBytes));
  const scanWith = (recordsBytesMax: number) =>
    scan({
      kind: "scan",
      partition: 0,
      batches: replaceRecords(plain, section, Codec.zstd),
      aborted: null,
      recordsBytesMax,
      start: 0,
      end: 1,
      filter: {},
      formats: {},
      schemas: [],
      limit: 1,
      isNewestFirst: false,
    });
  expect(scanWith(3000)).toMatchObject({ count: 1, failed: 0 });
  expect(scanWith(2000)).toMatchObject({
    end: 1,
    failed: 1,
    failure: expect.stringContaining("server.memory_limit"),
  });
});
