// A delay partition on its leader. It loads the log from its last checkpoint on. From then on it appends a
// step whenever records are due, has the outbox delivered, and reads pages to keep the window filled.
//
// Compaction pauses during the load. Otherwise the load could read a record, and miss the tombstone or the
// marker that expires before the load has reached it.

import { viewOf } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { run, type Steps } from "../../base/steps.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import { batchBaseOffset, batchesOf } from "../../wire/batch.ts";
import type { Topic } from "../metadata/metadata.ts";
import { logPartition } from "../partition/partition.ts";
import { Checkpoints, findLoadStart } from "./checkpoints.ts";
import type { DelayHost } from "./delay_host.ts";
import type { DelayLog, SharedDelays } from "./delay_log.ts";
import type { Account } from "./delay_memory.ts";
import { DelayState } from "./delay_state.ts";
import { Deliveries } from "./deliveries.ts";
import { findWaiting, type Found, type Query } from "./listing.ts";
import { findRecords } from "./record_reads.ts";
import { refill } from "./refill.ts";
import { Rounds } from "./rounds.ts";
import { dueByClock, ScheduleCorrections } from "./schedule_corrections.ts";
import type { Schedule } from "./schedules.ts";
import { StepBuilder } from "./step.ts";

/** Steps are pipelined, so that a record which becomes due does not wait for the previous commit. */
const stepsInFlightMax = 4;
/**
 * Schedules need no sender, so nothing else would keep them from taking the whole thread. Those that are
 * late skip times, so no backlog grows.
 */
const firingsPerTick = 200;
/** Deliveries wait for the load, which a full window would make twice as slow. A refill follows it. */
const loadWindowBytesMax = 4 * 1024 * 1024;
/** A partition wakes up this long before its next record is due, and this often for its maintenance. */
const wakeAheadMs = 5000;
const sleepMsMax = 30_000;

export class DelayPartition {
  readonly log: DelayLog;
  readonly state: DelayState;
  readonly deliveries: Deliveries;
  readonly rounds: Rounds;
  /** The last send that was rejected for a limit. `at` is monotonic ms. */
  rejection: { readonly at: number; readonly reason: { message: string; remedy: string } } | null =
    null;
  readonly #host: DelayHost;
  readonly #shared: SharedDelays;
  readonly #steps: StepBuilder;
  readonly #checkpoints: Checkpoints;
  readonly #corrections: ScheduleCorrections;
  readonly #account: Account;
  /** The markers that were appended during the load, with their offsets. Null once it has ended. */
  #backlog: [batch: Uint8Array, base: number][] | null = [];
  #stepsInFlight = 0;
  /** Monotonic ms. */
  #maintainAt = 0;
  readonly #running = new Set<"refill" | "checkpoint" | "corrections">();

  constructor(log: DelayLog) {
    const { host, shared } = log;
    this.log = log;
    this.#host = host;
    this.#shared = shared;
    const secret = Int32Array.from({ length: 4 }, () => host.random.uint32());
    this.state = new DelayState(secret, shared.limits.pageBytes);
    this.deliveries = new Deliveries(host, this.state.outbox, () => this.#advance());
    this.rounds = new Rounds({
      log,
      state: this.state,
      deliveries: this.deliveries,
      run: (steps, done) => this.run(steps, done),
      advance: () => this.#advance(),
    });
    this.#steps = new StepBuilder(this.state, this.rounds, host.random);
    this.#checkpoints = new Checkpoints(log, this.state);
    this.#corrections = new ScheduleCorrections(log, this.state);
    this.#account = shared.memory.open();
  }

  get isLoaded(): boolean {
    return this.#backlog === null;
  }

  get #windowBytes(): number {
    return this.#shared.memory.windowBytesOf(this.#account);
  }

