// Compression of a batch's records section. The client writes gzip and zstd and reads all four of
// Kafka's codecs. LZ4 and Snappy are WebAssembly, so they work on every target without a native addon.

import * as zlib from "node:zlib";
import type * as WasmCodecs from "./wasm_codecs.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { decompressedBatchBytesMax } from "../../limits/limits.ts";
import { batchHeaderBytes, replaceRecords } from "../../wire/batch.ts";
import { shareAcrossCopies } from "../errors.ts";

export type Compression = "none" | "gzip" | "zstd";
export const compressions: readonly Compression[] = ["none", "gzip", "zstd"];

/** Returns the compressed batch, or `batch` itself if compression would not make it smaller. */
export function compressBatch(batch: Uint8Array, compression: Compression): Uint8Array {
  if (compression === "none") return batch;
  const records = batch.subarray(batchHeaderBytes);
  const section = compression === "gzip" ? zlib.gzipSync(records) : zlib.zstdCompressSync(records);
  return section.length < records.length
    ? replaceRecords(batch, section, Codec[compression])
    : batch;
}

/**
 * A fetched batch is malformed, or decompresses to more than 128 MiB.
 * @example
 * if (error instanceof CorruptBatchError) console.error(`cannot read on: ${error.message}`);
 */
export class CorruptBatchError extends Error {
  override readonly name = "CorruptBatchError";
}

shareAcrossCopies({ CorruptBatchError });

/** Decompresses a records section. `codec` is a `Codec`. Throws `CorruptBatchError`. */
export function decompressSection(section: Uint8Array, codec: number): Uint8Array {
  if (codec === Codec.none) return section;
  try {
    const records = decompress(
      Buffer.from(section.buffer, section.byteOffset, section.length),
      codec,
    );
    if (records.length > decompressedBatchBytesMax) throw new Error(tooLarge);
    return records;
  } catch (error) {
    // The WebAssembly codecs report malformed input by trapping.
    const hasMessage = error instanceof Error && !(error instanceof WebAssembly.RuntimeError);
    throw new CorruptBatchError(hasMessage ? error.message : "the compressed data is malformed");
  }
}

const tooLarge = `the records decompress to more than ${decompressedBatchBytesMax} bytes`;

/** Loaded on first use, because loading compiles the module. */
const wasm = () => require("./wasm_codecs.ts") as typeof WasmCodecs; // proof: same module

function decompress(section: Buffer, codec: number): Uint8Array {
  switch (codec) {
    case Codec.gzip:
      return zlib.gunzipSync(section, { maxOutputLength: decompressedBatchBytesMax });
    case Codec.zstd:
      return zlib.zstdDecompressSync(section, { maxOutputLength: decompressedBatchBytesMax });
    case Codec.lz4:
      return wasm().decode("lz4_decompress", section);
    case Codec.snappy:
      return Buffer.concat(Array.from(snappyBlocks(section), decompressSnappyBlock));
    default:
      throw new Error(`unknown compression codec ${codec}`);
  }
}

const xerialMagic = Buffer.from("\x82SNAPPY\0", "latin1");
/** The magic and two version numbers. */
const xerialHeaderBytes = 16;

/** librdkafka writes one raw block; Java clients write snappy-java's length-prefixed blocks. */
function* snappyBlocks(section: Buffer): Generator<Buffer, void, void> {
  const isHeader = (at: number) =>
    xerialMagic.equals(section.subarray(at, at + xerialMagic.length));
  if (!isHeader(0)) return yield section;
  for (let at = 0, end = 0; at < section.length; at = end) {
    end = at + (isHeader(at) ? xerialHeaderBytes : 4 + section.readUInt32BE(at));
    if (!isHeader(at)) yield section.subarray(at + 4, end);
  }
}

function decompressSnappyBlock(block: Buffer): Uint8Array {
  // The decoder allocates the length that the block claims. A five-byte varint claims 256 MiB or more.
  if (block.length > 4 && block.subarray(0, 4).every((byte) => byte >= 0x80))
    throw new Error(tooLarge);
  return wasm().decode("snappy_decompress", block);
}
