// Reads the log for the ordered groups of this node, as far as their fetches need records (ADR 232).
//
// A partition has one read in flight. It continues the scan, or finds the records of keys whose cache is
// empty, and those take turns. The scan keeps its page until it has used it up, because every record
// that it takes early would be part of each save. The caches of all partitions share a part of the
// `state` pool, and the one that was used least recently is dropped first.

import { Deadlines } from "../../../base/deadlines.ts";
import { run } from "../../../base/steps.ts";
import type { Holding } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import type { OrderedPartition } from "./ordered_partition.ts";
import { type PageReads, readKeyPage, RecordPage, type ScanFailure } from "./key_page.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import type { ShareHost } from "../share_host.ts";

interface Scan {
  readonly state: OrderedPartition;
  page: RecordPage | null;
  isReading: boolean;
  readCount: number;
  /** Of the last read. No other starts for `retryMs`. */
  failure: ScanFailure | null;
  /** What the node's total includes for this partition. */
  bytes: number;
}

const poolFraction = 1 / 8;
const partitionCacheBytesMax = 8 * 1024 * 1024;
/** A read holds up to a batch and a page outside the caches. */
const readsMax = 32;
const retryMs = 200;
/** The cost of a page's keys, in the units of the work queue. */
const pageCost = 10_000;

export class KeyScans {
  readonly #host: ShareHost;
  readonly #pages: PageReads;
  /** Least recently used first. */
  readonly #scans = new Map<LoadedPartition, Scan>();
  /** These need a read, while the node has `readsMax` in flight. */
  readonly #waiting = new Set<LoadedPartition>();
  readonly #retries = new Deadlines<LoadedPartition>();
  #memory: Holding | null = null;
  #readCount = 0;

  constructor(host: ShareHost, pages: PageReads) {
    this.#host = host;
    this.#pages = pages;
  }

  /** Whether more records may become ready without any change. */
  isReading(loaded: LoadedPartition): boolean {
    return this.#scans.get(loaded)?.isReading === true || this.#waiting.has(loaded);
  }

  failureOf(loaded: LoadedPartition): ScanFailure | null {
    return this.#scans.get(loaded)?.failure ?? null;
  }

  /**
   * Returns how many records can be locked now, up to `wanted`. If a read could raise that, it starts one,
   * whose end changes the partition.
   */
  fill(loaded: LoadedPartition, wanted: number): number {
    const { state, rules, slot } = loaded;
    if (!state?.isOrdered) return 0;
    const count = Math.min(wanted, state.lockRoom(rules));
    if (count === 0) return 0;
    const scan = this.#touch(loaded, state);
    const wasDirty = state.isDirty;
    state.trim(this.#host.partitions.logStartOf(slot));
    state.takeRetries(count, rules);
    if (scan.page !== null && this.#hasRoom(state)) state.scan(scan.page, count, rules);
    if (scan.page !== null && scan.page.to <= state.scanOffset) dropPage(scan);
    if (state.isDirty !== wasDirty) loaded.markChanged();
    this.#charge(scan);
    if (!scan.isReading && scan.failure === null && this.#hasRoom(state))
      this.#startRead(loaded, scan, scan.page === null && state.readyCount < count);
    return Math.min(count, state.readyCount);
  }

  forget(loaded: LoadedPartition): void {
    const scan = this.#scans.get(loaded);
    if (scan === undefined) return;
    this.#memory?.resize(this.#memory.amount - scan.bytes);
    this.#scans.delete(loaded);
    this.#waiting.delete(loaded);
    this.#retries.cancel(loaded);
  }

  tick(): void {
    this.#retries.advance(this.#host.now, (loaded) => {
      const scan = this.#scans.get(loaded);
      if (scan !== undefined) scan.failure = null;
      loaded.markChanged();
    });
  }

  get #bytesMax(): number {
    return poolFraction * this.#host.budgets.state.capacity;
  }

