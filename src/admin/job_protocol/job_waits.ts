// Waits for the outcomes of a queue's jobs (ADR 406). One request covers all awaited jobs, and the leader holds
// it until one of them finishes. Every response is a lookup, so no failover can lose an event.
//
// A new wait needs a new request, which ends the one that is being held. So two requests can be in flight,
// each on a *lane* of its own.

import { isFinished } from "../../text/job_summary.ts";
import type { QueueId } from "../queues.ts";
import { idBytesOf, type JobHost, type Lookup, lookUpJobs, type StoredJob } from "./jobs.ts";

export interface WaitHost {
  /** A request on one lane must not wait for a request on the other. */
  hostOf(lane: number): JobHost;
  /** Whether the error may pass, as in a failover. */
  isTransient(error: unknown): boolean;
}

export interface WaitOptions {
  /** How soon a first response is needed, because the wait will end or report then. */
  readonly firstMs?: number;
  /** Ends the wait at other changes too. The leader does not report those, so it holds a request only this long. */
  readonly watch?: { readonly intervalMs: number; hasChanged(job: StoredJob | null): boolean };
}

interface Wait extends WaitOptions {
  readonly id: string;
  /** On the clock of `performance.now`. */
  readonly startedAt: number;
  /** Undefined before the first response. */
  job: StoredJob | null | undefined;
  end(): void;
  fail(error: unknown): void;
}

const holdMs = 1000;
/** However fast jobs finish, the leader looks up at most about this many IDs per ms for these waits. */
const idsPerMs = 10;
/** If requests are not held, a job is polled at a quarter of its wait so far, within these bounds. */
const intervalMsMin = 5;
const intervalMsMax = 500;

export class JobWaits {
  readonly #host: WaitHost;
  readonly #queue: QueueId;
  readonly #waits = new Set<Wait>();
  readonly #waiterId = 1 + Math.floor(Math.random() * 2 ** 52);
  readonly #freeLanes = [1, 0];
  /** The waits of the latest request, while that is in flight. */
  #covered: ReadonlySet<Wait> | null = null;
  #hasNewWaits = false;
  /** The earliest times of the next request: with a new wait, and without one. */
  #sendAt = 0;
  #repeatAt = 0;
  #timer: NodeJS.Timeout | undefined;
  #isSendQueued = false;

  constructor(host: WaitHost, queue: QueueId) {
    this.#host = host;
    this.#queue = queue;
  }

  /**
   * Resolves to the job, without its record, once it has finished. At the signal, it resolves to the last
   * response: an unfinished job, null for an unknown ID, or undefined if there has been none.
   */
  wait(
    id: string,
    signal: AbortSignal,
    options: WaitOptions = {},
  ): Promise<StoredJob | null | undefined> {
    return new Promise((resolve, reject) => {
      idBytesOf(this.#host.hostOf(0), id);
      if (signal.aborted) return resolve(undefined);
      const remove = (): void => {
        signal.removeEventListener("abort", end);
        this.#waits.delete(wait);
        if (this.#waits.size === 0) clearTimeout(this.#timer);
      };
      const end = (): void => (remove(), resolve(wait.job));
      const fail = (error: unknown): void => (remove(), reject(error));
      const wait: Wait = {
        ...options,
        id,
        startedAt: performance.now(),
        job: undefined,
        end,
        fail,
      };
      signal.addEventListener("abort", end);
      this.#waits.add(wait);
      this.#hasNewWaits = true;
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#isSendQueued) return;
    this.#isSendQueued = true;
    // The waits of one turn share a request, without the millisecond of a timer.
    setImmediate(() => {
      this.#isSendQueued = false;
      this.#sendIfDue();
    });
  }

  #sendIfDue(): void {
    clearTimeout(this.#timer);
    if (this.#waits.size === 0 || (this.#covered !== null && !this.#hasNewWaits)) return;
    const now = performance.now();
    const delayMs = (this.#hasNewWaits ? this.#sendAt : this.#repeatAt) - now;
    if (delayMs >= 1) return void (this.#timer = setTimeout(() => this.#sendIfDue(), delayMs));
    const lane = this.#freeLanes.pop();
    if (lane !== undefined) void this.#send(lane, now);
  }

  async #send(lane: number, sentAt: number): Promise<void> {
    const waits = new Set(this.#waits);
    const ids = [...new Set(waits.values().map(({ id }) => id))];
    let waitMs = holdMs;
    let intervalMs = intervalMsMax;
    for (const { job, firstMs = Infinity, watch, startedAt } of waits) {
      waitMs = Math.min(waitMs, watch?.intervalMs ?? holdMs, job === undefined ? firstMs : holdMs);
      const ownMs = watch?.intervalMs ?? Math.max(intervalMsMin, (sentAt - startedAt) / 4);
      intervalMs = Math.min(intervalMs, ownMs);
    }
    this.#covered = waits;
    this.#hasNewWaits = false;
    this.#sendAt = sentAt + Math.min(intervalMsMax, ids.length / idsPerMs);
    this.#repeatAt = Math.max(this.#sendAt, sentAt + intervalMs);
    try {
      const wait = { waitMs: Math.floor(waitMs), waiterId: this.#waiterId };
      const found = await lookUpJobs(this.#host.hostOf(lane), this.#queue, ids, false, wait);
      this.#onResponse(waits, new Map(ids.map((id, i) => [id, found[i]])));
    } catch (error) {
      if (!this.#host.isTransient(error)) for (const wait of waits) wait.fail(error);
    }
    if (this.#covered === waits) this.#covered = null;
    this.#freeLanes.push(lane);
    this.#schedule();
  }

  #onResponse(waits: ReadonlySet<Wait>, lookups: ReadonlyMap<string, Lookup | undefined>): void {
    const isLatest = this.#covered === waits;
    for (const wait of waits) {
      const found = lookups.get(wait.id) ?? { job: null };
      if ("error" in found) {
        if (!this.#host.isTransient(found.error)) wait.fail(found.error);
        continue;
      }
      const { job } = found;
      const hasFinished = job !== null && isFinished(job.state);
      // An earlier request can return after a later one, with an older state.
      if (!hasFinished && !isLatest && wait.job !== undefined) continue;
      wait.job = job;
      if (!hasFinished && wait.watch?.hasChanged(job) !== true) continue;
      wait.end();
      // This job has ended the request, so the leader may well hold the next one.
      if (isLatest && hasFinished) this.#repeatAt = this.#sendAt;
    }
  }
}
