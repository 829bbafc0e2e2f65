// Offers a fetch the read at a partition's lowest available offset, and acquires from what that returns.
//
// A fetch that takes a small part of a compressed batch first waits until a worker has expanded that part.
// The fetch then reads again, and gets only its own records. Later fetches use the same expansion.

import { viewOf } from "../../../../base/arrays.ts";
import { offset } from "../../../../base/ids.ts";
import { run } from "../../../../base/steps.ts";
import type { ReadOutcome } from "../../../../contracts/host/node_contract.ts";
import { batchBaseOffset, batchBytes, batchEndOffset, crcOf } from "../../../../wire/batch.ts";
import {
  abortedByProducer,
  expand,
  expandedBytesTarget,
  isDeliverable,
  readableRange,
} from "../batches.ts";
import { type Delivery, selectorKindOf } from "../selector.ts";
import {
  type Demand,
  type Failure,
  type Locked,
  type Offer,
  oversized,
  type SuppliedPartition,
  type Supplier,
  type Supplies,
} from "../supplier.ts";
import { acquireRead, type ReadBatches } from "./acquisition.ts";
import type { OffsetSelector } from "./offset_selector.ts";
import { RedrivenCopies } from "./redriven_copies.ts";
import { isWorthExpanding, trimBatch, withoutUnacquired } from "./trimmed_batches.ts";

/** The offsets [from, to) of a compressed batch. */
interface Expansion {
  readonly from: number;
  readonly to: number;
  /** Of the compressed batch, which compaction can replace. */
  readonly crc: number;
  /** Null if it has failed or was dropped. The compressed batch is then sent. */
  batch: Uint8Array | null;
}

/** The size of a partition's first read. Later ones follow from the size of its records. */
const firstReadBytes = 256 * 1024;
const readBytesMin = 8 * 1024;
/** Retries and new records are often in different batches. */
const expansionsMax = 4;

export class OffsetSupplier implements Supplier {
  #isExpanding = false;
  readonly #copies: RedrivenCopies;
  readonly #supplies: Supplies;
  readonly #partition: SuppliedPartition;
  readonly #state: OffsetSelector;
  /** From the last read. */
  #bytesPerOffset: number | null = null;
  /** Oldest first. */
  #expansions: Expansion[] = [];
  #isOpen = true;

  constructor(supplies: Supplies, partition: SuppliedPartition, state: OffsetSelector) {
    this.#supplies = supplies;
    this.#partition = partition;
    this.#state = state;
    this.#copies = new RedrivenCopies(supplies, partition);
  }

  get isPending(): boolean {
    return this.#isExpanding || this.#copies.isPending;
  }

