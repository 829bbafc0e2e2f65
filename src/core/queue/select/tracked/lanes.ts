// Decides which job of a tracked queue starts next. A *lane* lists the jobs of one key and priority that are
// waiting or due, and its first job stands for it in a heap. Priorities are strict. Within one, the lowest
// offset goes first, or in a fair queue the key with the fewest running jobs, and equal keys take turns.
//
// Invariants: a lane has its due jobs before its waiting ones; a lane is in the heap unless a limit of its
// key holds its first job back; a job is in a lane only if it is the first of its ID, except that a waiting
// job of an ordered key keeps its place and holds the lane back.

import { elementAt, f64At, i32At } from "../../../../base/arrays.ts";
import { assert } from "../../../../base/assert.ts";
import { sift } from "../../../../base/heap.ts";
import { priorityDefault, priorityLast } from "../../../../contracts/log/jobs.ts";
import { type JobOptions, none } from "./job_options.ts";
import { JobTable, Phase } from "./job_table.ts";
import { enlarge, RowLists } from "./rows.ts";

export interface LaneRules {
  readonly isOrdered: boolean;
  readonly isFair: boolean;
  /** 0 if there is no limit. */
  readonly concurrencyPerKey: number;
}

/** The jobs of a key that have started, and of those the ones that are running or hold the key back. */
interface KeyLoad {
  started: number;
  running: number;
  postponed: number;
}

/** Of a row in the table and here, and of an entry of a map or set. */
export const rowBytes = 90;
const entryBytes = 96;
/** A key that fails quickly gets the most turns of a fair queue, and would fill the backoffs of all keys. */
const keyRetriesMax = 1000;
/** A fair rank is the running jobs times this, plus the lane's turn. */
const turnLimit = 2 ** 39;
/** A due job passes at most this many others to find its place. */
const searchMax = 64;
/** A lane has no count, so each lookup walks it. */
const behindMax = 10_000;

