// The headers of the batches that this node has stored most recently, in one ring for all partitions.
// They let a new leader replay what follows a producer snapshot without a disk read (ADR 14).
//
// Invariant: the ring has every batch of a partition that the store has at or above `completeFrom`.
// It may also have duplicates and truncated batches, which a load skips.

import { ensureCapacity, f64At, viewOf } from "../../../base/arrays.ts";
import { type LeaderEpoch, type Offset, offset, type Slot } from "../../../base/ids.ts";
import type { HeadersOutcome, OpenedPartition } from "../../../contracts/host/node_contract.ts";
import { recentHeadersBytes } from "../../../limits/limits.ts";
import { scaleToLimit } from "../../../limits/memory_plan.ts";
import { batchBaseOffset, batchEndOffset, stampBatch } from "../../../wire/batch.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import { headerBytesAt } from "./header_replay.ts";

/**
 * An entry starts with a header or a whole marker. `distance` leads back to the partition's previous
 * entry. Both fields are uint32.
 */
const Entry = { slot: 80, distance: 84, bytes: 88 } as const;

export class RecentHeaders implements PartitionFeature {
  /** In headers. Simulations lower both, before the first batch. */
  limits = { ring: Math.floor(recentHeadersBytes / Entry.bytes), page: 8192 };
  readonly #env: Environment;
  #ring = new Uint8Array(0);
  #view = viewOf(this.#ring);
  /** Entries are numbered from 1, and this is the newest. */
  #count = 0;
  /** By slot: the number of the newest entry, or 0. */
  #newest = new Float64Array(0);
  /** By slot: entries up to this number belong to an earlier replica. */
  #staleTo = new Float64Array(0);
  #completeFrom = new Float64Array(0);

  constructor(env: Environment) {
    this.#env = env;
  }

  onSlotsAdded(count: number): void {
    this.#newest = ensureCapacity(this.#newest, count);
    this.#staleTo = ensureCapacity(this.#staleTo, count);
    this.#completeFrom = ensureCapacity(this.#completeFrom, count);
  }

  onStored(slot: Slot, { end, isCorrupt }: OpenedPartition): void {
    this.#newest[slot] = 0;
    this.#staleTo[slot] = this.#count;
    // Corruption may hide batches beyond `end`.
    this.#completeFrom[slot] = isCorrupt ? Infinity : end;
  }

  /** Records that the store has a batch which ends at `end` and is not in the ring. */
  skip(slot: number, end: number): void {
    if (end > f64At(this.#completeFrom, slot)) this.#completeFrom[slot] = end;
  }

  /** Call this or `skip` for every batch that the store accepts. */
  add(slot: Slot, epoch: LeaderEpoch, base: Offset, batch: Uint8Array): void {
    if (base < f64At(this.#completeFrom, slot)) return;
    const at = this.#allocate();
    const view = this.#view;
    this.#ring.set(batch.subarray(0, Entry.slot), at);
    stampBatch(view, at, base, epoch);
    const distance = Math.min(this.limits.ring, this.#count - f64At(this.#newest, slot));
    view.setUint32(at + Entry.slot, slot);
    view.setUint32(at + Entry.distance, distance);
    this.#newest[slot] = this.#count;
    if (headerBytesAt(view, at) > Entry.slot) this.skip(slot, batchEndOffset(view, at));
  }

  /** Returns the position of a new entry, which replaces the oldest once the ring is full. */
  #allocate(): number {
    if (this.#count === 0) {
      this.limits.ring = Math.max(1, scaleToLimit(this.limits.ring, this.#env.settings.memory));
      this.#ring = new Uint8Array(this.limits.ring * Entry.bytes);
      this.#view = viewOf(this.#ring);
    }
    this.#count += 1;
    const at = this.#positionOf(this.#count);
    const slot = this.#view.getUint32(at + Entry.slot);
    if (this.#count - this.limits.ring > f64At(this.#staleTo, slot))
      this.skip(slot, batchEndOffset(this.#view, at));
    return at;
  }

  #positionOf(entry: number): number {
    return (entry % this.limits.ring) * Entry.bytes;
  }

  /** Returns a page of the batches that start in [from, limit), or null if only the store has all. */
  read(slot: Slot, from: Offset, limit: Offset): HeadersOutcome | null {
    if (from < f64At(this.#completeFrom, slot)) return null;
    const view = this.#view;
    const found: { at: number; base: number }[] = [];
    const overwrittenTo = Math.max(0, this.#count - this.limits.ring);
    for (let entry = f64At(this.#newest, slot); entry > overwrittenTo;) {
      const at = this.#positionOf(entry);
      const base = batchBaseOffset(view, at);
      if (base >= from && base < limit) found.push({ at, base });
      entry -= view.getUint32(at + Entry.distance);
    }
    found.reverse().sort((a, b) => a.base - b.base);
    // Entries with the same base offset stay in one page.
    const lastBase = found[this.limits.page - 1]?.base ?? limit;
    const page = found.filter(({ base }) => base <= lastBase);
    const headers = new Uint8Array(page.length * Entry.slot);
    let size = 0;
    for (const { at } of page) {
      const header = this.#ring.subarray(at, at + headerBytesAt(view, at));
      headers.set(header, size);
      size += header.byteLength;
    }
    const nextOffset = offset(found[page.length]?.base ?? limit);
    return { status: "ok", headers: headers.subarray(0, size), nextOffset };
  }
}
