// What the workers of one queue have done with its jobs. Every kind of queue has this checker. It counts
// deliveries itself, and checks the counts that a leader reports against its own.
//
//   Q1   The current leader never delivers a job after its accept was confirmed.
//   Q2   One loaded state never delivers a job that has a live lock.
//   Q3   The queue finishes every job, and only by an accept, a dead letter or a deletion.
//   Q4   Only a job that was rejected or has used up its attempts is given up. Its dead letter has its
//        value, and never the error of another job.
//   Q5   No job has both a confirmed accept and a dead letter.
//   Q6   Without faults, a change of leader ends no live lock of a worker that follows its jobs.
//   Q7   No leader delivers a job before the delay that its worker has chosen.
//   Q8   In an ordered queue, a job is never delivered after a later job of its key.
//   Q9   In an ordered queue, a job is never delivered while a job of its key has a live lock.
//   Q10  A delivery count includes no delivery that was put back, none that was abandoned while it was
//        provisional, and none that did not happen.
//   Q11  A delivery count includes every failure, and a job that was given up is not delivered again. A
//        declared queue repeats an abandoned last attempt, but only once.
//   Q12  In a queue that repeats no job, no leader delivers a job again unless its worker has released it
//        or put it back. Q4 then also lets the queue give up a job after a delivery without an outcome.
//
// A lock is *live* from its response until a lock duration after its request, unless the worker has let
// go of it. All times are virtual.

import {
  AcknowledgeType,
  DeadLetterHeader,
  putBackType,
} from "../../../src/contracts/log/share.ts";
import type { StoredRecord } from "../../../src/wire/records.ts";
import { shareLockMs } from "../parameters.ts";
import type { Scenario } from "../scenario.ts";
import { fail } from "../violation.ts";
import type { PartitionModel, TopicModel } from "./topic_model.ts";

const { accept, release, reject, renew } = AcknowledgeType;
const decoder = new TextDecoder();
/** A node rounds its clock, so a lock can end slightly early. */
const liveMs = shareLockMs - 5;

export interface QueueRules {
  readonly groupId: string;
  readonly attempts: number;
  /** Empty if the queue drops failed jobs. */
  readonly deadLetterTopic: string;
  readonly isOrdered: boolean;
  /** It repeats a last attempt that may have been ended by the crash of another job. */
  readonly isDeclared: boolean;
  /** True if it is left out. */
  readonly repeatsAfterCrash?: boolean;
}

/** One partition's part of a request that has got its response. */
export interface Exchange {
  readonly sentAt: number;
  /** The node's last tick before the request. The locks and delays of the request begin no earlier. */
  readonly tickAt: number;
  /** The node knew the partition's latest leader when the request was sent. */
  readonly isCurrent: boolean;
  /** The identity of the node's loaded state, or undefined if that changed during the request. */
  readonly state: unknown;
  /** It had no session, like a request over HTTP. */
  readonly isSessionless: boolean;
}

/** What a response says about a job that it delivers. */
export interface Acquired {
  readonly record: StoredRecord;
  readonly deliveryCount: number;
  readonly isProvisional: boolean;
  /** Its worker follows it to the next leader. */
  readonly isKept: boolean;
}

export class Delivery {
  readonly job: Job;
  readonly acquired: Acquired;
  readonly fetch: Exchange;
  readonly receivedAt: number;
  /** The fetch, or the last confirmed renewal. */
  lock: Exchange;
  /** The worker has sent a renewal or an outcome. */
  isStarted = false;
  /** The acknowledge type that the worker has sent, or "stopped" if it has closed its session. */
  outcome: number | "stopped" | null = null;
  /** It was put back while its lock could not have expired. */
  isTakenBack = false;
  /** Its outcome was confirmed while its lock could not have expired. */
  isSettled = false;

  constructor(job: Job, acquired: Acquired, fetch: Exchange, receivedAt: number) {
    this.job = job;
    this.acquired = acquired;
    this.fetch = this.lock = fetch;
    this.receivedAt = receivedAt;
  }

  /** Whether the queue is allowed to count it as an attempt. */
  get mayCount(): boolean {
    return !this.isTakenBack && (this.isStarted || !this.acquired.isProvisional);
  }

  /** Whether the state that holds its lock has to count it as an attempt. */
  get mustCount(): boolean {
    const isRenewed = this.lock !== this.fetch;
    return (!this.acquired.isProvisional || isRenewed) && this.outcome !== putBackType;
  }
}

