// Writes and reads chunk files. Numbers outside of batches are little-endian f64s.
//
//   blocks   whole record batches in offset order, in blocks of about 64 KiB;
//            the last block is the producer snapshot instead
//   index    per block: end position, end offset, max timestamp, CRC-32C
//   footer   block count, format version, CRC-32C of the chunk's file name and the index
//
// Blocks have their own checksum because a batch's CRC covers neither its offset nor its length.

import {
  countLeading,
  elementAt,
  ensureCapacity,
  f64At,
  freeBuffer,
  noBytes,
  viewOf,
} from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { ChunkError, ChunkName } from "../../../contracts/host/chunk_tasks.ts";
import { isRunId } from "../../../contracts/log/key_index.ts";
import { partitionIndex, topicId } from "../../../base/ids.ts";
import { decompressedBatchBytesMax } from "../../../limits/limits.ts";
import type { LookupBy } from "../../../contracts/host/node_contract.ts";
import { nativeCrc32c } from "../../../storage/storage.ts";
import {
  batchBaseOffset,
  batchEndOffset,
  batchesOf,
  batchMaxTimestamp,
  RecordCursor,
} from "../../../wire/batch.ts";
import { executeTask } from "../../validation/batch_tasks.ts";
import { decompressReasons, inputWorkBytes } from "../../validation/compression.ts";
import type { ChunkFiles } from "./chunk_files.ts";

const formatVersion = 1;
const blockBytesMin = 64 * 1024;
/** A writer does not keep a larger buffer for its next block. */
const keptBytesMax = 4 * 1024 * 1024;
const indexEntryBytes = 32;
const footerBytes = 24;

/** Ends the current task with a `ChunkError`. */
export class ChunkFailure extends Error {
  readonly status: ChunkError["status"];

  constructor(status: ChunkError["status"], message: string) {
    super(message);
    this.status = status;
  }
}

export function chunkFileName(name: ChunkName): string {
  const { topic, partition, epoch, sequence } = name;
  return `${topic}.${partition}.${epoch}.${sequence}.${isRunId(name) ? "run" : "chunk"}`;
}

/** Returns null if the file is neither a chunk nor a run. */
export function parseChunkFileName(name: string): ChunkName | null {
  const match = /^([\w-]{22})\.(\d{1,9})\.(\d+)\.(\d+)\.(?:chunk|run)$/.exec(name);
  if (match === null) return null;
  return {
    topic: topicId(elementAt(match, 1)),
    partition: partitionIndex(Number(match[2])),
    epoch: Number(match[3]),
    sequence: Number(match[4]),
  };
}

function indexChecksum(chunk: ChunkName, index: Uint8Array): number {
  const bytes = Buffer.concat([Buffer.from(chunkFileName(chunk)), index]);
  return nativeCrc32c(bytes, 0, bytes.length);
}

export function encodeNumbers(numbers: readonly number[]): Uint8Array {
  return new Uint8Array(Float64Array.from(numbers).buffer);
}

export function decodeNumbers(bytes: Uint8Array): Float64Array {
  return new Float64Array(new Uint8Array(bytes).buffer);
}

/** Streams one chunk to a temporary file. */
export class ChunkWriter {
  readonly #files: Pick<ChunkFiles, "write" | "commit">;
  readonly #temporary: string;
  readonly #index: number[] = [];
  #position = 0;
  #endOffset = 0;
  #maxTimestamp = -1;
  #pending: Uint8Array = noBytes;
  #pendingBytes = 0;
  #pendingMaxTimestamp = -1;

  constructor(files: Pick<ChunkFiles, "write" | "commit">, temporary: string) {
    this.#files = files;
    this.#temporary = temporary;
  }

