// Records how the jobs of a tracked queue end: their outcomes, and for a reset, which of them were dropped.

import { JobState } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { DroppedJobs } from "./dropped_jobs.ts";
import { type IdDigest, type JobOptions, noId, none } from "./job_options.ts";
import { type JobTable, Phase } from "./job_table.ts";
import { Outcomes } from "./outcomes.ts";
import type { Pages } from "./pages.ts";

/** What the endings need of their selector. */
interface Queue {
  readonly table: () => Omit<JobTable, "add" | "remove" | "reserve" | "setPhase">;
  readonly isMemoryShort: () => boolean;
  /** While the scan replays jobs, the offset from which it still needs the dropped ones. Otherwise Infinity. */
  readonly replayedFrom: () => number;
  /** Unix ms. */
  readonly wall: () => number;
}

const droppedStates = JobState.canceled | JobState.duplicate;
/** The next job of an ID follows at most one that is archiving and one that is ending. An ID can have thousands. */
const frontRows = 3;

export class JobEndings {
  readonly outcomes: Outcomes;
  readonly dropped: DroppedJobs;
  readonly #queue: Queue;
  /** By the offset of a copy that waits for an earlier job of its ID: the offset of its source. */
  readonly #sources = new Map<number, number>();

  /** The queue has decided on the jobs below `end`. */
  constructor(
    store: Pages,
    pages: readonly StoredPage[],
    droppedFrom: number,
    end: number,
    queue: Queue,
  ) {
    this.outcomes = new Outcomes(store, pages, end, queue.wall);
    this.dropped = new DroppedJobs(store, pages, droppedFrom, end);
    this.#queue = queue;
  }

  /** Until feature level 11, only the outcomes say which jobs were dropped. */
  startKeepingDropped(): void {
    const { outcomes } = this;
    this.dropped.start(outcomes.completeFrom, outcomes.list(droppedStates, 0, Infinity));
  }

  add(...outcome: Parameters<Outcomes["add"]>): void {
    const queue = this.#queue;
    const [offset, job, state] = outcome;
    const isHidden =
      "isRedriven" in job && job.isRedriven === true && this.#isOutdated(offset, job);
    if (isHidden) outcome[1] = noId;
    this.outcomes.add(...outcome);
    if (offset !== none && state & droppedStates)
      this.dropped.add(offset, queue.isMemoryShort(), queue.replayedFrom());
    this.#sources.delete(offset);
    const table = queue.table();
    const last = table.lastOf(job);
    if (last === none || table.offsetAt(last) <= offset) return;
    const rows = table.optionsAt(last).isRedriven === true ? table.allOf(job, frontRows) : [last];
    const waiting = rows.filter(
      (row) => table.offsetAt(row) > offset && table.phaseAt(row) === Phase.waiting,
    );
    const [next] = waiting.map((row) => table.offsetAt(row));
    if (waiting.some((row) => table.optionsAt(row).isRedriven !== true)) this.#hideOutcome(job);
    else if (next !== undefined && this.#isNext(next, job, offset)) this.#promote(next, job);
  }

  /**
   * Call it for each job that the scan adds to the table. `source` is for a copy: the offset of the record
   * that has died, or `none`.
   */
  onQueued(offset: number, job: JobOptions, source: number): void {
    if (job.isRedriven !== true) return this.#hideOutcome(job);
    if (source !== none) this.#sources.set(offset, source);
    if (this.#isNext(offset, job)) this.#promote(offset, job);
  }

  /**
   * For a copy that has become the next job of its ID. Its source is forgotten once it starts, so it takes
   * its own job's outcome away now. It must not do that earlier (rule 12):
   *
   * 1. The jobs A and then B of one ID die, and a redrive appends their copies.
   * 2. The copy of A finishes. Only B's outcome tells it that a newer job exists.
   */
  #promote(offset: number, job: IdDigest): void {
    if (this.#hasOwnOutcome(offset, job)) this.#addProvisional(job);
    this.#sources.delete(offset);
  }

  /** Whether the ID's outcome is that of the copy's source, or of the copy itself before a reset. */
  #hasOwnOutcome(offset: number, job: IdDigest): boolean {
    const latest = this.outcomes.latestOf(job)?.offset ?? none;
    return latest === offset || latest === this.#sources.get(offset);
  }

  /** Whether the ID's outcome belongs to another job than the copy's. A provisional one is the next job's. */
  #isOutdated(offset: number, job: IdDigest): boolean {
    const latest = this.outcomes.latestOf(job);
    if (latest === undefined || this.#hasOwnOutcome(offset, job)) return false;
    const isProvisional = latest.offset === none && latest.state === JobState.removed;
    return !(isProvisional && this.#isNext(offset, job));
  }

  /** Whether all earlier jobs of the ID have their outcomes. The one at `ended` still has its row. */
  #isNext(offset: number, job: IdDigest, ended = none): boolean {
    const table = this.#queue.table();
    return table.allOf(job, frontRows).every((row) => {
      const at = table.offsetAt(row);
      return at >= offset || at === ended || table.phaseAt(row) === Phase.archiving;
    });
  }

  /**
   * Only the log has the ID of a waiting job, and may delete it while no leader has the queue loaded. So the
   * ID's earlier outcome is replaced now, with one that lookups find only if the job gets no other (rule 10).
   */
  #hideOutcome(job: IdDigest): void {
    if (job.id === none) return;
    const state = this.outcomes.stateOf(job);
    if (state !== JobState.unknown && state !== JobState.removed) this.#addProvisional(job);
  }

  #addProvisional(job: IdDigest): void {
    this.outcomes.add(none, job, JobState.removed, 0);
  }

  /** The offset of the ID's last checked job, finished or not, or -1. */
  lastCheckedOf(id: IdDigest): number {
    const table = this.#queue.table();
    const row = table.allOf(id).findLast((each) => table.optionsAt(each).isChecked);
    const outcome = this.outcomes.latestOf(id);
    return Math.max(
      row === undefined ? none : table.offsetAt(row),
      outcome?.isChecked ? outcome.offset : none,
    );
  }
}
