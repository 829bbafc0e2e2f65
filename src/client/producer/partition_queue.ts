// The producer's queue of batches for one partition. A batch gets its sequence when it is closed.
// Batches are sent in order with at most `batchesInFlightMax` in flight, which is as many as the
// leader can deduplicate. After a failure, nothing is sent until all in-flight batches have
// completed; the failed ones are then resent in sequence order.

import { assert } from "../../base/assert.ts";
import { batchCodec, batchHeaderBytes, stampProducer } from "../../wire/batch.ts";
import {
  BatchBuilder,
  type BatchOptions,
  type NewRecord,
  readRecords,
} from "../../wire/records.ts";
import { isRejected } from "../../wire/rejection.ts";
import { type Compression, compressBatch, decompressSection } from "../records/compression.ts";
import type { OnDelivery } from "../records/records.ts";

/** The leader remembers the last five batches of each idempotent producer. */
export const batchesInFlightMax = 5;
/** Upper bound for a record's length, attributes, deltas and counts. */
const recordOverheadBytes = 24;
/** A record's elements in `callbacks` and `timestamps`, with the arrays' spare capacity. */
const slotBytes = 24;
/** The heap that a callback keeps alive: a closure and its scope, or the promise of a `send`. */
export const callbackBytes = 256;

/** The memory that all unacknowledged records of a producer take. */
export interface BufferUsage {
  bytes: number;
}

export interface Identity {
  readonly producerId: number;
  readonly producerEpoch: number;
}

export const noIdentity: Identity = { producerId: -1, producerEpoch: -1 };

export function recordBytes(record: NewRecord): number {
  let bytes = recordOverheadBytes + (record.key?.length ?? 0) + (record.value?.length ?? 0);
  for (const { key, value } of record.headers ?? []) {
    bytes += key.length * 3 + (value?.length ?? 0) + 10;
  }
  return bytes;
}

/** Records are encoded as they arrive, because an object per record takes many times its size. */
class OpenBatch {
  readonly builder = new BatchBuilder();
  readonly callbacks: (OnDelivery | null)[] = [];
  readonly timestamps: number[] = [];
  readonly since: number;
  /** Memory outside the builder. */
  heapBytes = 0;

  constructor(since: number) {
    this.since = since;
  }

  get reserved(): number {
    return this.heapBytes + this.builder.bytes.length;
  }

  add(record: NewRecord, callback: OnDelivery | null): void {
    this.builder.add(record);
    this.callbacks.push(callback);
    this.timestamps.push(record.timestamp);
    this.heapBytes += slotBytes + (callback === null ? 0 : callbackBytes);
  }
}

/** The records of a batch that has yet to get its sequence. */
interface UnsealedBatch
  extends Pick<OpenBatch, "callbacks" | "timestamps" | "since" | "heapBytes"> {
  readonly builder: { readonly count: number; finish(options: BatchOptions): Uint8Array };
}

export interface Batch {
  /** The number of records, and the length of the two arrays. */
  readonly count: number;
  readonly callbacks: readonly (OnDelivery | null)[];
  readonly timestamps: readonly number[];
  /** Its part of `BufferUsage`, which the producer subtracts when the batch succeeds or fails. */
  readonly reserved: number;
  readonly since: number;
  /** The encoded batch. Its producer ID and sequence are rewritten when they change. */
  bytes: Uint8Array;
  sequence: number;
  attempts: number;
  /** The highest leader epoch for which a retry has skipped its backoff, or -1. */
  hintedEpoch: number;
  /** An earlier attempt may have been appended. */
  isInDoubt: boolean;
  /** Kafka error code of the last failed attempt, or 0. */
  lastError: number;
}

export class PartitionQueue {
  readonly topic: string;
  readonly partition: number;
  readonly #usage: BufferUsage;
  #open: OpenBatch | null = null;
  /** Closed batches that are not in flight, in sequence order. */
  readonly #ready: Batch[] = [];
  readonly #inFlight: Batch[] = [];
  #identity: Identity;
  #nextSequence = 0;
  /** A batch has failed, and the queue is waiting for the batches in flight. */
  #draining = false;
  /** First sequence of a dropped batch that has not been reassigned yet, or -1. */
  #gap = -1;
  /** Node that the last batch was sent to, or -1. */
  #leader = -1;
  /** That node has acknowledged a batch, so it checks this producer's sequences. */
  #isKnownToLeader = false;
  /** End of the retry backoff, in monotonic ms. */
  notBefore = 0;
  /** When the batches were last seen waiting only for a link that was moving, in monotonic ms. */
  movedAt = -Infinity;
  /** An attempt has failed since the last acknowledgment, even if its batch has expired by now. */
  hasFailed = false;

  constructor(topic: string, partition: number, identity: Identity, usage: BufferUsage) {
    this.#usage = usage;
    this.topic = topic;
    this.partition = partition;
    this.#identity = identity;
  }

  get isEmpty(): boolean {
    return this.#open === null && this.#ready.length === 0 && this.#inFlight.length === 0;
  }

  get inFlight(): number {
    return this.#inFlight.length;
  }

