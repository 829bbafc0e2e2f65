import { expect, test } from "bun:test";
import { concatBytes, viewOf } from "../../../../base/arrays.ts";
import { Codec } from "../../../../contracts/log/batch_summary.ts";
import {
  batchCrc,
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  replaceRecords,
} from "../../../../wire/batch.ts";
import { crc32c } from "../../../../wire/crc32c.ts";
import { buildBatch, readBatch } from "../../../../wire/records.ts";
import { withoutUnacquired } from "./trimmed_batches.ts";

function batchAt(baseOffset: number, count: number, valueBytes = 100): Uint8Array {
  const records = Array.from({ length: count }, (_, i) => ({
    key: Buffer.from(`${i}`),
    value: new Uint8Array(valueBytes),
    timestamp: 1000 + i,
    headers: [{ key: "h", value: null }],
  }));
  return buildBatch(records, { baseOffset });
}

function trim(records: Uint8Array, ...ranges: (readonly [number, number])[]): Uint8Array {
  const rest = { deliveryCount: 1, wasAbandoned: false, isProvisional: false };
  return withoutUnacquired(
    records,
    ranges.map(([firstOffset, lastOffset]) => ({ firstOffset, lastOffset, ...rest })),
  );
}

const decode = (records: Uint8Array) =>
  [...batchesOf(records)].flatMap((batch) => readBatch(batch) as readonly { offset: number }[]);

test("share fetch: a response keeps exactly the acquired records, in valid batches", () => {
  const records = concatBytes([0, 100, 200, 300].map((base) => batchAt(base, 100)));
  const trimmed = trim(records, [0, 0], [7, 8], [99, 100], [399, 399]);
  const offsets = [0, 7, 8, 99, 100, 399];
  expect(decode(trimmed)).toEqual(decode(records).filter(({ offset }) => offsets.includes(offset)));
  const batches = [...batchesOf(trimmed)];
  expect(batches.map((batch) => batchEndOffset(viewOf(batch), 0))).toEqual([100, 200, 400]);
  for (const batch of batches) expect(batchCrc(viewOf(batch), 0)).toBe(crc32c(batch, 21));
});

test("share fetch: a batch stays whole if trimming saves little, costs much or is impossible", () => {
  const plain = batchAt(0, 1000);
  const section = plain.subarray(batchHeaderBytes);
  for (const [batch, lastOffset] of [
    [batchAt(0, 10), 0],
    [plain, 500],
    [batchAt(0, 40_000, 0), 0],
    [batchAt(0, 10, 300_000), 0],
    [replaceRecords(plain, section, Codec.zstd), 0],
    [replaceRecords(plain, section.subarray(1), Codec.none), 0],
  ] as const)
    expect(trim(batch, [0, lastOffset]).byteLength).toBe(batch.byteLength);
});
