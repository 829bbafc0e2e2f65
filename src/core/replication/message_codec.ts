// Wire format of partition messages: a 68-byte little-endian header with the same layout for every
// kind, then an optional payload (batches, a digest of float64s, or producer state).
//
//    0 kind u8      1 flag u8         2 zero u16    4 partition u32       8 topic id, 16 bytes
//   24 epoch i32   28 other i32      32 base f64   40 high watermark f64
//   48 count u32   52 batch CRC u32  56 id f64     64 message checksum i32
//
// In recovery messages `epoch` is the recovering epoch and `other` the one being sealed. `id` is an
// incarnation or a request id. Chunk messages have the chunk's sequence in place of the high watermark.

import type { ReplicaBatch } from "../../contracts/log/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import type { ChunkId, ChunkQuery } from "../../contracts/host/chunk_tasks.ts";
import type { LeaderEpoch, Offset, Slot } from "../../base/ids.ts";
import { digestStride, noDigest, type ReadResult, type AnyMessage } from "./messages.ts";
import { f64At } from "../../base/arrays.ts";

export const messageHeaderBytes = 68;
/** Positions of the header fields that the caller writes and reads. */
export const envelope = { partition: 4, topicId: 8, checksum: 64 } as const;

const at = {
  kind: 0,
  flag: 1,
  epoch: 24,
  other: 28,
  base: 32,
  highWatermark: 40,
  count: 48,
  checksum: 52,
  id: 56,
} as const;

/** The index is the wire value. Append only. */
const kinds = [
  "store",
  "stored",
  "backfilled",
  "fenced-off",
  "in-limbo",
  "release",
  "seal",
  "sealed",
  "preempted",
  "recovery-store",
  "recovery-stored",
  "batch-request",
  "batch-response",
  "digest-request",
  "digest-response",
  "read",
  "read-response",
  "producer-snapshot",
  "snapshot-request",
  "snapshot-response",
  "headers-request",
  "headers-response",
  "lookup-request",
  "lookup-response",
  "ping",
  "pong",
  "chunk-request",
  "chunk-response",
  "chunk-offer",
  "chunk-stored",
  "stable-request",
  "stable-response",
  "transaction",
  "sizes-request",
  "sizes-response",
] as const satisfies readonly AnyMessage["kind"][];

const readResults = [
  "present",
  "absent",
  "unknown",
  "behind",
  "elsewhere",
  "trimmed",
] as const satisfies readonly ReadResult["kind"][];

const chunkQueries = ["batches", "timestamp", "max-timestamp", "producers", "file"] as const;
const chunkStatuses = ["ok", "absent", "corrupt", "failed"] as const;

const noPayload = new Uint8Array(0);

function putBatch(header: DataView, { base, count, checksum, batch }: ReplicaBatch): Uint8Array {
  header.setFloat64(at.base, base, true);
  header.setUint32(at.count, count, true);
  header.setUint32(at.checksum, checksum, true);
  return batch;
}

function putEpochs(header: DataView, epoch: number, other: number): void {
  header.setInt32(at.epoch, epoch, true);
  header.setInt32(at.other, other, true);
}

function putRange(
  header: DataView,
  { from, to }: { readonly from: Offset; readonly to: Offset },
): void {
  header.setFloat64(at.base, from, true);
  header.setFloat64(at.highWatermark, to, true);
}

function putChunk(header: DataView, { epoch, sequence }: ChunkId, id: number): void {
  putEpochs(header, epoch, 0);
  header.setFloat64(at.highWatermark, sequence, true);
  header.setFloat64(at.id, id, true);
}

function digestBytes(digest: Float64Array): Uint8Array {
  return new Uint8Array(digest.buffer, digest.byteOffset, digest.byteLength);
}

/**
 * Writes the header except for the `envelope` fields, and returns the payload without copying it.
 */
