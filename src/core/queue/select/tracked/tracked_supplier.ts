// Reads the log for one tracked partition. The *scan* follows the end of the log, with or without fetches. A
// second read gets the record of the next job, if the cache has had no room for it.

import { run, type Steps } from "../../../../base/steps.ts";
import { acquisitionOf } from "../cached_records.ts";
import { RecordPage } from "../record_page.ts";
import { PageReader } from "../page_reader.ts";
import type { Delivery } from "../selector.ts";
import type {
  Demand,
  Failure,
  Locked,
  Offer,
  SuppliedPartition,
  Supplier,
  Supplies,
} from "../supplier.ts";
import { checkTrackedTopic } from "../topic_checks.ts";
import { DelayChecks } from "./delay_checks.ts";
import type { TrackedSelector } from "./tracked_selector.ts";

const cacheBytesMax = 32 * 1024 * 1024;
const scanBytes = 256 * 1024;
const rereadBytes = 128 * 1024;
/** Fetches get the error of a read for this long, while it is repeated. */
const failureMs = 1000;
/** After a load, deliveries wait this long for the scan, because a later job may have a higher priority. */
const startMs = 500;

export class TrackedSupplier implements Supplier {
  readonly #supplies: Supplies;
  readonly #partition: SuppliedPartition;
  readonly #state: TrackedSelector;
  readonly #reader: PageReader;
  readonly #checks: DelayChecks;
  /** The reads in flight. */
  readonly #reads = { scan: false, reread: false };
  readonly #start: { readonly end: number; readonly until: number };
  #failure: { readonly failure: Failure; readonly until: number } | null = null;
  #isOpen = true;

  constructor(supplies: Supplies, partition: SuppliedPartition, state: TrackedSelector) {
    const { partitions, now } = supplies.host;
    this.#supplies = supplies;
    this.#partition = partition;
    this.#state = state;
    this.#reader = new PageReader(supplies, partition, partition.owner, () => this.#isOpen);
    this.#checks = new DelayChecks(supplies.host, partition, state.order);
    this.#start = { end: partitions.highWatermarkOf(partition.slot), until: now + startMs };
  }

  get isPending(): boolean {
    const { archivingCount, queued } = this.#state;
    const isArchiving = archivingCount > 0 && !this.#supplies.stuck.has(this.#partition);
    const isScanning = this.#reads.scan && !this.#checks.isSlow;
    const isSearching = isScanning && (queued.jobCount === 0 || this.#isStarting);
    return this.#reads.reread || isSearching || isArchiving;
  }

  get #isStarting(): boolean {
    const { end, until } = this.#start;
    return this.#reads.scan && this.#supplies.host.now < until && this.#state.readOffset < end;
  }

  advance(): void {
    const { host, caches } = this.#supplies;
    const state = this.#state;
    const { rules, slot } = this.#partition;
    if (this.#checkTopic() !== null) return;
    const wasDirty = state.isDirty;
    state.cache.bytesMax = Math.min(cacheBytesMax, caches.fairBytes);
    state.isCompacted = host.image.slotTopic(slot)?.isCleaned === true;
    state.trim(host.partitions.logStartOf(slot));
    state.prepare(rules, host.now);
    state.limitRows(this.#canCharge);
    this.#checks.followMetadata();
    if (state.isDirty !== wasDirty) this.#partition.markChanged();
    state.order.pause();
    if (!this.#reads.scan && !state.isTableFull && this.#checks.canScan)
      this.#read("scan", state.readOffset);
  }

  countReady(wanted: number): number {
    const { host, caches } = this.#supplies;
    const state = this.#state;
    const { rules } = this.#partition;
    if (this.#checkTopic() !== null) return 0;
    this.advance();
    caches.update(this, state.cache.bytes);
    const room = this.#isStarting ? 0 : state.lockRoom(rules, host.now);
    const next = room === 0 ? Infinity : state.nextOffset(rules);
    if (state.cache.get(next) !== undefined) return Math.min(wanted, room, state.queued.jobCount);
    if (next < Infinity && !this.#reads.reread) this.#read("reread", next);
    return 0;
  }

  offer(_: Demand, wanted: number): Offer | Failure | null {
    const rejection = this.#checkTopic();
    if (rejection !== null) return { kind: "failure", ...rejection };
    const count = this.countReady(wanted);
    if (count > 0) return { kind: "offer", count, read: null, lock: this.#lock };
    const { failure = null, until = 0 } = this.#failure ?? {};
    return this.#supplies.host.now < until ? failure : null;
  }

  close(): void {
    this.#isOpen = false;
    this.#state.order.close();
    this.#supplies.caches.remove(this);
  }

  dropRecords(): void {
    this.#state.cache.clear();
  }

  readonly #canCharge = (bytes: number): boolean =>
    this.#supplies.host.budgets.state.canCharge(this.#partition.owner, bytes);

  /** A queue that is no longer meant to be tracked may finish its jobs. */
  #checkTopic() {
    const { group, slot, rules } = this.#partition;
    const topic = this.#supplies.host.image.slotTopic(slot);
    return topic === undefined || !rules.isTracked ? null : checkTrackedTopic(group, topic);
  }

  readonly #lock = (delivery: Delivery, bytesMax: number): Locked | null => {
    const { host } = this.#supplies;
    const state = this.#state;
    const partition = this.#partition;
    const locked = state.acquire(delivery, bytesMax, partition.rules, host.now);
    if (locked.length === 0) return null;
    const send = (): boolean => {
      // The rate window gets a deadline.
      if (partition.rules.rateLimitMax > 0) partition.markChanged();
      return state.send(locked, partition.rules, host.now);
    };
    const undo = (): void => {
      state.unlock(locked, partition.rules, host.now);
      partition.markChanged();
    };
    const { records, ranges } = acquisitionOf(locked);
    return { records, ranges, unsent: { send, undo } };
  };

  #read(purpose: "scan" | "reread", from: number): void {
    const steps = this.#reader.read(from, purpose === "scan" ? scanBytes : rereadBytes);
    if (steps === null) return;
    if ("code" in steps) return this.#fail(purpose, steps);
    this.#reads[purpose] = true;
    run(this.#take(purpose, from, steps), () => {
      this.#reads[purpose] = false;
      if (this.#isOpen) this.#partition.markChanged();
    });
  }

  *#take(purpose: "scan" | "reread", from: number, read: Steps<RecordPage | Failure>): Steps {
    const { host, caches } = this.#supplies;
    const state = this.#state;
    const page = yield* read;
    if (!this.#isOpen) return;
    // After a trim, the next `advance` moves on.
    const isTrimmed = from < host.partitions.logStartOf(this.#partition.slot);
    if (!(page instanceof RecordPage)) return isTrimmed ? undefined : this.#fail(purpose, page);
    this.#failure = null;
    if (purpose === "reread") state.reread(page);
    else {
      const verdicts = yield* this.#checks.check(page, state.nextNewOffset);
      if (!this.#isOpen) return;
      state.scan(page, this.#partition.rules, verdicts);
    }
    page.free();
    caches.update(this, state.cache.bytes);
  }

  #fail(purpose: "scan" | "reread", failure: Failure): void {
    this.#failure = { failure, until: this.#supplies.host.now + failureMs };
    if (purpose === "scan") this.#state.order.isBlocked = true;
  }
}