  /** Heads are cached beyond the limit, so large ones must be delivered before more are read. */
  #hasRoom(state: OrderedPartition): boolean {
    return state.readyCount === 0 || state.cachedBytes < 1.5 * state.cacheBytesMax;
  }

  #touch(loaded: LoadedPartition, state: OrderedPartition): Scan {
    if (this.#scans.get(loaded)?.state !== state) this.forget(loaded);
    const fresh = { state, page: null, isReading: false, readCount: 0, failure: null, bytes: 0 };
    const scan = this.#scans.get(loaded) ?? fresh;
    this.#scans.delete(loaded);
    this.#scans.set(loaded, scan);
    state.cacheBytesMax = Math.min(partitionCacheBytesMax, this.#bytesMax / this.#scans.size);
    return scan;
  }

  #charge(scan: Scan): void {
    const memory = (this.#memory ??= this.#host.budgets.state.hold(nodeOwner));
    const update = (each: Scan): void => {
      const bytes = each.state.cachedBytes + (each.page?.bytes ?? 0);
      memory.resize(memory.amount + bytes - each.bytes);
      each.bytes = bytes;
    };
    update(scan);
    for (const other of this.#scans.values()) {
      if (memory.amount <= this.#bytesMax) return;
      if (other === scan || other.bytes === 0) continue;
      dropPage(other);
      other.state.dropCache();
      update(other);
    }
  }

  #startRead(loaded: LoadedPartition, scan: Scan, needsScan: boolean): void {
    const { partitions, work } = this.#host;
    const { slot, owner, rules } = loaded;
    const { state } = scan;
    const rangeAt = (from: number) => {
      const end = partitions.highWatermarkOf(slot);
      if (from >= end) return null;
      const range = rules.isReadCommitted
        ? partitions.transactions.stableRange(slot, from, undefined, owner)
        : { to: end, aborted: [] };
      return range !== null && from < range.to ? range : null;
    };
    const unread = state.unreadOffset(scan.readCount % 4 < 2 ? "lowest" : "oldest");
    const candidates = needsScan ? [state.scanOffset, unread] : [unread];
    if (scan.readCount % 2 === 1) candidates.reverse();
    for (const from of candidates) {
      const range = rangeAt(from);
      if (range === null) continue;
      if (this.#readCount >= readsMax) return void this.#waiting.add(loaded);
      this.#waiting.delete(loaded);
      this.#readCount += 1;
      scan.readCount += 1;
      scan.isReading = true;
      const isReread = from === unread;
      // The work queue keeps a scan of cached pages from taking the whole data thread.
      return run(readKeyPage(this.#host, this.#pages, loaded, from, range), (result) => {
        this.#endRead();
        work.run(owner, loaded, pageCost, () => this.#onPage(loaded, scan, isReread, result));
      });
    }
  }

  #endRead(): void {
    this.#readCount -= 1;
    // A partition may not need its read any more.
    for (const loaded of this.#waiting.values().take(readsMax).toArray()) {
      this.#waiting.delete(loaded);
      loaded.markChanged();
    }
  }

  #onPage(
    loaded: LoadedPartition,
    scan: Scan,
    isReread: boolean,
    result: RecordPage | ScanFailure,
  ): void {
    if (this.#scans.get(loaded) !== scan || loaded.state !== scan.state) return;
    const { partitions, now } = this.#host;
    scan.isReading = false;
    loaded.markChanged();
    if (result instanceof RecordPage) {
      if (isReread) {
        scan.state.reread(result);
        result.free();
      } else scan.page = result;
      return this.#charge(scan);
    }
    // A trim has made the read fail, and the next `fill` moves on.
    if (result.offset < partitions.logStartOf(loaded.slot)) return;
    scan.failure = result;
    this.#retries.set(loaded, now + retryMs);
  }
}

function dropPage(scan: Scan): void {
  scan.page?.free();
  scan.page = null;
}
