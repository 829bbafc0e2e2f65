// The keys of the records after a partition's last run, in its leader's memory. The first reader after an
// append reads them from the log, so Produce does nothing for them, and an unread partition has none.
//
// A lookup compares every digest. The engine does that several at a time, and a tail is short.

import { countLeading, elementAt, ensureCapacity, f64At } from "../../../base/arrays.ts";
import { Signal, type Steps } from "../../../base/steps.ts";
import type { KeyQuery } from "../../../contracts/host/chunk_tasks.ts";
import type { RecordScan } from "../record_scan.ts";
import type { IndexPart } from "./index_view.ts";

/** For one lookup: about 16 MiB. Later lookups continue. */
const readsMax = 64;

export class KeyTail {
  /** It has every record with a key in [start, end). */
  start: number;
  end: number;
  readonly #scan: RecordScan;
  readonly #highWatermark: () => number;
  readonly #loaded = new Signal();
  #isLoading = false;
  #count = 0;
  /** In offset order. */
  #digests = new Float64Array(16);
  #offsets = new Float64Array(16);

  constructor(scan: RecordScan, start: number, highWatermark: () => number) {
    this.#scan = scan;
    this.#highWatermark = highWatermark;
    this.start = start;
    this.end = start;
  }

  get bytes(): number {
    return 2 * this.#digests.byteLength;
  }

  /** Tries to cover [start, end). `start` never decreases, and `end` is committed. */
  *load(start: number, end: number): Steps {
    while (this.#isLoading) yield* this.#loaded.wait();
    if (start > this.start) this.#dropBelow(start);
    this.#isLoading = true;
    for (let i = 0; i < readsMax && this.end < end; i += 1) {
      const pairs: number[] = [];
      // Also for the readers that wait, or each of them would need a read while records keep arriving.
      const limit = Math.max(end, this.#highWatermark());
      const next = yield* this.#scan.readKeys(this.end, limit, (digest, offset) =>
        pairs.push(digest, offset),
      );
      if (next === null) break;
      this.#append(pairs);
      this.end = next;
    }
    this.#isLoading = false;
    this.#loaded.notify();
  }

  /** What the tail has now from this offset on, as a part of an index. */
  partFrom(start: number): IndexPart {
    return { start, end: this.end, find: (query) => this.#findFrom(start, query) };
  }

  /** Another reader may have dropped the start of the tail, if a run has replaced it. */
  *#findFrom(start: number, query: KeyQuery): Steps<Float64Array | null> {
    yield (resume) => resume();
    return this.start <= start ? this.find(query) : null;
  }

  /** Like the query of a run. */
  find({ kind, probes, countMax }: KeyQuery): Float64Array {
    const digests = this.#digests.subarray(0, this.#count);
    const pairs: number[] = [];
    for (let probe = 0; probe < probes.length / 2; probe += 1) {
      const digest = f64At(probes, 2 * probe);
      const rank = this.#rankOf(f64At(probes, 2 * probe + 1));
      const part = kind === "keys-from" ? digests.subarray(rank) : digests.subarray(0, rank);
      const found: number[] = [];
      // `lastIndexOf` compares one digest at a time.
      for (let at = part.indexOf(digest); at >= 0; at = part.indexOf(digest, at + 1))
        if (found.push(at) === countMax && kind === "keys-from") break;
      const indexes =
        kind === "keys-from" ? found.map((at) => rank + at) : found.slice(-countMax).reverse();
      for (const at of indexes) pairs.push(probe, f64At(this.#offsets, at));
    }
    return Float64Array.from(pairs);
  }

  /** The number of entries below the offset. */
  #rankOf(offset: number): number {
    return countLeading(this.#count, (i) => f64At(this.#offsets, i) < offset);
  }

  #append(pairs: readonly number[]): void {
    this.#digests = ensureCapacity(this.#digests, this.#count + pairs.length / 2);
    this.#offsets = ensureCapacity(this.#offsets, this.#count + pairs.length / 2);
    for (let i = 0; i < pairs.length; i += 2, this.#count += 1) {
      this.#digests[this.#count] = elementAt(pairs, i);
      this.#offsets[this.#count] = elementAt(pairs, i + 1);
    }
  }

  #dropBelow(start: number): void {
    const rank = this.#rankOf(start);
    this.#digests = this.#digests.slice(rank, this.#count);
    this.#offsets = this.#offsets.slice(rank, this.#count);
    this.#count -= rank;
    [this.start, this.end] = [start, Math.max(start, this.end)];
  }
}
