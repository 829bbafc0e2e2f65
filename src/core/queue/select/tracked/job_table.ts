// The unfinished jobs of a tracked queue, one *row* for each, by offset and by ID. It is not stored.
//
// Invariant: the jobs of an ID are in the order of their offsets, so only the first can have started.

import { f64At, i32At, u8At } from "../../../../base/arrays.ts";
import { type IdDigest, type JobOptions, none } from "./job_options.ts";
import { enlarge, RowIndex, RowLists } from "./rows.ts";

/** A job in `backoff` or `due` has an entry in `Backoffs`, unless it has its queue's turn as a suspect. */
export const Phase = { waiting: 0, backoff: 1, due: 2, running: 3, archiving: 4 } as const;

const capacityMin = 16;
/** In the byte of a phase. */
const checkedBit = 128;
const redrivenBit = 64;
const optionBits = checkedBit | redrivenBit;

export class JobTable {
  count = 0;
  /** A power of two. It never shrinks. */
  capacity = 0;
  #offsets = new Float64Array(0);
  #ids = new Float64Array(0);
  #idChecks = new Int32Array(0);
  #keys = new Float64Array(0);
  #backoffs = new Int32Array(0);
  /** Three bits of priority, and five of attempts. */
  #marks = new Uint8Array(0);
  #phases = new Uint8Array(0);
  /** The free rows below `#used` are a list, through `#idChecks`. */
  #free = none;
  #used = 0;
  readonly #seed: number;
  readonly #byOffset = new RowIndex((row) => this.#hashOfOffset(this.offsetAt(row)));
  readonly #byId = new RowLists((row) => i32At(this.#idChecks, row));

  /** `seed` is a secret int32, because a producer can choose the digest of a key. */
  constructor(seed: number) {
    this.#seed = seed;
    this.#grow(capacityMin);
  }

  hashOf(value: number): number {
    const low = Math.imul(value ^ this.#seed, 0x9e3779b1);
    const mixed = Math.imul(low ^ (low >>> 15) ^ (value / 2 ** 32), 0x85ebca6b);
    return mixed ^ (mixed >>> 16);
  }

  /** Nearby offsets get nearby buckets, which spares a scan most misses of the CPU's cache. */
  #hashOfOffset(offset: number): number {
    return (this.hashOf(Math.floor(offset / 256)) + (offset % 256)) | 0;
  }

  offsetAt(row: number): number {
    return f64At(this.#offsets, row);
  }

  keyAt(row: number): number {
    return f64At(this.#keys, row);
  }

  priorityAt(row: number): number {
    return u8At(this.#marks, row) & 7;
  }

  phaseAt(row: number): number {
    return u8At(this.#phases, row) & ~optionBits;
  }

  setPhase(row: number, phase: number): void {
    this.#phases[row] = (u8At(this.#phases, row) & optionBits) + phase;
  }

  optionsAt(row: number): JobOptions {
    return {
      id: f64At(this.#ids, row),
      idCheck: i32At(this.#idChecks, row),
      key: this.keyAt(row),
      priority: this.priorityAt(row),
      attempts: u8At(this.#marks, row) >> 3,
      backoffMs: i32At(this.#backoffs, row),
      isChecked: u8At(this.#phases, row) >= checkedBit,
      isRedriven: (u8At(this.#phases, row) & redrivenBit) !== 0,
    };
  }

  /** Returns `none` if the table lacks the job. */
  find(offset: number): number {
    let row = this.#byOffset.first(this.#hashOfOffset(offset));
    while (row !== none && this.offsetAt(row) !== offset) row = this.#byOffset.after(row);
    return row;
  }

  firstOf({ id, idCheck }: IdDigest): number {
    return id === none ? none : this.#headOf(id, idCheck);
  }

  lastOf(digest: IdDigest): number {
    const first = this.firstOf(digest);
    return first === none ? none : this.#byId.before(first);
  }

  allOf(digest: IdDigest, countMax = Infinity): number[] {
    const first = this.firstOf(digest);
    if (first === none) return [];
    const rows = [first];
    for (let row = this.#byId.after(first); row !== first && rows.length < countMax;) {
      rows.push(row);
      row = this.#byId.after(row);
    }
    return rows;
  }

  /** Also true for a job without an ID. */
  isFirstOfId(row: number): boolean {
    if (this.#byId.after(row) === row) return true;
    return !this.#byId.has(row) || this.#firstLike(row) === row;
  }

  reserve(rowCount: number): void {
    if (rowCount > this.capacity) this.#grow(2 ** Math.ceil(Math.log2(rowCount)));
  }

  /** Adds a waiting job, and returns its row. The table must have room for it. */
  add(offset: number, job: JobOptions): number {
    const row = this.#free === none ? this.#used++ : this.#free;
    if (this.#free !== none) this.#free = i32At(this.#idChecks, row);
    this.count += 1;
    this.#offsets[row] = offset;
    this.#ids[row] = job.id;
    this.#idChecks[row] = job.idCheck;
    this.#keys[row] = job.key;
    this.#backoffs[row] = job.backoffMs;
    this.#marks[row] = job.priority + 8 * job.attempts;
    this.#phases[row] =
      Phase.waiting + (job.isChecked ? checkedBit : 0) + (job.isRedriven ? redrivenBit : 0);
    this.#byOffset.add(row);
    if (job.id !== none) this.#byId.append(this.firstOf(job), row);
    return row;
  }

  /** Returns the job that has thereby become the first of its ID, or `none`. */
  remove(row: number): number {
    const first = this.#byId.has(row) ? this.#firstLike(row) : none;
    const next = first === none ? none : this.#byId.remove(first, row);
    this.#byOffset.remove(row);
    this.#offsets[row] = none;
    this.#idChecks[row] = this.#free;
    this.#free = row;
    this.count -= 1;
    return first === row ? next : none;
  }

  /** Ascending. */
  allOffsets(): Float64Array {
    return this.#offsets
      .subarray(0, this.#used)
      .filter((offset) => offset !== none)
      .sort();
  }

  #firstLike(row: number): number {
    return this.#headOf(f64At(this.#ids, row), i32At(this.#idChecks, row));
  }

  #headOf(id: number, idCheck: number): number {
    const { heads } = this.#byId;
    let row = heads.first(idCheck);
    while (row !== none && (this.#ids[row] !== id || this.#idChecks[row] !== idCheck))
      row = heads.after(row);
    return row;
  }

  #grow(capacity: number): void {
    this.capacity = capacity;
    this.#offsets = enlarge(this.#offsets, capacity);
    this.#ids = enlarge(this.#ids, capacity);
    this.#idChecks = enlarge(this.#idChecks, capacity);
    this.#keys = enlarge(this.#keys, capacity);
    this.#backoffs = enlarge(this.#backoffs, capacity);
    this.#marks = enlarge(this.#marks, capacity);
    this.#phases = enlarge(this.#phases, capacity);
    this.#byOffset.grow(capacity);
    this.#byId.grow(capacity);
  }
}