export function encodeMessage(message: AnyMessage, header: DataView): Uint8Array {
  assert(header.byteLength === messageHeaderBytes, "the header buffer has the right size");
  header.setUint32(0, kinds.indexOf(message.kind), true);
  for (let i = at.epoch; i < envelope.checksum; i += 8) header.setFloat64(i, 0, true);
  switch (message.kind) {
    case "store":
      putEpochs(header, message.epoch, 0);
      header.setFloat64(at.highWatermark, message.highWatermark, true);
      return putBatch(header, message);
    case "stored":
    case "backfilled":
      putEpochs(header, message.epoch, 0);
      header.setFloat64(at.base, message.base, true);
      header.setFloat64(at.id, message.incarnation, true);
      return noPayload;
    case "fenced-off":
      putEpochs(header, message.epoch, message.fence);
      return noPayload;
    case "in-limbo":
      putEpochs(header, message.epoch, 0);
      return noPayload;
    case "digest-request":
      putEpochs(header, message.epoch, 0);
      putRange(header, message);
      return noPayload;
    case "release":
      putEpochs(header, message.epoch, 0);
      header.setFloat64(at.highWatermark, message.highWatermark, true);
      return noPayload;
    case "seal":
      putEpochs(header, message.by, message.target);
      return noPayload;
    case "sealed":
      putEpochs(header, message.by, message.target);
      header.setUint8(at.flag, message.limbo ? 1 : 0);
      header.setFloat64(at.highWatermark, message.highWatermark, true);
      header.setFloat64(at.id, message.incarnation, true);
      return digestBytes(message.digest);
    case "preempted":
      putEpochs(header, message.by, message.fence);
      return noPayload;
    case "recovery-store":
      putEpochs(header, message.by, message.target);
      return putBatch(header, message);
    case "recovery-stored":
      putEpochs(header, message.by, message.target);
      header.setFloat64(at.base, message.base, true);
      header.setFloat64(at.id, message.incarnation, true);
      return noPayload;
    case "batch-request":
      putEpochs(header, message.by, message.epoch);
      putRange(header, { from: message.base, to: message.end });
      return noPayload;
    case "batch-response":
      putEpochs(header, message.by, message.epoch);
      header.setFloat64(at.base, message.base, true);
      if (message.replica === null) return noPayload;
      header.setUint8(at.flag, 1);
      return putBatch(header, message.replica);
    case "digest-response":
      putEpochs(header, message.epoch, 0);
      putRange(header, message);
      header.setUint8(at.flag, message.limbo ? 1 : 0);
      return digestBytes(message.digest);
    case "read":
      putEpochs(header, message.highWatermarkEpoch, 0);
      header.setFloat64(at.base, message.offset, true);
      header.setUint32(at.count, message.bytesMax, true);
      header.setFloat64(at.highWatermark, message.highWatermark, true);
      header.setFloat64(at.id, message.request, true);
      return noPayload;
    case "read-response":
      header.setFloat64(at.id, message.request, true);
      return encodeReadResult(message.result, header);
    case "producer-snapshot":
      putEpochs(header, message.epoch, 0);
      header.setFloat64(at.base, message.at, true);
      return message.state;
    case "transaction":
      return message.body;
    case "sizes-request":
    case "sizes-response":
      header.setFloat64(at.id, message.request, true);
      header.setFloat64(at.base, message.cursor, true);
      if (message.kind === "sizes-request") return noPayload;
      header.setFloat64(at.highWatermark, message.spareBytes, true);
      return message.sizes;
    case "snapshot-request":
    case "ping":
    case "pong":
      header.setFloat64(at.id, message.request, true);
      return noPayload;
    case "snapshot-response":
      putEpochs(header, message.epoch, 0);
      header.setUint8(at.flag, message.isConclusive ? 1 : 0);
      header.setFloat64(at.base, message.at, true);
      header.setFloat64(at.id, message.request, true);
      return message.state;
    case "headers-request":
      header.setFloat64(at.base, message.from, true);
      header.setFloat64(at.highWatermark, message.limit, true);
      header.setFloat64(at.id, message.request, true);
      return noPayload;
    case "headers-response":
      header.setUint8(at.flag, message.isConclusive ? 1 : 0);
      header.setFloat64(at.base, message.next, true);
      header.setFloat64(at.id, message.request, true);
      return message.headers;
    case "stable-request":
      header.setFloat64(at.base, message.from, true);
      return noPayload;
    case "stable-response": {
      const { from, to, lastStable, highWatermark, aborted } = message;
      header.setFloat64(at.highWatermark, highWatermark, true);
      const entries = aborted.flatMap((each) => [
        each.producerId,
        each.firstOffset,
        each.lastOffset,
      ]);
      return digestBytes(Float64Array.from([from, to, lastStable, ...entries]));
    }
    case "lookup-request":
      header.setUint8(at.flag, message.by === "timestamp" ? 0 : 1);
      header.setFloat64(at.base, message.from, true);
      header.setFloat64(at.highWatermark, message.limit, true);
      header.setFloat64(at.id, message.request, true);
      return numberBytes(message.value);
    case "lookup-response":
      header.setUint8(at.flag, message.isConclusive ? 1 : 0);
      header.setFloat64(at.id, message.request, true);
      return message.batch;
    case "chunk-request": {
      const { chunk, request, query } = message;
      putChunk(header, chunk, request);
      header.setUint8(at.flag, chunkQueries.indexOf(query.kind));
      if (query.kind === "producers") return noPayload;
      header.setFloat64(at.base, query.from, true);
      return numberBytes("value" in query ? query.value : query.bytesMax);
    }
    case "chunk-response":
      header.setUint8(at.flag, chunkStatuses.indexOf(message.status));
      header.setFloat64(at.id, message.request, true);
      return message.bytes;
    case "chunk-offer":
      putChunk(header, message.chunk, message.bytes);
      return noPayload;
    case "chunk-stored":
      putChunk(header, message.chunk, message.incarnation);
      return noPayload;
  }
}