class Job {
  readonly partition: PartitionModel;
  readonly offset: number;
  /** In the order of their arrival. */
  readonly deliveries: Delivery[] = [];
  /** When its accept, its reject and each of its releases was confirmed. */
  acceptedAt = Infinity;
  rejectedAt = Infinity;
  readonly failures: { readonly confirmedAt: number; readonly dueAt: number }[] = [];
  hasDeadLetter = false;

  constructor(partition: PartitionModel, offset: number) {
    this.partition = partition;
    this.offset = offset;
  }

  hasOutcome(type: number): boolean {
    return this.deliveries.some(({ outcome }) => outcome === type);
  }

  check(condition: boolean, invariant: string, describe: () => string): void {
    this.partition.check(condition, () => `${invariant}: offset ${this.offset} ${describe()}`);
  }
}

export class QueueModel {
  readonly topic: TopicModel;
  readonly rules: QueueRules;
  /** An operator has changed the order. That lifts Q8 and Q9, and forgets attempts and backoffs. */
  hasSwitched = false;
  /** Set if the queue is tracked. */
  jobs: {
    onLiveDelivery(delivery: Delivery): void;
    onPostponed(delivery: Delivery, scope: number, dueAt: number): void;
  } | null = null;
  readonly #scenario: Scenario;
  readonly #jobs = new Map<string, Job>();
  /** By partition and key, the last delivery whose lock was live on arrival. */
  readonly #lastOfKey = new Map<string, Delivery>();

  constructor(scenario: Scenario, topic: TopicModel, rules: QueueRules) {
    this.#scenario = scenario;
    this.topic = topic;
    this.rules = rules;
  }

  get isOrdered(): boolean {
    return this.rules.isOrdered && !this.hasSwitched;
  }