  /** Enqueue time of the oldest unacknowledged record, or null. */
  get oldest(): number | null {
    const batch = this.#inFlight[0] ?? this.#ready[0];
    if (batch !== undefined) return batch.since;
    return this.#open === null ? null : this.#open.since;
  }

  /** Enqueue time of the oldest record that is not in flight, or 0 if there is none. */
  get unsentSince(): number {
    return (this.#ready[0] ?? this.#open)?.since ?? 0;
  }

  /** Last Kafka error code of the oldest batch, or 0. */
  get lastError(): number {
    return (this.#inFlight[0] ?? this.#ready[0])?.lastError ?? 0;
  }

  /** Returns when the open batch's linger time expires, or null if there is no open batch. */
  openUntil(lingerMs: number): number | null {
    return this.#open === null ? null : this.#open.since + lingerMs;
  }

  /** Copies the record. Returns true if it did not fit and the open batch was closed. */
  add(
    record: NewRecord,
    /** `recordBytes(record)`. */
    size: number,
    callback: OnDelivery | null,
    limits: { readonly batchBytes: number; readonly compression: Compression },
    nowMs: number,
  ): boolean {
    const full = this.#open !== null && this.#open.builder.position + size > limits.batchBytes;
    if (full) this.seal(limits.compression);
    const before = this.#open?.reserved ?? 0;
    this.#open ??= new OpenBatch(nowMs);
    this.#open.add(record, callback);
    this.#usage.bytes += this.#open.reserved - before;
    return full;
  }

  /** Adds a whole batch after the open one. It calls `finish` at once. */
  addBatch(
    finish: (options: BatchOptions) => Uint8Array,
    timestamps: number[],
    callback: OnDelivery,
    compression: Compression,
    since: number,
  ): void {
    const count = timestamps.length;
    const callbacks = new Array<OnDelivery>(count).fill(callback);
    const heapBytes = slotBytes * count + callbackBytes;
    this.seal(compression);
    this.#push(
      { builder: { count, finish }, callbacks, timestamps, since, heapBytes },
      compression,
    );
  }

  /** Closes the open batch. */
  seal(compression: Compression): void {
    if (this.#open === null) return;
    this.#push(this.#open, compression);
    this.#usage.bytes -= this.#open.reserved;
    this.#open = null;
  }

  #push(unsealed: UnsealedBatch, compression: Compression): void {
    const batch = this.#close(unsealed, this.#nextSequence, compression);
    this.#nextSequence = sequenceAfter(batch.sequence, batch.count);
    this.#ready.push(batch);
  }

  #close(open: UnsealedBatch, sequence: number, compression: Compression): Batch {
    const { builder, callbacks, timestamps, since } = open;
    const baseSequence = this.#identity.producerId >= 0 ? sequence : -1;
    const bytes = compressBatch(builder.finish({ ...this.#identity, baseSequence }), compression);
    const reserved = open.heapBytes + bytes.length;
    this.#usage.bytes += reserved;
    return {
      count: builder.count,
      callbacks,
      timestamps,
      reserved,
      since,
      bytes,
      sequence,
      attempts: 0,
      hintedEpoch: -1,
      isInDoubt: false,
      lastError: 0,
    };
  }

  canSend(leader: number, nowMs: number): boolean {
    if (this.#draining || nowMs < this.notBefore) return false;
    // A leader accepts any sequence from an unknown producer, so a second batch could overtake.
    const isKnown = this.#isKnownToLeader && leader === this.#leader;
    if (this.#inFlight.length >= (isKnown ? batchesInFlightMax : 1)) return false;
    // Later batches could push an in-doubt batch out of the leader's five-batch window.
    return this.#inFlight.at(-1)?.isInDoubt !== true;
  }

  /**
   * Returns the next batch for `leader` and marks it in flight, or null if none may be sent now.
   */
  take(leader: number, nowMs: number): Batch | null {
    if (!this.canSend(leader, nowMs)) return null;
    if (leader !== this.#leader) this.#isKnownToLeader = false;
    const batch = this.#ready.shift();
    if (batch === undefined) return null;
    this.#leader = leader;
    this.#inFlight.push(batch);
    batch.attempts += 1;
    return batch;
  }

  get hasReady(): boolean {
    return this.#ready.length > 0;
  }

  /** True if no earlier batch has failed or is in flight, which could explain a sequence error. */
  isExpected(batch: Batch): boolean {
    return !this.#draining && this.#inFlight[0] === batch;
  }

  /** Removes an acknowledged batch. */
  complete(batch: Batch): void {
    this.#isKnownToLeader = true;
    this.hasFailed = false;
    this.#removeInFlight(batch);
  }

  /**
   * Requeues a batch in sequence order. Once `isInDoubt`, it stays so: a later rejection does not
   * prove that the earlier attempt was not appended.
   */
  retry(batch: Batch, isInDoubt: boolean, notBefore: number): void {
    this.#draining = true;
    this.hasFailed = true;
    batch.isInDoubt ||= isInDoubt;
    this.notBefore = Math.max(this.notBefore, notBefore);
    this.#requeue(batch);
    this.#removeInFlight(batch);
  }

  /**
   * Requeues a batch that was rejected as too large as two halves. Records keep their sequences.
   */
  split(batch: Batch, compression: Compression): void {
    this.#draining = true;
    const { callbacks, sequence, since } = batch;
    const records = recordsOf(batch);
    const middle = Math.ceil(records.length / 2);
    assert(middle < records.length, "only a batch with at least two records is split");
    const parts = [[0, middle] as const, [middle, records.length] as const];
    for (const [from, to] of parts) {
      const half = new OpenBatch(since);
      for (const [i, record] of records.slice(from, to).entries())
        half.add(record, callbacks[from + i] ?? null);
      this.#requeue(this.#close(half, sequenceAfter(sequence, from), compression));
    }
    this.#usage.bytes -= batch.reserved;
    this.#removeInFlight(batch);
  }

  /**
   * Like `drop` for the records at `indexes`, and requeues the others. At least one must remain. The caller
   * releases `batch.reserved`.
   */
  exclude(batch: Batch, indexes: ReadonlySet<number>, compression: Compression): void {
    const rest = new OpenBatch(batch.since);
    for (const [i, record] of recordsOf(batch).entries())
      if (!indexes.has(i)) rest.add(record, batch.callbacks[i] ?? null);
    this.#requeue({ ...this.#close(rest, batch.sequence, compression), attempts: batch.attempts });
    this.drop(batch);
  }

  /**
   * Drops a batch that was not appended; later batches take over its sequences. The leader rejects
   * those that are already in flight because of the gap, so they are requeued.
   */
  drop(batch: Batch): void {
    this.#draining = true;
    this.#recordGap(batch.sequence);
    this.#removeInFlight(batch);
  }

  /** Removes and returns the waiting batches that were created before `before`. */
  expire(before: number): readonly Batch[] {
    const expired = this.#ready.filter((batch) => batch.since < before);
    if (expired.length === 0) return expired;
    const rest = this.#ready.filter((batch) => batch.since >= before);
    this.#ready.splice(0, this.#ready.length, ...rest);
    for (const batch of expired) this.#recordGap(batch.sequence);
    if (this.#inFlight.length > 0) this.#draining = true;
    this.#finishDraining();
    return expired;
  }

  /** Removes and returns the in-doubt batches, which a new producer ID could duplicate. */
  takeInDoubt(): readonly Batch[] {
    const inDoubt = this.#ready.filter((batch) => batch.isInDoubt);
    const rest = this.#ready.filter((batch) => !batch.isInDoubt);
    this.#ready.splice(0, this.#ready.length, ...rest);
    return inDoubt;
  }

  /** Switches to a new producer ID and restarts sequences at 0. */
  setIdentity(identity: Identity): void {
    assert(this.#inFlight.length === 0, "the producer ID changes only with no batch in flight");
    this.#identity = identity;
    this.#isKnownToLeader = false;
    this.#gap = -1;
    this.#renumber(0);
  }

  #renumber(first: number): void {
    let sequence = first;
    for (const batch of this.#ready) {
      batch.sequence = sequence;
      if (this.#identity.producerId >= 0) {
        const { producerId, producerEpoch } = this.#identity;
        stampProducer(batch.bytes, producerId, producerEpoch, sequence);
      }
      sequence = sequenceAfter(sequence, batch.count);
    }
    this.#nextSequence = sequence;
  }

  #requeue(batch: Batch): void {
    let at = 0;
    while (at < this.#ready.length && isBefore(this.#ready[at]?.sequence ?? 0, batch.sequence)) {
      at += 1;
    }
    this.#ready.splice(at, 0, batch);
  }

  #removeInFlight(batch: Batch): void {
    const at = this.#inFlight.indexOf(batch);
    assert(at >= 0, "a batch completes once");
    this.#inFlight.splice(at, 1);
    this.#finishDraining();
  }

  #recordGap(sequence: number): void {
    if (this.#gap === -1 || isBefore(sequence, this.#gap)) this.#gap = sequence;
  }

  #finishDraining(): void {
    if (this.#inFlight.length > 0) return;
    this.#draining = false;
    if (this.#gap < 0) return;
    // Batches before the gap keep their sequences.
    const first = this.#ready[0]?.sequence ?? this.#gap;
    this.#renumber(isBefore(first, this.#gap) ? first : this.#gap);
    this.#gap = -1;
  }
}

export function recordsOf({ bytes }: Batch) {
  const section = decompressSection(bytes.subarray(batchHeaderBytes), batchCodec(bytes));
  const records = readRecords(bytes, section);
  assert(!isRejected(records), "the producer can decode its own batch");
  return records;
}

const sequences = 0x80000000;

/** Sequences wrap at 2^31, as in Kafka. */
export function sequenceAfter(sequence: number, count: number): number {
  return (sequence + count) % sequences;
}

function isBefore(a: number, b: number): boolean {
  const ahead = (b - a + sequences) % sequences;
  return ahead > 0 && ahead < sequences / 2;
}
