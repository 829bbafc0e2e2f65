// The queue's part of the one order that an ID's delayed and queued jobs have (ADR 400). README.md has the order
// rules. delay_checks.ts makes the checks of the scan, and jobs/queue_syncs.ts serves the syncs.

import { Signal, type Steps } from "../../../../base/steps.ts";
import type { StoredOrder } from "../../../../contracts/log/share.ts";
import type { JobOrderMessage } from "../../../../wire/job_order_messages.ts";
import type { DelayLink } from "../../../metadata/metadata.ts";
import type { JobEndings } from "./job_endings.ts";
import type { IdDigest } from "./job_options.ts";

type Sync = JobOrderMessage<"sync">;

/** What the order needs of its selector. */
interface Jobs {
  isDirty: boolean;
  digestOf(id: Uint8Array): IdDigest;
  markCanceled(id: Uint8Array): void;
}

/** A lookup that is in progress. */
export interface CancelWatch {
  readonly ids: readonly Uint8Array[];
  /** A sync has stored the cancel of one of the IDs since the lookup began. */
  hasCancel: boolean;
}

export class IdOrder {
  /** Null unless the topic has a delay topic, and this queue takes part in the order. */
  link: DelayLink | null = null;
  stored: StoredOrder | null;
  /** A page's check is in flight. */
  isChecking = false;
  /** The scan cannot go on until a transaction in the delay topic has ended, or a read succeeds again. */
  isBlocked = false;
  /** Since when the scan has waited for the delay leader, and when the supplier wants a turn. Monotonic ms. */
  stalledSince = Infinity;
  wakeAt = Infinity;
  isClosed = false;
  readonly watches = new Set<CancelWatch>();
  readonly #jobs: Jobs;
  readonly #endings: JobEndings;
  readonly #pause = new Signal();

  constructor(stored: StoredOrder | null, jobs: Jobs, endings: JobEndings) {
    this.stored = stored;
    this.#jobs = jobs;
    this.#endings = endings;
  }

  /**
   * Follows the metadata. Only the jobs from the log's `end` on are checked against a new delay topic, because
   * an earlier one may be older than a delayed job without a place.
   */
  bind(link: DelayLink | null, delayEpoch: number, end: number): void {
    const { stored } = this;
    this.link = link;
    // A recovery or a restore can take the epochs back.
    const isKept =
      stored?.delayTopicId === link?.delayTopic.id && (stored?.epoch ?? 0) <= delayEpoch;
    if (isKept) return;
    const unsynced = { epoch: -1, request: 0, place: 0, decidedTo: 0 };
    this.stored = link && { delayTopicId: link.delayTopic.id, checksFrom: end, ...unsynced };
    this.#jobs.isDirty = true;
  }

  get checksFrom(): number {
    return this.stored?.checksFrom ?? Infinity;
  }

  get lastSync(): Sync["id"] {
    const { epoch = -1, request = 0 } = this.stored ?? {};
    return { epoch, request };
  }

  /** Whether a response of the delay leader is at least as new as the last sync (order rule 7). */
  isCurrent({ epoch }: { readonly epoch: number }): boolean {
    return epoch >= this.lastSync.epoch;
  }

  /** Positive for a new sync, 0 for the last one, and negative for one that a later sync has fenced. */
  compare({ id }: Sync): number {
    const last = this.lastSync;
    return id.epoch - last.epoch || id.request - last.request;
  }

  /** Call it between two pages of the scan. The caller must save the state before it responds. */
  sync({ id, delayTopicId, cancels }: Sync, place: number, decidedTo: number): void {
    const jobs = this.#jobs;
    this.stored = { delayTopicId, checksFrom: this.checksFrom, ...id, place, decidedTo };
    jobs.isDirty = true;
    // A check may have ended the delayed job since the delay leader has listed it.
    for (const each of cancels)
      if (!this.isOvertaken(jobs.digestOf(each.id), () => each.after)) jobs.markCanceled(each.id);
    if (cancels.length === 0 || this.watches.size === 0) return;
    const canceled = new Set(cancels.map((each) => jobs.digestOf(each.id).id));
    for (const watch of this.watches)
      watch.hasCancel ||= watch.ids.some((each) => canceled.has(jobs.digestOf(each).id));
  }

  /** Whether a checked job has taken the place of the ID's delayed job (order rule 6). No place is -1. */
  isOvertaken(id: IdDigest, placeOf: () => number): boolean {
    const offset = this.#endings.lastCheckedOf(id);
    if (offset < this.checksFrom) return false;
    const place = placeOf();
    return place >= 0 && offset >= place;
  }

  /** Waits until the partition has changed, or the scan is about to check a page. */
  awaitPause(): Steps {
    return this.#pause.wait();
  }

  /** Gives the waiting syncs their turn. */
  pause(): void {
    if (!this.isChecking) this.#pause.notify();
  }

  close(): void {
    this.isClosed = true;
    this.#pause.notify();
  }
}
