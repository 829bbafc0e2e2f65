// What a coordinator implements to run on the runtime: a pure state machine for one partition of its
// internal topic (a shard), and the codec of its records.

import type { Slot } from "../../../base/ids.ts";
import type { Marker } from "../../../wire/markers.ts";
import type { NewRecord, StoredRecord } from "../../../wire/records.ts";
import type { DecodeRejection } from "../../../wire/rejection.ts";
import type { ShardMemory } from "./shard_memory.ts";

/** A response that is held back until the log is committed. */
export interface Reply {
  /** Set once its operation has queued records, which may commit even if the shard is unloaded. */
  hasWritten?: boolean;
  /** Null until an operation has set it. */
  readonly result?: unknown;
  /**
   * With code NONE the records are committed and the result may be sent. Any other code replaces
   * the result.
   */
  deliver(code: number): void;
}

/**
 * Receives NONE and the result, or an error code and null. After an error, `inDoubt` is the result of
 * an operation whose records may still commit, and null if it has written none.
 */
export type Done<R> = (code: number, result: R | null, inDoubt: R | null) => void;

/** A request that is completed exactly once, by its own operation or a later one. */
export class Waiter<R> implements Reply {
  hasWritten = false;
  #result: R | null = null;
  readonly #done: Done<R>;

  constructor(done: Done<R>) {
    this.#done = done;
  }

  get result(): R | null {
    return this.#result;
  }

  setResult(result: R): void {
    this.#result = result;
  }

  deliver(code: number): void {
    if (code === 0) this.#done(code, this.#result, null);
    else this.#done(code, null, this.hasWritten ? this.#result : null);
  }
}

export interface Producer {
  readonly producerId: number;
  readonly producerEpoch: number;
}

/** An event for the operator's log. Its other properties are logged as fields. */
export interface ShardEvent {
  readonly event: string;
}

/**
 * The clock and output of one operation on a shard. The runtime applies and appends the records,
 * and completes the waiters once the records that their results depend on are committed.
 */
export class ShardOperation<R, E extends ShardEvent> {
  /** Monotonic ms, for timeouts. */
  readonly now: number;
  /** Unix ms, for the times that are stored. */
  readonly wall: number;
  /** Unix ms, for deciding that a stored time has expired: `ClusterClock.time`. */
  readonly time: number;
  readonly records: R[] = [];
  readonly replies: Reply[] = [];
  readonly events: E[] = [];
  /** Called once the records are committed, and never if the shard is unloaded first. */
  readonly afterCommit: (() => void)[] = [];
  /** If set, the records belong to this producer's transaction. */
  producer: Producer | null = null;
  /** The records go into one batch, so that all or none of them survive. */
  isAtomic = false;
  /** Who is charged for the memory that the operation adds. Null for the coordinator itself. */
  owner: string | null = null;

  constructor(now: number, wall: number, time = wall) {
    this.now = now;
    this.wall = wall;
    this.time = time;
  }

  reply<T>(waiter: Waiter<T>, result: T): void {
    waiter.setResult(result);
    this.replies.push(waiter);
  }
}

export interface StateMachine<R, E extends ShardEvent> {
  /** Applies one record, in log order. */
  apply(record: R): void;
  /** Holds a transactional record until `applyMarker` decides it. */
  applyPending?(record: R, producerId: number): void;
  applyMarker?(marker: Marker): void;
  /** Called once, after the whole log has been applied. */
  finishLoading(operation: ShardOperation<R, E>): void;
  /** False if `tick` has nothing to do, as in most shards. */
  readonly hasTimers: boolean;
  /** Fires the timers that are due. */
  tick(operation: ShardOperation<R, E>): void;
  sweepDue(now: number): boolean;
  /** Does a bounded part of the periodic scan for expired state. */
  sweep(operation: ShardOperation<R, E>): void;
}

export interface CoordinatorSpec<S, R> {
  readonly topic: "__consumer_offsets" | "__transaction_state";
  createShard(slot: Slot, memory: ShardMemory): S;
  /** `wall` is the record's timestamp in Unix ms. */
  encode(record: R, wall: number): NewRecord;
  /** Returns null for a record that can be skipped. */
  decode(record: StoredRecord, slot: Slot): R | null | DecodeRejection;
  /** Whether the shard stays consistent if this record is planned but never applied. */
  canDiscard(record: R): boolean;
  onEvent?(event: string): void;
  onUnload?(slot: Slot): void;
}

export type Plan<S, R, E extends ShardEvent, T = void> = (
  shard: S,
  operation: ShardOperation<R, E>,
) => T;
