// Delayed records and schedules (ADR 239). They wait in a delay topic, an ordinary compacted topic whose
// format is in contracts/log/delays.ts. Its leader appends them to their target topic when they are due.
//
//   admission.ts         checks what clients send
//   delay_state.ts       the waiting records, as a function of the log: id_table.ts, pages.ts, due_window.ts
//   refill.ts            reads the records that are due next, and has them sorted by moves.ts
//   checkpoints.ts       bounds what a new leader loads
//   step.ts              moves due records to the outbox, in one batch of the delay partition
//   deliveries.ts        appends the outbox to the target, without duplicates
//   rounds.ts            orders the writes of clients with the jobs of a tracked queue (ADR 400)
//   queue_requests.ts    serves the leader of that queue
//   delay_partition.ts   loads a partition, and drives the above
//   delay_memory.ts      what the partitions of a node may use
//   requests.ts          what the Kafka API extensions share, with listing.ts and cancels.ts
//
// Invariants: no record is appended to its target before a majority of the clocks has reached its due
// time; a committed record that is neither replaced nor canceled is appended exactly once; a record whose
// cancel has returned true is never appended.

import { viewOf } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { Deadlines } from "../../base/deadlines.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import { Signal, type Steps } from "../../base/steps.ts";
import type { BatchRejection } from "../../contracts/log/batch_summary.ts";
import {
  allDelaysPausedConfig,
  delayBytesMaxConfig,
  delayPausedConfig,
} from "../../contracts/log/delays.ts";
import { release11Level } from "../../contracts/operations/features.ts";
import { Budget } from "../../limits/budget.ts";
import { batchRecordsCount } from "../../wire/batch.ts";
import type { Topic } from "../metadata/metadata.ts";
import {
  type ClientAppend,
  clockToleranceMs,
  type MessageHandlers,
  type PartitionFeature,
  type Partitions,
  serveLeaderCall,
} from "../partition/partition.ts";
import { admitBatch, scheduleTimesOf } from "./admission.ts";
import type { DelayHost } from "./delay_host.ts";
import { defaultLimits, DelayLog, type SharedDelays } from "./delay_log.ts";
import { DelayMemory } from "./delay_memory.ts";
import { DelayPartition } from "./delay_partition.ts";
import { appendDue } from "./deliveries.ts";
import { keptTimesOf, mayHaveFillers, fillersIn, readFillers } from "./kept_records.ts";
import { serveQueue } from "./queue_requests.ts";
import { plural } from "../../text/plural.ts";

export type { Schedule } from "./schedules.ts";
export type { Found } from "./listing.ts";
export { type CanceledByKey, cancelByIds, cancelByKey } from "./cancels.ts";
export { confirm, serveDelays } from "./requests.ts";

export interface DelayStatus {
  /** The target. */
  readonly topic: string;
  /** While this is false, the counts are incomplete. */
  readonly isLoaded: boolean;
  /** The records that are not in the target yet. A schedule counts as one. */
  readonly count: number;
  readonly bytes: number;
  readonly bytesMax: number;
  readonly scheduleCount: number;
  /** Unix ms, or -1 if no record is waiting. */
  readonly nextDeliverAt: number;
  /** For how long the next record has been due. It is 0 on a mirror. */
  readonly latenessMs: number;
  /** Why due records are not delivered, or empty. */
  readonly problem: string;
  /** Since this node became the leader. */
  readonly deliveredCount: number;
}

const listingsMax = 4;
/** A partition wakes up earlier than this before its next record is due. */
const alarmErrorMsMax = 2000;
const warningIntervalMs = 10_000;
/** An idle node ticks every 100 ms, so a record that is due within this time counts as work. */
const soonMs = 250;

const timeOut = (done: (code: number) => void): void => done(ErrorCode.REQUEST_TIMED_OUT);

function clockProblemOf({ time, stamp, isUncertain }: Partitions["clock"]): string {
  if (time === 0) return "no other machine has reported its time";
  if (!isUncertain) return "";
  return `the clocks of the online machines differ by ${Math.round((stamp - time) / 1000)} s, and no majority tells which is right`;
}

