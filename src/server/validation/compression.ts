// Kafka's four codecs, applied to the records section of a batch. gzip and zstd come from node:zlib,
// LZ4 and Snappy from the native library. All calls block, so large inputs belong on a worker.

import {
  constants,
  createGunzip,
  gunzipSync,
  gzipSync,
  zstdCompressSync,
  zstdDecompressSync,
} from "node:zlib";
import { freeBuffer } from "../../base/arrays.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { inlineBatchBytesMax } from "../../limits/limits.ts";
import { nativeCompress, nativeDecompress } from "../../storage/storage.ts";
import { batchCodec, batchHeaderBytes } from "../../wire/batch.ts";

export type DecompressError = "malformed" | "too-large";

/** Each completes a sentence about a stored batch. */
export const decompressReasons = {
  malformed: "is malformed",
  "too-large": "decompresses to more than server.memory_limit allows",
} as const;

/**
 * The highest levels that take less than about 90 ms per MiB on repetitive input, and little memory.
 * gzip's 9 takes 30 times as long, zstd's 22 needs hundreds of megabytes, and a task cannot be stopped.
 */
const levelsMax = { gzip: 6, lz4: 12, zstd: 9 } as const;

/** Replaces `level` with one that takes less than about 14 ms per MiB. */
export function fastLevelOf(codec: number, level: number): number {
  // zstd's 3 is fast too, and finds more distant matches than 1. LZ4's 9 is its fast compressor.
  if (codec === Codec.zstd) return Math.min(level, 3);
  return codec === Codec.lz4 ? 9 : 1;
}

/** A conversion of more gets a faster level, because a node may have only one batch worker. */
const slowLevelBytesMax = 2 * 1024 * 1024;
/** gzip's 1 can double the output, so up to this size it gets 3, at about 22 ms per MiB. */
const mediumGzip = { level: 3, bytesMax: 10 * 1024 * 1024 } as const;

function conversionLevelOf(codec: number, level: number, size: number): number {
  if (size <= slowLevelBytesMax) return level;
  if (codec !== Codec.gzip || size > mediumGzip.bytesMax) return fastLevelOf(codec, level);
  return level < 0 ? mediumGzip.level : Math.min(level, mediumGzip.level);
}

/**
 * Like `compressRecords`, but lowers the level for large input. Returns null if the output exceeds
 * `bytesMax`, at which gzip and zstd stop.
 */
export function convertRecords(
  records: Uint8Array,
  codec: number,
  { level, bytesMax }: { readonly level: number; readonly bytesMax: number },
): Uint8Array | null {
  try {
    const lowered = conversionLevelOf(codec, level, records.length);
    const section = compressRecords(records, codec, lowered, {
      maxOutputLength: Math.max(1, bytesMax),
    });
    return section.length > bytesMax ? null : section;
  } catch (error) {
    if (isOutputTooLarge(error)) return null;
    throw error;
  }
}

/** `codec` is a `Codec`. `level` is the topic's compression.<codec>.level, if the codec has one. */
export function compressRecords(
  records: Uint8Array,
  codec: number,
  level: number,
  zlibOptions: { readonly maxOutputLength?: number } = {},
): Uint8Array {
  // Many small chunks would stay as garbage beside their copy. Unused pages take no memory.
  const isLarge = records.length > inlineBatchBytesMax;
  const chunkSize = isLarge ? Math.ceil(1.25 * records.length) : constants.Z_DEFAULT_CHUNK;
  const options = { ...zlibOptions, chunkSize };
  switch (codec) {
    case Codec.none:
      return records;
    case Codec.gzip:
      return gzipSync(records, { ...options, level: Math.min(level, levelsMax.gzip) });
    case Codec.zstd:
      return zstdCompressSync(records, {
        ...options,
        params: { [constants.ZSTD_c_compressionLevel]: Math.min(level, levelsMax.zstd) },
      });
    default:
      return nativeCompress(codec, Math.min(level, levelsMax.lz4), records);
  }
}

/** This thread's output since its last collection, or null if it does not collect. */
let garbageBytes: number | null = null;

/**
 * Makes `decompressRecords` on this thread start with a full collection once earlier calls have
 * produced half of its `bytesMax`. Left to itself, the collector lets hundreds of megabytes pile up.
 */
