// The frame that carries one turn's `store`, `stored` and `release` messages to a node, for all
// partitions. As a message of its own, each would need a header checksum and a step of the
// receiver's core. The frame also carries each `seal`, and each `sealed` that
// has no batch to list and no reservation (ADR 150). All numbers are little-endian.
//
//   0 type u8    4 row count u32    8 rows    then a CRC-32C of all that, and the batches in row order
//
// A row:
//
//    0 topic ID, 16 bytes   16 partition u32   20 message type u32   24 epoch i32   28 batch bytes u32
//   32 base or `storedTo` f64   40 high watermark or `lastBase` f64   48 offset count or incarnation f64
//
// The epoch of a `seal` or `sealed` is the recovering one, and it has the target in place of a base.
//
// A batch is protected by its own CRC. That omits its base offset and leader epoch, which the store
// overwrites with those of the row.

import { viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import {
  type LeaderEpoch,
  leaderEpoch,
  type Offset,
  type Slot,
  type TopicId,
  topicId,
} from "../../../base/ids.ts";
import { type HasPortions, isPortionFull, portionSizes } from "../../../limits/portions.ts";
import type { Effects } from "../../../contracts/host/node_contract.ts";
import { isUnsigned } from "../../../contracts/peer_fields.ts";
import { batchBytes, batchCrc, batchHeaderBytes } from "../../../wire/batch.ts";
import { readUuid, writeUuid } from "../../../wire/text.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";
import { noDigest } from "../../replication/replication.ts";
import { batchCrcStart, type MessageOf, messageTables } from "./peer_messages.ts";

export type RowMessage = MessageOf<"store" | "stored" | "release" | "seal" | "sealed">;

/** It follows the types of `messageTables`. */
export const rowFrameType = 42;
const headerBytes = 8;
const rowBytes = 56;
const checksumBytes = 4;
const rowsMax = portionSizes.rowsPerFrame;
/** A larger frame would save nothing, and its first batch could not be stored before its last arrives. */
export const rowFrameBytesMax = 256 * 1024;
const magicAt = 16;

const { store, stored, release, seal, sealed } = messageTables;
const types = {
  store: store.type,
  stored: stored.type,
  release: release.type,
  seal: seal.type,
  sealed: sealed.type,
};

/** Whether a row can express the response. */
export function isPlainSealed({ digest, limbo, isProven }: MessageOf<"sealed">): boolean {
  return digest.length === 0 && !limbo && isProven;
}

/** Collects the messages for one node. It refers to their batches until `take`. */
export class RowFrameWriter {
  /** The size of the frame so far, or 0 if it has no rows. */
  bytes = 0;
  readonly #head = new Uint8Array(headerBytes + rowsMax * rowBytes + checksumBytes);
  readonly #view = viewOf(this.#head);
  /** The topic ID that each row already has. Most frames repeat those of the last one. */
  readonly #topics: (TopicId | null)[] = [];
  #rowCount = 0;
  /** `take` replaces the first with the rows that are in use. */
  #parts: Uint8Array[] = [this.#head];

  isFull(settings: HasPortions): boolean {
    return (
      isPortionFull(settings, "rowsPerFrame", this.#rowCount) || this.bytes >= rowFrameBytesMax
    );
  }

  /** Requires a frame that is not full. */
  add(message: RowMessage, topic: TopicId, partition: number): void {
    const view = this.#view;
    const row = this.#rowCount;
    const at = headerBytes + row * rowBytes;
    if (this.#topics[row] !== topic) writeUuid(this.#head, at, topic);
    this.#topics[row] = topic;
    this.#rowCount += 1;
    this.bytes += row === 0 ? headerBytes + rowBytes + checksumBytes : rowBytes;
    view.setUint32(at + 16, partition, true);
    view.setUint32(at + 20, types[message.kind], true);
    view.setUint32(at + 28, message.kind === "store" ? message.batch.byteLength : 0, true);
    if (message.kind === "seal" || message.kind === "sealed") return this.#addSeal(at, message);
    view.setInt32(at + 24, message.epoch, true);
    if (message.kind === "release")
      return this.#fill(at, message.storedTo, message.highWatermark, message.incarnation);
    if (message.kind === "stored")
      return this.#fill(at, message.base, message.lastBase, message.incarnation);
    const { batch, base, highWatermark, count } = message;
    this.#fill(at, base, highWatermark, count);
    this.#parts.push(batch);
    this.bytes += batch.byteLength;
  }

  #addSeal(at: number, message: MessageOf<"seal" | "sealed">): void {
    this.#view.setInt32(at + 24, message.by, true);
    if (message.kind === "seal") return this.#fill(at, message.target, 0, 0);
    assert(isPlainSealed(message), "a row omits nothing of a response");
    this.#fill(at, message.target, message.highWatermark, message.incarnation);
  }

  #fill(at: number, first: number, second: number, third: number): void {
    this.#view.setFloat64(at + 32, first, true);
    this.#view.setFloat64(at + 40, second, true);
    this.#view.setFloat64(at + 48, third, true);
  }

  /** Returns the parts of the frame, which are valid until the next `add`, and starts a new one. */
  take(effects: Pick<Effects, "crc32c">): readonly Uint8Array[] {
    const parts = this.#parts;
    const head = this.#head;
    const end = headerBytes + this.#rowCount * rowBytes;
    this.#view.setUint32(0, rowFrameType, true);
    this.#view.setUint32(4, this.#rowCount, true);
    this.#view.setUint32(end, effects.crc32c(head, 0, end), true);
    // The checksum has overwritten the start of the next row.
    this.#topics[this.#rowCount] = null;
    parts[0] = head.subarray(0, end + checksumBytes);
    this.#parts = [head];
    this.#rowCount = 0;
    this.bytes = 0;
    return parts;
  }
}

/**
 * Passes each message of the frame to `deliver`, except those for unknown partitions. A batch is a view
 * of `bytes`. Stops at the first fault, and returns it.
 */
export function readRowFrame(
  bytes: Uint8Array,
  { image, effects }: { readonly image: ClusterImage; readonly effects: Pick<Effects, "crc32c"> },
  deliver: (message: RowMessage) => void,
): "malformed" | "corrupt" | null {
  if (bytes.byteLength < headerBytes) return "malformed";
  const view = viewOf(bytes);
  const rowsEnd = headerBytes + view.getUint32(4, true) * rowBytes;
  let batchAt = rowsEnd + checksumBytes;
  if (batchAt > bytes.byteLength) return "corrupt";
  if (effects.crc32c(bytes, 0, rowsEnd) !== view.getUint32(rowsEnd, true)) return "corrupt";
  for (let at = headerBytes; at < rowsEnd; at += rowBytes) {
    const start = batchAt;
    batchAt += view.getUint32(at + 28, true);
    if (batchAt > bytes.byteLength) return "malformed";
    const topic = image.topicById(topicId(readUuid(view, at)));
    const slot = topic?.slotOf(view.getUint32(at + 16, true));
    if (slot === undefined) continue;
    const message = readRow(bytes, view, at, slot, start, batchAt);
    if (message === null) return "malformed";
    const isCorrupt =
      message.kind === "store" &&
      (batchBytes(view, start) !== batchAt - start ||
        bytes[start + magicAt] !== 2 ||
        effects.crc32c(bytes, start + batchCrcStart, batchAt) !== message.checksum);
    if (isCorrupt) return "corrupt";
    deliver(message);
  }
  return null;
}

/** Returns null if a field is out of range. The row's batch is at [start, end). */
function readRow(
  bytes: Uint8Array,
  view: DataView,
  at: number,
  slot: Slot,
  start: number,
  end: number,
): RowMessage | null {
  const epoch = view.getInt32(at + 24, true) as LeaderEpoch; // proof: checked below
  const base = view.getFloat64(at + 32, true) as Offset; // proof: checked below
  const second = view.getFloat64(at + 40, true) as Offset; // proof: checked below
  const third = view.getFloat64(at + 48, true);
  if (epoch < 0 || !isUnsigned(base) || !isUnsigned(second) || !isUnsigned(third)) return null;
  switch (view.getUint32(at + 20, true)) {
    case types.store: {
      const isValid = third > 0 && third < 2 ** 32 && isUnsigned(base + third);
      if (!isValid || end - start < batchHeaderBytes) return null;
      const checksum = batchCrc(view, start);
      const batch = bytes.subarray(start, end);
      return {
        kind: "store",
        slot,
        epoch,
        highWatermark: second,
        base,
        count: third,
        checksum,
        batch,
      };
    }
    case types.stored:
      return { kind: "stored", slot, epoch, base, lastBase: second, incarnation: third };
    case types.release:
      return {
        kind: "release",
        slot,
        epoch,
        highWatermark: second,
        storedTo: base,
        incarnation: third,
      };
    case types.seal:
      return base < epoch ? { kind: "seal", slot, by: epoch, target: leaderEpoch(base) } : null;
    case types.sealed:
      if (base >= epoch) return null;
      return {
        kind: "sealed",
        slot,
        by: epoch,
        target: leaderEpoch(base),
        highWatermark: second,
        limbo: false,
        isProven: true,
        incarnation: third,
        digest: noDigest,
      };
    default:
      return null;
  }
}
