// Finds erasure markers in a partition that this node leads. The key index says where to look, and the log
// confirms it. Where the index is incomplete, the leader scans the log for markers once, for all readers.
//
// Invariant: a search fails rather than miss a marker.

import { elementAt, viewOf } from "../../../base/arrays.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { batchesOf, batchHeaderBytes, RecordCursor } from "../../../wire/batch.ts";
import { isErasureBatch } from "../../../wire/erasure_markers.ts";
import { digestOfKey } from "../../../wire/record_keys.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { IndexView } from "../keys/index_view.ts";
import type { KeyIndexes } from "../keys/key_indexes.ts";
import { KeyTail } from "../keys/key_tail.ts";
import { anyMarkerDigest, markerDigestOf, withMarkerEntries } from "../keys/marker_entries.ts";
import type { RecordScan, RecordScans } from "../record_scan.ts";

export interface Marker {
  readonly offset: number;
  /** Unix ms. */
  readonly timestamp: number;
}

interface Logs {
  readonly keyIndexes: KeyIndexes;
  readonly scans: RecordScans;
  highWatermarkOf(slot: Slot): number;
}

/** The markers of one batch, by offset. */
type Markers = ReadonlyMap<number, Marker & { readonly key: Uint8Array }>;

export class MarkerSearch implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  /** The entries of the markers after the end of an incomplete index. */
  readonly #scanned = new Map<Slot, KeyTail>();

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  onLeadershipLost(slot: Slot): void {
    this.#scanned.delete(slot);
  }

  /**
   * Returns the last marker of each key in [from, limit), or null for a key without one. `limit` is at most
   * the high watermark. The whole result is null if the search must be repeated; it then continues its scan.
   */
  *findLast(
    slot: Slot,
    keys: readonly Uint8Array[],
    from: number,
    limit: number,
    owner: string,
  ): Steps<(Marker | null)[] | null> {
    const view = yield* this.#view(slot, from, limit);
    if (view === null) return null;
    const scan = this.#logs.scans.open(slot, owner);
    const found = keys.map((): Marker | null => null);
    let open = keys.map((key, index) => ({
      index,
      digest: markerDigestOf(digestOfKey(key)),
      bound: limit,
    }));
    while (open.length > 0 && from < limit) {
      const hints = yield* view.findBefore(open, from, limit, 1);
      if (hints.from > from && hints.offsets.some(({ length }) => length === 0)) return null;
      const candidates = open
        .map((probe, i) => ({ ...probe, bound: elementAt(hints.offsets, i)[0] ?? -1 }))
        .filter(({ bound }) => bound >= 0)
        .sort((a, b) => a.bound - b.bound);
      open = [];
      let batch: Markers = new Map();
      for (const probe of candidates) {
        if (!batch.has(probe.bound)) {
          const read = yield* this.#read(slot, scan, probe.bound);
          if (read === null) return null;
          batch = read;
        }
        const marker = batch.get(probe.bound);
        // A later marker has removed this one, or another key has the digest.
        if (marker === undefined || Buffer.compare(marker.key, elementAt(keys, probe.index)) !== 0)
          open.push(probe);
        else found[probe.index] = { offset: marker.offset, timestamp: marker.timestamp };
      }
    }
    return found;
  }

  /** Returns the first marker of any key in [from, limit), "none", or null like `findLast`. */
  *findFirst(slot: Slot, from: number, limit: number): Steps<Marker | "none" | null> {
    const view = yield* this.#view(slot, from, limit);
    if (view === null) return null;
    const scan = this.#logs.scans.open(slot, nodeOwner);
    for (let at = from; at < limit;) {
      const hints = yield* view.findFrom([{ digest: anyMarkerDigest, bound: at }], at, limit, 1);
      if (hints.to <= at) return null;
      for (const offset of hints.offsets) {
        const batch = yield* this.#read(slot, scan, offset);
        if (batch === null) return null;
        const marker = batch.get(offset);
        if (marker !== undefined) return { offset, timestamp: marker.timestamp };
      }
      at = hints.to;
    }
    return "none";
  }

  /** Returns a view that has the entries of all markers in [from, limit), or null. */
  *#view(slot: Slot, from: number, limit: number): Steps<IndexView | null> {
    const { keyIndexes, scans } = this.#logs;
    if (!keyIndexes.has(slot)) return null;
    const view = yield* keyIndexes.view(slot);
    const start = view.endFrom(from);
    let tail = this.#scanned.get(slot);
    if (start >= limit) {
      if (tail !== undefined && view.endFrom(tail.start) >= tail.end) this.#scanned.delete(slot);
      return view;
    }
    if (!keyIndexes.has(slot)) return null;
    // Readers start at different offsets, so the scan covers everything that the index lacks.
    const gapStart = view.endFrom(this.#env.image.logStartOf(slot));
    if (tail === undefined || tail.start > gapStart) {
      const scan = withMarkerEntries(scans.open(slot, nodeOwner), "markers");
      tail = new KeyTail(scan, gapStart, () => this.#logs.highWatermarkOf(slot));
      this.#scanned.set(slot, tail);
    }
    yield* tail.load(gapStart, limit);
    return tail.end >= limit ? view.endingWith(tail.partFrom(start)) : null;
  }

  /** Returns the markers of the first batch from the offset on, or null if the read fails. */
  *#read(slot: Slot, scan: RecordScan, offset: number): Steps<Markers | null> {
    const limit = this.#logs.highWatermarkOf(slot);
    if (offset >= limit) return null;
    const { records, nextOffset } = yield* scan.read({ from: offset, limit, bytesMax: 1 });
    if (nextOffset <= offset) return null;
    const markers = new Map<number, Marker & { readonly key: Uint8Array }>();
    const [stored] = batchesOf(records);
    if (stored === undefined || !isErasureBatch(viewOf(stored), 0)) return markers;
    const batch = new Uint8Array(stored);
    const section = batch.subarray(batchHeaderBytes);
    for (const cursor = new RecordCursor(batch, section); cursor.next();) {
      const key = section.subarray(cursor.keyStart, cursor.keyEnd);
      markers.set(cursor.offset, { offset: cursor.offset, timestamp: cursor.timestamp, key });
    }
    return markers;
  }
}
