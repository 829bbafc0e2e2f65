// Generated record batches, valid and invalid, and a comparable description of fetched ones.

import { gunzipSync, gzipSync, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import {
  crc32c,
  lz4Compress,
  lz4Decompress,
  snappyCompress,
  snappyDecompress,
} from "@platformatic/wasm-utils";
import * as fc from "fast-check";
import {
  type Codec,
  codecs,
  encodeBatch,
  type Producer,
  readBatches,
  readRecords,
} from "../../harness/kafka/batch.ts";
import { mostly, weighted } from "./family.ts";
import type { Session } from "./session.ts";

const headerBytes = 61;
const minuteMs = 60_000;

/** The Java client and broker wrap Snappy blocks in the framing of snappy-java. */
function decompressSnappy(bytes: Buffer): Buffer {
  if (bytes.toString("latin1", 1, 7) !== "SNAPPY") return snappyDecompress(bytes);
  const blocks: Buffer[] = [];
  for (let at = 16; at < bytes.length; at += 4 + bytes.readInt32BE(at))
    blocks.push(snappyDecompress(bytes.subarray(at + 4, at + 4 + bytes.readInt32BE(at))));
  return Buffer.concat(blocks);
}

type Transform = (bytes: Buffer) => Buffer;
const transforms: Record<Codec, readonly [compress: Transform, decompress: Transform]> = {
  none: [(bytes) => bytes, (bytes) => bytes],
  gzip: [gzipSync, gunzipSync],
  snappy: [snappyCompress, decompressSnappy],
  lz4: [lz4Compress, lz4Decompress],
  zstd: [zstdCompressSync, zstdDecompressSync],
};

/** Minutes from the start of the sequence, or an absolute value. Never close to the real clock. */
export const timestamps = weighted<number | "unset" | "zero">(
  [12, fc.integer({ min: -25, max: -20 })],
  [1, fc.constantFrom<(number | "unset" | "zero")[]>("unset", "zero", -100_000, 40, 120)],
);

export function resolveTimestamp(session: Session, time: number | "unset" | "zero"): number {
  if (typeof time === "number") return session.startMs + time * minuteMs;
  return time === "unset" ? -1 : 0;
}

export function describeTimestamp(session: Session, timestamp: number): number | string {
  return Math.abs(timestamp - session.startMs) < 10 * minuteMs ? "broker time" : timestamp;
}

function add(batch: Buffer, position: number, delta: number): void {
  batch.writeInt32BE(batch.readInt32BE(position) + delta, position);
}

/** Edits to an uncompressed batch, made before it is compressed and checksummed. */
const edits = {
  none: () => {},
  maxTimestampUnset: (batch) => batch.writeBigInt64BE(-1n, 35),
  maxTimestampTooLow: (batch) => batch.writeBigInt64BE(1000n, 35),
  maxTimestampTooHigh: (batch) => batch.writeBigInt64BE(4_000_000_000_000n, 35),
  leaderEpochSet: (batch) => batch.writeInt32BE(7, 12),
  baseOffsetSet: (batch) => batch.writeBigInt64BE(5n, 0),
  logAppendTimeFlag: (batch) => batch.writeInt16BE(8, 21),
  firstOffsetDeltaWrong: (batch) => {
    // The record's length, attributes and zero timestamp delta come first.
    const lengthBytes = 1 + batch.subarray(headerBytes).findIndex((byte) => byte < 0x80);
    batch.writeUInt8(2, headerBytes + lengthBytes + 2);
  },
  controlFlag: (batch) => batch.writeInt16BE(32, 21),
  lastOffsetDeltaTooHigh: (batch) => add(batch, 23, 1),
  countTooHigh: (batch) => [23, 57].map((position) => add(batch, position, 1)),
  countTooLow: (batch) => [23, 57].map((position) => add(batch, position, -1)),
} satisfies Record<string, (batch: Buffer) => unknown>;
const editNames = Object.keys(edits) as (keyof typeof edits)[]; // proof: a literal

export const batchSpecs = fc.record({
  codec: fc.constantFrom(...codecs),
  edit: weighted([5, fc.constant("none" as const)], [1, fc.constantFrom(...editNames)]),
  framing: weighted(
    [2, fc.constant("valid" as const)],
    [1, mostly("valid", "bad-crc", "garbage", "two-batches")],
  ),
  records: fc.array(
    fc.record({
      time: timestamps,
      keyBytes: mostly(3, null, 0, 200),
      valueBytes: mostly(10, null, 0, 127, 128, 5000, 70_000),
      headers: mostly(0, 1, 3),
    }),
    { minLength: 1, maxLength: 4 },
  ),
});
export type BatchSpec = typeof batchSpecs extends fc.Arbitrary<infer T> ? T : never;

export function buildBatch(session: Session, spec: BatchSpec, producer?: Producer): Buffer {
  const seed = String(Bun.hash.crc32(JSON.stringify(spec)));
  const bytesOf = (size: number | null, i: number) =>
    size === null ? null : Buffer.alloc(size, `${i}${seed}`);
  const records = spec.records.map(({ time, keyBytes, valueBytes, headers }, i) => ({
    timestamp: resolveTimestamp(session, time),
    key: bytesOf(keyBytes, i),
    value: bytesOf(valueBytes, i),
    headers: (
      [
        ["h", bytesOf(2, i)],
        ["", null],
        ["h", bytesOf(0, i)],
      ] as const
    ).slice(0, headers),
  }));
  const plain = encodeBatch(records, producer === undefined ? {} : { producer });
  plain.writeBigInt64BE(BigInt(Math.max(...records.map(({ timestamp }) => timestamp))), 35);
  edits[spec.edit](plain);
  const payload =
    spec.framing === "garbage"
      ? Buffer.alloc(40, 1)
      : transforms[spec.codec][0](plain.subarray(headerBytes));
  const batch = Buffer.concat([plain.subarray(0, headerBytes), payload]);
  batch.writeInt32BE(batch.length - 12, 8);
  batch.writeInt16BE(batch.readInt16BE(21) | codecs.indexOf(spec.codec), 21);
  batch.writeInt32BE(crc32c(batch.subarray(21)) ^ (spec.framing === "bad-crc" ? 1 : 0), 17);
  return spec.framing === "two-batches" ? Buffer.concat([batch, batch]) : batch;
}

/** Describes what a consumer sees. Like a consumer, ignores a truncated batch at the end. */
export function describeBatches(records: Uint8Array): unknown[] {
  return readBatches(Buffer.from(records)).map((batch) => {
    const { bytes, ...header } = batch;
    const producer = { producerEpoch: bytes.readInt16BE(51), baseSequence: bytes.readInt32BE(53) };
    const payload = transforms[batch.codec][1](bytes.subarray(headerBytes));
    const plain = Buffer.concat([bytes.subarray(0, headerBytes), payload]);
    const contents = readRecords({ ...batch, codec: "none", bytes: plain }).map((record) => {
      // A marker's value holds the coordinator epoch, which has to be compared as a number.
      if ((bytes.readInt16BE(21) & 32) === 0 || record.value === null) return record;
      return { ...record, value: { coordinatorEpoch: Buffer.from(record.value).readInt32BE(2) } };
    });
    return { ...header, ...producer, attributes: bytes.readInt16BE(21), contents };
  });
}
