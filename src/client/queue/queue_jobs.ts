// Routes the requests about the jobs of one queue, and lets concurrent calls share them.

import * as admin from "../../admin/admin.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import { jobsPerRequestMax } from "../../contracts/log/jobs.ts";
import { atLeader } from "../consumer/offsets.ts";
import { isTransient, isUnknownTopic, KafkaError } from "../errors.ts";
import type { Network } from "../network/network.ts";

interface Confirmation {
  readonly offset: number;
  readonly resolve: (verdict: admin.Verdict) => void;
}

/** How long a sender believes that its queue is tracked. */
const trackingAgeMsMax = 30_000;

/** Each `lane` has a connection of its own. */
export function jobHostOf(network: Network, lane = ""): admin.DeadJobHost {
  return {
    errorOf: (code, subject, message) => new KafkaError(code, subject, message),
    partitionCount: async (topic) => (await network.topic(topic)).partitions.length,
    hasDelays: (topic) =>
      network.topic(delayTopicOf(topic)).then(
        () => true,
        (error: unknown) => (isUnknownTopic(error) ? false : Promise.reject(error)),
      ),
    // A connection responds in order, and a request about jobs can wait for seconds.
    atLeader: (id, use, retryMs) => atLeader(network, id, use, `jobs ${lane}${id.topic}`, retryMs),
    atCoordinator: (group, use) => network.atCoordinator(group, use, "group", undefined, "jobs "),
  };
}

/** What all of a client's objects for one queue share. @internal */
export class QueueJobs {
  readonly queue: admin.QueueId;
  readonly host: admin.DeadJobHost;
  readonly waits: admin.JobWaits;
  readonly lookups: admin.JobLookups;
  /** A declaration by this client has accepted expiry, so its workers do too. */
  allowsExpiry = false;
  #tracking: admin.Tracking | null = null;
  #checkedAt = 0;
  /** While the tracking is being checked: the calls that wait for that, in order. */
  #backlog: ((check: Promise<admin.Tracking>, found: admin.Tracking | null) => void)[] | null =
    null;
  /** While a confirmation is in flight: the jobs for the next one. */
  #confirmations: Confirmation[] | null = null;

  constructor(network: Network, queue: admin.QueueId) {
    this.queue = queue;
    this.host = jobHostOf(network);
    const waitHost = {
      hostOf: (lane: number) => jobHostOf(network, `wait ${lane} ${queue.group} `),
      isTransient: (error: unknown) => isTransient(error) && !isUnknownTopic(error),
    };
    this.waits = new admin.JobWaits(waitHost, queue);
    this.lookups = new admin.JobLookups(this.host, queue);
  }

  /** The queue's settings may have changed. */
  forgetTracking(): void {
    this.#tracking = null;
  }

  /**
   * Calls `send` after the callbacks of all earlier calls, so that a check does not reorder jobs. It gets the
   * queue's tracking if it needs that, and may otherwise get null.
   */
  inOrder<T>(needsTracking: boolean, send: (tracking: admin.Tracking | null) => Promise<T>) {
    if (this.#backlog === null) {
      if (!needsTracking) return send(null);
      if (this.#tracking?.isTracked && performance.now() - this.#checkedAt < trackingAgeMsMax)
        return send(this.#tracking);
      this.#backlog = [];
      void this.#check();
    }
    const { promise, resolve } = Promise.withResolvers<T>();
    this.#backlog?.push((check, found) =>
      resolve(found === null && needsTracking ? check.then(send) : Promise.try(send, found)),
    );
    return promise;
  }

  async #check(): Promise<void> {
    const check = admin.describeTracking(this.host, this.queue);
    // The calls that need the result get the error.
    this.#tracking = await check.catch(() => null);
    this.#checkedAt = performance.now();
    const backlog = this.#backlog ?? [];
    this.#backlog = null;
    for (const resume of backlog) resume(check, this.#tracking);
  }

  /** Returns whether the stored job at this offset was dropped. Concurrent calls share requests. */
  isDuplicate(offset: number): Promise<admin.Verdict> {
    return new Promise((resolve) => {
      if (this.#confirmations !== null) this.#confirmations.push({ offset, resolve });
      else void this.#confirm((this.#confirmations = [{ offset, resolve }]));
    });
  }

  async #confirm(pending: Confirmation[]): Promise<void> {
    while (pending.length > 0) {
      // The other jobs of a batch are acknowledged in the same turn.
      await new Promise(setImmediate);
      const jobs = pending.splice(0, jobsPerRequestMax);
      const offsets = jobs.map(({ offset }) => offset);
      const results = await admin.findDuplicates(this.host, this.queue, offsets);
      for (const [i, { resolve }] of jobs.entries()) resolve(results[i] ?? null);
      if (results.includes(null) || results.includes("untracked")) this.forgetTracking();
      // Otherwise each further request of a backlog would take as long to fail.
      if (results.every((each) => each === null))
        for (const { resolve } of pending.splice(0)) resolve(null);
    }
    this.#confirmations = null;
  }
}
