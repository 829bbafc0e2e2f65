import { describe, expect, test } from "bun:test";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { batchAttributes, batchHeaderBytes, checkBatch } from "../../wire/batch.ts";
import { buildBatch } from "../../wire/records.ts";
import { compressBatch, CorruptBatchError, decompressSection } from "./compression.ts";

const value = new TextEncoder().encode("ab".repeat(500));
const batch = buildBatch([{ key: null, value, timestamp: 5 }], { producerId: 3, baseSequence: 9 });

describe("client: compression", () => {
  for (const codec of ["gzip", "zstd"] as const) {
    test(`client: a compressed batch is valid and decompresses to the same records (${codec})`, () => {
      const packed = compressBatch(batch, codec);
      expect(packed.length).toBeLessThan(batch.length / 2);
      const summary = new Float64Array(16);
      checkBatch(packed, 0, packed.length, summary, 0);
      expect(summary[0]).toBe(0);
      const view = new DataView(packed.buffer);
      expect(batchAttributes(view, 0)).toBe(Codec[codec]);
      const opened = decompressSection(packed.subarray(batchHeaderBytes), Codec[codec]);
      expect(Buffer.from(opened)).toEqual(Buffer.from(batch.subarray(batchHeaderBytes)));
    });
  }

  test("client: an incompressible batch is sent uncompressed", () => {
    const small = buildBatch([{ key: null, value: new Uint8Array([1]), timestamp: 5 }]);
    expect(compressBatch(small, "gzip")).toBe(small);
  });

  test("client: every codec rejects malformed input", () => {
    const garbage = Uint8Array.from({ length: 300 }, (_, i) => (i * 7919 + 200) % 251);
    for (const codec of [1, 2, 3, 4, 5, 6, 7]) {
      for (let size = 1; size < garbage.length; size += 13) {
        expect(() => decompressSection(garbage.subarray(0, size), codec)).toThrow(
          CorruptBatchError,
        );
      }
    }
  });

  test("client: Snappy is read in snappy-java's framing, including concatenated streams", () => {
    const header = "\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
    const block = "\0\0\0\x04\x02\x04ab";
    const stream = Buffer.from(header + block + block + header + block, "latin1");
    expect(new TextDecoder().decode(decompressSection(stream, Codec.snappy))).toBe("ababab");
    expect(() => decompressSection(stream.subarray(0, -1), Codec.snappy)).toThrow("malformed");
    expect(() => decompressSection(Buffer.from("ffffffff030061", "hex"), Codec.snappy)).toThrow(
      "more than",
    );
  });

  test("client: snappy and LZ4 decode overlapping matches", () => {
    // 4 literals "abcd", then a copy of 8 from 2 back.
    const snappy = new Uint8Array([12, 3 << 2, 97, 98, 99, 100, (4 << 2) | 1, 2]);
    expect(new TextDecoder().decode(decompressSection(snappy, Codec.snappy))).toBe("abcdcdcdcdcd");
    const block = [0x44, 97, 98, 99, 100, 2, 0, 0x10, 101];
    const lz4 = new Uint8Array([
      ...[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82],
      ...[block.length, 0, 0, 0, ...block, 0, 0, 0, 0],
    ]);
    expect(new TextDecoder().decode(decompressSection(lz4, Codec.lz4))).toBe("abcdcdcdcdcde");
  });
});

// This file needs its own process: each new WebAssembly instance causes a collection of the whole heap.
test("client: LZ4 still works after thousands of corrupt batches", () => {
  const frame = Buffer.from("04224d1860408202000080616200000000", "hex");
  for (let i = 0; i < 3000; i += 1)
    expect(() => decompressSection(frame.subarray(1), Codec.lz4)).toThrow(CorruptBatchError);
  expect(new TextDecoder().decode(decompressSection(frame, Codec.lz4))).toBe("ab");
}, 120_000);