function encodeReadResult(result: ReadResult, header: DataView): Uint8Array {
  header.setUint8(at.flag, readResults.indexOf(result.kind));
  if (result.kind === "trimmed") header.setFloat64(at.base, result.logStart, true);
  if (result.kind !== "present") return noPayload;
  putEpochs(header, result.epoch, 0);
  return putBatch(header, result.replica);
}

/** A timestamp may be negative, which header fields may not, so it is sent as the payload. */
function numberBytes(value: number): Uint8Array {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setFloat64(0, value, true);
  return bytes;
}

function isUnsigned(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}

/** Returns null for a malformed message. The payload is a view of `bytes`. */
export function decodeMessage(bytes: Uint8Array, slot: Slot): AnyMessage | null {
  if (bytes.byteLength < messageHeaderBytes) return null;
  const header = new DataView(bytes.buffer, bytes.byteOffset, messageHeaderBytes);
  const kind = kinds[header.getUint8(at.kind)];
  const flag = header.getUint8(at.flag);
  const [epochValue, otherValue] = [
    header.getInt32(at.epoch, true),
    header.getInt32(at.other, true),
  ];
  const baseValue = header.getFloat64(at.base, true);
  const highWatermarkValue = header.getFloat64(at.highWatermark, true);
  const id = header.getFloat64(at.id, true);
  if (kind === undefined || epochValue < 0 || otherValue < 0) return null;
  if (!isUnsigned(baseValue) || !isUnsigned(highWatermarkValue) || !isUnsigned(id)) return null;
  const epoch = epochValue as LeaderEpoch; // proof: an int32 that is not negative
  const other = otherValue as LeaderEpoch; // proof: an int32 that is not negative
  const base = baseValue as Offset; // proof: validated above
  const highWatermark = highWatermarkValue as Offset; // proof: validated above
  const count = header.getUint32(at.count, true);
  const checksum = header.getUint32(at.checksum, true);
  const payload = bytes.subarray(messageHeaderBytes);
  const hasBatch = count > 0 && payload.byteLength > 0 && isUnsigned(baseValue + count);
  const replica: ReplicaBatch = { base, count, checksum, batch: payload };
  switch (kind) {
    case "store":
      return hasBatch ? { kind, slot, epoch, highWatermark, ...replica } : null;
    case "stored":
    case "backfilled":
      return { kind, slot, epoch, base, incarnation: id };
    case "fenced-off":
      return { kind, slot, epoch, fence: other };
    case "in-limbo":
      return { kind, slot, epoch };
    case "digest-request":
      return { kind, slot, epoch, from: base, to: highWatermark };
    case "release":
      return { kind, slot, epoch, highWatermark };
    case "seal":
      return { kind, slot, by: epoch, target: other };
    case "sealed": {
      const digest = digestOf(payload);
      if (digest === null) return null;
      const limbo = flag === 1;
      return {
        kind,
        slot,
        by: epoch,
        target: other,
        highWatermark,
        limbo,
        incarnation: id,
        digest,
      };
    }
    case "preempted":
      return { kind, slot, by: epoch, fence: other };
    case "recovery-store":
      return hasBatch ? { kind, slot, by: epoch, target: other, ...replica } : null;
    case "recovery-stored":
      return { kind, slot, by: epoch, target: other, base, incarnation: id };
    case "batch-request":
      return { kind, slot, epoch: other, base, end: highWatermark, by: epoch };
    case "batch-response":
      if (flag === 1 && !hasBatch) return null;
      return { kind, slot, epoch: other, base, by: epoch, replica: flag === 1 ? replica : null };
    case "digest-response": {
      const digest = digestOf(payload);
      const range = { from: base, to: highWatermark };
      return digest === null ? null : { kind, slot, epoch, ...range, limbo: flag === 1, digest };
    }
    case "read":
      return {
        kind,
        request: id,
        slot,
        offset: base,
        bytesMax: count,
        highWatermarkEpoch: epoch,
        highWatermark,
      };
    case "read-response": {
      const result = readResultOf(readResults[flag], epoch, replica, hasBatch);
      return result === null ? null : { kind, request: id, slot, result };
    }
    case "producer-snapshot":
      return { kind, slot, epoch, at: base, state: payload };
    case "transaction":
      return { kind, slot, body: payload };
    case "sizes-request":
      return { kind, slot, request: id, cursor: base };
    case "sizes-response":
      return { kind, slot, request: id, cursor: base, spareBytes: highWatermark, sizes: payload };
    case "snapshot-request":
    case "ping":
    case "pong":
      return { kind, slot, request: id };
    case "snapshot-response": {
      const isConclusive = flag === 1;
      return { kind, slot, request: id, isConclusive, epoch, at: base, state: payload };
    }
    case "headers-request":
      return { kind, slot, request: id, from: base, limit: highWatermark };
    case "headers-response": {
      const isConclusive = flag === 1;
      return { kind, slot, request: id, isConclusive, next: base, headers: payload };
    }
    case "stable-request":
      return { kind, slot, from: base };
    case "stable-response":
      return stableResponseOf(slot, highWatermark, digestOf(payload));
    case "lookup-request": {
      const value = numberOf(payload);
      if (value === null) return null;
      const by = flag === 0 ? "timestamp" : "max-timestamp";
      return { kind, slot, request: id, by, value, from: base, limit: highWatermark };
    }
    case "lookup-response":
      return { kind, slot, request: id, isConclusive: flag === 1, batch: payload };
    case "chunk-request": {
      const query = chunkQueryOf(chunkQueries[flag], base, numberOf(payload));
      return query && { kind, slot, request: id, chunk: { epoch, sequence: highWatermark }, query };
    }
    case "chunk-response": {
      const status = chunkStatuses[flag];
      return status === undefined ? null : { kind, slot, request: id, status, bytes: payload };
    }
    case "chunk-offer":
      return { kind, slot, chunk: { epoch, sequence: highWatermark }, bytes: id };
    case "chunk-stored":
      return { kind, slot, chunk: { epoch, sequence: highWatermark }, incarnation: id };
  }
}