  get #now(): number {
    return this.#scenario.cluster.clock.now;
  }

  job(partition: PartitionModel, offset: number): Job {
    const key = `${partition.index}/${offset}`;
    return this.#jobs.getOrInsertComputed(key, () => new Job(partition, offset));
  }

  #isUnexpired({ lock: { tickAt } }: Delivery): boolean {
    return this.#now < tickAt + liveMs && this.#scenario.monotonicJumpAt < tickAt;
  }

  isLive(delivery: Delivery): boolean {
    return delivery.outcome === null && this.#isUnexpired(delivery);
  }

  onDelivery(partition: PartitionModel, acquired: Acquired, fetch: Exchange): Delivery {
    const job = this.job(partition, acquired.record.offset);
    const delivery = new Delivery(job, acquired, fetch, this.#now);
    this.#scenario.count(job.deliveries.length > 0 ? "shareRedeliveries" : "shareDeliveries");
    if (acquired.isProvisional) this.#scenario.count("provisionalDeliveries");
    if (fetch.isCurrent) this.#checkConfirmedOutcomes(delivery);
    for (const earlier of job.deliveries) this.#checkAgainst(delivery, earlier);
    this.#checkCount(delivery);
    if (this.rules.repeatsAfterCrash === false) this.#checkRepeat(job);
    if (this.isOrdered && this.isLive(delivery)) this.#checkOrder(delivery);
    if (this.isLive(delivery)) this.jobs?.onLiveDelivery(delivery);
    job.deliveries.push(delivery);
    return delivery;
  }

  /** Every later leader knows what was confirmed before the fetch was sent. */
  #checkConfirmedOutcomes({ job, acquired: { deliveryCount }, fetch: { sentAt } }: Delivery): void {
    job.check(sentAt <= job.acceptedAt, "Q1", () => "was delivered after its accept");
    job.check(sentAt <= job.rejectedAt, "Q11", () => "was delivered after its reject");
    if (this.hasSwitched) return;
    const failures = job.failures.filter(({ confirmedAt }) => confirmedAt < sentAt);
    job.check(
      failures.length < Math.min(deliveryCount, this.rules.attempts),
      "Q11",
      () => `has delivery count ${deliveryCount} after ${failures.length} failures`,
    );
    // A clock that jumps forward can end a delay.
    if (this.#scenario.parameters.faults.includes("clockJump")) return;
    const isDue = failures.every(({ dueAt }) => this.#now >= dueAt);
    job.check(isDue, "Q7", () => "was delivered before the end of its delay");
  }

  #checkAgainst(delivery: Delivery, earlier: Delivery): void {
    const { job, fetch } = delivery;
    const { hasFaults, parameters } = this.#scenario;
    const isSameState = fetch.state !== undefined && fetch.state === earlier.lock.state;
    if (this.isLive(delivery) && this.isLive(earlier)) {
      if (isSameState) fail(`Q2: ${job.partition.name}: offset ${job.offset} has two holders`);
      // A leader without memory drops its state.
      const isCalm = !hasFaults && parameters.tinyPools === null;
      job.check(!isCalm || !earlier.acquired.isKept, "Q6", () => "has lost its lock");
    }
  }

  /** A lock is stored before its job is sent, so this holds for deposed leaders and late responses too. */
  #checkRepeat(job: Job): void {
    this.#scenario.count("unrepeatedDeliveries");
    const isReturned = ({ outcome }: Delivery) => outcome === release || outcome === putBackType;
    const describe = () => "was delivered again, although its worker had not returned it";
    job.check(job.deliveries.every(isReturned), "Q12", describe);
  }

  /** A loaded state knows the deliveries that it has made itself. */
  #checkCount({ job, acquired: { deliveryCount }, fetch: { state, sentAt } }: Delivery): void {
    if (state === undefined || this.hasSwitched) return;
    // The repetition of a last attempt is isolated, so it counts however it ends.
    let mayRepeat = this.rules.isDeclared;
    for (const { acquired, fetch, lock, receivedAt, mustCount } of job.deliveries) {
      if (fetch.state !== state || lock.state !== state || receivedAt > sentAt) continue;
      const isLast = mustCount && acquired.deliveryCount >= this.rules.attempts;
      job.check(
        isLast
          ? mayRepeat && deliveryCount >= acquired.deliveryCount
          : deliveryCount >= acquired.deliveryCount + Number(mustCount),
        "Q11",
        () => `has delivery count ${deliveryCount} after attempt ${acquired.deliveryCount}`,
      );
      mayRepeat &&= !isLast;
    }
  }

  /** An ordered queue stores a lock before it delivers the job, so this holds for deposed leaders too. */
  #checkOrder(delivery: Delivery): void {
    const { job, acquired } = delivery;
    this.#scenario.count("orderedDeliveries");
    job.check(job.acceptedAt === Infinity, "Q1", () => "was delivered after its accept");
    const { key } = acquired.record;
    const name = `${job.partition.index}/${key === null ? `@${job.offset}` : key.toHex()}`;
    const before = this.#lastOfKey.get(name);
    this.#lastOfKey.set(name, delivery);
    if (before === undefined) return;
    const other = `offset ${before.job.offset} of its key`;
    job.check(!this.isLive(before), "Q9", () => `was delivered while ${other} was locked`);
    job.check(job.offset >= before.job.offset, "Q8", () => `was delivered after ${other}`);
  }

  /** The worker is about to send an acknowledgment of this type. */
  onSend(delivery: Delivery, type: number): void {
    delivery.isStarted = true;
    if (type !== renew) delivery.outcome = type;
  }

  /** The worker is about to close its session without an outcome. */
  onStop(delivery: Delivery): void {
    delivery.outcome = "stopped";
  }

  /**
   * The acknowledgment has succeeded. A leader also confirms one for a job that is finished already, so
   * it may have had no effect. A released job is not due before `dueAt`.
   */
  onConfirm(delivery: Delivery, type: number, request: Exchange, dueAt: number): void {
    const { job } = delivery;
    // Kafka ignores the renewal of a finished job in a session, so a late one proves nothing there.
    const isRenewed = this.isOrdered || request.isSessionless || this.#isUnexpired(delivery);
    if (type === renew) delivery.lock = isRenewed ? request : delivery.lock;
    else if (type === putBackType) delivery.isTakenBack = this.#isUnexpired(delivery);
    else if (type === release) job.failures.push({ confirmedAt: this.#now, dueAt });
    else if (type === reject) job.rejectedAt = Math.min(job.rejectedAt, this.#now);
    else job.acceptedAt = Math.min(job.acceptedAt, this.#now);
    delivery.isSettled ||= type !== renew && this.#isUnexpired(delivery);
    if (type === accept) this.#scenario.count("shareAccepts");
  }

  /** The most attempts that the queue can have counted by `time`, apart from the delivery `except`. */
  #attemptsMax({ deliveries }: Job, time = Infinity, except?: Delivery): number {
    const counted = deliveries.filter(
      (each) => each !== except && each.mayCount && each.fetch.sentAt <= time,
    );
    return counted.length;
  }

  #mayBeGivenUp(job: Job, time = Infinity): boolean {
    const isRejected = job.deliveries.some(
      (each) => each.outcome === reject && each.receivedAt <= time,
    );
    const isAbandoned = this.rules.repeatsAfterCrash === false && this.#mayBeAbandoned(job);
    return isRejected || isAbandoned || this.#attemptsMax(job, time) >= this.rules.attempts;
  }

  /** A leader that loses its state or its partition can leave a stored lock whose job no worker has got. */
  #mayBeAbandoned({ deliveries }: Job): boolean {
    const { hasFaults, parameters } = this.#scenario;
    const isCalm = !hasFaults && parameters.tinyPools === null;
    return !isCalm || deliveries.some(({ isSettled }) => !isSettled);
  }

  // A response in flight can add an attempt, so the methods below are for after the workers have stopped.

  /** Whether the queue had a cause to finish the job by `time`. */
  mayBeFinished(partition: PartitionModel, offset: number, time: number): boolean {
    const job = this.job(partition, offset);
    const isAccepted = job.deliveries.some(
      (each) => each.outcome === accept && each.receivedAt <= time,
    );
    return isAccepted || this.#mayBeGivenUp(job, time);
  }

  onDeadLetter({ headers, value }: StoredRecord): void {
    const text = (name: string) =>
      decoder.decode(headers.find(({ key }) => key === name)?.value ?? undefined);
    const partition =
      this.topic.partitions[Number(text(DeadLetterHeader.partition))] ??
      fail("Q4: a dead letter names an unknown partition");
    const job = this.job(partition, Number(text(DeadLetterHeader.offset)));
    job.hasDeadLetter = true;
    this.#scenario.count("deadLetters");
    const attempts = this.#attemptsMax(job);
    job.check(
      this.#mayBeGivenUp(job),
      "Q4",
      () => `has a dead letter after ${attempts} of ${this.rules.attempts} attempts`,
    );
    const count = Number(text(DeadLetterHeader.deliveryCount));
    job.check(
      count <= attempts + Number(this.rules.repeatsAfterCrash === false),
      "Q10",
      () => `has a dead letter with ${count} of ${attempts} attempts`,
    );
    job.check(job.acceptedAt === Infinity, "Q5", () => "has a dead letter and a confirmed accept");
    const delivered = job.deliveries[0]?.acquired.record.value ?? value;
    const isCopy =
      value === null
        ? job.offset < partition.requestedLogStart
        : value.toHex() === delivered?.toHex();
    job.check(isCopy, "Q4", () => "has a dead letter with another value");
    const message = text(DeadLetterHeader.message);
    const isOwn = !message.startsWith("error at") || message === failureOf(job);
    job.check(isOwn, "Q4", () => "has a dead letter with the error of another job");
  }

  /**
   * Call after the last dead letter. The queue has finished each partition below its entry in `ends`. A
   * tracked queue may have canceled or dropped the `excused` offsets.
   */
  verify(ends: readonly number[], excused: ReadonlySet<number> = new Set()): void {
    for (const job of this.#jobs.values())
      for (const delivery of job.deliveries) {
        const countMax = 1 + this.#attemptsMax(job, delivery.receivedAt, delivery);
        const { deliveryCount } = delivery.acquired;
        job.check(
          deliveryCount <= countMax,
          "Q10",
          () => `had delivery count ${deliveryCount} in attempt ${countMax}`,
        );
      }
    const dropsFailed = this.rules.deadLetterTopic === "";
    for (const partition of this.topic.partitions)
      for (let at = partition.requestedLogStart; at < (ends[partition.index] ?? 0); at += 1) {
        const job = this.job(partition, at);
        const isDead = dropsFailed ? this.#mayBeGivenUp(job) : job.hasDeadLetter;
        const isFinished = job.hasOutcome(accept) || isDead || excused.has(at);
        job.check(isFinished, "Q3", () => "was finished without an accept or a dead letter");
      }
  }
}

export function resultOf(job: Job): string {
  // Of the three sizes, the results topic gets the largest before its save, and the others later.
  return failureOf(job).padEnd([0, 900, 3000][job.offset % 3] ?? 0, ".");
}

/** The error that a worker reports for the job. */
export function failureOf({ partition, offset }: Job): string {
  return `error at ${partition.index}/${offset}`;
}
