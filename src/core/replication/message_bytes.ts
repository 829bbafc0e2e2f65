// Wire format of partition messages: a 68-byte little-endian header with the same layout for every
// kind, then an optional payload (batches, a digest of float64s, or producer state).
//
//    0 kind u8      1 flag u8         2 zero u16    4 partition u32       8 topic id, 16 bytes
//   24 epoch i32   28 other i32      32 base f64   40 high watermark f64
//   48 count u32   52 batch CRC u32  56 id f64     64 message checksum i32
//
// In recovery messages `epoch` is the recovering epoch and `other` the one being sealed. `id` is an
// incarnation or a request id.

import type { BatchCopy } from "../../base/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import type { LeaderEpoch, Offset, Slot } from "../../base/ids.ts";
import { digestStride, noDigest, type ReadAnswer, type AnyMessage } from "./messages.ts";

export const messageHeadBytes = 68;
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
  mark: 56,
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
  "copy-out",
  "copied",
  "list",
  "listed",
  "read",
  "read-answer",
  "sidecar",
  "sidecar-ask",
  "sidecar-told",
  "headers-ask",
  "headers-told",
  "lookup-ask",
  "lookup-told",
  "word-ask",
  "word",
] as const satisfies readonly AnyMessage["kind"][];

const answers = [
  "present",
  "absent",
  "unknown",
  "behind",
  "elsewhere",
  "trimmed",
] as const satisfies readonly ReadAnswer["kind"][];

const noPayload = new Uint8Array(0);

function putCopy(head: DataView, { base, count, checksum, batch }: BatchCopy): Uint8Array {
  head.setFloat64(at.base, base, true);
  head.setUint32(at.count, count, true);
  head.setUint32(at.checksum, checksum, true);
  return batch;
}

function putEpochs(head: DataView, epoch: number, other: number): void {
  head.setInt32(at.epoch, epoch, true);
  head.setInt32(at.other, other, true);
}

function putRange(
  head: DataView,
  { from, to }: { readonly from: Offset; readonly to: Offset },
): void {
  head.setFloat64(at.base, from, true);
  head.setFloat64(at.highWatermark, to, true);
}

function digestBytes(digest: Float64Array): Uint8Array {
  return new Uint8Array(digest.buffer, digest.byteOffset, digest.byteLength);
}

/**
 * Writes the header except for the `envelope` fields, and returns the payload without copying it.
 */