function numberOf(payload: Uint8Array): number | null {
  if (payload.byteLength !== 8) return null;
  const value = new DataView(payload.buffer, payload.byteOffset, 8).getFloat64(0, true);
  return Number.isSafeInteger(value) ? value : null;
}

function chunkQueryOf(
  kind: ChunkQuery["kind"] | undefined,
  from: number,
  value: number | null,
): ChunkQuery | null {
  if (kind === "producers") return { kind };
  if (kind === undefined || value === null) return null;
  if (kind === "timestamp" || kind === "max-timestamp") return { kind, from, value };
  return value < 0 ? null : { kind, from, bytesMax: value };
}

/** The payload consists of triples, like a digest: the range, then each aborted transaction. */
function stableResponseOf(
  slot: Slot,
  highWatermark: Offset,
  numbers: Float64Array | null,
): AnyMessage | null {
  if (numbers === null || numbers.length === 0) return null;
  const triple = (i: number) =>
    [f64At(numbers, i), f64At(numbers, i + 1), f64At(numbers, i + 2)] as const;
  const [from, to, lastStable] = triple(0);
  const aborted = [];
  for (let i = digestStride; i < numbers.length; i += digestStride) {
    const [producerId, firstOffset, lastOffset] = triple(i);
    aborted.push({ producerId, firstOffset, lastOffset });
  }
  return { kind: "stable-response", slot, from, to, lastStable, highWatermark, aborted };
}

function readResultOf(
  kind: ReadResult["kind"] | undefined,
  epoch: LeaderEpoch,
  replica: ReplicaBatch,
  hasBatch: boolean,
): ReadResult | null {
  switch (kind) {
    case undefined:
      return null;
    case "present":
      return hasBatch ? { kind, epoch, replica } : null;
    case "trimmed":
      return { kind, logStart: replica.base };
    default:
      return { kind };
  }
}

/** Copies the payload, because it may be unaligned and digests outlive the step. */
function digestOf(payload: Uint8Array): Float64Array | null {
  const stride = digestStride * Float64Array.BYTES_PER_ELEMENT;
  if (payload.byteLength % stride !== 0) return null;
  if (payload.byteLength === 0) return noDigest;
  const digest = new Float64Array(payload.byteLength / Float64Array.BYTES_PER_ELEMENT);
  new Uint8Array(digest.buffer).set(payload);
  return digest.every(isUnsigned) ? digest : null;
}
