// Transaction markers (KIP-98): control batches with one record. Big-endian:
//
//   key    version int16 (0), type int16 (0 abort, 1 commit)
//   value  version int16 (0), coordinator epoch int32

import { viewOf } from "../base/arrays.ts";
import { Attribute } from "../contracts/log/batch_summary.ts";
import { batchAttributes, batchEndOffset, batchProducerEpoch, batchProducerId } from "./batch.ts";
import { buildBatch, readBatch } from "./records.ts";
import { isRedrivenBatch } from "./redriven_jobs.ts";
import { isRejected } from "./rejection.ts";

/** The `isolation_level` of Fetch and ListOffsets, by the name in Kafka's consumer config. */
export const IsolationLevel = { read_uncommitted: 0, read_committed: 1 } as const;
export type Isolation = keyof typeof IsolationLevel;
/** Of Pyralog's own readers. Kafka's clients send their own level in every request. */
export const defaultIsolation: Isolation = "read_committed";

export interface Marker {
  readonly producerId: number;
  readonly producerEpoch: number;
  readonly coordinatorEpoch: number;
  readonly isCommit: boolean;
}

/** The size of a marker's batch. */
export const markerBatchBytes = 78;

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

/** Selects the batches of one partition's Fetch response that a consumer delivers (KIP-98). */
export class BatchFilter {
  /** The aborted transactions that have not started yet, latest first. */
  readonly #upcoming: AbortedTransaction[];
  readonly #abortedProducers = new Set<number>();

  readonly #skipsRedriven: boolean;

  /** A consumer group `skipsRedriven`, because it has had those records before (ADR 437). */
  constructor(aborted: readonly AbortedTransaction[] | null, skipsRedriven = false) {
    this.#skipsRedriven = skipsRedriven;
    this.#upcoming = aborted?.toSorted((a, b) => b.firstOffset - a.firstOffset) ?? [];
  }

  /** Call for every batch, in order. Returns false for a control batch and for aborted records. */
  accept(view: DataView, at: number): boolean {
    const attributes = batchAttributes(view, at);
    const isControl = (attributes & Attribute.control) !== 0;
    if ((attributes & Attribute.transactional) === 0)
      return !isControl && !(this.#skipsRedriven && isRedrivenBatch(view, at));
    const end = batchEndOffset(view, at);
    const started = this.#upcoming.findLastIndex(({ firstOffset }) => firstOffset >= end) + 1;
    for (const { producerId } of this.#upcoming.splice(started))
      this.#abortedProducers.add(producerId);
    const marker = readMarker(new Uint8Array(view.buffer, view.byteOffset, view.byteLength), at);
    if (marker?.isCommit === false) this.#abortedProducers.delete(marker.producerId);
    return !isControl && !this.#abortedProducers.has(batchProducerId(view, at));
  }
}

export interface AbortedTransaction {
  readonly producerId: number;
  readonly firstOffset: number;
}
