// Where the scanned jobs of a tracked queue are. Each job has one *place*, which only `move` changes:
//
//   place      stored as                phase of its row
//   waiting    a bit                    waiting. After a load, it has no row until the scan has indexed it.
//   backoff    an entry in `Backoffs`   backoff, and then due
//   active     a part of every save     running, archiving, or due for a suspect that has the turn
//   finished   nothing                  no row
//
// Other code may read these collections, and may change the due time of a backoff or renew a lock. `check`
// states the invariants.

import { assert } from "../../../../base/assert.ts";
import { PostponeScope } from "../../../../contracts/log/jobs.ts";
import { type DeliveryState, RecordState } from "../../../../contracts/log/share.ts";
import type { Attempt, InBackoff } from "../../attempt.ts";
import type { Backoff } from "../../store/backoff_page.ts";
import type { Backoffs } from "../../store/backoffs.ts";
import { attemptOf } from "../selector.ts";
import { type JobOptions, none, unpackOptions } from "./job_options.ts";
import { type JobTable, Phase } from "./job_table.ts";
import { type LaneRules, Lanes } from "./lanes.ts";
import { type ActiveJob, isRetrying } from "./stored_jobs.ts";
import type { OffsetBits } from "./offset_bits.ts";

/** Only a job that has had no place can become waiting. Without `options`, it needs `index` later. */
export type Place =
  | { readonly kind: "waiting"; readonly options: JobOptions | null }
  | { readonly kind: "backoff"; readonly entry: Backoff }
  | { readonly kind: "active"; readonly job: ActiveJob }
  | { readonly kind: "finished" };

export const finishedPlace: Place = { kind: "finished" };

/** The table may have this many rows even if memory is short. */
export const rowsMin = 1024;
const activeBytes = 384;
const backoffKeyBytes = 64;

interface Parts {
  readonly seed: number;
  readonly rules: LaneRules;
  /** These two have what a load has found. Every entry in `backoffs` is for a tracked job. */
  readonly waiting: OffsetBits;
  readonly backoffs: Backoffs;
  /** Called with 1 when a job becomes active, and with -1 when it no longer is. */
  readonly tally: (attempt: Attempt, change: number) => void;
}

export class JobPlaces {
  readonly #seed: number;
  readonly #tally: Parts["tally"];
  readonly #waiting: OffsetBits;
  readonly #backoffs: Backoffs;
  readonly #active = new Map<number, ActiveJob>();
  #lanes: Lanes;
  /** The attempts that waiting jobs had under another selector, until those jobs are indexed. */
  readonly #inherited = new Map<number, InBackoff>();
  /** The jobs in backoff that have postponed the whole queue, and are not due. */
  readonly #postponing = new Set<number>();
  /** Offsets in `#backoffs` that may have become due. */
  readonly #due = new Set<number>();
  /** The entries of `#backoffs` that were only put back. */
  #putBackCount = 0;
  #progressBytes = 0;

  constructor({ seed, rules, waiting, backoffs, tally }: Parts, now: number) {
    this.#seed = seed;
    this.#tally = tally;
    this.#waiting = waiting;
    this.#backoffs = backoffs;
    this.#lanes = new Lanes(seed, rules);
    backoffs.onDue = (offset) => void this.#due.add(offset);
    for (const entry of backoffs) {
      this.#enterBackoff(entry);
      if (entry.dueAt <= now) this.#due.add(entry.offset);
    }
  }

  get waiting(): Pick<OffsetBits, "count" | "has" | "next"> {
    return this.#waiting;
  }

  get active(): ReadonlyMap<number, ActiveJob> {
    return this.#active;
  }

  get table(): Omit<JobTable, "add" | "remove" | "reserve" | "setPhase"> {
    return this.#lanes.table;
  }

  get lanes(): Readonly<Omit<Lanes, "add" | "remove" | "reserve" | "setPhase" | "table">> {
    return this.#lanes;
  }

  get unfinishedCount(): number {
    return this.#waiting.count + this.#backoffs.size + this.#active.size;
  }

  /** Whether the job has a row, and could be the next to start. */
  isQueued(offset: number): boolean {
    const row = this.#lanes.table.find(offset);
    const phase = row === none ? none : this.#lanes.table.phaseAt(row);
    return phase === Phase.waiting || phase === Phase.due;
  }

