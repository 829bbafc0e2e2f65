// What the leader of one partition knows about the last record of each key (ADR 237). Nothing is stored.
//
//   log start            lookup.from        table.from                 log end
//       | unknown            | one key          | all keys                |
//
// Appends extend the knowledge to the right, and reads of the log (version_scan.ts) to the left. When the
// table is full, it forgets its older half. A key that a condition waits for has a lookup, which can
// reach further back than the table.
//
// Invariant: if a key has a record in [from, log end), committed or not, its last one is known.

import { elementAt, f64At } from "../../../base/arrays.ts";
import { noKeyDigest } from "../../../wire/record_keys.ts";
import type { KeyTable } from "./key_table.ts";

/** The part of the log that is known. It ends at the log end offset. */
interface Coverage {
  from: number;
  /** From here on, no record had been removed before the leader saw it. */
  exactFrom: number;
}

export interface Lookup extends Coverage {
  /** The offset of the key's last record, or -1 if there is none from `from` on. */
  last: number;
  /** Of the last condition that has needed it. */
  position: number;
  /** Monotonic ms. */
  usedAt: number;
}

export interface LogBounds {
  readonly start: number;
  /** Below this offset, retention or compaction may have removed every trace of a record. */
  readonly intactFrom: number;
}

/** A number is the offset of a record that the version does not cover. */
export type Finding = "unchanged" | "removed" | "unknown" | number;

/** The keys of the records in [start, end), in offset order. */
export interface KeyWindow {
  readonly start: number;
  readonly end: number;
  readonly digests: readonly number[];
  readonly offsets: readonly number[];
}

export class RecentKeys {
  /** By digest. The scan serves them in this order. */
  readonly lookups = new Map<number, Lookup>();
  readonly table: KeyTable;
  readonly #coverage: Coverage;
  /** Reserves the memory for a table of twice the size, if the table may grow. */
  readonly #tryGrow: () => boolean;

  constructor(table: KeyTable, end: number, tryGrow: () => boolean) {
    this.table = table;
    this.#coverage = { from: end, exactFrom: end };
    this.#tryGrow = tryGrow;
  }

  /** `digests` has one element for each offset from `base` on. */
  onAppend(base: number, digests: Float64Array): void {
    const { table, lookups } = this;
    for (let i = 0; i < digests.length; i += 1) {
      const digest = f64At(digests, i);
      if (digest === noKeyDigest) continue;
      if (!this.#makeRoom()) this.#forgetBelow(table.medianOffset() + 1);
      table.raise(digest, base + i);
      if (lookups.size > 0) lookups.delete(digest);
    }
  }

  /** For an append that ends at `end`, and whose keys are not known. */
  onOpaqueAppend(end: number): void {
    this.#forgetBelow(end);
    this.lookups.clear();
  }

  /** Whether the key has had a record from `position` on. */
  find(digest: number, position: number, log: LogBounds): Finding {
    const finding = findingOf(this.#knowledgeOf(digest), position, log);
    const lookup = this.lookups.get(digest);
    return finding === "unknown" && lookup !== undefined
      ? findingOf(lookup, position, log)
      : finding;
  }

  /** Makes the scan look for a key that `find` does not know. */
  lookUp(digest: number, position: number, now: number): void {
    const lookup = this.lookups.get(digest) ?? {
      ...this.#knowledgeOf(digest),
      position,
      usedAt: now,
    };
    this.lookups.set(digest, lookup);
    lookup.position = position;
    lookup.usedAt = now;
  }

  /** Returns the offsets that the next unfinished lookup needs, or null. The lookups take turns. */
  nextRange(log: LogBounds): { readonly start: number; readonly end: number } | null {
    for (const [digest, lookup] of this.lookups) {
      if (this.find(digest, lookup.position, log) !== "unknown") continue;
      this.lookups.delete(digest);
      this.lookups.set(digest, lookup);
      return { start: startOf(lookup, log), end: lookup.from };
    }
    return null;
  }

  /** Whether the table has room for the keys just below this offset. */
  canExtendTableFrom(offset: number): boolean {
    return this.#coverage.from === offset && !this.table.isFull;
  }

  /** `log` must be from after the window was read. */
  onScanned(window: KeyWindow, log: LogBounds): void {
    const { start, end, digests, offsets } = window;
    const isAdjacent = ({ from }: Coverage): boolean => start < from && from <= end;
    let tableFrom = isAdjacent(this.#coverage) ? start : this.#coverage.from;
    for (let i = digests.length - 1; i >= 0; i -= 1) {
      const digest = elementAt(digests, i);
      const offset = elementAt(offsets, i);
      if (offset >= tableFrom && offset < this.#coverage.from) {
        if (this.#makeRoom()) this.table.raise(digest, offset);
        else tableFrom = offset + 1;
      }
      const lookup = this.lookups.get(digest);
      if (lookup !== undefined && isAdjacent(lookup)) lookup.last = Math.max(lookup.last, offset);
    }
    extend(this.#coverage, tableFrom, log);
    for (const lookup of this.lookups.values()) if (isAdjacent(lookup)) extend(lookup, start, log);
  }

  #knowledgeOf(digest: number): Coverage & { last: number } {
    const { from, exactFrom } = this.#coverage;
    return { from, exactFrom, last: this.table.offsetOf(digest) };
  }

  /** Returns false if the table is full and cannot grow. */
  #makeRoom(): boolean {
    const { table } = this;
    if (!table.isFull) return true;
    if (!this.#tryGrow()) return false;
    table.rebuild(2 * table.capacity, 0);
    return true;
  }

  #forgetBelow(offset: number): void {
    this.table.rebuild(this.table.capacity, offset);
    this.#coverage.from = offset;
    this.#coverage.exactFrom = Math.max(this.#coverage.exactFrom, offset);
  }
}

/** Where a tombstone may be gone, only an older record of the key proves that there was none. */
export function startOf({ position, from }: Lookup, log: LogBounds): number {
  return position >= log.intactFrom && position < from ? position : log.start;
}

/** `log` must be from after the offsets were read. */
export function extend(coverage: Coverage, from: number, log: LogBounds): void {
  coverage.from = from;
  coverage.exactFrom = Math.min(coverage.exactFrom, Math.max(from, log.intactFrom));
}

/** Retention and compaction remove a key's records oldest first, so its last record is always proof. */
function findingOf(known: Coverage & { last: number }, position: number, log: LogBounds): Finding {
  if (known.last >= 0) return known.last >= position ? known.last : "unchanged";
  if (position >= known.exactFrom) return "unchanged";
  return position < log.start || known.from <= log.start ? "removed" : "unknown";
}
