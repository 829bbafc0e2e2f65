// The fetches that watch each partition. When a partition may have records again, they are woken in
// arrival order, and only as many as it has records for.
//
// A *probe* is a fetch for 0 records, with which an HTTP request waits. When it returns, its client sends
// another fetch for the record. Until then the record is *promised*, and wakes no further probe.

import { Deadlines } from "../../../base/deadlines.ts";
import type { Slot } from "../../../base/ids.ts";
import type { ShareHost } from "../share_host.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import { removeFrom } from "../store/loaded_partitions.ts";
import type { PendingFetch } from "./pending_fetch.ts";

/** The client of a probe may have gone, so promises end after this long. */
const promiseMs = 100;

export class Waiters {
  /** A partition has one read in flight per group, because a second would return the same records. */
  readonly reading = new Set<LoadedPartition>();
  readonly #host: ShareHost;
  readonly #resume: (job: PendingFetch) => void;
  readonly #byPartition = new Map<LoadedPartition, Set<PendingFetch>>();
  /** The tracked partitions, and the keys of `#byPartition`. A commit must not visit the partition's idle groups. */
  readonly #awaited = new Map<Slot, Set<LoadedPartition>>();
  /** The fetches that have seen all changes of this round of `wake` calls. */
  readonly #advanced = new Set<PendingFetch>();
  readonly #promised = new Map<LoadedPartition, number>();
  readonly #promiseEnds = new Deadlines<LoadedPartition>();

  constructor(host: ShareHost, resume: (job: PendingFetch) => void) {
    this.#host = host;
    this.#resume = resume;
  }

  add(job: PendingFetch, loaded: LoadedPartition): void {
    this.#byPartition.set(
      loaded,
      (this.#byPartition.get(loaded) ?? new Set<PendingFetch>()).add(job),
    );
    this.follow(loaded);
  }

  /** Each commit changes the partition from now on, for as long as it is tracked or has fetches. */
  follow(loaded: LoadedPartition): void {
    const { slot } = loaded;
    this.#awaited.set(slot, (this.#awaited.get(slot) ?? new Set<LoadedPartition>()).add(loaded));
  }

  remove(job: PendingFetch): void {
    for (const loaded of job.watched.keys()) {
      removeFrom(this.#byPartition, loaded, job);
      if (!this.#byPartition.has(loaded) && !loaded.isTracked)
        removeFrom(this.#awaited, loaded.slot, loaded);
    }
  }

  /** Whether the request of an HTTP worker watches the partition. */
  isPolled(loaded: LoadedPartition): boolean {
    const jobs = this.#byPartition.get(loaded);
    return jobs?.values().some(({ session }) => session.isTemporary) ?? false;
  }

  /** Forgets a partition that was dropped, and returns its fetches. */
  drop(loaded: LoadedPartition): Iterable<PendingFetch> {
    const jobs = this.#byPartition.get(loaded) ?? [];
    this.#byPartition.delete(loaded);
    removeFrom(this.#awaited, loaded.slot, loaded);
    return jobs;
  }

  /** The log has `bytes` more for readers. Returns how many fetches wait. They run at the end of the step. */
  onCommitted(slot: Slot, bytes: number): number {
    const awaited = this.#awaited.get(slot);
    if (awaited === undefined) return 0;
    let count = 0;
    for (const loaded of awaited) {
      const jobs = this.#byPartition.get(loaded);
      for (const job of jobs ?? []) job.missingBytes -= bytes;
      count += jobs?.size ?? 0;
      loaded.markChanged();
    }
    return count;
  }

  /**
   * Wakes fetches until one reads the partition or all of its records are claimed. For example, 30 records
   * arrive, and 100 new sessions wait for 10 records each:
   *
   * 1. The first three fetches run. Each must have the state confirmed first, and claims 10 records.
   * 2. The confirmation changes the partition, so this runs again, and the first fetch starts a read.
   * 3. The end of each read changes the partition too. The other 97 fetches are never woken.
   */
  wake(loaded: LoadedPartition): void {
    const jobs = this.#byPartition.get(loaded);
    if (jobs === undefined) return;
    let claimed = 0;
    let canPromise = true;
    for (const job of jobs) {
      if (job.missingBytes > 0 || (job.isProbe && !canPromise)) continue;
      const supplier = loaded.currentSupplier();
      if (supplier === null || this.reading.has(loaded)) return;
      const taken = claimed + (job.isProbe ? (this.#promised.get(loaded) ?? 0) : 0);
      const readyCount = supplier.countReady(taken + 1);
      if (readyCount <= claimed) return;
      if (readyCount <= taken) {
        canPromise = false;
        continue;
      }
      if (!job.awaitsConfirmation(loaded) && !this.#advanced.has(job)) {
        this.#advanced.add(job);
        this.#resume(job);
      }
      if (!job.isCompleted && job.awaitsConfirmation(loaded))
        claimed += Math.max(1, job.call.request.maxRecords);
    }
  }

  /** Call after passing a set of partitions that changed together to `wake`. */
  endRound(): void {
    if (this.#advanced.size > 0) this.#advanced.clear();
  }

  /** A probe returns because the partition has a record. */
  promise(loaded: LoadedPartition): void {
    const count = this.#promised.get(loaded) ?? 0;
    this.#promised.set(loaded, count + 1);
    if (count === 0) this.#promiseEnds.set(loaded, this.#host.now + promiseMs);
  }

  onDelivered(loaded: LoadedPartition, recordCount: number): void {
    const count = this.#promised.get(loaded);
    if (count === undefined) return;
    if (count > recordCount) return void this.#promised.set(loaded, count - recordCount);
    this.#promised.delete(loaded);
    this.#promiseEnds.cancel(loaded);
  }

  tick(): void {
    this.#promiseEnds.advance(this.#host.now, (loaded) => {
      this.#promised.delete(loaded);
      loaded.markChanged();
    });
  }
}