  append(batch: Uint8Array): void {
    const header = viewOf(batch);
    assert(batchBaseOffset(header, 0) >= this.#endOffset, "a chunk's batches are in offset order");
    this.#endOffset = batchEndOffset(header, 0);
    this.#pendingMaxTimestamp = Math.max(this.#pendingMaxTimestamp, batchMaxTimestamp(header, 0));
    if (this.#pendingBytes === 0 && batch.length >= blockBytesMin) return this.#flush(batch);
    this.#pending = ensureCapacity(this.#pending, this.#pendingBytes + batch.length);
    this.#pending.set(batch, this.#pendingBytes);
    this.#pendingBytes += batch.length;
    if (this.#pendingBytes >= blockBytesMin) this.#flush();
  }

  /** Makes the chunk durable under its name, and returns its size and highest timestamp. */
  finish(chunk: ChunkName, producers: Uint8Array): { bytes: number; maxTimestamp: number } {
    if (this.#pendingBytes > 0) this.#flush();
    this.#writeBlock(producers, -1);
    const index = encodeNumbers(this.#index);
    const footer = [index.length / indexEntryBytes, formatVersion, indexChecksum(chunk, index)];
    this.#write(Buffer.concat([index, encodeNumbers(footer)]));
    this.#files.commit(this.#temporary, chunkFileName(chunk));
    return { bytes: this.#position, maxTimestamp: this.#maxTimestamp };
  }

  #flush(block = this.#pending.subarray(0, this.#pendingBytes)): void {
    this.#writeBlock(block, this.#pendingMaxTimestamp);
    this.#pendingBytes = 0;
    this.#pendingMaxTimestamp = -1;
    if (this.#pending.length <= keptBytesMax) return;
    freeBuffer(this.#pending);
    this.#pending = noBytes;
  }

  #writeBlock(bytes: Uint8Array, maxTimestamp: number): void {
    this.#write(bytes);
    const checksum = nativeCrc32c(bytes, 0, bytes.length);
    this.#index.push(this.#position, this.#endOffset, maxTimestamp, checksum);
    this.#maxTimestamp = Math.max(this.#maxTimestamp, maxTimestamp);
  }

  #write(bytes: Uint8Array): void {
    this.#files.write(this.#temporary, this.#position, bytes);
    this.#position += bytes.length;
  }
}

/** The most that the index and the footer of a file of this size can take. */
export function indexBytesMax(fileBytes: number): number {
  return (Math.floor(fileBytes / blockBytesMin) + 2) * indexEntryBytes + footerBytes;
}

function selectBatches(bytes: Uint8Array, from: number, bytesMax: number): Uint8Array {
  let start = 0;
  let end = 0;
  for (const batch of batchesOf(bytes)) {
    if (end === start && batchEndOffset(viewOf(batch), 0) <= from) start += batch.length;
    else if (end > start && end - start + batch.length > bytesMax) break;
    end += batch.length;
  }
  return bytes.subarray(start, end);
}

interface Block {
  /** Positions in the file. */
  readonly start: number;
  readonly end: number;
  readonly endOffset: number;
  readonly maxTimestamp: number;
  readonly checksum: number;
}

/** Verifies everything that it reads, and throws a `ChunkFailure` if the file is corrupt. */
export class ChunkReader {
  readonly #files: Pick<ChunkFiles, "size" | "read">;
  readonly #file: string;
  /** A read of one batch must not take time for each block of a large chunk, so this stays encoded. */
  readonly #index: Float64Array;
  readonly #producers: Block;

  constructor(
    files: Pick<ChunkFiles, "size" | "read">,
    chunk: ChunkName,
    file = chunkFileName(chunk),
  ) {
    this.#files = files;
    this.#file = file;
    const indexEnd = files.size(file) - footerBytes;
    const footer = decodeNumbers(this.#read(indexEnd, indexEnd + footerBytes));
    const count = f64At(footer, 0);
    if (!Number.isInteger(count) || count < 1 || footer[1] !== formatVersion)
      throw this.#corruption(indexEnd);
    const indexStart = indexEnd - count * indexEntryBytes;
    const bytes = this.#read(indexStart, indexEnd);
    if (indexChecksum(chunk, bytes) !== footer[2]) throw this.#corruption(indexStart);
    this.#index = decodeNumbers(bytes);
    this.#producers = this.#blockAt(count - 1);
    if (this.#producers.end !== indexStart) throw this.#corruption(indexStart);
  }

  verify(): void {
    for (const block of [...this.#blocksAfter(-Infinity), this.#producers])
      this.#readBlocks([block]);
  }

  producers(): Uint8Array {
    return this.#readBlocks([this.#producers]);
  }

  /** Batches from the first that ends after offset `from`: at most `bytesMax`, but at least one. */
  batches(from: number, bytesMax: number): Uint8Array {
    const blocks: Block[] = [];
    for (const block of this.#blocksAfter(from)) {
      // Every batch starts in the first `blockBytesMin` of its block. A large last block would be wasted.
      const limit = (blocks[0]?.start ?? Infinity) + blockBytesMin + bytesMax;
      if (block.start >= limit || block.end > limit + 2 * blockBytesMin) break;
      blocks.push(block);
    }
    return blocks.length === 0 ? noBytes : selectBatches(this.#readBlocks(blocks), from, bytesMax);
  }

  /**
   * Like `batches`, but stops at the end of a block, so that a sequential reader needs each byte once.
   * Also returns the positions of its first block and of the next read's, which is null at the end.
   */
  wholeBlocks(
    from: number,
    bytesMax: number,
  ): { batches: Uint8Array; start: number; next: number | null } {
    const remaining = [...this.#blocksAfter(from)];
    if (remaining[0] === undefined) return { batches: noBytes, start: 0, next: null };
    const { start } = remaining[0];
    const blocks = remaining.filter(({ end }, i) => i === 0 || end - start <= bytesMax);
    const bytes = this.#readBlocks(blocks);
    const batches = selectBatches(bytes, from, bytesMax);
    const isWhole = batches.byteOffset + batches.length === bytes.byteOffset + bytes.length;
    return { batches, start, next: isWhole ? (remaining[blocks.length]?.start ?? null) : start };
  }

  /** Returns a batch with only the record that `findRecord` selects, or no bytes. */
  lookUp(by: LookupBy, value: number, from: number, recordsBytesMax: number): Uint8Array {
    const blocks = [...this.#blocksAfter(from)];
    // The first block's maximum may belong to a record below `from`.
    const laterMax = blocks.slice(1).reduce((max, block) => Math.max(max, block.maxTimestamp), 0);
    let minimum = by === "timestamp" ? value : laterMax;
    let found: Uint8Array = noBytes;
    let wastedBytes = 0;
    for (const block of blocks) {
      if (block.maxTimestamp < minimum) continue;
      const batches = [...batchesOf(this.#readBlocks([block]))];
      // With the newest first, the others need not be decompressed.
      if (by === "max-timestamp")
        batches.sort((a, b) => batchMaxTimestamp(viewOf(b), 0) - batchMaxTimestamp(viewOf(a), 0));
      for (const batch of batches) {
        const header = viewOf(batch);
        if (batchEndOffset(header, 0) <= from || batchMaxTimestamp(header, 0) < minimum) continue;
        // The header of a mirrored batch was never compared with its records.
        if (wastedBytes > decompressedBatchBytesMax)
          throw new ChunkFailure(
            "failed",
            `the batches before offset ${batchBaseOffset(header, 0)} lack the timestamps in their headers`,
          );
        const result = executeTask({ kind: "lookup", batch, by, value, from }, recordsBytesMax);
        // The file is intact, so another replica's file would not help.
        if (typeof result === "string")
          throw new ChunkFailure(
            "failed",
            `the batch at offset ${batchBaseOffset(header, 0)} ${decompressReasons[result]}`,
          );
        const record = new RecordCursor(result.batch);
        const isMatch = record.next() && record.timestamp >= minimum;
        const isExpected =
          isMatch && (by === "timestamp" || record.timestamp === batchMaxTimestamp(header, 0));
        // A batch that starts below `from` may have had its match in the deleted part.
        const inputBytes = batchBaseOffset(header, 0) < from ? 0 : inputWorkBytes(batch);
        if (!isExpected) wastedBytes += Math.max(result.decompressedBytes, inputBytes);
        if (!isMatch) continue;
        found = result.batch;
        if (by === "timestamp") return found;
        minimum = record.timestamp + 1;
      }
    }
    return found;
  }

  /** The blocks of batches, from the first that ends after the offset. */
  *#blocksAfter(offset: number): Generator<Block> {
    const count = this.#index.length / 4 - 1;
    const first = countLeading(count, (i) => this.#blockAt(i).endOffset <= offset);
    for (let i = first; i < count; i += 1) yield this.#blockAt(i);
  }

  #blockAt(i: number): Block {
    const index = this.#index;
    return {
      start: i === 0 ? 0 : f64At(index, 4 * (i - 1)),
      end: f64At(index, 4 * i),
      endOffset: f64At(index, 4 * i + 1),
      maxTimestamp: f64At(index, 4 * i + 2),
      checksum: f64At(index, 4 * i + 3),
    };
  }

  /** `blocks` are adjacent. */
  #readBlocks(blocks: readonly Block[]): Uint8Array {
    const base = elementAt(blocks, 0).start;
    const bytes = this.#read(base, elementAt(blocks, blocks.length - 1).end);
    for (const { start, end, checksum } of blocks) {
      if (nativeCrc32c(bytes, start - base, end - base) !== checksum) throw this.#corruption(start);
    }
    return bytes;
  }

  #read(start: number, end: number): Uint8Array {
    if (start < 0) throw this.#corruption(0);
    const bytes = this.#files.read(this.#file, start, end - start);
    if (bytes.length !== end - start) throw this.#corruption(start);
    return bytes;
  }

  #corruption(position: number): ChunkFailure {
    return new ChunkFailure(
      "corrupt",
      `chunks/${this.#file} is corrupt at or after byte ${position}`,
    );
  }
}