export function encodeMessage(message: AnyMessage, head: DataView): Uint8Array {
  assert(head.byteLength === messageHeadBytes, "the header buffer has the right size");
  head.setUint32(0, kinds.indexOf(message.kind), true);
  for (let i = at.epoch; i < envelope.checksum; i += 8) head.setFloat64(i, 0, true);
  switch (message.kind) {
    case "store":
      putEpochs(head, message.epoch, 0);
      head.setFloat64(at.highWatermark, message.highWatermark, true);
      return putCopy(head, message);
    case "stored":
    case "backfilled":
      putEpochs(head, message.epoch, 0);
      head.setFloat64(at.base, message.base, true);
      head.setFloat64(at.mark, message.incarnation, true);
      return noPayload;
    case "fenced-off":
      putEpochs(head, message.epoch, message.fence);
      return noPayload;
    case "in-limbo":
      putEpochs(head, message.epoch, 0);
      return noPayload;
    case "list":
      putEpochs(head, message.epoch, 0);
      putRange(head, message);
      return noPayload;
    case "release":
      putEpochs(head, message.epoch, 0);
      head.setFloat64(at.highWatermark, message.highWatermark, true);
      return noPayload;
    case "seal":
      putEpochs(head, message.by, message.target);
      return noPayload;
    case "sealed":
      putEpochs(head, message.by, message.target);
      head.setUint8(at.flag, message.limbo ? 1 : 0);
      head.setFloat64(at.highWatermark, message.highWatermark, true);
      head.setFloat64(at.mark, message.incarnation, true);
      return digestBytes(message.digest);
    case "preempted":
      putEpochs(head, message.by, message.fence);
      return noPayload;
    case "recovery-store":
      putEpochs(head, message.by, message.target);
      return putCopy(head, message);
    case "recovery-stored":
      putEpochs(head, message.by, message.target);
      head.setFloat64(at.base, message.base, true);
      head.setFloat64(at.mark, message.incarnation, true);
      return noPayload;
    case "copy-out":
      putEpochs(head, message.by, message.epoch);
      head.setFloat64(at.base, message.base, true);
      return noPayload;
    case "copied":
      putEpochs(head, message.by, message.epoch);
      head.setFloat64(at.base, message.base, true);
      if (message.copy === null) return noPayload;
      head.setUint8(at.flag, 1);
      return putCopy(head, message.copy);
    case "listed":
      putEpochs(head, message.epoch, 0);
      putRange(head, message);
      head.setUint8(at.flag, message.limbo ? 1 : 0);
      return digestBytes(message.digest);
    case "read":
      putEpochs(head, message.highWatermarkEpoch, 0);
      head.setFloat64(at.base, message.offset, true);
      head.setUint32(at.count, message.bytesMax, true);
      head.setFloat64(at.highWatermark, message.highWatermark, true);
      head.setFloat64(at.mark, message.request, true);
      return noPayload;
    case "read-answer":
      head.setFloat64(at.mark, message.request, true);
      return encodeAnswer(message.answer, head);
    case "sidecar":
      putEpochs(head, message.epoch, 0);
      head.setFloat64(at.base, message.at, true);
      return message.state;
    case "sidecar-ask":
    case "word-ask":
    case "word":
      head.setFloat64(at.mark, message.request, true);
      return noPayload;
    case "sidecar-told":
      putEpochs(head, message.epoch, 0);
      head.setUint8(at.flag, message.isCertain ? 1 : 0);
      head.setFloat64(at.base, message.at, true);
      head.setFloat64(at.mark, message.request, true);
      return message.state;
    case "headers-ask":
      head.setFloat64(at.base, message.from, true);
      head.setFloat64(at.highWatermark, message.limit, true);
      head.setFloat64(at.mark, message.request, true);
      return noPayload;
    case "headers-told":
      head.setUint8(at.flag, message.isCertain ? 1 : 0);
      head.setFloat64(at.base, message.next, true);
      head.setFloat64(at.mark, message.request, true);
      return message.headers;
    case "lookup-ask":
      head.setUint8(at.flag, message.by === "timestamp" ? 0 : 1);
      head.setFloat64(at.base, message.from, true);
      head.setFloat64(at.highWatermark, message.limit, true);
      head.setFloat64(at.mark, message.request, true);
      return numberBytes(message.value);
    case "lookup-told":
      head.setUint8(at.flag, message.isCertain ? 1 : 0);
      head.setFloat64(at.mark, message.request, true);
      return message.batch;
  }
}

function encodeAnswer(answer: ReadAnswer, head: DataView): Uint8Array {
  head.setUint8(at.flag, answers.indexOf(answer.kind));
  if (answer.kind === "trimmed") head.setFloat64(at.base, answer.logStart, true);
  if (answer.kind !== "present") return noPayload;
  putEpochs(head, answer.epoch, 0);
  return putCopy(head, answer.copy);
}

/** A timestamp may be negative, which header fields may not, so it is sent as the payload. */
function numberBytes(value: number): Uint8Array {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setFloat64(0, value, true);
  return bytes;
}

function isWhole(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}