export function collectDecompressedRecords(): void {
  garbageBytes = 0;
}

/**
 * Returns the uncompressed records section of one whole batch. Stops with "too-large" as soon as the
 * output, or the work for its blocks, exceeds `bytesMax`. The result is valid until this thread's next call.
 */
export function decompressRecords(
  batch: Uint8Array,
  bytesMax: number,
): Uint8Array | DecompressError {
  if (batchCodec(batch) === Codec.none || garbageBytes === null) return decompress(batch, bytesMax);
  if (garbageBytes >= bytesMax / 2) {
    garbageBytes = 0;
    Bun.gc(true);
  }
  const records = decompress(batch, bytesMax);
  if (typeof records === "string") garbageBytes += bytesMax;
  else if (records.buffer !== scratch?.buffer) garbageBytes += records.length;
  return records;
}

/**
 * Frees a large result of `decompressRecords` or `compressRecords`, unless it is part of their `input`.
 * Several threads work on large batches, and none of them should hold a copy that it no longer needs.
 */
export function freeOutput(output: Uint8Array, input: Uint8Array): void {
  if (output.length > inlineBatchBytesMax && output.buffer !== input.buffer) freeBuffer(output);
}

function decompress(batch: Uint8Array, bytesMax: number): Uint8Array | DecompressError {
  const codec = batchCodec(batch);
  const source = batch.subarray(batchHeaderBytes);
  switch (codec) {
    case Codec.none:
      return source.length > bytesMax ? "too-large" : source;
    case Codec.gzip:
      if (source.length > uncountedGzipBytesMax && isGzipTooLarge(source, bytesMax))
        return "too-large";
      return inflate(gunzipSync, source, bytesMax);
    case Codec.zstd: {
      const blockCount = countZstdBlocks(source);
      if (blockCount === null) return "malformed";
      if (blockCount * blockWorkBytes > bytesMax) return "too-large";
      return inflate(zstdDecompressSync, source, bytesMax);
    }
    default:
      return decompressNatively(codec, source, bytesMax);
  }
}

/** A block of 16 bytes can make the decoder build tables for as long as this much output takes. */
const blockWorkBytes = 1024;
/** The same for each byte of gzip, whose blocks cannot be counted without inflating them. */
const gzipWorkPerByte = 8;
/** Counting the blocks inflates a batch twice. One of this size takes about 80 ms at worst. */
const uncountedGzipBytesMax = 1024 * 1024;

/** Bounds the work of decompressing a batch that has little output, in bytes of output. */
export function inputWorkBytes(batch: Uint8Array): number {
  const codec = batchCodec(batch);
  if (codec === Codec.gzip) return gzipWorkPerByte * batch.length;
  const blockCount = codec === Codec.zstd ? countZstdBlocks(batch.subarray(batchHeaderBytes)) : 0;
  return Math.max(batch.length, (blockCount ?? 0) * blockWorkBytes);
}

/** Records above this size get a buffer of their own, which is freed after use. */
export const largeRecordsBytesMin = 4 * 1024 * 1024;
/** First guess of the output size, as a multiple of the input size. */
const expectedRatio = 8;
let scratch: Uint8Array | undefined;

function decompressNatively(
  codec: number,
  source: Uint8Array,
  bytesMax: number,
): Uint8Array | DecompressError {
  scratch ??= new Uint8Array(inlineBatchBytesMax);
  for (let target = scratch.subarray(0, bytesMax); ;) {
    const records = nativeDecompress(codec, source, target);
    if (records !== "too-large" || target.length === bytesMax) return records;
    target = new Uint8Array(Math.min(bytesMax, target.length * expectedRatio));
  }
}

