// What senders and operators have seen of the jobs of a tracked queue. It adds these invariants to those of
// queue_model.ts. The rules are those in src/core/queue/README.md.
//
//   J1  Jobs of an ID start in the order of their offsets, and never while another has a live lock (rule 5).
//   J2  A job that was reported as finished keeps that state, and does not start again (rule 2).
//   J3  A job ends without an outcome only for a cause: a cancel, a later job that replaces it, or an earlier
//       job of its ID that may have been unfinished (rule 3).
//   J4  Without faults, a cancel reaches every job that was sent before it and has not started (rule 4).
//   J5  After a send with "rerun", a job of the ID starts (rule 6).
//   J6  A job is not canceled while it has a live lock, and no duplicate ever starts (rule 7).
//   J7  The live locks of the queue and of each key, and the starts of each period, stay within their limits.
//   J8  A job is reported as done only after an accept, and every time with the result of that job.
//   J9  A redriven job is not dropped as a duplicate, and replaces no job (rule 9).
//   J10 A job that a reset has brought back is no reason to drop a new one (rule 8).
//   J11 A job of an aborted transaction never starts, and is no cause under J3.
//   J12 No job in the scope of a postponement starts before the postponed job is due.
//   J13 When a worker gets a job with a live lock, the group's coordinator has that lock (rule 1).
//   J14 At each delivery, every leader has each job in exactly one place (`JobPlaces.check`).

import { JobHeader, JobState, PostponeScope } from "../../../src/contracts/log/jobs.ts";
import { AcknowledgeType } from "../../../src/contracts/log/share.ts";
import { activeJobsOf } from "../../../src/core/queue/select/tracked/stored_jobs.ts";
import { textOf } from "../../../src/wire/delayed_records.ts";
import type { StoredRecord } from "../../../src/wire/records.ts";
import type { Scenario } from "../scenario.ts";
import { fail } from "../violation.ts";
import { type Delivery, type QueueModel, resultOf } from "./queue_model.ts";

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

/** A transaction is "aborted" until its commit is sent, and then "in-doubt" until that has succeeded. */
export interface Send extends Span {
  kind: "plain" | "redriven" | "aborted" | "in-doubt";
}

type Job = Delivery["job"];

/** A job in the log, with the options that are meant to apply to it. */
interface Entry {
  readonly job: Job;
  readonly send: Send;
  readonly id: string;
  readonly ifExists: string;
}

const finishedStates = JobState.done | JobState.dead | JobState.canceled | JobState.duplicate;

function headerOf({ headers }: StoredRecord, name: string): string {
  return textOf(headers.find(({ key }) => key === name)?.value ?? null);
}

const idOf = (record: StoredRecord): string => headerOf(record, JobHeader.id);
const keyOf = ({ acquired }: Delivery) => acquired.record.key?.toHex();

export class JobModel {
  /** By the job's value. */
  readonly sends = new Map<string, Send>();
  /** By ID. */
  readonly cancels = new Map<string, Span[]>();
  readonly #scenario: Scenario;
  readonly #queue: QueueModel;
  readonly #limits: JobLimits;
  /** Those that were live on arrival. */
  readonly #deliveries: Delivery[] = [];
  /** By offset, the first report of a finished job. */
  readonly #reports = new Map<number, { readonly state: number; readonly at: number }>();
  readonly #postponements: { delivery: Delivery; scope: number; dueAt: number; at: number }[] = [];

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
    this.#checkPlaces();
    this.#checkStored(delivery);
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

  #checkPlaces(): void {
    for (const { process } of this.#scenario.cluster.nodes)
      for (const { state } of process?.data.node.broker.shares.loaded.all() ?? [])
        state?.tracked?.checkPlaces();
  }