/** Returns null for a malformed message. The payload is a view of `bytes`. */
export function decodeMessage(bytes: Uint8Array, slot: Slot): AnyMessage | null {
  if (bytes.byteLength < messageHeadBytes) return null;
  const head = new DataView(bytes.buffer, bytes.byteOffset, messageHeadBytes);
  const kind = kinds[head.getUint8(at.kind)];
  const flag = head.getUint8(at.flag);
  const [epochValue, otherValue] = [head.getInt32(at.epoch, true), head.getInt32(at.other, true)];
  const baseValue = head.getFloat64(at.base, true);
  const highWatermarkValue = head.getFloat64(at.highWatermark, true);
  const mark = head.getFloat64(at.mark, true);
  if (kind === undefined || epochValue < 0 || otherValue < 0) return null;
  if (!isWhole(baseValue) || !isWhole(highWatermarkValue) || !isWhole(mark)) return null;
  const epoch = epochValue as LeaderEpoch; // proof: an int32 that is not negative
  const other = otherValue as LeaderEpoch; // proof: an int32 that is not negative
  const base = baseValue as Offset; // proof: validated above
  const highWatermark = highWatermarkValue as Offset; // proof: validated above
  const count = head.getUint32(at.count, true);
  const checksum = head.getUint32(at.checksum, true);
  const payload = bytes.subarray(messageHeadBytes);
  const hasBatch = count > 0 && payload.byteLength > 0 && isWhole(baseValue + count);
  const copy: BatchCopy = { base, count, checksum, batch: payload };
  switch (kind) {
    case "store":
      return hasBatch ? { kind, slot, epoch, highWatermark, ...copy } : null;
    case "stored":
    case "backfilled":
      return { kind, slot, epoch, base, incarnation: mark };
    case "fenced-off":
      return { kind, slot, epoch, fence: other };
    case "in-limbo":
      return { kind, slot, epoch };
    case "list":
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
        incarnation: mark,
        digest,
      };
    }
    case "preempted":
      return { kind, slot, by: epoch, fence: other };
    case "recovery-store":
      return hasBatch ? { kind, slot, by: epoch, target: other, ...copy } : null;
    case "recovery-stored":
      return { kind, slot, by: epoch, target: other, base, incarnation: mark };
    case "copy-out":
      return { kind, slot, epoch: other, base, by: epoch };
    case "copied":
      if (flag === 1 && !hasBatch) return null;
      return { kind, slot, epoch: other, base, by: epoch, copy: flag === 1 ? copy : null };
    case "listed": {
      const digest = digestOf(payload);
      const range = { from: base, to: highWatermark };
      return digest === null ? null : { kind, slot, epoch, ...range, limbo: flag === 1, digest };
    }
    case "read":
      return {
        kind,
        request: mark,
        slot,
        offset: base,
        bytesMax: count,
        highWatermarkEpoch: epoch,
        highWatermark,
      };
    case "read-answer": {
      const answer = answerOf(answers[flag], epoch, copy, hasBatch);
      return answer === null ? null : { kind, request: mark, slot, answer };
    }
    case "sidecar":
      return { kind, slot, epoch, at: base, state: payload };
    case "sidecar-ask":
    case "word-ask":
    case "word":
      return { kind, slot, request: mark };
    case "sidecar-told": {
      const isCertain = flag === 1;
      return { kind, slot, request: mark, isCertain, epoch, at: base, state: payload };
    }
    case "headers-ask":
      return { kind, slot, request: mark, from: base, limit: highWatermark };
    case "headers-told": {
      const isCertain = flag === 1;
      return { kind, slot, request: mark, isCertain, next: base, headers: payload };
    }
    case "lookup-ask": {
      if (payload.byteLength !== 8) return null;
      const value = new DataView(payload.buffer, payload.byteOffset, 8).getFloat64(0, true);
      if (!Number.isSafeInteger(value)) return null;
      const by = flag === 0 ? "timestamp" : "max-timestamp";
      return { kind, slot, request: mark, by, value, from: base, limit: highWatermark };
    }
    case "lookup-told":
      return { kind, slot, request: mark, isCertain: flag === 1, batch: payload };
  }
}

function answerOf(
  kind: ReadAnswer["kind"] | undefined,
  epoch: LeaderEpoch,
  copy: BatchCopy,
  hasBatch: boolean,
): ReadAnswer | null {
  switch (kind) {
    case undefined:
      return null;
    case "present":
      return hasBatch ? { kind, epoch, copy } : null;
    case "trimmed":
      return { kind, logStart: copy.base };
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
  return digest.every(isWhole) ? digest : null;
}