function inflate(
  run: (source: Uint8Array, options: object) => Uint8Array,
  source: Uint8Array,
  bytesMax: number,
): Uint8Array | DecompressError {
  const attempt = (expectedBytes: number, maxOutputLength: number) => {
    // Output that fits in one chunk is not copied a second time.
    const chunkSize = expectedBytes + constants.Z_DEFAULT_CHUNK;
    try {
      const output = run(source, { maxOutputLength, chunkSize });
      return new Uint8Array(output.buffer, output.byteOffset, output.length);
    } catch (error) {
      return isOutputTooLarge(error) ? "too-large" : "malformed";
    }
  };
  // The chunks of a large output would stay as garbage beside their copy, so it starts again with one
  // chunk. Unused pages take no memory.
  const expectedBytes = Math.min(bytesMax, source.length * expectedRatio);
  const firstBytesMax = Math.min(bytesMax, Math.max(expectedBytes, largeRecordsBytesMin));
  const output = attempt(expectedBytes, firstBytesMax);
  return output === "too-large" && firstBytesMax < bytesMax ? attempt(bytesMax, bytesMax) : output;
}

function isOutputTooLarge(error: unknown): boolean {
  return error instanceof Error && "code" in error && error.code === "ERR_BUFFER_TOO_LARGE";
}

/** What `gunzipSync` uses. The public API cannot continue after a block without a callback. */
interface ZlibInternals {
  readonly _handle: {
    writeSync(flush: number, ...buffers: [...input: ByteRange, ...output: ByteRange]): void;
  };
  readonly _writeState: readonly [outputLeft: number, inputLeft: number];
}
type ByteRange = [bytes: Uint8Array, start: number, length: number];

/**
 * Whether the output or the work for the blocks exceeds `bytesMax`, before the end or the first error.
 * With Z_BLOCK, zlib returns after each member's header and each block.
 */
function isGzipTooLarge(source: Uint8Array, bytesMax: number): boolean {
  const output = (scratch ??= new Uint8Array(inlineBatchBytesMax));
  // `inflate` reports the error.
  const stream = createGunzip().on("error", () => {});
  const { _handle: zlib, _writeState: state } = stream as unknown as ZlibInternals; // proof: compression.test.ts
  let left = source.length;
  let outputBytes = 0;
  let workBytes = 0;
  let idleCount = 0;
  // zlib holds up to 64 bits of input, which can contain several empty blocks.
  while (!stream.destroyed && idleCount < 8 && Math.max(outputBytes, workBytes) <= bytesMax) {
    zlib.writeSync(constants.Z_BLOCK, source, source.length - left, left, output, 0, output.length);
    const [outputLeft, inputLeft] = state;
    idleCount = inputLeft === left && outputLeft === output.length ? idleCount + 1 : 0;
    left = inputLeft;
    outputBytes += output.length - outputLeft;
    workBytes += blockWorkBytes;
  }
  stream.destroy();
  return Math.max(outputBytes, workBytes) > bytesMax;
}

const zstdMagic = 0xfd2fb528;
const zstdSkippableMagic = 0x184d2a50;

/**
 * Counts the compressed blocks. Returns null unless `source` consists of whole frames (RFC 8878,
 * section 3.1). node:zlib silently accepts a truncated frame and trailing garbage, on both of which
 * consumers fail.
 */
function countZstdBlocks(source: Uint8Array): number | null {
  const bytes = Buffer.from(source.buffer, source.byteOffset, source.length);
  let at = 0;
  let count = 0;
  while (at + 8 <= bytes.length) {
    const magic = bytes.readUInt32LE(at);
    if ((magic & ~0xf) === zstdSkippableMagic) {
      at += 8 + bytes.readUInt32LE(at + 4);
      continue;
    }
    if (magic !== zstdMagic) return null;
    const descriptor = bytes.readUInt8(at + 4);
    const windowBytes = (descriptor & 0x20) === 0 ? 1 : 0;
    const dictionaryIdBytes = (1 << (descriptor & 3)) >> 1;
    const contentSizeBytes = descriptor < 0x40 ? 1 - windowBytes : 1 << (descriptor >> 6);
    at += 5 + windowBytes + dictionaryIdBytes + contentSizeBytes;
    for (let isLast = false; !isLast;) {
      if (at + 3 > bytes.length) return null;
      const block = bytes.readUIntLE(at, 3);
      const isRunLength = (block & 6) === 2;
      if ((block & 6) === 4) count += 1;
      isLast = (block & 1) === 1;
      at += 3 + (isRunLength ? 1 : block >> 3);
    }
    const hasChecksum = (descriptor & 4) !== 0;
    if (hasChecksum) at += 4;
  }
  return at === bytes.length ? count : null;
}