  #checkStored({ job }: Delivery): void {
    const { cluster } = this.#scenario;
    const { groupId } = this.#queue.rules;
    for (const { id, process } of cluster.nodes) {
      const broker = process?.data.node.broker;
      const slot = broker?.groups.slotOf(groupId);
      // A deposed coordinator lacks later saves.
      if (broker === undefined || slot === undefined || broker.image.index !== cluster.image.index)
        continue;
      if (broker.image.leaderOf(slot) !== id) continue;
      const group = broker.groups.loadedShards
        .map(({ shares }) => shares.byId.get(groupId))
        .find(Boolean);
      const [stored] = [...(group?.partitions.values() ?? [])].flatMap((each) => [
        ...each.values(),
      ]);
      if (stored === undefined) return;
      const active = stored.ordered
        ? activeJobsOf(stored.ordered, stored.startOffset, Infinity)
        : [];
      const isStored = active.some(({ offset }) => offset === job.offset);
      job.check(isStored, "J13", () => "was delivered before its lock was stored");
      this.#scenario.count("storedLocks");
    }
  }

  /** `sentAt` is the time of the lookup's request. */
  onReport(offset: number, state: number, result: Uint8Array | null, sentAt: number): void {
    if (state === JobState.unknown) return;
    const job = this.#jobAt(offset);
    const known = this.#reports.get(offset);
    const isSame = known === undefined || known.state === state || known.at >= sentAt;
    job.check(isSame, "J2", () => `had state ${known?.state}, and now has ${state}`);
    // Each report counts, because a result moves to the results topic after its first one.
    const isLost = result === null && this.#scenario.mayHaveLostData;
    if (state === JobState.done && !isLost)
      job.check(textOf(result) === resultOf(job), "J8", () => "is done without its result");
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
    job.check(job.hasOutcome(AcknowledgeType.accept), "J8", () => "is done without its accept");
  }

  /** The postponement was confirmed while its lock was live. The job is not due before `dueAt`. */
  onPostponed(delivery: Delivery, scope: number, dueAt: number): void {
    this.#postponements.push({ delivery, scope, dueAt, at: this.#scenario.cluster.clock.now });
    this.#scenario.count("trackedPostponements");
  }

  /** The job was sent after a reset had brought back an earlier job of its ID. */
  onReplayed(offset: number, isDuplicate: boolean): void {
    this.#jobAt(offset).check(!isDuplicate, "J10", () => "was dropped for a job that is replayed");
    this.#scenario.count("trackedReplays");
  }

  /**
   * Checks the log below `end` after the workers have stopped. `log` includes the records that were trimmed.
   * Returns the offsets that had a cause to end.
   */
  verify(log: readonly StoredRecord[], end: number): Set<number> {
    const excused = new Set<number>();
    const entries = log.flatMap((record): Entry[] => {
      const job = this.#jobAt(record.offset);
      // Only a marker has no send.
      const send = this.sends.get(textOf(record.value));
      if (send === undefined || send.kind === "in-doubt") excused.add(job.offset);
      if (send === undefined) return [];
      if (send.kind === "aborted") {
        job.check(job.deliveries.length === 0, "J11", () => "was aborted, and has started");
        excused.add(job.offset);
        return [];
      }
      const ifExists = send.kind === "redriven" ? "" : headerOf(record, JobHeader.ifExists);
      return [{ job, send, id: idOf(record), ifExists }];
    });
    for (const [id, ofId] of Map.groupBy(entries, (each) => each.id))
      for (const [i, entry] of id === "" ? [] : ofId.entries()) {
        const { job, send } = entry;
        const cancels = (this.cancels.get(id) ?? []).filter((each) => each.endedAt >= send.sentAt);
        this.#checkCancels(entry, cancels);
        const later = ofId.slice(i + 1);
        if (cancels.length > 0 || later.some(({ ifExists }) => ifExists === "replace"))
          excused.add(job.offset);
        if (excused.has(job.offset) || job.offset >= end || this.#isTrimmed(job)) continue;
        const isReplaced =
          this.#reports.get(job.offset)?.state === JobState.canceled &&
          later.some((each) => each.send.kind === "redriven");
        const isDropped = send.kind === "redriven" && job.deliveries.length === 0;
        job.check(!isDropped && !isReplaced, "J9", () => "was dropped or replaced in a redrive");
        if (job.deliveries.length > 0 || !/skip|rerun/.test(entry.ifExists)) continue;
        this.#checkDrop(entry, ofId.slice(0, i));
        excused.add(job.offset);
      }
    this.#checkPostponements(excused);
    return excused;
  }

  #isTrimmed({ offset, partition }: Job): boolean {
    return offset < partition.requestedLogStart;
  }

  /** After a fault, the delivery that was running at the cancel may have been lost. */
  #checkCancels({ job, send }: Entry, cancels: readonly Span[]): void {
    const { hasFaults, parameters } = this.#scenario;
    if (hasFaults || parameters.tinyPools !== null || parameters.nodes > 1) return;
    const startedAt = job.deliveries[0]?.fetch.sentAt ?? 0;
    const isMissed = cancels.some((each) => each.sentAt > send.endedAt && each.endedAt < startedAt);
    job.check(!isMissed, "J4", () => "started after its cancel");
  }

  #checkDrop({ job, send: { sentAt }, ifExists }: Entry, earlier: readonly Entry[]): void {
    const open = earlier.map((each) => each.job).filter((each) => each.acceptedAt > sentAt);
    if (open.some((each) => this.#isTrimmed(each))) return;
    const runs = open.flatMap((each) => each.deliveries);
    job.check(runs.length > 0, "J3", () => "was dropped, but its ID had no unfinished job");
    const hasRun = ifExists === "skip" || runs.some(({ receivedAt }) => receivedAt > sentAt);
    job.check(hasRun, "J5", () => "was dropped, and no job of its ID ran after it");
  }

  /** A postponement ends with its job, and a clock that jumps forward can end it too. */
  #checkPostponements(excused: ReadonlySet<number>): void {
    if (this.#scenario.parameters.faults.includes("clockJump")) return;
    for (const { delivery, scope, dueAt, at } of this.#postponements) {
      const { job } = delivery;
      if (excused.has(job.offset) || this.#isTrimmed(job)) continue;
      const key = scope === PostponeScope.key ? keyOf(delivery) : undefined;
      const early = this.#deliveries.find(
        (each) =>
          each.fetch.sentAt > at &&
          each.receivedAt < dueAt &&
          (each.job === job || scope === PostponeScope.queue || (key && keyOf(each) === key)),
      );
      job.check(!early, "J12", () => `was postponed, and offset ${early?.job.offset} has started`);
    }
  }
}