export class Delays implements PartitionFeature, SharedDelays {
  readonly messages: MessageHandlers = {
    "due-batches": (from, message) =>
      this.#host.partitions.peers.requests.serve(from, message, appendDue(this.#host, message)),
    "delay-request": (from, envelope) =>
      serveLeaderCall(this.#host, from, envelope, (message) =>
        serveQueue(this.#host, this, envelope.slot, message),
      ),
  };
  limits = defaultLimits;
  readonly memory: DelayMemory;
  readonly listings = new Budget(listingsMax, () => true);
  readonly ticked = new Signal();
  /** The delay partitions that are open on this node. */
  readonly led = new Map<Slot, DelayPartition>();
  /** The requests that wait for a read or a commit. Each takes an error code. */
  readonly timeouts = new Deadlines<(code: number) => void>();
  /** Whether a record is due soon, as of the last tick. */
  isBusy = false;
  readonly #host: DelayHost;
  /** Each partition is in one of the two. Only those that are awake get ticks. */
  readonly #awake = new Set<DelayPartition>();
  readonly #alarms = new Deadlines<DelayPartition>();
  /** The cluster's time minus the monotonic time, for which the alarms were set. */
  #wallBase = 0;
  /** Of the metadata at the last tick. */
  #imageIndex = -1;
  /** In monotonic ms, when the next warning is allowed. */
  #warnAt = 0;

  constructor(host: DelayHost) {
    this.#host = host;
    this.memory = new DelayMemory(host, () => this.limits);
  }

  onLeadershipGained(slot: Slot): void {
    const topic = this.#host.image.slotTopic(slot);
    if (topic === undefined || topic.delayTarget === null) return;
    const partition = new DelayPartition(
      new DelayLog(this.#host, this, slot, topic, topic.delayTarget),
    );
    this.led.set(slot, partition);
    this.#wake(partition);
    this.#host.partitions.features.attach(slot, this);
    partition.start();
  }

  onLeadershipLost(slot: Slot): void {
    const partition = this.led.get(slot);
    if (partition === undefined) return;
    partition.drop();
    this.#awake.delete(partition);
    this.#alarms.cancel(partition);
    this.led.delete(slot);
    this.#host.partitions.features.detach(slot, this);
  }

  onAppend(slot: Slot, batch: Uint8Array, base: number): void {
    const partition = this.led.get(slot);
    assert(partition !== undefined, "the append hooks are attached to a led partition");
    this.#wake(partition);
    partition.onAppend(batch, base);
  }

  wake(slot: Slot): void {
    const partition = this.led.get(slot);
    if (partition !== undefined) this.#wake(partition);
  }

  #wake(partition: DelayPartition): void {
    this.#alarms.cancel(partition);
    this.#awake.add(partition);
  }

  tick(): void {
    this.isBusy = false;
    // The requests of a former leader end with a tick.
    if (this.led.size + this.timeouts.size + this.listings.used === 0) return;
    const { now, wall, partitions, image } = this.#host;
    this.listings.grantWaiting();
    this.ticked.notify();
    this.timeouts.advance(now, timeOut);
    this.#alarms.advance(now, (partition) => this.#awake.add(partition));
    if (Math.abs(wall - now - this.#wallBase) > alarmErrorMsMax) {
      this.#wallBase = wall - now;
      for (const partition of this.led.values()) this.#wake(partition);
    }
    if (this.#imageIndex !== image.index) {
      this.#imageIndex = image.index;
      for (const each of this.led.values()) if (each.rounds.needsFirstSync) this.#wake(each);
    }
    this.memory.tick();
    for (const partition of this.#awake) {
      const sleepMs = partition.tick();
      if (sleepMs > 0 && this.#awake.delete(partition)) this.#alarms.set(partition, now + sleepMs);
      const waitMs = partition.state.window.nextDue - partitions.clock.time;
      this.isBusy ||=
        waitMs < soonMs && partition.log.writableTarget?.configs.isDelayPaused === false;
    }
  }

  /** A mirror's batch is accepted as it is. */
  checkAppend({ slot, topic, batch, owner }: ClientAppend): Uint8Array | BatchRejection {
    if (topic.delayTarget === null) return batch;
    const partition = this.led.get(slot);
    const { clock } = this.#host.partitions;
    if (partition?.isLoaded !== true || clock.time === 0)
      return { code: ErrorCode.NOT_LEADER_OR_FOLLOWER, message: "the waiting records are loading" };
    if (partition.log.topic.isMirrored) return batch;
    const { state, rounds } = partition;
    const { place } = rounds;
    if (place === null && rounds.link !== null)
      return { code: ErrorCode.NOT_LEADER_OR_FOLLOWER, message: "the topic's queue has changed" };
    const { target, targetName: name, batchBytesMax } = partition.log;
    const refuse = (message: string) => ({ code: ErrorCode.POLICY_VIOLATION, message });
    if (target === undefined) return refuse(`topic ${name} does not exist`);
    if (target.isMirrored) return refuse(`topic ${name} is a read-only mirror`);
    const { effects } = this.#host;
    const clockProblem = clock.stamp - clock.time > clockToleranceMs ? clockProblemOf(clock) : null;
    // A delay that counted from the last tick would end early.
    const stamp = clock.catchUp(effects.clockLagMs());
    const storableBytes = this.#host.image.configs.storableBatchBytes;
    const scope = { effects, state, target, batchBytesMax, storableBytes, stamp };
    const keepsWaiting = this.#host.image.featureLevel >= release11Level;
    const admitted = admitBatch({ ...scope, clockProblem, keepsWaiting, place }, batch);
    if ("code" in admitted) return admitted;
    const problem = this.#checkLimits(
      partition,
      target,
      admitted.batch,
      admitted.addedBytes,
      owner,
    );
    return problem === null ? admitted.batch : refuse(problem);
  }

  /** Returns why the batch must be rejected, or null. A replacement needs room only for what it adds. */
  #checkLimits(
    partition: DelayPartition,
    { name, configs: { delayBytesMax } }: Topic,
    batch: Uint8Array,
    addedBytes: number,
    owner: string,
  ): string | null {
    const { effects, budgets } = this.#host;
    const { count, recordBytes } = partition.state.ids;
    const hasMemory = this.memory.hasRoomFor(owner);
    if (addedBytes === 0 || (hasMemory && recordBytes + addedBytes <= delayBytesMax)) return null;
    const growth = partition.state.growthBy(batch);
    const isOverLimit = growth.bytes > 0 && recordBytes + growth.bytes > delayBytesMax;
    if (!isOverLimit && (hasMemory || !growth.needsMemory)) return null;
    if (!isOverLimit) budgets.state.recordRejection(owner);
    const waiting = `topic ${name} has ${plural(count, "waiting record")} with ${recordBytes} bytes`;
    const message = `${waiting}, and ${isOverLimit ? `its limit is ${delayBytesMax} bytes` : "its node has no memory for more"}`;
    const remedy = `raise ${isOverLimit ? `its config ${delayBytesMaxConfig}` : "server.memory_limit"}, or cancel records`;
    const { now } = this.#host;
    if (now >= this.#warnAt) {
      this.#warnAt = now + warningIntervalMs;
      effects.log("warn", "delays-full", { topic: name, reason: message, remedy });
    }
    partition.rejection = { at: now, reason: { message, remedy } };
    return `${message}; ${remedy}`;
  }

  /**
   * For the response to a Produce request: for each record, the due time of its ID's schedule or of the record
   * that it has left waiting, or -1. `retriedBase` is null if `batch` is the stored one. Schedules of an open
   * transaction are not covered. `done` is usually called at once.
   */
  findTimes(
    slot: Slot,
    batch: Uint8Array,
    retriedBase: number | null,
    done: (times: number[] | null) => void,
  ): void {
    const partition = this.led.get(slot);
    if (partition?.isLoaded !== true || partition.log.topic.isMirrored) return done(null);
    const { log, state } = partition;
    const scheduleTimes = scheduleTimesOf(state, batch);
    const length = batchRecordsCount(viewOf(batch), 0);
    const stored = retriedBase === null ? fillersIn(batch) : null;
    if (stored ? stored.size === 0 : !mayHaveFillers(batch)) return done(scheduleTimes);
    function* steps(): Steps<number[]> {
      const fillers = stored ?? (yield* readFillers(log, retriedBase ?? 0));
      const kept = yield* keptTimesOf(log, fillers);
      return Array.from({ length }, (_, i) => kept.get(i) ?? scheduleTimes?.[i] ?? -1);
    }
    partition.run(steps(), done);
  }

  statuses(): DelayStatus[] {
    return Array.from(this.led.values(), (partition) => this.statusOf(partition));
  }

  statusOf(partition: DelayPartition): DelayStatus {
    const { state, deliveries, isLoaded } = partition;
    const { target, targetName } = partition.log;
    const { ids, outbox, window } = state;
    const due = Math.min(window.nextDue, outbox.earliestDue);
    const isMirror = partition.log.topic.isMirrored || target?.isMirrored === true;
    const isPaused = target?.configs.isDelayPaused === true;
    const { clock } = this.#host.partitions;
    // A record waits until every time in the clock's interval has passed, which must show as lateness.
    const time = clock.isUncertain ? clock.stamp : clock.time;
    const problem =
      partition.log.failure ??
      deliveries.problemOf(targetName) ??
      partition.rounds.problem ??
      (target === undefined ? `topic ${targetName} does not exist` : null) ??
      (target?.configs.areAllDelaysPaused
        ? `the cluster's ${allDelaysPausedConfig} is true`
        : null) ??
      (isPaused ? `its config ${delayPausedConfig} is true` : null) ??
      clockProblemOf(clock);
    return {
      topic: targetName,
      isLoaded,
      count: ids.count + outbox.recordCount,
      bytes: ids.recordBytes,
      bytesMax: target?.configs.delayBytesMax ?? 0,
      scheduleCount: state.schedules.size,
      nextDeliverAt: due === Infinity ? -1 : due,
      latenessMs: isMirror || !isLoaded ? 0 : Math.max(0, time - due),
      problem,
      deliveredCount: deliveries.deliveredCount,
    };
  }
}
