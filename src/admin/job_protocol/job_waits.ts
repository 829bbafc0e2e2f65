// Waits for the outcomes of a queue's jobs by polling, so that no failover can lose an event (ADR 328). One
// request covers all awaited jobs.

import { isFinished } from "../../text/job_summary.ts";
import {
  idBytesOf,
  type JobHost,
  lookUpDelayedJob,
  lookUpQueuedJobs,
  type StoredJob,
} from "./jobs.ts";
import type { QueueId } from "../queues.ts";

interface Wait {
  readonly id: string;
  /** These two are on the clock of `performance.now`. */
  readonly startedAt: number;
  pollAt: number;
  /** The job is in the queue, so its delay topic need not be asked again. */
  isQueued: boolean;
  /** Undefined before the first response. */
  job: StoredJob | null | undefined;
  end(): void;
  fail(error: unknown): void;
}

/** A job is polled at intervals of a quarter of its wait so far, within these bounds. */
const intervalMsMin = 5;
const intervalMsMax = 500;

export class JobWaits {
  readonly #host: JobHost;
  readonly #queue: QueueId;
  readonly #waits = new Set<Wait>();
  #timer: NodeJS.Timeout | undefined;
  #isPolling = false;

  constructor(host: JobHost, queue: QueueId) {
    this.#host = host;
    this.#queue = queue;
  }

  /**
   * Resolves to the job, without its record, once it has finished. At the signal, it resolves to the last
   * response: an unfinished job, null for an unknown ID, or undefined if there has been none.
   */
  wait(id: string, signal: AbortSignal): Promise<StoredJob | null | undefined> {
    return new Promise((resolve, reject) => {
      idBytesOf(this.#host, id);
      if (signal.aborted) return resolve(undefined);
      const remove = (): void => {
        signal.removeEventListener("abort", end);
        this.#waits.delete(wait);
        if (this.#waits.size === 0) clearTimeout(this.#timer);
      };
      const end = (): void => (remove(), resolve(wait.job));
      const fail = (error: unknown): void => (remove(), reject(error));
      const startedAt = performance.now();
      const wait: Wait = { id, startedAt, pollAt: 0, isQueued: false, job: undefined, end, fail };
      signal.addEventListener("abort", end);
      this.#waits.add(wait);
      if (!this.#isPolling) this.#pollIn(0);
    });
  }

  #pollIn(delayMs: number): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => void this.#poll(), delayMs);
  }

  async #poll(): Promise<void> {
    this.#isPolling = true;
    const now = performance.now();
    // A job joins an earlier request once half of its interval has passed, so that requests are shared.
    const due = [...this.#waits].filter((each) => each.pollAt - intervalOf(each, now) / 2 <= now);
    try {
      await this.#lookUp(due);
    } catch (error) {
      for (const wait of due) wait.fail(error);
    }
    const after = performance.now();
    for (const wait of due)
      if (wait.job && isFinished(wait.job.state)) wait.end();
      else wait.pollAt = after + intervalOf(wait, after);
    this.#isPolling = false;
    let next = Infinity;
    for (const { pollAt } of this.#waits) next = Math.min(next, pollAt);
    if (next !== Infinity) this.#pollIn(Math.max(0, next - after));
  }

  async #lookUp(waits: readonly Wait[]): Promise<void> {
    const host = this.#host;
    const queue = this.#queue;
    const unseen = waits.filter(({ isQueued }) => !isQueued);
    const delayed = new Set<Wait>();
    if (unseen.length > 0 && (await host.hasDelays(queue.topic)))
      await Promise.all(
        unseen.map(async (wait) => {
          const job = await lookUpDelayedJob(host, queue.topic, wait.id);
          if (job === null) return;
          wait.job = job;
          delayed.add(wait);
        }),
      );
    const rest = waits.filter((wait) => !delayed.has(wait));
    const ids = rest.map(({ id }) => id);
    const jobs = await lookUpQueuedJobs(host, queue, ids, false);
    for (const [i, wait] of rest.entries()) {
      wait.job = jobs[i] ?? null;
      wait.isQueued = wait.job !== null;
    }
  }
}

function intervalOf({ startedAt }: Wait, now: number): number {
  return Math.min(intervalMsMax, Math.max(intervalMsMin, (now - startedAt) / 4));
}