  /** Before a switch to another selector, the running jobs must end. */
  get #canDeliver(): boolean {
    return this.#isOpen && !this.isPending && selectorKindOf(this.#partition.rules) === "by-offset";
  }

  countReady(wanted: number): number {
    const { partitions, now } = this.#supplies.host;
    const { rules, slot } = this.#partition;
    const end = rules.isReadCommitted
      ? partitions.transactions.lastStableOf(slot)
      : partitions.highWatermarkOf(slot);
    return this.#canDeliver ? this.#state.countReady(end, wanted, rules, now) : 0;
  }

  offer(demand: Demand, wanted: number): Offer | Failure | null {
    const { host } = this.#supplies;
    const state = this.#state;
    const { rules, slot, owner } = this.#partition;
    if (!this.#canDeliver) return null;
    // Locks take memory, so the members must first acknowledge the records that they hold.
    if (state.isMemoryShort && state.inFlightCount > 0) {
      host.budgets.state.recordRejection(owner);
      return null;
    }
    const wasDirty = state.isDirty;
    state.isCompacted = host.image.slotTopic(slot)?.isCleaned === true;
    state.trim(host.partitions.logStartOf(slot));
    if (state.isDirty !== wasDirty) this.#partition.markChanged();
    const from = state.nextOffset(rules, host.now);
    const range = readableRange(host, this.#partition, from, demand.owner);
    if (range === null) return null;
    const known = oversized(from, host.oversized.recall(slot, from));
    if (known !== null) return known;
    const estimate = this.#bytesPerOffset === null ? firstReadBytes : this.#bytesPerOffset * wanted;
    const bytes = Math.ceil(Math.max(1.125 * estimate, readBytesMin, demand.minBytes));
    const part = {
      slot,
      offset: offset(from),
      limit: offset(range.to),
      bytesMax: Math.min(bytes, demand.bytesMax),
      canDefer: demand.canDefer,
      skipsAborted: rules.isReadCommitted,
    };
    // A fetch that relies on the save of its locks has not had the state confirmed.
    const isCurrent = () => this.#partition.rules.repeatsAfterCrash === rules.repeatsAfterCrash;
    const lock: Offer["lock"] = (delivery, bytesMax, outcome) =>
      outcome && isCurrent() ? this.#lock(delivery, bytesMax, outcome, from, range.aborted) : null;
    return { kind: "offer", count: range.to - from, read: { part, end: range.lastStable }, lock };
  }

  close(): void {
    this.#isOpen = false;
    this.#supplies.caches.remove(this);
  }

  dropRecords(): void {
    for (const expansion of this.#expansions) expansion.batch = null;
  }

  #lock(
    delivery: Delivery,
    bytesMax: number,
    { records, nextOffset }: ReadOutcome,
    from: number,
    aborted: ReadBatches["aborted"],
  ): Locked | null {
    const { byteLength } = records;
    if (!this.#canDeliver || byteLength === 0 || delivery.room <= 0) return null;
    // Only the first batch may exceed max_bytes (KIP-74).
    if (byteLength > bytesMax && delivery.count > 0) return null;
    const view = viewOf(records);
    this.#bytesPerOffset = byteLength / Math.max(1, nextOffset - batchBaseOffset(view, 0));
    const first = records.subarray(0, batchBytes(view, 0));
    const isPartial =
      delivery.isExact &&
      isWorthExpanding(first, delivery.room) &&
      isDeliverable(view, 0, abortedByProducer(aborted));
    const expansion = isPartial ? this.#expansionOf(first, from) : null;
    if (isPartial && expansion === null) return null;
    const { isForOthers } = this.#copies;
    const read = { records, from, to: expansion?.to ?? Infinity, aborted, isForOthers };
    const acquired = acquireRead(
      this.#state,
      read,
      delivery,
      this.#partition.rules,
      this.#supplies.host.now,
    );
    if (acquired === null) return null;
    const { ranges } = acquired;
    const own = expansion?.batch ? trimBatch(expansion.batch, ranges, 0, Infinity) : null;
    const isSmaller = own !== null && own.byteLength < first.byteLength;
    const sent = isSmaller ? own : withoutUnacquired(acquired.records, ranges);
    if (this.#partition.rules.repeatsAfterCrash) return { records: sent, ranges, unsent: null };
    // The bytes of the read would not outlive the wait for the save.
    return { records: new Uint8Array(sent), ranges, unsent: this.#unsent(delivery, ranges) };
  }

  #unsent({ holder }: Delivery, ranges: Locked["ranges"]): Locked["unsent"] {
    const { host } = this.#supplies;
    const partition = this.#partition;
    const locks = { ranges, holder, until: host.now + partition.rules.lockMs };
    return {
      send: () => this.#state.send(locks, partition.rules, host.now),
      undo: () => {
        this.#state.unlock(locks, partition.rules, host.now);
        partition.markChanged();
      },
    };
  }

  /** Returns the expansion that has the batch's offset `from`, or starts it and returns null. */
  #expansionOf(stored: Uint8Array, from: number): Expansion | null {
    const crc = crcOf(stored);
    const known = this.#expansions.find(
      (each) => each.crc === crc && each.from <= from && from < each.to,
    );
    if (known !== undefined) return known;
    const end = batchEndOffset(viewOf(stored), 0);
    this.#isExpanding = true;
    run(expand(this.#supplies, stored, from, this.#partition.owner), (part) => {
      this.#isExpanding = false;
      if (!this.#isOpen) return;
      const batch =
        part !== null && part.batch.byteLength <= 2 * expandedBytesTarget ? part.batch : null;
      const kept = this.#expansions.filter(({ to }) => to > this.#state.startOffset);
      this.#expansions = [...kept, { from, to: part?.to ?? end, crc, batch }].slice(-expansionsMax);
      const bytes = this.#expansions.reduce((sum, each) => sum + (each.batch?.byteLength ?? 0), 0);
      this.#supplies.caches.update(this, bytes);
      this.#partition.markChanged();
    });
    return null;
  }
}