  /** The jobs in backoff that have failed, or were postponed. */
  get retryingCount(): number {
    return this.#backoffs.size - this.#putBackCount;
  }

  get isQueuePostponed(): boolean {
    return this.#postponing.size > 0;
  }

  get bytes(): number {
    const objectBytes = activeBytes * (this.#active.size + this.#inherited.size / 4);
    const keyBytes = backoffKeyBytes * this.#backoffs.size;
    return this.#lanes.bytes + this.#waiting.bytes + objectBytes + keyBytes + this.#progressBytes;
  }

  /** Takes the job out of its place, if it has one, and puts it into `to`. */
  move(offset: number, to: Place): void {
    if (to.kind !== "waiting") this.#leave(offset);
    switch (to.kind) {
      case "waiting":
        this.#waiting.add(offset);
        if (to.options !== null) this.#lanes.add(offset, to.options, Phase.waiting);
        return;
      case "backoff":
        this.#backoffs.add(to.entry);
        return this.#enterBackoff(to.entry);
      case "active":
        this.#active.set(offset, to.job);
        this.#tally(to.job.attempt, 1);
        return this.#setPhase(offset, to.job.options, phaseOf(to.job.attempt));
      case "finished": {
        const row = this.#lanes.table.find(offset);
        if (row !== none) this.#lanes.remove(row);
        this.#inherited.delete(offset);
      }
    }
  }

  /** The job keeps its row. */
  #leave(offset: number): void {
    const job = this.#active.get(offset);
    if (job !== undefined) {
      this.#active.delete(offset);
      this.#tally(job.attempt, -1);
      this.#progressBytes -= job.progress?.length ?? 0;
    } else if (this.#waiting.has(offset)) this.#waiting.delete(offset);
    else {
      const entry = this.#backoffs.takeAt(offset);
      if (entry !== undefined) this.#leaveBackoff(entry);
    }
  }

  #enterBackoff(entry: Backoff): void {
    const { offset, scope } = entry;
    if (!isRetrying(entry)) this.#putBackCount += 1;
    if (scope === PostponeScope.queue) this.#postponing.add(offset);
    this.#setPhase(offset, unpackOptions(entry.key), Phase.backoff, scope === PostponeScope.key);
  }