  start(): void {
    const { partitions } = this.#host;
    partitions.cleaner.paused.add(this.log.slot);
    this.run(this.#load(partitions.endOf(this.log.slot)), () => {});
  }

  drop(): void {
    const { log } = this;
    log.isDropped = true;
    this.deliveries.stop();
    this.rounds.stop();
    this.#shared.memory.close(this.#account);
    this.#shared.memory.returnRun(log);
    this.#host.partitions.cleaner.paused.delete(log.slot);
  }

  /** `done` gets null if the partition is dropped first, or once the result is not needed. */
  run<T>(steps: Steps<T>, done: (result: T | null) => void, isNeeded = () => true): void {
    run<T | null>(steps, done, () => (this.log.isCurrent && isNeeded() ? undefined : null));
  }

  /** Runs one job of each kind at a time. */
  #startJob(kind: "refill" | "checkpoint" | "corrections", steps: Steps): void {
    this.#running.add(kind);
    this.run(steps, () => this.#running.delete(kind));
  }

  onAppend(batch: Uint8Array, base: number): void {
    if (this.#backlog !== null) return void this.#backlog.push([new Uint8Array(batch), base]);
    this.rounds.onAppend(batch);
    this.state.apply(batch, base);
    this.#trim();
  }

  #trim(): void {
    this.state.window.trim(
      Math.min(this.#windowBytes, this.isLoaded ? Infinity : loadWindowBytesMax),
    );
    this.#shared.memory.resize(this.#account, this.state.memoryBytes);
  }

  *#load(end: number): Steps {
    const { image, partitions, now } = this.#host;
    const { log } = this;
    const start = Math.max(yield* findLoadStart(log, end), image.logStartOf(log.slot));
    for (let at = start; at < end;) {
      const tailStart = image.tailStartOf(log.slot);
      const isCompacted = at < tailStart;
      const read = yield* log.read(at, isCompacted ? Math.min(end, tailStart) : end);
      for (const batch of batchesOf(read.records))
        this.state.apply(batch, batchBaseOffset(viewOf(batch), 0), isCompacted);
      this.#trim();
      at = read.nextOffset;
    }
    const backlog = this.#backlog ?? [];
    this.#backlog = null;
    for (const [batch, base] of backlog) this.onAppend(batch, base);
    partitions.cleaner.paused.delete(log.slot);
    const fields = { records: this.state.ids.count, ms: Math.round(this.#host.now - now) };
    logPartition(this.#host, log.slot, end > 0 ? "info" : "debug", "delays-loaded", fields);
    this.tick();
  }

  /** Returns for how many ms the partition needs no tick, unless a batch is appended or the time jumps. */
  tick(): number {
    const { now, wall } = this.#host;
    const { window, outbox } = this.state;
    this.#steps.firingsLeft = firingsPerTick;
    if (this.isLoaded && this.log.isCurrent) this.rounds.tick();
    this.#advance(true);
    if (now < this.#maintainAt || !this.isLoaded || !this.log.isCurrent) return 0;
    this.#maintainAt = now + this.#shared.limits.maintenanceMs;
    // The window's budget may have shrunk.
    this.#trim();
    if (!this.#running.has("corrections") && this.#corrections.isDue)
      this.#startJob("corrections", this.#corrections.check());
    if (!this.#running.has("checkpoint") && this.#checkpoints.isDue)
      this.#startJob("checkpoint", this.#checkpoints.write());
    const workCount = outbox.recordCount + this.deliveries.delivered.length + this.#running.size;
    return workCount > 0 || this.rounds.isBusy
      ? 0
      : Math.min(sleepMsMax, window.nextDue - wall - wakeAheadMs);
  }

  /** Does whatever is possible now. Only a tick writes a step that has nothing but outbox tombstones. */
  #advance(isTick = false): void {
    const { log, state } = this;
    if (!this.isLoaded || !log.isCurrent) return;
    const target = log.writableTarget;
    if (target !== undefined) {
      const isStalled = (state.pages.lowest?.mark.due ?? Infinity) <= this.#host.wall;
      if (isStalled && !target.configs.isDelayPaused)
        this.#shared.memory.addDemand(this.#account, Infinity);
      this.#appendSteps(target, isTick);
      this.deliveries.send(target, this.#host.partitions.highWatermarkOf(log.slot));
    }
    const page = this.#running.has("refill")
      ? undefined
      : state.window.pageToRead(this.#windowBytes);
    if (page === undefined) return;
    const onFilled = (): void => {
      this.#trim();
      this.#advance();
    };
    const windowBytes = (): number => this.#windowBytes;
    this.#startJob("refill", refill({ log, state, windowBytes, onFilled }, page));
  }

  #appendSteps(target: Topic, isTick: boolean): void {
    const { partitions, effects } = this.#host;
    const { state, log, rounds } = this;
    const { time } = partitions.clock;
    const { delivered } = this.deliveries;
    while (time > 0 && this.#stepsInFlight < stepsInFlightMax) {
      // A pause lets the outbox drain, so that a mirror finds every record in exactly one topic.
      const next = target.configs.isDelayPaused ? undefined : state.window.peek(time);
      if (next !== undefined && next.offset >= rounds.firingEnd) rounds.start();
      const takesRecords =
        next !== undefined &&
        next.offset < rounds.firingEnd &&
        state.outbox.memoryBytes < this.#windowBytes / 2;
      if (!takesRecords && !(isTick && delivered.length > 0)) return;
      const bytesMax = Math.min(this.#shared.limits.stepBytes, log.batchBytesMax);
      const hasFailed = partitions.checkAppend(log.slot, bytesMax) !== ErrorCode.NONE;
      log.failure = hasFailed ? `${log.topic.name} has too few replicas or no disk space` : null;
      if (hasFailed) return;
      const step = this.#steps.build({ effects, target, time, bytesMax }, delivered, takesRecords);
      if (step === null) return;
      this.#stepsInFlight += 1;
      this.#shared.memory.addDemand(this.#account, step.length);
      log.append(step, nodeOwner, () => {
        this.#stepsInFlight -= 1;
        this.#advance();
      });
    }
  }

  /** Returns the key, value and headers of the ID's waiting record, or null. */
  *find(id: Uint8Array): Steps<{ readonly payload: Uint8Array } | null> {
    const [found = null] = (yield* findRecords(this.log, this.state, [id], (payload) => ({
      payload,
    }))).values();
    return found;
  }

  /** Like `run`. Each listing holds its result in memory, so only a few run at a time. */
  list(query: Query, owner: string, done: (found: Found | null) => void, isNeeded: () => boolean) {
    const { log, state } = this;
    const place = this.#shared.listings.reserve(owner, 1, () => {});
    function* steps(): Steps<Found> {
      while (!place.isGranted) yield* log.shared.ticked.wait();
      return yield* findWaiting(log, state, query, owner);
    }
    const end = (found: Found | null): void => {
      place.release();
      done(found);
    };
    this.run(steps(), end, isNeeded);
  }

  /** Returns up to `countMax` schedules whose IDs follow `after`, with the times at which they will fire. */
  listSchedules(after: string, countMax: number): Schedule[] {
    const { effects, wall } = this.#host;
    return this.state.schedules
      .list(after, countMax)
      .map((schedule) => ({ ...schedule, due: dueByClock(effects, schedule, wall) }));
  }
}
