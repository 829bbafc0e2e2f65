// Finds waiting records in the log, for listings and for cancels by key. One request reads a bounded part
// of the log, and says where the next one continues. A record that is moved or delivered again meanwhile
// gets a higher offset, so a scan that continues to the end can repeat it, but never misses it.

import { hasBytesAt } from "../../base/arrays.ts";
import type { Steps } from "../../base/steps.ts";
import { lookupWaitMsMax } from "../../limits/limits.ts";
import type { Timing } from "../../wire/delayed_records.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { type DelayLog, sizeOf } from "./delay_log.ts";
import type { DelayState } from "./delay_state.ts";
import type { DueRecord } from "./due_window.ts";
import { compare, copyOf, isBefore, last, type Page, type Place } from "./pages.ts";

export interface Query {
  /** Only the records that are delivered with one of these keys. */
  readonly keys: readonly Uint8Array[] | null;
  readonly fromOffset: number;
  readonly countMax: number;
  /** Selects the first records of (after, until] in the order of delivery, instead of those of the log. */
  readonly range: { readonly after: Place; readonly until: Place } | null;
}

export interface Found {
  readonly records: readonly DueRecord[];
  /** Where the scan continues, or -1 at the end of the log. */
  readonly nextOffset: number;
  /** With a range: whether the scanned part has further records in it, after the last one. */
  readonly isTruncated: boolean;
}

/** A response has about this size, and its request reads about this many times `readBytes`. */
const resultBytesMax = 1024 * 1024;
const readsMax = 16;

/** The first records in some order, within the limits of a response. */
class Selection {
  isTruncated = false;
  /** In the order of delivery, no later record can be among them. */
  until: Place;
  readonly #query: Query;
  /** By offset. */
  readonly #records = new Map<number, DueRecord>();
  #bytes = 0;

  constructor(query: Query, until: Place) {
    this.#query = query;
    this.until = until;
  }

  get isFull(): boolean {
    return this.#records.size >= this.#query.countMax || this.#bytes >= resultBytesMax;
  }

  isWanted(place: Place): boolean {
    const { range } = this.#query;
    return range === null || (isBefore(range.after, place) && !isBefore(this.until, place));
  }

  add(record: DueRecord): void {
    if (this.#records.has(record.offset) || !this.isWanted(record)) return;
    // A record of the window loses its payload when it leaves.
    this.#records.set(record.offset, { ...record });
    this.#bytes += record.payload.length;
    if (this.#records.size > 2 * this.#query.countMax || this.#bytes > 2 * resultBytesMax)
      this.trim();
  }

  /** Returns the records in order. */
  trim(): DueRecord[] {
    const all = [...this.#records.values()];
    if (this.#query.range !== null) all.sort(compare);
    this.#records.clear();
    this.#bytes = 0;
    for (const record of all) {
      if (this.isFull) break;
      this.#records.set(record.offset, record);
      this.#bytes += record.payload.length;
    }
    const kept = all.slice(0, this.#records.size);
    const lastKept = kept.at(-1);
    if (lastKept !== undefined && kept.length < all.length)
      [this.until, this.isTruncated] = [copyOf(lastKept), true];
    return kept;
  }
}

function keyTestOf(keys: readonly Uint8Array[]): (timing: Timing, records: Uint8Array) => boolean {
  const byDigest = Map.groupBy(keys, (key) => digestOfKey(key));
  return ({ keyStart, keySize }, records) =>
    keySize >= 0 &&
    byDigest
      .get(digestOfKey(records, keyStart, keyStart + keySize))
      ?.some((key) => hasBytesAt(records, keyStart, keySize, key)) === true;
}

export function* findWaiting(
  log: DelayLog,
  state: DelayState,
  query: Query,
  owner: string,
): Steps<Found> {
  const { keys, range } = query;
  const hasKey = keys && keyTestOf(keys);
  const { pages, window } = state;
  const { readBytes } = log.shared.limits;
  const selection = new Selection(query, range?.until ?? last);
  // The window has the records before a page's mark, which for the first records saves all reads.
  const usesWindow = range !== null && keys === null;
  const addWindow = (): void => {
    for (const record of usesWindow ? window.records() : []) selection.add(record);
  };
  const isNeeded = ({ mark, lastDue }: Page): boolean =>
    lastDue >= Math.max(1, range?.after.due ?? 0) &&
    (!usesWindow || window.hasHeldRecords || isBefore(mark, selection.until));
  const isWanted = (timing: Timing, records: Uint8Array): boolean =>
    timing.offset >= query.fromOffset &&
    selection.isWanted(timing) &&
    (hasKey === null || hasKey(timing, records));
  const scan = log.openScan(owner);
  const deadline = log.host.now + lookupWaitMsMax / 4;
  addWindow();
  let at = query.fromOffset;
  let leftBytes = readsMax * readBytes;
  for (;;) {
    if (range !== null) selection.trim();
    const first = pages.from(at).find(isNeeded);
    if (first === undefined) at = -1;
    if (first === undefined || leftBytes <= 0 || log.host.now > deadline) break;
    if (range === null && selection.isFull) break;
    const run = pages.takeRun(first, readBytes, isNeeded);
    const batches = yield* log.readPages(run, scan);
    for (const record of state.waitingIn(batches, isWanted)) selection.add(record);
    at = run.at(-1)?.end ?? at;
    leftBytes -= sizeOf(run);
  }
  // A refill may have moved the mark of a page that was still to come.
  if (leftBytes < readsMax * readBytes) addWindow();
  const records = selection.trim();
  const isCut = range === null && selection.isTruncated;
  const nextOffset = isCut ? selection.until.offset + 1 : at;
  return { records, nextOffset, isTruncated: selection.isTruncated };
}
