// Indexes over the rows of a `JobTable`. They use typed arrays, because an object for each job or key
// would take several times the memory.

import { ensureCapacity, freeBuffer, i32At } from "../../../../base/arrays.ts";
import { none } from "./job_options.ts";

/** Frees the old array at once. Until the next collection, a large table would otherwise take twice its memory. */
export function enlarge<T extends Parameters<typeof ensureCapacity>[0]>(
  array: T,
  capacity: number,
): T {
  const larger = ensureCapacity(array, capacity);
  if (larger !== array) freeBuffer(array);
  return larger;
}

/** A hash table with chaining. The caller compares the rows of a chain. Arrays hold a row plus 1, or 0. */
export class RowIndex {
  #buckets = new Int32Array(0);
  #next = new Int32Array(0);
  readonly #hashOf: (row: number) => number;

  /** A row's hash is an int32, and must not change while the row is in the index. */
  constructor(hashOf: (row: number) => number) {
    this.#hashOf = hashOf;
  }

  /** `capacity` is a power of two. */
  grow(capacity: number): void {
    const buckets = this.#buckets;
    const next = this.#next;
    [this.#buckets, this.#next] = [new Int32Array(capacity), new Int32Array(capacity)];
    for (let i = 0; i < buckets.length; i += 1)
      for (let row = i32At(buckets, i) - 1; row !== none; row = i32At(next, row) - 1) this.add(row);
    freeBuffer(buckets);
    freeBuffer(next);
  }

  first(hash: number): number {
    return i32At(this.#buckets, hash & (this.#buckets.length - 1)) - 1;
  }

  after(row: number): number {
    return i32At(this.#next, row) - 1;
  }

  add(row: number): void {
    const bucket = this.#hashOf(row) & (this.#buckets.length - 1);
    this.#next[row] = i32At(this.#buckets, bucket);
    this.#buckets[bucket] = row + 1;
  }

  remove(row: number): void {
    const bucket = this.#hashOf(row) & (this.#buckets.length - 1);
    let previous = i32At(this.#buckets, bucket) - 1;
    if (previous === row) return void (this.#buckets[bucket] = i32At(this.#next, row));
    while (this.after(previous) !== row) previous = this.after(previous);
    this.#next[previous] = i32At(this.#next, row);
  }
}

/** Circular lists of rows. `heads` has the first row of each, and all rows of a list have the same hash. */
export class RowLists {
  readonly heads: RowIndex;
  /** A row plus 1, or 0 for a row that is in no list. */
  #previous = new Int32Array(0);
  #next = new Int32Array(0);

  constructor(hashOf: (row: number) => number) {
    this.heads = new RowIndex(hashOf);
  }

  grow(capacity: number): void {
    this.heads.grow(capacity);
    this.#previous = enlarge(this.#previous, capacity);
    this.#next = enlarge(this.#next, capacity);
  }

  has(row: number): boolean {
    return i32At(this.#next, row) !== 0;
  }

  /** The first row follows the last one. */
  after(row: number): number {
    return i32At(this.#next, row) - 1;
  }

  before(row: number): number {
    return i32At(this.#previous, row) - 1;
  }

  /** Adds a row at the end of the list of `head`, or starts a list if that is `none`. */
  append(head: number, row: number): void {
    if (head !== none) return this.insertBefore(head, row);
    this.#previous[row] = this.#next[row] = row + 1;
    this.heads.add(row);
  }

  /** The list keeps its head. */
  insertBefore(next: number, row: number): void {
    const previous = this.before(next);
    this.#previous[row] = previous + 1;
    this.#next[row] = next + 1;
    this.#next[previous] = this.#previous[next] = row + 1;
  }

  replaceHead(head: number, row: number): void {
    this.heads.remove(head);
    this.heads.add(row);
  }

  /** Returns the head of the remaining list, or `none`. */
  remove(head: number, row: number): number {
    const previous = this.before(row);
    const next = this.after(row);
    this.#next[previous] = next + 1;
    this.#previous[next] = previous + 1;
    this.#next[row] = 0;
    if (row !== head) return head;
    this.heads.remove(row);
    if (next === row) return none;
    this.heads.add(next);
    return next;
  }
}
