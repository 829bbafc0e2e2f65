// Reads the log for one ordered partition, as far as its fetches need records, and offers them from the cache.
//
// It has one read in flight. That continues the scan, or finds the records of keys whose cache is empty,
// and those take turns. The scan keeps its page until it has used it up, because every record that it
// takes early would be part of each save.

import { run, type Steps } from "../../../../base/steps.ts";
import type { ReadOutcome } from "../../../../contracts/host/node_contract.ts";
import type { DeliveryState } from "../../../../contracts/log/share.ts";
import type { RecordScan, StableRange } from "../../../partition/partition.ts";
import { readableRange } from "../batches.ts";
import { acquisitionOf } from "../cached_records.ts";
import type { Delivery } from "../selector.ts";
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
import { KeyHandover } from "./key_handover.ts";
import { pageOf, RecordPage } from "../record_page.ts";
import type { KeySelector } from "./key_selector.ts";
import { checkOrderedTopic } from "../topic_checks.ts";

const cacheBytesMax = 32 * 1024 * 1024;
/** A read returns this much, or one batch. */
const readBytes = 256 * 1024;
/** Fetches get the error of a read for this long, while the scan repeats that read. */
const failureMs = 1000;

export class KeySupplier implements Supplier {
  readonly #supplies: Supplies;
  readonly #partition: SuppliedPartition;
  readonly #state: KeySelector;
  readonly #scan: RecordScan;
  /** What the scan has not used of its last read. */
  #page: RecordPage | null = null;
  #isReading = false;
  #readCount = 0;
  #failure: { readonly failure: Failure; readonly until: number } | null = null;
  #handover: KeyHandover | null = null;
  #isOpen = true;

