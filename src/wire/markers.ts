// Transaction markers (KIP-98): control batches with one record. Big-endian:
//
//   key    version int16 (0), type int16 (0 abort, 1 commit)
//   value  version int16 (0), coordinator epoch int32

import { viewOf } from "../base/arrays.ts";
import { Attribute } from "../base/batch_summary.ts";
import { batchAttributes, batchProducerEpoch, batchProducerId } from "./batch.ts";
import { buildBatch, readBatch } from "./records.ts";
import { isRejected } from "./rejection.ts";

/** The `isolation_level` of Fetch and ListOffsets that hides open and aborted transactions. */
export const readCommitted = 1;

export interface Marker {
  readonly producerId: number;
  readonly producerEpoch: number;
  readonly coordinatorEpoch: number;
  readonly isCommit: boolean;
}

/** Returns the marker's batch, with the timestamp `wall` (Unix ms). */
export function buildMarker(marker: Marker, wall: number): Uint8Array {
  const { producerId, producerEpoch, coordinatorEpoch, isCommit } = marker;
  const key = Uint8Array.of(0, 0, 0, Number(isCommit));
  const value = new Uint8Array(6);
  viewOf(value).setInt32(2, coordinatorEpoch);
  const attributes = Attribute.transactional | Attribute.control;
  return buildBatch([{ key, value, timestamp: Math.floor(wall) }], {
    producerId,
    producerEpoch,
    attributes,
  });
}

/** Decodes the batch at position `at`. Returns null for data and for other control batches. */
export function readMarker(bytes: Uint8Array, at: number): Marker | null {
  const view = viewOf(bytes);
  if ((batchAttributes(view, at) & Attribute.control) === 0) return null;
  const records = readBatch(bytes, at);
  const { key, value } = (isRejected(records) ? undefined : records[0]) ?? {};
  if (!key || !value || key.byteLength < 4 || value.byteLength < 6) return null;
  const type = viewOf(key).getUint16(2);
  if (type > 1) return null;
  return {
    producerId: batchProducerId(view, at),
    producerEpoch: batchProducerEpoch(view, at),
    coordinatorEpoch: viewOf(value).getInt32(2),
    isCommit: type === 1,
  };
}
