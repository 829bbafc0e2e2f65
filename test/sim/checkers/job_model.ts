// What senders and operators have seen of the jobs of a tracked queue. It adds these invariants to those of
// queue_model.ts. The rules are those in src/core/queue/README.md.
//
//   J1  Jobs of an ID start in the order of their offsets, and never while another has a live lock (rules 1, 5).
//   J2  A job that was reported as finished keeps that state, and does not start again (rule 2).
//   J3  A job ends without an outcome only for a cause: a cancel, a later job that replaces it, or an earlier
//       job of its ID that may have been unfinished (rule 3).
//   J4  Without faults, a cancel reaches every job that was sent before it and has not started (rule 4).
//   J5  After a send with "rerun", a job of the ID starts (rule 6).
//   J6  A job is not canceled while it has a live lock, and no duplicate ever starts (rule 7).
//   J7  The live locks of the queue and of each key, and the starts of each period, stay within their limits.
//   J8  A job is reported as done only after an accept, and with the result of that job.

import { JobHeader, JobState } from "../../../src/contracts/log/jobs.ts";
import { AcknowledgeType } from "../../../src/contracts/log/share.ts";
import { textOf } from "../../../src/wire/delayed_records.ts";
import type { StoredRecord } from "../../../src/wire/records.ts";
import type { Scenario } from "../scenario.ts";
import { fail } from "../violation.ts";
import { type Delivery, failureOf, type QueueModel } from "./queue_model.ts";

/** 0 is no limit. */
export interface JobLimits {
  readonly concurrency: number;
  readonly concurrencyPerKey: number;
  readonly rateLimitMax: number;
  readonly rateLimitPerMs: number;
}

/** A request's times. `endedAt` is infinite unless it has succeeded. */
export interface Span {
  readonly sentAt: number;
  endedAt: number;
}

const finishedStates = JobState.done | JobState.dead | JobState.canceled | JobState.duplicate;

function headerOf({ headers }: StoredRecord, name: string): string {
  return textOf(headers.find(({ key }) => key === name)?.value ?? null);
}

const idOf = (record: StoredRecord): string => headerOf(record, JobHeader.id);
const keyOf = ({ acquired }: Delivery) => acquired.record.key?.toHex();

export class JobModel {
  /** By the job's value. */
  readonly sends = new Map<string, Span>();
  /** By ID. */
  readonly cancels = new Map<string, Span[]>();
  readonly #scenario: Scenario;
  readonly #queue: QueueModel;
  readonly #limits: JobLimits;
  /** Those that were live on arrival. */
  readonly #deliveries: Delivery[] = [];
  /** By offset, the first report of a finished job. */
  readonly #reports = new Map<number, { readonly state: number; readonly at: number }>();

  constructor(scenario: Scenario, queue: QueueModel, limits: JobLimits) {
    this.#scenario = scenario;
    this.#queue = queue;
    this.#limits = limits;
  }

  get hasStarted(): boolean {
    return this.#deliveries.length > 0;
  }

