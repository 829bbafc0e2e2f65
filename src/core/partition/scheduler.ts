// Schedules background jobs on the partitions that this node leads, for the cleaner and the uploader.
// A feature queues partitions, takes them in order and decides what is due. The scheduler interrupts
// a job when leadership changes, backs off after a failure, and commits results in the metadata.
//
// Invariant: a partition has at most one job of each scheduler.

import { assert } from "../../base/assert.ts";
import type { Slot } from "../../base/ids.ts";
import { portionOf } from "../../limits/portions.ts";
import { run, type Steps, waitFor } from "../../base/steps.ts";
import type { ChunkId } from "../../contracts/host/chunk_tasks.ts";
import type { Command, PartitionName } from "../../contracts/host/commands.ts";
import { compareIds } from "../../contracts/log/prefix.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { Environment } from "./environment.ts";

/** Null for success, or the reason for the failure. */
export type JobError = string | null;
/** Ends a job without counting as a failure. */
export const interrupted = "the leader or the partition changed";

/** An open partition. It is replaced when leadership changes. */
export interface LedPartition {
  readonly slot: Slot;
  readonly topic: Topic;
  isBusy: boolean;
  error: JobError;
  /** Consecutive failures, and the monotonic time at which their backoff ends. */
  failures: number;
  retryAt: number;
  /** The last chunk that a job wrote. It is kept until a version above it is committed. */
  lastWritten: ChunkId | null;
}

export interface Job {
  readonly steps: Steps<JobError>;
  /** Another reason to interrupt the steps after a wait. */
  isStale?(): boolean;
  /** Runs after the steps, even if they were interrupted. */
  readonly cleanup?: Steps;
  backoffMs(failures: number): number;
  /** `error` and `failures` of the partition are up to date. */
  onFailure(because: string): void;
  onEnd(error: JobError): void;
}

interface Logs {
  readonly chunks: { nextId(slot: Slot): ChunkId };
  isOpen(slot: Slot): boolean;
}

export class Scheduler<State> {
  readonly led = new Map<Slot, LedPartition & State>();
  /** In the order of their next visit. */
  readonly queue = new Set<LedPartition & State>();
  jobCount = 0;
  readonly #env: Environment;
  readonly #logs: Logs;
  #visitsLeft = 0;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  add(slot: Slot, topic: Topic, state: State): void {
    const progress = { isBusy: false, error: null, failures: 0, retryAt: 0, lastWritten: null };
    this.led.set(slot, { slot, topic, ...progress, ...state });
  }

  /** The queue does not move while all jobs are stuck, so it must not keep the partition. */
  remove(slot: Slot): void {
    const led = this.led.get(slot);
    if (led !== undefined) this.queue.delete(led);
    this.led.delete(slot);
  }

  tick(): void {
    this.#visitsLeft = portionOf(this.#env.settings, "jobVisitsPerTick", this.queue.size);
  }

  /** Takes the first partition that can start a job, unless this tick has visited enough. */
  next(queue = this.queue): (LedPartition & State) | undefined {
    for (const led of queue) {
      if (this.#visitsLeft === 0) break;
      this.#visitsLeft -= 1;
      queue.delete(led);
      if (!led.isBusy && this.#isCurrent(led)) return led;
    }
    return undefined;
  }

  #isCurrent(led: LedPartition): boolean {
    const { slot } = led;
    return this.#logs.isOpen(slot) && this.led.get(slot) === led;
  }

  start(led: LedPartition, job: Job): void {
    assert(!led.isBusy, "a partition has one job at a time");
    led.isBusy = true;
    this.jobCount += 1;
    run(
      job.steps,
      (error) => run(this.#end(led, job, error), () => job.onEnd(error)),
      () => (!this.#isCurrent(led) || job.isStale?.() === true ? interrupted : undefined),
    );
  }

  *#end(led: LedPartition, job: Job, error: JobError): Steps {
    if (job.cleanup !== undefined) yield* job.cleanup;
    led.isBusy = false;
    this.jobCount -= 1;
    // A job that runs during the backoff skips the work that failed, so its result says nothing.
    if (error === interrupted || this.#env.now < led.retryAt) return;
    led.error = error;
    led.failures = error === null ? 0 : led.failures + 1;
    if (error === null) return;
    led.retryAt = this.#env.now + job.backoffMs(led.failures);
    job.onFailure(error);
  }

  /** Proposes a change under a new version, and checks that the metadata then has that version. */
  *commit(
    { slot, topic }: LedPartition,
    commandOf: (name: PartitionName, version: ChunkId) => Command,
    committedVersion: () => ChunkId,
  ): Steps<JobError> {
    const version = this.#logs.chunks.nextId(slot);
    const name = { topic: topic.id, partition: this.#env.image.slotPartition(slot) };
    yield* waitFor((done) => this.#env.propose(commandOf(name, version), done));
    const isCommitted = compareIds(committedVersion(), version) === 0;
    return isCommitted ? null : "the controller is unavailable, or the partition changed";
  }
}