export class Lanes {
  readonly table: JobTable;
  readonly rules: LaneRules;
  /** The jobs in lanes, and the lanes. */
  jobCount = 0;
  laneCount = 0;
  readonly #lists = new RowLists((row) =>
    this.#hashOf(this.table.keyAt(row), this.#priorityAt(row)),
  );
  readonly #countsByPriority = Array.from({ length: priorityLast + 1 }, () => 0);
  readonly #loads = new Map<number, KeyLoad>();
  /** The rows in the phase `due`, and those that hold their key back. */
  readonly #due = new Set<number>();
  readonly #postponed = new Set<number>();
  #heap = new Int32Array(0);
  #heapSize = 0;
  readonly #order = {
    isBefore: (a: number, b: number) => this.#isBefore(a, b),
    onPlace: (row: number, index: number) => void (this.#places[row] = index + 1),
  };
  /** For the first row of a lane: its index in the heap plus 1, or 0; and its rank. */
  #places = new Int32Array(0);
  #ranks = new Float64Array(0);
  #turn = 0;

  constructor(seed: number, { isOrdered, isFair, concurrencyPerKey }: LaneRules) {
    this.table = new JobTable(seed);
    this.rules = { isOrdered, isFair, concurrencyPerKey };
    this.#grow();
  }

  get bytes(): number {
    return rowBytes * this.table.capacity + entryBytes * (this.#loads.size + this.#due.size);
  }

  /** The row of the next job, or `none`. */
  get first(): number {
    return this.#heapSize === 0 ? none : i32At(this.#heap, 0);
  }

  /** The same, among the due jobs only, and whatever their priority. */
  get firstDue(): number {
    for (const row of this.#due) if (this.#places[row] !== 0) return row;
    return none;
  }

  /** In an ordered queue, how many jobs wait for one that has started, up to `behindMax`. */
  countBehind(row: number): number {
    const key = this.table.keyAt(row);
    if (!this.rules.isOrdered || key === none || this.table.phaseAt(row) === Phase.waiting)
      return 0;
    const head = this.#headOf(key, priorityDefault);
    let count = 0;
    for (let at = head; at !== none && count < behindMax;) {
      if (at !== row) count += 1;
      at = this.#lists.after(at);
      if (at === head) break;
    }
    return count;
  }

  /** Whether a job that is added now would wait for no other job of its ID, or of its ordered key. */
  isFirst(job: JobOptions): boolean {
    if (this.table.firstOf(job) !== none) return false;
    if (!this.rules.isOrdered || job.key === none) return true;
    return !this.#loads.has(job.key) && this.#headOf(job.key, priorityDefault) === none;
  }

  isPostponing(row: number): boolean {
    return this.#postponed.has(row);
  }

  reserve(rowCount: number): void {
    this.table.reserve(rowCount);
    if (this.#places.length < this.table.capacity) this.#grow();
  }

  /** Jobs must be added in the order of their offsets, after those that have started. Returns the row. */
  add(offset: number, job: JobOptions, phase: number, postponesKey = false): number {
    this.reserve(this.table.count + 1);
    const row = this.table.add(offset, job);
    if (phase === Phase.waiting) this.#enqueue(row);
    else this.setPhase(row, phase, postponesKey);
    return row;
  }

  /** With `postponesKey`, no job of the key starts until this job's next change. */
  setPhase(row: number, phase: number, postponesKey = false): void {
    assert(phase !== Phase.waiting, "a job that has started never waits again");
    const key = this.table.keyAt(row);
    this.#leavePhase(row, phase === Phase.running);
    this.table.setPhase(row, phase);
    const load = this.#loads.getOrInsertComputed(key, newLoad);
    load.started += 1;
    if (phase === Phase.running) load.running += 1;
    if (postponesKey) {
      this.#postponed.add(row);
      load.postponed += 1;
    }
    if (phase === Phase.due) {
      this.#due.add(row);
      this.#enqueue(row);
    }
    this.#placeLanes(key);
  }

  remove(row: number): void {
    const key = this.table.keyAt(row);
    this.#leavePhase(row, false);
    const next = this.table.remove(row);
    this.#placeLanes(key);
    if (next === none) return;
    if (this.#lists.has(next)) this.#placeLanes(this.table.keyAt(next));
    else this.#enqueue(next);
  }

  #leavePhase(row: number, usesTurn: boolean): void {
    if (this.#lists.has(row)) this.#dequeue(row, usesTurn);
    const phase = this.table.phaseAt(row);
    if (phase === Phase.waiting) return;
    const key = this.table.keyAt(row);
    const load = this.#loads.get(key);
    assert(load !== undefined, "the key of a started job has a load");
    if (phase === Phase.running) load.running -= 1;
    else if (phase === Phase.due) this.#due.delete(row);
    else if (this.#postponed.delete(row)) load.postponed -= 1;
    if (--load.started === 0) this.#loads.delete(key);
  }

  #enqueue(row: number): void {
    const { table } = this;
    const lists = this.#lists;
    const key = table.keyAt(row);
    const isWaiting = table.phaseAt(row) === Phase.waiting;
    if (!(this.rules.isOrdered && key !== none) && !table.isFirstOfId(row)) return;
    const head = this.#headOf(key, this.#priorityAt(row));
    this.#count(row, 1);
    if (head === none) {
      lists.append(none, row);
      this.laneCount += 1;
      this.#ranks[row] = this.#nextTurn();
      return this.#place(row);
    }
    if (isWaiting) return lists.append(head, row);
    const precedes = (other: number): boolean =>
      table.phaseAt(other) === Phase.due && table.offsetAt(other) < table.offsetAt(row);
    let next = head;
    for (let i = 0; i < searchMax && precedes(next); i += 1) {
      next = lists.after(next);
      if (next === head) return lists.append(head, row);
    }
    lists.insertBefore(next, row);
    if (next !== head) return;
    lists.replaceHead(head, row);
    this.#succeed(head, row);
    this.#place(row);
  }

  /** The caller must place the key's lanes. */
  #dequeue(row: number, usesTurn: boolean): void {
    const head = this.#headOf(this.table.keyAt(row), this.#priorityAt(row));
    const next = this.#lists.remove(head, row);
    this.#count(row, -1);
    if (row !== head) return;
    if (next === none) {
      this.laneCount -= 1;
      return this.#unplace(row);
    }
    this.#succeed(row, next);
    if (!usesTurn || !this.rules.isFair) return;
    this.#unplace(next);
    this.#ranks[next] = this.#nextTurn();
  }

  #succeed(head: number, next: number): void {
    const place = i32At(this.#places, head);
    this.#ranks[next] = f64At(this.#ranks, head);
    this.#places[head] = 0;
    if (place !== 0) this.#put(next, place - 1);
  }

  #nextTurn(): number {
    return (this.#turn = (this.#turn + 1) % turnLimit);
  }

  #count(row: number, change: number): void {
    const priority = this.#priorityAt(row);
    this.#countsByPriority[priority] = elementAt(this.#countsByPriority, priority) + change;
    this.jobCount += change;
  }

  #priorityAt(row: number): number {
    return this.rules.isOrdered ? priorityDefault : this.table.priorityAt(row);
  }

  #hashOf(key: number, priority: number): number {
    return (this.table.hashOf(key) + priority) | 0;
  }

  #headOf(key: number, priority: number): number {
    const { heads } = this.#lists;
    let row = heads.first(this.#hashOf(key, priority));
    while (row !== none && (this.table.keyAt(row) !== key || this.#priorityAt(row) !== priority))
      row = heads.after(row);
    return row;
  }

  #placeLanes(key: number): void {
    for (let priority = 1; priority <= priorityLast; priority += 1) {
      const head = this.#countsByPriority[priority] === 0 ? none : this.#headOf(key, priority);
      if (head !== none) this.#place(head);
    }
  }

  /** Jobs without a key count as one key for fairness, but have no limits. */
  #isHeldBack(head: number, load: KeyLoad | undefined): boolean {
    const { isOrdered, isFair, concurrencyPerKey } = this.rules;
    if (this.table.keyAt(head) === none) return false;
    if (isOrdered && !this.table.isFirstOfId(head)) return true;
    if (load === undefined) return false;
    const runningMax = isOrdered ? 1 : concurrencyPerKey || Infinity;
    if (load.postponed > 0 || load.running >= runningMax) return true;
    if (this.table.phaseAt(head) !== Phase.waiting) return false;
    return isOrdered || (isFair && load.started - load.running >= keyRetriesMax);
  }

  #place(head: number): void {
    const load = this.#loads.get(this.table.keyAt(head));
    if (this.#isHeldBack(head, load)) return this.#unplace(head);
    this.#ranks[head] = this.rules.isFair
      ? (load?.running ?? 0) * turnLimit + (f64At(this.#ranks, head) % turnLimit)
      : this.table.offsetAt(head);
    const place = i32At(this.#places, head);
    this.#sift(head, place === 0 ? this.#heapSize++ : place - 1);
  }

  #unplace(head: number): void {
    const place = i32At(this.#places, head);
    if (place === 0) return;
    this.#places[head] = 0;
    const last = i32At(this.#heap, --this.#heapSize);
    if (last !== head) this.#sift(last, place - 1);
  }

  #sift(row: number, from: number): void {
    sift(this.#heap, this.#heapSize, row, from, this.#order);
  }

  #put(row: number, at: number): void {
    this.#heap[at] = row;
    this.#places[row] = at + 1;
  }

  #isBefore(a: number, b: number): boolean {
    const order = this.#priorityAt(a) - this.#priorityAt(b);
    return order === 0 ? f64At(this.#ranks, a) < f64At(this.#ranks, b) : order < 0;
  }

  #grow(): void {
    const { capacity } = this.table;
    this.#lists.grow(capacity);
    this.#heap = enlarge(this.#heap, capacity);
    this.#places = enlarge(this.#places, capacity);
    this.#ranks = enlarge(this.#ranks, capacity);
  }
}

function newLoad(): KeyLoad {
  return { started: 0, running: 0, postponed: 0 };
}
