// A delay partition on its leader. It loads the whole log, and from then on appends a step whenever records
// are due, has the outbox delivered, and reads pages to keep the window filled.
//
// Compaction pauses during the load. Otherwise the load could read a record, and miss the tombstone or the
// marker that expires before the load has reached it.

import { viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import { run, type Signal, type Steps, waitFor } from "../../../base/steps.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import type { Holding } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import {
  batchBaseOffset,
  batchesOf,
  batchHeaderBytes,
  batchRecordsCount,
  RecordCursor,
} from "../../../wire/batch.ts";
import { buildBatch } from "../../../wire/records.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { logPartition } from "../../partition/partition.ts";
import { cancelHeader } from "./cancel_results.ts";
import { type DelayHost, whenEndCommitted } from "./delay_host.ts";
import { DelayState } from "./delay_state.ts";
import { Deliveries } from "./deliveries.ts";
import type { Page } from "./due_window.ts";
import { StepBuilder } from "./step.ts";

/** What the delay partitions of a node share. */
export interface SharedDelays {
  readonly limits: { readonly pageBytes: number; readonly stepBytes: number };
  readonly ticked: Signal;
  /** The budget of each partition's window, and again of its outbox. */
  readonly windowBytes: number;
  /** Reads from the log, but only a few at a time. The records are valid during `done`. */
  read(
    slot: Slot,
    from: number,
    limit: number,
    bytesMax: number,
    done: (read: ReadOutcome) => void,
  ): void;
}

/** Steps are pipelined, so that a record which becomes due does not wait for the previous commit. */
const stepsInFlightMax = 4;
const readRetryMs = 250;
/** Deliveries wait for the load, which a full window would make twice as slow. A refill follows it. */
const loadWindowBytesMax = 4 * 1024 * 1024;

export class DelayPartition {
  readonly slot: Slot;
  readonly topic: Topic;
  readonly targetName: string;
  readonly state: DelayState;
  readonly deliveries: Deliveries;
  /** Why the last read or step failed, or null. */
  failure: string | null = null;
  /** The last send that was rejected for a limit. `at` is monotonic ms. */
  rejection: { readonly at: number; readonly reason: { message: string; remedy: string } } | null =
    null;
  readonly #host: DelayHost;
  readonly #shared: SharedDelays;
  readonly #steps: StepBuilder;
  readonly #memory: Holding;
  /** The markers that were appended during the load, with their offsets. Null once it has ended. */
  #backlog: [batch: Uint8Array, base: number][] | null = [];
  #stepsInFlight = 0;
  #isFilling = false;
  #isDropped = false;

  constructor(host: DelayHost, shared: SharedDelays, slot: Slot, topic: Topic, targetName: string) {
    this.slot = slot;
    this.topic = topic;
    this.targetName = targetName;
    this.#host = host;
    this.#shared = shared;
    const secret = Int32Array.from({ length: 4 }, () => host.random.uint32());
    this.state = new DelayState(secret, shared.limits.pageBytes);
    this.deliveries = new Deliveries(host, this.state.outbox, () => this.advance());
    this.#steps = new StepBuilder(this.state, host.random);
    this.#memory = host.budgets.state.hold(nodeOwner);
  }

  get isLoaded(): boolean {
    return this.#backlog === null;
  }

  /** Whether this node still leads the partition. Its waits can fail before `drop` is called. */
  get isCurrent(): boolean {
    return !this.#isDropped && this.#host.partitions.isOpen(this.slot);
  }

  get target(): Topic | undefined {
    return this.#host.image.topicByName(this.targetName);
  }

  /** The target, unless it is still being copied from another cluster or from the bucket. */
  get writableTarget(): Topic | undefined {
    const { target } = this;
    const isCopy = this.topic.isMirrored || target?.isMirrored || this.#host.image.isRestoring;
    return isCopy ? undefined : target;
  }

  /** The largest batch that both topics accept. A mirror could not copy a larger one. */
  batchBytesMaxFor(target: Topic): number {
    return Math.min(this.topic.maxMessageBytes, target.maxMessageBytes);
  }

