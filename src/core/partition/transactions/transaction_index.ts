// The open and the recently aborted transactions of one partition. It is a function of the log.
//
// In a producer snapshot it is a list of little-endian float64s: `abortedFrom`, the lengths of the
// three lists, then three numbers per open transaction, last marker and aborted transaction.

import { elementAt, f64At } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { AbortedRange } from "../../../contracts/host/chunk_tasks.ts";
import type { Marker } from "../../../wire/markers.ts";

/** Offsets [from, to) contain only transactions that have ended. Once true, that never changes. */
export interface StableRange {
  readonly from: number;
  readonly to: number;
  /** The partition's last stable offset, which is at or above `to`. */
  readonly lastStable: number;
  /** Every aborted transaction that overlaps the range, by marker offset (`lastOffset`). */
  readonly aborted: readonly AbortedRange[];
}

const headerNumbers = 4;
const entryNumbers = 3;

/** Selects the transactions that overlap [from, to) from a list that is ordered by marker offset. */
export function overlapping(
  aborted: readonly AbortedRange[],
  from: number,
  to: number,
): AbortedRange[] {
  const first = aborted.findLastIndex(({ lastOffset }) => lastOffset < from) + 1;
  const rest = aborted.slice(first);
  const hasBegun = ({ firstOffset }: AbortedRange): boolean => firstOffset < to;
  // A filter grows its result in steps, which leaves several times its size as garbage.
  return rest.every(hasBegun) ? rest : rest.filter(hasBegun);
}

type OpenTransaction = { readonly firstOffset: number; readonly startedAt: number };

/** Finding the first entry of a Map takes linear time after deletions, so one search finds this many. */
const oldestCachedMax = 256;

export class TransactionIndex {
  /** By producer id, in offset order. `startedAt` is Unix ms. */
  readonly open = new Map<number, OpenTransaction>();
  /** The first entries of a large `open`, oldest last. Some may have ended. */
  #oldest: [number, OpenTransaction][] | null = null;
  /** Ordered by marker offset. Complete for retained markers at or above `abortedFrom`. */
  aborted: AbortedRange[] = [];
  abortedFrom = 0;
  /** Transactions whose marker may not be committed yet, by marker offset. */
  readonly #ending: { readonly firstOffset: number; readonly markerOffset: number }[] = [];

  /** The last result of `publishLastStable`. */
  #published = 0;

  get isEmpty(): boolean {
    return this.#entryCount === 0 && this.abortedFrom === 0;
  }

