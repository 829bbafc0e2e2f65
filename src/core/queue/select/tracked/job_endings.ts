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

export class JobEndings {
  readonly outcomes: Outcomes;
  readonly dropped: DroppedJobs;
  readonly #queue: Queue;
  /** By the offset of a copy whose source is unfinished too, as after a reset: the offset of that source. */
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
    // An outcome that the copy has not replaced in `onQueued` is that of a newer job (rule 12).
    const isHidden = "isRedriven" in job && job.isRedriven === true && this.#hasOutcome(job);
    if (isHidden) outcome[1] = noId;
    this.outcomes.add(...outcome);
    if (offset !== none && state & droppedStates)
      this.dropped.add(offset, queue.isMemoryShort(), queue.replayedFrom());
    this.#sources.delete(offset);
    const table = queue.table();
    const last = isHidden ? none : table.lastOf(job);
    if (last === none || table.offsetAt(last) <= offset) return;
    const rows = table.optionsAt(last).isRedriven === true ? table.allOf(job) : [last];
    const waiting = rows.filter(
      (row) => table.offsetAt(row) > offset && table.phaseAt(row) === Phase.waiting,
    );
    if (waiting.some((row) => this.#sources.get(table.offsetAt(row)) === offset))
      this.#addProvisional(job);
    else if (waiting.some((row) => table.optionsAt(row).isRedriven !== true))
      this.#hideOutcome(job);
  }

  /**
   * Call it for each job that the scan adds to the table. A copy replaces only the outcome of its `source`,
   * which is the offset of the record that has died, or its own outcome from before a reset.
   */
  onQueued(offset: number, job: JobOptions, source: number): void {
    if (job.isRedriven !== true) return this.#hideOutcome(job);
    const latest = this.#hasOutcome(job) ? this.outcomes.latestOf(job)?.offset : undefined;
    if (latest === offset || (latest === source && source !== none)) this.#addProvisional(job);
    if (source !== none && this.#queue.table().find(source) !== none)
      this.#sources.set(offset, source);
  }

  /** Whether the ID has an outcome that is not provisional. */
  #hasOutcome(job: IdDigest): boolean {
    const latest = this.outcomes.latestOf(job);
    return latest !== undefined && (latest.offset !== none || latest.state !== JobState.removed);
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