  #leaveBackoff(entry: Backoff): void {
    if (!isRetrying(entry)) this.#putBackCount -= 1;
    this.#postponing.delete(entry.offset);
  }

  /** Only a job that a load has found lacks a row. */
  #setPhase(offset: number, options: JobOptions, phase: number, postponesKey = false): void {
    const row = this.#lanes.table.find(offset);
    if (row === none) this.#lanes.add(offset, options, phase, postponesKey);
    else this.#lanes.setPhase(row, phase, postponesKey);
  }

  /** Calls `finish` for each job in backoff below `end`, which must move it. They leave their pages together. */
  finishBackoffsBelow(end: number, finish: (entry: Backoff) => void): void {
    for (const entry of this.#backoffs.takeBelow(end)) {
      this.#leaveBackoff(entry);
      finish(entry);
    }
  }

  /**
   * Takes over from another selector, whose runs may have the jobs in backoff as finished. Its jobs become
   * waiting, and remember their attempts until they are indexed.
   */
  inherit({ startOffset, runs }: DeliveryState, entries: readonly Backoff[], now: number): void {
    const attempts = this.#inherited;
    for (const entry of entries) attempts.set(entry.offset, attemptOf(entry));
    const offsets = [...attempts.keys()];
    let from = startOffset;
    for (const { length, state, count } of runs) {
      for (let at = from; state !== RecordState.finished && at < from + length; at += 1) {
        if (attempts.has(at)) continue;
        offsets.push(at);
        if (count > 0)
          attempts.set(at, { kind: "backoff", count, wasAbandoned: false, dueAt: now });
      }
      from += length;
    }
    for (const offset of offsets.sort((a, b) => a - b))
      this.move(offset, { kind: "waiting", options: null });
  }

  /** Gives a waiting job its row. Returns its inherited attempt, if it may keep that. */
  index(offset: number, options: JobOptions): InBackoff | undefined {
    const attempt = this.#inherited.get(offset);
    this.#inherited.delete(offset);
    // An attempt would let the job pass earlier ones of its ID or key.
    const isFirst = attempt !== undefined && this.#lanes.isFirst(options);
    this.#lanes.add(offset, options, Phase.waiting);
    return isFirst ? attempt : undefined;
  }

  setProgress(job: ActiveJob, progress: Uint8Array): void {
    this.#progressBytes += progress.length - (job.progress?.length ?? 0);
    job.progress = progress;
  }

  reserve(rowCount: number): void {
    this.#lanes.reserve(rowCount);
  }

  /** Rebuilds the lanes if their rules have changed, or to free the memory of a mostly empty table. */
  applyRules(rules: LaneRules): void {
    const old = this.#lanes;
    const { table } = old;
    const isSame =
      old.rules.isOrdered === rules.isOrdered &&
      old.rules.isFair === rules.isFair &&
      old.rules.concurrencyPerKey === rules.concurrencyPerKey;
    const count = Math.max(table.count, this.#waiting.count);
    if (isSame && (table.capacity <= rowsMin || 16 * count >= table.capacity)) return;
    this.#lanes = new Lanes(this.#seed, rules);
    for (const offset of table.allOffsets()) {
      const row = table.find(offset);
      this.#lanes.add(offset, table.optionsAt(row), table.phaseAt(row), old.isPostponing(row));
    }
  }

  /** Puts the jobs whose backoff has ended into their lanes. They stay in backoff until they are locked. */
  queueDue(now: number): void {
    const { table } = this.#lanes;
    this.#backoffs.advance(now);
    for (const offset of this.#due) {
      const row = table.find(offset);
      if (row === none || table.phaseAt(row) !== Phase.backoff) continue;
      const entry = this.#backoffs.get(offset);
      if (entry === undefined || entry.dueAt > now || entry.isSuspect) continue;
      this.#postponing.delete(offset);
      this.#lanes.setPhase(row, Phase.due);
    }
    if (this.#due.size > 0) this.#due.clear();
  }

  /** Asserts the invariants. The waiting jobs from `indexedTo` on are not indexed yet. */
  check(indexedTo: number, scanOffset: number): void {
    const { table } = this.#lanes;
    const placed = new Set<number>();
    let rowCount = 0;
    /** Returns the phase of the job's row, or `none`. */
    const visit = (offset: number, postponesKey = false): number => {
      assert(offset < scanOffset && !placed.has(offset), "a scanned job has one place");
      placed.add(offset);
      const row = table.find(offset);
      if (row === none) return none;
      rowCount += 1;
      const phase = table.phaseAt(row);
      assert(phase === Phase.waiting || table.isFirstOfId(row), "only an ID's first job starts");
      const isPostponing = postponesKey && phase === Phase.backoff;
      assert(this.#lanes.isPostponing(row) === isPostponing, "a postponed key is held back");
      return phase;
    };
    for (let at = this.#waiting.next(0); at < Infinity; at = this.#waiting.next(at + 1)) {
      const expected = at < indexedTo ? Phase.waiting : none;
      assert(visit(at) === expected, "a waiting job has a row once it is indexed");
    }
    for (const offset of this.#inherited.keys())
      assert(offset >= indexedTo && placed.has(offset), "an inherited attempt awaits the index");
    let putBackCount = 0;
    let postponingCount = 0;
    for (const entry of this.#backoffs) {
      const phase = visit(entry.offset, entry.scope === PostponeScope.key);
      assert(phase === Phase.backoff || phase === Phase.due, "a job in backoff has its phase");
      const isPostponing = entry.scope === PostponeScope.queue && phase === Phase.backoff;
      assert(this.#postponing.has(entry.offset) === isPostponing, "a postponed queue is held back");
      postponingCount += Number(isPostponing);
      putBackCount += Number(!isRetrying(entry));
    }
    let progressBytes = 0;
    for (const { offset, attempt, progress } of this.#active.values()) {
      assert(visit(offset) === phaseOf(attempt), "an active job has its phase");
      progressBytes += progress?.length ?? 0;
    }
    assert(rowCount === table.count, "a finished job has no row");
    assert(placed.size === this.unfinishedCount, "the unfinished jobs are counted");
    assert(postponingCount === this.#postponing.size, "only a job in backoff postpones the queue");
    assert(putBackCount === this.#putBackCount, "the jobs that were put back are counted");
    assert(progressBytes === this.#progressBytes, "the progress of active jobs is counted");
  }
}

/** Of an active job. */
function phaseOf({ kind }: Attempt): number {
  if (kind === "acquired") return Phase.running;
  return kind === "archiving" ? Phase.archiving : Phase.due;
}