  get #entryCount(): number {
    return this.open.size + this.aborted.length;
  }

  #oldestOpen(): OpenTransaction | undefined {
    if (this.open.size <= oldestCachedMax) {
      this.#oldest = null;
      return this.open.values().next().value;
    }
    for (;;) {
      if (!this.#oldest?.length)
        this.#oldest = this.open.entries().take(oldestCachedMax).toArray().reverse();
      const [producerId, transaction] = elementAt(this.#oldest, this.#oldest.length - 1);
      if (this.open.get(producerId) === transaction) return transaction;
      this.#oldest.pop();
    }
  }

  recordBatch(producerId: number, baseOffset: number, wall: number): void {
    if (this.open.has(producerId)) return;
    this.open.set(producerId, { firstOffset: baseOffset, startedAt: Math.floor(wall) });
  }

  /** Ends the producer's open transaction, if it has one. */
  recordMarker({ producerId, isCommit }: Marker, markerOffset: number): void {
    const firstOffset = this.open.get(producerId)?.firstOffset;
    if (firstOffset === undefined) return;
    this.open.delete(producerId);
    if (!isCommit) this.aborted.push({ producerId, firstOffset, lastOffset: markerOffset });
  }

  /** Call before recording an uncommitted marker: the next leader may not have it. */
  holdUntilCommitted(producerId: number, markerOffset: number): void {
    assert(
      markerOffset > (this.#ending.at(-1)?.markerOffset ?? -1),
      "markers are appended in offset order",
    );
    const firstOffset = this.open.get(producerId)?.firstOffset;
    if (firstOffset !== undefined) this.#ending.push({ firstOffset, markerOffset });
  }

  onCommitted(highWatermark: number): void {
    while ((this.#ending[0]?.markerOffset ?? Infinity) < highWatermark) this.#ending.shift();
  }

  /** The first offset of the oldest transaction without a committed marker, at most `highWatermark`. */
  lastStable(highWatermark: number): number {
    this.onCommitted(highWatermark);
    let stable = Math.min(highWatermark, this.#oldestOpen()?.firstOffset ?? Infinity);
    for (const { firstOffset } of this.#ending) stable = Math.min(stable, firstOffset);
    return stable;
  }

  /** `lastStable` on the leader, whose consumers may already have read up to an earlier result. */
  publishLastStable(highWatermark: number): number {
    const stable = this.lastStable(highWatermark);
    assert(stable >= this.#published, "the last stable offset never decreases under one leader");
    this.#published = stable;
    return stable;
  }

  /** Drops the aborted transactions that end below `tailStart`, and all but the last `countMax`. */
  prune(tailStart: number, countMax: number): void {
    const excess = this.aborted.length - countMax;
    const evicted = this.aborted.splice(0, excess).at(-1);
    // `splice` keeps the array's capacity. An append evicts only one.
    if (excess > 1) this.aborted = this.aborted.slice();
    if (evicted !== undefined) this.abortedFrom = evicted.lastOffset + 1;
    while ((this.aborted[0]?.lastOffset ?? Infinity) < tailStart) this.aborted.shift();
    if (this.abortedFrom <= tailStart) this.abortedFrom = 0;
  }

  encodedBytes(markerCount: number): number {
    const entries = this.#entryCount + markerCount;
    return (headerNumbers + entryNumbers * entries) * Float64Array.BYTES_PER_ELEMENT;
  }

  /** `markers` has the id, coordinator epoch and timestamp of each producer's last marker. */
  encode(markers: readonly number[]): Uint8Array {
    const { open, aborted } = this;
    const numbers = [this.abortedFrom, open.size, markers.length / entryNumbers, aborted.length];
    for (const [id, each] of open) numbers.push(id, each.firstOffset, each.startedAt);
    for (const each of markers) numbers.push(each);
    for (const each of aborted) numbers.push(each.producerId, each.firstOffset, each.lastOffset);
    return new Uint8Array(Float64Array.from(numbers).buffer);
  }

  /** Returns null if `bytes` is malformed. */
  static decode(
    bytes: Uint8Array,
    onMarker: (id: number, coordinatorEpoch: number, timestamp: number) => void,
  ): TransactionIndex | null {
    if (bytes.byteLength % Float64Array.BYTES_PER_ELEMENT !== 0) return null;
    const numbers = new Float64Array(new Uint8Array(bytes).buffer);
    if (numbers.length < headerNumbers || !numbers.every(Number.isSafeInteger)) return null;
    const openEnd = headerNumbers + entryNumbers * f64At(numbers, 1);
    const markersEnd = openEnd + entryNumbers * f64At(numbers, 2);
    if (numbers.length !== markersEnd + entryNumbers * f64At(numbers, 3)) return null;
    const index = new TransactionIndex();
    index.abortedFrom = f64At(numbers, 0);
    for (let at = headerNumbers; at < numbers.length; at += entryNumbers) {
      const id = f64At(numbers, at);
      const first = f64At(numbers, at + 1);
      const second = f64At(numbers, at + 2);
      if (at < openEnd) index.open.set(id, { firstOffset: first, startedAt: second });
      else if (at < markersEnd) onMarker(id, first, second);
      else index.aborted.push({ producerId: id, firstOffset: first, lastOffset: second });
    }
    const starts = Array.from(index.open.values(), ({ firstOffset }) => firstOffset);
    return starts.every((start, at) => start >= (starts[at - 1] ?? 0)) ? index : null;
  }
}
