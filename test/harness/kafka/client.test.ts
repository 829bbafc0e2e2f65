import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { BatchSummary, summaryStride } from "../../../src/contracts/log/batch_summary.ts";
import { checkBatch } from "../../../src/wire/batch.ts";
import { crc32c as productCrc32c } from "../../../src/wire/crc32c.ts";
import { readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { crc32c } from "@platformatic/wasm-utils";
import { readBatches, singleRecordBatch } from "./batch.ts";
import { BodyWriter, Reader } from "./connection.ts";

describe("kafka client", () => {
  test("kafka client: CRC-32C matches the check value and src/wire", async () => {
    expect(crc32c(Buffer.from("123456789")) >>> 0).toBe(0xe3069283);
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), (bytes) => {
        expect(crc32c(Buffer.from(bytes)) >>> 0).toBe(productCrc32c(bytes));
      }),
    );
  });

  test("kafka client: primitives round-trip", async () => {
    await fc.assert(
      fc.property(fc.maxSafeInteger(), fc.string({ maxLength: 2000 }), (number, text) => {
        const body = new BodyWriter().int64(number).string(text).string(null).int8(-1).done();
        const reader = new Reader(body);
        expect(reader.int64()).toBe(number);
        expect(reader.string()).toBe(text);
        expect(reader.nullableString()).toBeNull();
        expect(reader.int8()).toBe(-1);
      }),
    );
  });

  test("kafka client: src/wire accepts and decodes its batches", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 9000 }), (value) => {
        const batch = singleRecordBatch(value, 1_700_000_000_000);
        const summaries = new Float64Array(summaryStride);
        checkBatch(batch, 0, batch.length, summaries, 0);
        expect(summaries[BatchSummary.errors]).toBe(0);
        expect(readBatch(batch)).toEqual([
          {
            offset: 0,
            timestamp: 1_700_000_000_000,
            key: null,
            value: expect.anything(),
            headers: [],
          },
        ]);
        const [record] = readBatch(batch) as readonly StoredRecord[]; // proof: the line above
        expect(Buffer.compare(record?.value ?? new Uint8Array(1), value)).toBe(0);
      }),
      { numRuns: 50 },
    );
  });

  test("kafka client: a truncated last batch is ignored", () => {
    const batch = singleRecordBatch(new Uint8Array(10), 0);
    const second = Buffer.from(batch);
    second.writeBigInt64BE(1n, 0);
    const records = Buffer.concat([batch, second]);
    const offsets = (bytes: Buffer) => readBatches(bytes).map(({ lastOffset }) => lastOffset);
    expect(offsets(records)).toEqual([0, 1]);
    expect(offsets(records.subarray(0, -1))).toEqual([0]);
    expect(offsets(Buffer.alloc(0))).toEqual([]);
  });
});
