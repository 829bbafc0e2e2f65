// The jobs of a queue worker that have lost their session, because their partition has a new leader or the
// connection has failed. Their handlers go on, and the worker takes them to the partition's leader, which
// may have inherited their locks (ADR 234).

import { backoffMs, type Network } from "../network/network.ts";
import type { Displaced, Job, SessionHost } from "./share_session.ts";

/** How long a worker that stops looks for a leader to take an outcome. It covers a failover. */
const stopWaitMs = 5000;

export class DisplacedJobs {
  readonly #network: Network;
  readonly #host: SessionHost;
  /** When to try each one's leader next, on the clock of `performance.now`. */
  readonly #jobs = new Map<Displaced, number>();

  constructor(network: Network, host: SessionHost) {
    this.#network = network;
    this.#host = host;
  }

  get size(): number {
    return this.#jobs.size;
  }

  add(displaced: Displaced): void {
    this.#postpone(displaced, performance.now());
  }

  /**
   * Gives up the jobs whose locks may have ended, and returns the leaders to try now. The jobs stay until
   * they are taken, and are offered again after a backoff.
   */
  nextLeaders(now: number, isStopped: boolean): Set<number> {
    const leaders = new Set<number>();
    for (const [displaced, notBefore] of this.#jobs) {
      const { job, lockMs } = displaced;
      const isOverdue = isStopped && job.type !== null && now >= job.displacedAt + stopWaitMs;
      if (isOverdue || now >= job.lockedAt + lockMs) this.#lose(displaced);
      else if (now >= notBefore) {
        leaders.add(this.#leaderOf(job));
        this.#postpone(displaced, now);
      }
    }
    leaders.delete(-1);
    return leaders;
  }

  /** Removes and returns the jobs of a leader's partitions. */
  take(leader: number): Displaced[] {
    const taken = [...this.#jobs.keys()].filter(({ job }) => this.#leaderOf(job) === leader);
    for (const each of taken) this.#jobs.delete(each);
    return taken;
  }

  loseAll(): void {
    for (const displaced of this.#jobs.keys()) this.#lose(displaced);
  }

  #postpone(displaced: Displaced, now: number): void {
    const { job } = displaced;
    this.#jobs.set(displaced, now + backoffMs(job.searchCount++, 0.5));
    // After a failed lookup, the next attempt repeats it.
    this.#network.refresh(job.source.topic).catch(() => {});
  }

  #leaderOf({ source }: Job): number {
    return this.#network.cachedTopic(source.topic)?.partitions[source.partition]?.leader ?? -1;
  }

  #lose(displaced: Displaced): void {
    this.#jobs.delete(displaced);
    displaced.job.isLost = true;
    this.#host.onLost(displaced.job, displaced.error);
  }
}