  start(): void {
    this.#host.partitions.cleaner.paused.add(this.slot);
    this.run(this.#load(this.#host.partitions.endOf(this.slot)), () => {});
  }

  drop(): void {
    this.#isDropped = true;
    this.deliveries.stop();
    this.#memory.resize(0);
    this.#host.partitions.cleaner.paused.delete(this.slot);
  }

  /** `done` gets null if the partition is dropped first, or once the result is not needed. */
  run<T>(steps: Steps<T>, done: (result: T | null) => void, isNeeded = () => true): void {
    run<T | null>(steps, done, () => (this.isCurrent && isNeeded() ? undefined : null));
  }

  onAppend(batch: Uint8Array, base: number): void {
    if (this.#backlog !== null) return void this.#backlog.push([new Uint8Array(batch), base]);
    this.state.apply(batch, base);
    this.#account();
  }

  #account(): void {
    const { windowBytes } = this.#shared;
    this.state.window.trim(this.isLoaded ? windowBytes : Math.min(windowBytes, loadWindowBytesMax));
    this.#memory.resize(this.state.memoryBytes);
  }

  *#load(end: number): Steps {
    const { image, partitions, now } = this.#host;
    for (let at: number = image.logStartOf(this.slot); at < end;) {
      const tailStart = image.tailStartOf(this.slot);
      const isCompacted = at < tailStart;
      const read = yield* this.#read(at, isCompacted ? Math.min(end, tailStart) : end);
      for (const batch of batchesOf(read.records))
        this.state.apply(batch, batchBaseOffset(viewOf(batch), 0), isCompacted);
      this.#account();
      at = read.nextOffset;
    }
    const backlog = this.#backlog ?? [];
    this.#backlog = null;
    for (const [batch, base] of backlog) this.onAppend(batch, base);
    partitions.cleaner.paused.delete(this.slot);
    const fields = { records: this.state.ids.count, ms: Math.round(this.#host.now - now) };
    logPartition(this.#host, this.slot, end > 0 ? "info" : "debug", "delays-loaded", fields);
    this.advance();
  }

  /** Returns the first batches of [from, limit), which are valid until the next wait. It never gives up. */
  *#read(
    from: number,
    limit: number,
    bytesMax = this.#shared.limits.pageBytes,
  ): Steps<ReadOutcome> {
    const { partitions } = this.#host;
    const { slot } = this;
    while (limit > partitions.highWatermarkOf(slot)) yield* this.#shared.ticked.wait();
    for (;;) {
      const start = Math.max(from, partitions.logStartOf(slot));
      if (start >= limit)
        return { status: "ok", records: new Uint8Array(0), nextOffset: offset(limit) };
      const read = yield* waitFor<ReadOutcome>((done) =>
        this.#shared.read(slot, start, limit, bytesMax, done),
      );
      const hasFailed = read.nextOffset <= start;
      this.failure = hasFailed ? `offset ${start} of ${this.topic.name} cannot be read` : null;
      if (!hasFailed) return read;
      for (const retryAt = this.#host.now + readRetryMs; this.#host.now < retryAt;)
        yield* this.#shared.ticked.wait();
    }
  }

  *#fill(page: Page): Steps {
    this.state.window.close(page);
    const runs: Uint8Array[] = [];
    for (let at = page.start; at < page.end;) {
      const read = yield* this.#read(at, page.end);
      at = read.nextOffset;
      runs.push(at < page.end ? new Uint8Array(read.records) : read.records);
    }
    this.state.fill(page, runs);
    this.#account();
  }

  /** Does whatever is possible now. Only a tick writes a step that has nothing but outbox tombstones. */
  advance(isTick = false): void {
    if (!this.isLoaded || !this.isCurrent) return;
    const target = this.writableTarget;
    if (target !== undefined) {
      this.#appendSteps(target, isTick);
      this.deliveries.send(target, this.#host.partitions.highWatermarkOf(this.slot));
    }
    const page = this.#isFilling
      ? undefined
      : this.state.window.pageToRead(this.#shared.windowBytes);
    if (page === undefined) return;
    this.#isFilling = true;
    this.run(this.#fill(page), () => {
      this.#isFilling = false;
      this.advance();
    });
  }

  #appendSteps(target: Topic, isTick: boolean): void {
    const { partitions } = this.#host;
    const { state, slot } = this;
    const { time } = partitions.clock;
    const { delivered } = this.deliveries;
    while (time > 0 && this.#stepsInFlight < stepsInFlightMax) {
      // A pause lets the outbox drain, so that a mirror finds every record in exactly one topic.
      const takesRecords =
        !target.configs.isDelayPaused &&
        state.window.peek(time) !== undefined &&
        state.outbox.memoryBytes < this.#shared.windowBytes / 2;
      if (!takesRecords && !(isTick && delivered.length > 0)) return;
      const bytesMax = Math.min(this.#shared.limits.stepBytes, this.batchBytesMaxFor(target));
      const code = partitions.checkAppend(slot, bytesMax);
      const hasFailed = code !== ErrorCode.NONE;
      this.failure = hasFailed ? `${this.topic.name} has too few replicas or no disk space` : null;
      if (hasFailed) return;
      const scope = { effects: this.#host.effects, target, time, bytesMax };
      const step = this.#steps.build(scope, delivered, takesRecords);
      if (step === null) return;
      this.#stepsInFlight += 1;
      this.#append(step, nodeOwner, () => {
        this.#stepsInFlight -= 1;
        this.advance();
      });
    }
  }

  #append(batch: Uint8Array, owner: string, committed: () => void): void {
    const { partitions } = this.#host;
    const count = batchRecordsCount(viewOf(batch), 0);
    partitions.append(this.slot, batch, count, -1, { committed, failed: () => {} }, count, owner);
    partitions.producers.onAppended(this.slot, batch.length);
  }

  /**
   * `done` gets for each ID whether a record was waiting, or an error code. The log orders steps and cancels,
   * so only one of them ends a record. The commit also proves that this node is the leader.
   */
  cancel(
    ids: readonly Uint8Array[],
    token: string,
    owner: string,
    done: (results: boolean[] | number) => void,
  ): void {
    const { partitions, budgets } = this.#host;
    if (this.topic.isMirrored) return done(ErrorCode.POLICY_VIOLATION);
    const known = this.state.cancels.of(token);
    const isRetry = known?.length === ids.length;
    const results = isRetry ? known : ids.map((id) => this.state.ids.select(id) >= 0);
    if (!isRetry) {
      const timestamp = partitions.clock.stamp;
      const headers = [cancelHeader(token, results)];
      const batch = buildBatch(
        ids.map((key, i) => ({ key, value: null, timestamp, headers: i === 0 ? headers : [] })),
      );
      const code = partitions.checkAppend(this.slot, batch.length);
      if (code !== ErrorCode.NONE) return done(code);
      if (budgets.replication.isExhausted(owner)) return done(ErrorCode.NOT_ENOUGH_REPLICAS);
      this.#append(batch, owner, () => {});
    }
    whenEndCommitted(this.#host, this.slot, (code) =>
      done(code === ErrorCode.NONE ? results : code),
    );
  }

  /** Returns the key, value and headers of the ID's waiting record, or null. */
  *find(id: Uint8Array): Steps<{ readonly payload: Uint8Array } | null> {
    for (;;) {
      const at = this.state.ids.select(id);
      if (at < 0) return null;
      const payload = this.state.window.payloadAt(at);
      if (payload !== undefined) return { payload };
      // The limit of a read must be the end of a batch.
      const limit = this.#host.partitions.endOf(this.slot);
      const [batch] = batchesOf((yield* this.#read(at, limit, 1)).records);
      // It may have been replaced, and then compacted away.
      if (this.state.ids.select(id) !== at) continue;
      if (batch === undefined) return null;
      const records = batch.subarray(batchHeaderBytes);
      for (const cursor = new RecordCursor(batch, records); cursor.next();)
        if (cursor.offset === at)
          return { payload: new Uint8Array(records.subarray(cursor.payloadStart, cursor.end)) };
      return null;
    }
  }
}
