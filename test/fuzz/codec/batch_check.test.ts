// The server checks batches in Zig; code without the native library does so in TypeScript. Both
// must produce the same summary for any input.

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import embedded from "#native" with { type: "file" };
import {
  Attribute,
  BatchSummary,
  BatchError,
  summaryStride,
} from "../../../src/contracts/log/batch_summary.ts";
import { library, summarizeBatch } from "../../../src/storage/storage.ts";
import { batchBytes, batchHeaderBytes, checkBatch, stampCrc } from "../../../src/wire/batch.ts";
import { crc32c } from "../../../src/wire/crc32c.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { mutate } from "./mutate.ts";

const lib = library(embedded);

function native(bytes: Uint8Array, start: number, end: number): Float64Array {
  const summary = new Float64Array(summaryStride);
  summarizeBatch(bytes.subarray(start, end), summary, 0);
  return summary;
}

function portable(bytes: Uint8Array, start: number, end: number): Float64Array {
  const summary = new Float64Array(summaryStride);
  checkBatch(bytes, start, end, summary, 0);
  return summary;
}

const content = fc.option(fc.uint8Array({ maxLength: 70 }), { nil: null });
const records = fc.array(
  fc.record({
    key: content,
    value: content,
    headers: fc.array(fc.record({ key: fc.string({ maxLength: 3 }), value: content }), {
      maxLength: 2,
    }),
    timestamp: fc.oneof(
      fc.nat(100_000).map((ms) => 1_700_000_000_000 + ms),
      fc.maxSafeNat(),
      fc.constant(-1),
    ),
  }),
  { minLength: 1, maxLength: 5 },
);
const options = fc.record({
  baseOffset: fc.maxSafeNat(),
  leaderEpoch: fc.integer(),
  producerId: fc.maxSafeInteger(),
  producerEpoch: fc.integer({ min: -0x8000, max: 0x7fff }),
  baseSequence: fc.integer(),
  attributes: fc.nat(0x1ff).map((bits) => bits << 3),
});

test("wire: the Zig and TypeScript batch checks agree on valid batches", async () => {
  const property = fc.property(records, options, (input, of) => {
    const bytes = buildBatch(input, of);
    const summary = portable(bytes, 0, bytes.length);
    expect(summary).toEqual(native(bytes, 0, bytes.length));
    expect((summary[BatchSummary.errors] ?? -1) & ~BatchError.unsafeInt64).toBe(0);
  });
  await fc.assert(property, { seed: 61, numRuns: 500 });
});

test("wire: the Zig and TypeScript batch checks agree on corrupt batches", async () => {
  const seen = new Set<number>();
  const mutations = fc.array(fc.nat(0xffffff), { maxLength: 8 });
  const property = fc.property(records, mutations, fc.nat(3), (input, choices, reseal) => {
    const mutated = mutate(buildBatch(input), choices);
    const bytes = new Uint8Array(mutated.length + 5);
    bytes.set(mutated, 3);
    const end = 3 + mutated.length;
    const view = new DataView(bytes.buffer);
    if (reseal > 0 && mutated.length >= batchHeaderBytes) {
      bytes[3 + 16] = 2;
      if (reseal > 1) view.setInt32(3 + 8, mutated.length - 12);
      if (reseal > 2) view.setUint16(3 + 21, view.getUint16(3 + 21) & ~Attribute.codecMask);
      const size = batchBytes(view, 3);
      if (size >= batchHeaderBytes && size <= mutated.length) stampCrc(bytes, view, 3);
    }
    const summary = portable(bytes, 3, end);
    expect(summary).toEqual(native(bytes, 3, end));
    seen.add(summary[BatchSummary.errors] ?? -1);
  });
  await fc.assert(property, { seed: 62, numRuns: 8000 });
  for (const error of Object.values(BatchError)) {
    expect([error, [...seen].some((errors) => (errors & error) !== 0)]).toEqual([error, true]);
  }
}, 60_000);

test("wire: both checksums are the same (any bytes, in one piece or two)", async () => {
  const property = fc.property(
    fc.uint8Array({ maxLength: 3000 }),
    fc.nat(3000),
    (bytes, splitAt) => {
      const at = Math.min(splitAt, bytes.length);
      const seed = lib.pyralog_crc32c(0, bytes, bytes, 0, at);
      expect(crc32c(bytes, 0, at)).toBe(seed >>> 0);
      expect(crc32c(bytes)).toBe(lib.pyralog_crc32c(seed, bytes, bytes, at, 4000) >>> 0);
    },
  );
  await fc.assert(property, { seed: 63, numRuns: 300 });
});