  #jobAt(offset: number) {
    return this.#queue.job(this.#queue.topic.partitions[0] ?? fail("no partition"), offset);
  }

  /** A tracked queue stores a lock before it delivers the job, so this holds for deposed leaders too. */
  onLiveDelivery(delivery: Delivery): void {
    const { job, acquired, fetch, receivedAt } = delivery;
    const { concurrency, concurrencyPerKey, rateLimitMax, rateLimitPerMs } = this.#limits;
    const id = idOf(acquired.record);
    job.check(!this.#reports.has(job.offset), "J2", () => "started after it had finished");
    const live = this.#deliveries.filter((each) => this.#queue.isLive(each));
    const last = this.#deliveries.findLast(
      (each) => id !== "" && idOf(each.acquired.record) === id,
    );
    const isNext = last === undefined || (last.job.offset <= job.offset && !live.includes(last));
    job.check(isNext, "J1", () => `overlaps or follows offset ${last?.job.offset} of its ID`);
    job.check(live.length < (concurrency || Infinity), "J7", () => "exceeds the concurrency");
    const ofKey = live.filter(
      (each) => keyOf(each) !== undefined && keyOf(each) === keyOf(delivery),
    );
    job.check(
      ofKey.length < (concurrencyPerKey || Infinity),
      "J7",
      () => "exceeds its key's limit",
    );
    // A clock that jumps forward can end a period.
    const from = receivedAt - rateLimitPerMs + 5;
    const hasJumps = this.#scenario.parameters.faults.includes("clockJump");
    if (rateLimitMax > 0 && !hasJumps && fetch.tickAt > from) {
      const recent = this.#deliveries.filter((each) => each.fetch.tickAt > from);
      job.check(recent.length < rateLimitMax, "J7", () => "exceeds the rate limit");
    }
    this.#deliveries.push(delivery);
    this.#scenario.count("trackedDeliveries");
  }

  /** `sentAt` is the time of the lookup's request. */
  onReport(offset: number, state: number, result: Uint8Array | null, sentAt: number): void {
    if (state === JobState.unknown) return;
    const job = this.#jobAt(offset);
    const known = this.#reports.get(offset);
    const isSame = known === undefined || known.state === state || known.at >= sentAt;
    job.check(isSame, "J2", () => `had state ${known?.state}, and now has ${state}`);
    if (!(state & finishedStates) || known !== undefined) return;
    this.#reports.set(offset, { state, at: this.#scenario.cluster.clock.now });
    this.#scenario.count(`jobState${state}`);
    if (state === JobState.duplicate)
      job.check(job.deliveries.length === 0, "J6", () => "is a duplicate, and has started");
    if (state === JobState.canceled) {
      const isRunning = job.deliveries.some((each) => this.#queue.isLive(each));
      job.check(!isRunning, "J6", () => "was canceled while it was running");
    }
    if (state !== JobState.done) return;
    const isRight = job.hasOutcome(AcknowledgeType.accept) && textOf(result) === failureOf(job);
    job.check(isRight, "J8", () => "is done without its accept or its result");
  }

  /** Checks the whole log after the workers have stopped. Returns the offsets that had a cause to end. */
  verify(log: readonly StoredRecord[]): Set<number> {
    const excused = new Set<number>();
    const { hasFaults, parameters } = this.#scenario;
    const isCalm = !hasFaults && parameters.tinyPools === null && parameters.nodes === 1;
    const sendOf = ({ value }: StoredRecord) =>
      this.sends.get(textOf(value)) ?? fail("an unknown job");
    const isReplacing = (record: StoredRecord) =>
      headerOf(record, JobHeader.ifExists) === "replace";
    for (const [id, records] of Map.groupBy(log, idOf))
      for (const [i, record] of id === "" ? [] : records.entries()) {
        const job = this.#jobAt(record.offset);
        const { sentAt, endedAt } = sendOf(record);
        const cancels = (this.cancels.get(id) ?? []).filter((each) => each.endedAt >= sentAt);
        const [first] = job.deliveries;
        const isMissed = (each: Span) =>
          each.sentAt > endedAt && each.endedAt < (first?.fetch.sentAt ?? 0);
        job.check(!isCalm || !cancels.some(isMissed), "J4", () => "started after its cancel");
        if (cancels.length > 0 || records.slice(i + 1).some(isReplacing)) excused.add(job.offset);
        const ifExists = headerOf(record, JobHeader.ifExists);
        if (first !== undefined || excused.has(job.offset) || !/skip|rerun/.test(ifExists))
          continue;
        const earlier = records.slice(0, i).map(({ offset }) => this.#jobAt(offset));
        const open = earlier.filter(
          (each) => each.deliveries.length > 0 && each.acceptedAt > sentAt,
        );
        job.check(open.length > 0, "J3", () => "was dropped, but its ID had no unfinished job");
        const hasRun = open.some((each) =>
          each.deliveries.some(({ receivedAt }) => receivedAt > sentAt),
        );
        job.check(
          ifExists === "skip" || hasRun,
          "J5",
          () => "was dropped, and no job of its ID ran after it",
        );
        excused.add(job.offset);
      }
    return excused;
  }
}
