// Tests our LZ4 and Snappy against the Rust crates lz4_flex and snap, which @platformatic/kafka
// includes as WebAssembly. Each implementation must read the other's output.

import { expect, test } from "bun:test";
import { compressionsAlgorithms } from "@platformatic/kafka";
import * as fc from "fast-check";
import embedded from "#native" with { type: "file" };
import { Codec } from "../../src/contracts/log/batch_summary.ts";
import { library, nativeCompress, nativeDecompress } from "../../src/storage/storage.ts";

library(embedded);

/** Random bytes followed by a back-reference of any distance and length. */
const piece = fc.record({
  fresh: fc.uint8Array({ maxLength: 40 }),
  distance: fc.integer({ min: 1, max: 100_000 }),
  size: fc.oneof(fc.nat(20), fc.nat(20_000)),
});

function assemble(pieces: readonly { fresh: Uint8Array; distance: number; size: number }[]) {
  const total = pieces.reduce((sum, { fresh, size }) => sum + fresh.length + size, 0);
  const bytes = new Uint8Array(new ArrayBuffer(total));
  let at = 0;
  for (const { fresh, distance, size } of pieces) {
    bytes.set(fresh, at);
    at += fresh.length;
    const back = Math.min(distance, at);
    for (let i = 0; i < size; i += 1, at += 1) bytes[at] = back === 0 ? 0 : (bytes[at - back] ?? 0);
  }
  return bytes;
}

for (const name of ["lz4", "snappy"] as const) {
  const reference = compressionsAlgorithms[name];
  const decompress = (source: Uint8Array, size: number) =>
    nativeDecompress(Codec[name], source, new Uint8Array(size));

  test(`zig: ${name} interoperates with an independent implementation in both directions`, async () => {
    const inputs = fc.array(piece, { minLength: 1, maxLength: 30 }).map(assemble);
    const property = fc.property(inputs, fc.constantFrom(9, 9, 1, 17), (bytes, level) => {
      if (bytes.length === 0) return;
      expect(decompress(reference.compressSync(Buffer.from(bytes)), bytes.length)).toEqual(bytes);
      const compressed = nativeCompress(Codec[name], level, bytes);
      expect(new Uint8Array(reference.decompressSync(Buffer.from(compressed)))).toEqual(bytes);
      expect(decompress(compressed, bytes.length)).toEqual(bytes);
      expect(decompress(compressed, bytes.length - 1)).toBe("too-large");
    });
    await fc.assert(property, { seed: 71, numRuns: 400 });
  }, 60_000);
}
