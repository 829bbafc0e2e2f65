// Finds a queue's jobs in its log. The selector knows their states and where they may be, and only their
// records have their keys and IDs. A request makes a bounded number of reads.

import { hasBytesAt } from "../../../base/arrays.ts";
import type { Steps } from "../../../base/steps.ts";
import { finishedStates, JobState, jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import { digestOfKey } from "../../../wire/record_keys.ts";
import type { JobView } from "../select/job_view.ts";
import { RecordPage } from "../select/record_page.ts";
import { isJobsError, type JobsError, type OpenedQueue } from "./job_requests.ts";

const readsMax = 32;
const readBytes = 128 * 1024;

/** Moves through the log, forward or back, and reads a page where necessary. */
export class LogCursor {
  readonly #queue: OpenedQueue;
  #page: RecordPage | null = null;
  /** The page has no record between this offset and its current one. */
  #from = 0;
  #readCount = 0;

  constructor(queue: OpenedQueue) {
    this.#queue = queue;
  }

  get logStart(): number {
    return this.#queue.supplies.host.partitions.logStartOf(this.#queue.loaded.slot);
  }

  /** The end of what the group can read. */
  get end(): number {
    const { loaded, supplies, end } = this.#queue;
    const { transactions } = supplies.host.partitions;
    const stable = loaded.rules.isReadCommitted ? transactions.lastStableOf(loaded.slot) : -1;
    return stable < 0 ? end : Math.min(end, stable);
  }

  /** Returns the page at its first record from `offset` on, or null if this request can read no more. */
  *seek(offset: number): Steps<RecordPage | JobsError | null> {
    if (this.#page === null || offset < this.#from || offset >= this.#page.to) {
      const steps =
        this.#readCount++ < readsMax ? this.#queue.reader.read(offset, readBytes) : null;
      if (steps === null) return null;
      const page = "code" in steps ? steps : yield* steps;
      if (!(page instanceof RecordPage))
        return offset < this.logStart ? null : { errorCode: page.code, errorMessage: page.message };
      this.#page = page;
    }
    this.#from = offset;
    while (this.#page.offset < offset) this.#page.next();
    return this.#page;
  }
}

export interface JobQuery {
  readonly states: number;
  readonly key: Uint8Array | null;
  readonly fromOffset: number;
}

/**
 * Passes the matching jobs to `visit` in the order of their offsets, with the page at their record, until
 * it returns false. A running job whose record is deleted has no page. `nextOffset` is where the search can continue, or -1 at the end.
 */
export function* searchJobs(
  queue: OpenedQueue,
  { states, key, fromOffset }: JobQuery,
  visit: (job: JobView, page: RecordPage | null) => boolean,
): Steps<{ readonly nextOffset: number } | JobsError> {
  const { state, tracked, loaded } = queue;
  const cursor = new LogCursor(queue);
  const digest = key && digestOfKey(key);
  const { logStart } = cursor;
  if (states & JobState.running && key === null)
    for (const { offset } of state.locksBelow(logStart)) {
      const job = offset < fromOffset ? undefined : state.describe(offset, null, loaded.rules);
      if (job !== undefined && !visit(job, null)) return { nextOffset: offset + 1 };
    }
  let at = Math.max(fromOffset, logStart);
  const started = state.startedOffsets(states, at, digest, jobsPerRequestMax);
  const ended =
    states & finishedStates ? tracked?.outcomes.list(states, at, jobsPerRequestMax) : [];
  const outcomes = tracked?.outcomes.ofOffsets(ended ?? []);
  // Beyond a list that is cut short, there may be jobs that neither list has.
  const horizon = Math.min(
    ...[started, ended ?? []].map((offsets) => (offsets[jobsPerRequestMax - 1] ?? Infinity) + 1),
  );
  const known = [...started, ...(ended ?? [])].sort((a, b) => b - a);
  for (;;) {
    while ((known.at(-1) ?? Infinity) < at) known.pop();
    const waiting = states & JobState.waiting ? state.nextWaiting(at, digest) : Infinity;
    at = Math.max(Math.min(known.at(-1) ?? Infinity, waiting, horizon), cursor.logStart);
    if (at >= cursor.end) return { nextOffset: -1 };
    const page = at < horizon ? yield* cursor.seek(at) : null;
    if (page === null) return { nextOffset: at };
    if (isJobsError(page)) return page;
    // A page has few records, so it is cheaper to examine them all than to search for each.
    for (const to = Math.min(page.to, horizon, cursor.end); page.offset < to; page.next()) {
      if (key !== null && (page.digest !== digest || !isSame(page.key(), key))) continue;
      const job =
        state.describe(page.offset, page.digest, loaded.rules) ?? outcomes?.get(page.offset);
      if (job !== undefined && job.state & states && !visit(job, page))
        return { nextOffset: page.offset + 1 };
    }
    at = Math.min(page.to, horizon);
  }
}

function isSame(a: Uint8Array | null, b: Uint8Array): boolean {
  return a !== null && hasBytesAt(a, 0, a.length, b);
}