  constructor(supplies: Supplies, partition: SuppliedPartition, state: KeySelector) {
    this.#supplies = supplies;
    this.#partition = partition;
    this.#state = state;
    this.#scan = supplies.host.partitions.scans.open(
      partition.slot,
      partition.owner,
      () => this.#isOpen,
    );
  }

  /** A key goes on once its dead letter is written. */
  get isPending(): boolean {
    const isArchiving =
      this.#state.archivingCount > 0 && !this.#supplies.stuck.has(this.#partition);
    return this.#isReading || isArchiving || this.#handover?.isReading === true;
  }

  countReady(wanted: number): number {
    return this.#checkTopic() === null ? this.#fill(wanted) : 0;
  }

  offer(_: Demand, wanted: number): Offer | Failure | null {
    const rejection = this.#checkTopic();
    if (rejection !== null) return { kind: "failure", ...rejection };
    const count = this.#fill(wanted);
    if (count > 0) return { kind: "offer", count, read: null, lock: this.#lock };
    if (this.#partition.rules.isTracked) return this.#handover?.failure ?? null;
    const { failure = null, until = 0 } = this.#failure ?? {};
    return this.#supplies.host.now < until ? failure : null;
  }

  handOver(): DeliveryState | null {
    const supplies = this.#supplies;
    const partition = this.#partition;
    const state = this.#state;
    if (!partition.rules.isTracked || state.inFlightCount + state.archivingCount > 0) return null;
    state.trim(
      supplies.host.partitions.logStartOf(partition.slot),
      partition.rules,
      supplies.host.now,
    );
    this.#handover ??= new KeyHandover(supplies, partition, state, () => this.#isOpen);
    return this.#handover.advance();
  }

  close(): void {
    this.#isOpen = false;
    this.#dropPage();
    this.#supplies.caches.remove(this);
  }

  dropRecords(): void {
    this.#dropPage();
    this.#state.dropCache();
  }

  #checkTopic() {
    const { image } = this.#supplies.host;
    const topic = image.slotTopic(this.#partition.slot);
    return topic === undefined ? null : checkOrderedTopic(image, this.#partition.group, topic);
  }

  readonly #lock = (delivery: Delivery, bytesMax: number): Locked | null => {
    const { host } = this.#supplies;
    const state = this.#state;
    const partition = this.#partition;
    const locked = state.acquire(delivery, bytesMax, partition.rules, host.now);
    if (locked.length === 0) return null;
    const send = (): boolean => state.send(locked, partition.rules, host.now);
    const undo = (): void => {
      state.unlock(locked, partition.rules, host.now);
      partition.markChanged();
    };
    const { records, ranges } = acquisitionOf(locked);
    return { records, ranges, unsent: { send, undo } };
  };

  /** Returns how many records can be locked now, up to `wanted`. If a read could raise that, it starts one. */
  #fill(wanted: number): number {
    const { host, caches } = this.#supplies;
    const state = this.#state;
    const { rules, slot } = this.#partition;
    const count = Math.min(wanted, state.lockRoom(rules));
    // A job that started now would escape the limits of the tracked queue.
    if (count === 0 || rules.isTracked) return 0;
    const wasDirty = state.isDirty;
    state.cache.bytesMax = Math.min(cacheBytesMax, caches.fairBytes);
    state.isCompacted = host.image.slotTopic(slot)?.isCleaned === true;
    state.trim(host.partitions.logStartOf(slot), rules, host.now);
    state.takeRetries(count, rules, host.now);
    if (this.#page !== null && this.#hasRoom) state.scan(this.#page, count, rules);
    if (this.#page !== null && this.#page.to <= state.scanOffset) this.#dropPage();
    if (state.isDirty !== wasDirty) this.#partition.markChanged();
    this.#charge();
    if (!this.#isReading && this.#hasRoom)
      this.#startRead(this.#page === null && state.readyCount < count);
    return Math.min(count, state.readyCount);
  }

  /** Heads are cached beyond the limit, so large ones must be delivered before more are read. */
  get #hasRoom(): boolean {
    const { readyCount, cache } = this.#state;
    return readyCount === 0 || cache.bytes < 1.5 * cache.bytesMax;
  }

  #charge(): void {
    this.#supplies.caches.update(this, this.#state.cache.bytes + (this.#page?.bytes ?? 0));
  }

  #dropPage(): void {
    this.#page?.free();
    this.#page = null;
  }

  #startRead(needsScan: boolean): void {
    const { host } = this.#supplies;
    const { slot, owner } = this.#partition;
    const reread = this.#state.rereadOffset(this.#readCount % 4 < 2 ? "lowest" : "oldest");
    const candidates = needsScan ? [this.#state.scanOffset, reread] : [reread];
    if (this.#readCount % 2 === 1) candidates.reverse();
    for (const from of candidates) {
      const range = readableRange(host, this.#partition, from, owner);
      if (range === null) continue;
      this.#readCount += 1;
      const known = oversized(from, host.oversized.recall(slot, from));
      if (known !== null) {
        this.#fail(known);
        continue;
      }
      this.#isReading = true;
      return run(this.#read(from, range), (page) => this.#onPage(page, from === reread));
    }
  }

  #read(from: number, range: StableRange): Steps<RecordPage | null> {
    const skipsAborted = this.#partition.rules.isReadCommitted;
    const bounds = { from, limit: range.to, bytesMax: readBytes, skipsAborted };
    return this.#scan.readWith(bounds, (outcome) => this.#decode(outcome, from, range));
  }

  *#decode(outcome: ReadOutcome, from: number, range: StableRange): Steps<RecordPage | null> {
    const result = yield* pageOf(this.#supplies, this.#partition, outcome, from, range);
    if (result instanceof RecordPage) return result;
    // After a trim, the next `#fill` moves on.
    const { partitions } = this.#supplies.host;
    if (this.#isOpen && from >= partitions.logStartOf(this.#partition.slot)) this.#fail(result);
    return null;
  }

  #fail(failure: Failure): void {
    this.#failure = { failure, until: this.#supplies.host.now + failureMs };
  }

  #onPage(page: RecordPage | null, isReread: boolean): void {
    this.#isReading = false;
    if (!this.#isOpen) return;
    this.#partition.markChanged();
    if (page === null) return;
    this.#failure = null;
    if (isReread) {
      this.#state.reread(page);
      page.free();
    } else this.#page = page;
    this.#charge();
  }
}
