// The partition side of transactions (KIP-98, KIP-890): markers, the last stable offset (LSO) and
// aborted transactions. The log is the only durable state.
//
//   transaction_index.ts   open and recently aborted transactions, part of the leader's producer state
//   abort_scans.ts         older aborted transactions, read from the log on demand
//   follower_ranges.ts     what a follower has learned from the leader
//
// Before its first transactional batch, a partition becomes *transactional* for good, through an epoch
// bump. A replica knows an epoch before it adopts that epoch's high watermark, so it cannot miss the
// change. In any other partition the LSO is the high watermark, and reads load no state.
//
// Invariants: log start offset <= LSO <= high watermark; every transaction with records below the LSO
// has a committed marker; a transactional partition syncs each batch before acknowledging it.

import { viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { keyedProducerIdMin, type NodeId, type Offset, type Slot } from "../../../base/ids.ts";
import { openWaitMsMax, retryIntervalMs } from "../../../limits/limits.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { batchProducerId } from "../../../wire/batch.ts";
import { type Marker, readMarker } from "../../../wire/markers.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { Environment } from "../environment.ts";
import type { MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import { replayHeader } from "../producers/header_replay.ts";
import type { ProducerStates } from "../producers/producer_state.ts";
import { AbortScans, type ScannedLogs } from "./abort_scans.ts";
import { FollowerRanges } from "./follower_ranges.ts";
import { overlapping, type StableRange, type TransactionIndex } from "./transaction_index.ts";

/** Receives a Kafka error code. */
type OnReady = (code: number) => void;
type AppendWaiter = { committed(): void; failed(slot: Slot): void };

interface PartitionLogs extends ScannedLogs {
  readonly producers: ProducerStates;
  isOpen(slot: Slot): boolean;
  whenOpen(slot: Slot, then: OnReady): void;
  makeTransactional(slot: Slot): void;
  append(
    slot: Slot,
    batch: Uint8Array,
    count: number,
    logAppendTime: number,
    waiter: AppendWaiter,
    recordCount: number,
    owner?: string,
  ): Offset;
}

interface Waiter {
  readonly deadline: number;
  readonly isWrite: boolean;
  readonly then: OnReady;
}

/** A follower's request that waits for a scan or a load. The follower resends it at `deadline`. */
interface HeldRequest {
  readonly deadline: number;
  readonly message: MessageOf<"stable-request">;
}

/** How far a scan for old aborted transactions runs ahead of its consumer. */
const readAheadOffsets = 10_000;

export class PartitionTransactions implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "stable-request": (from, message) => this.#onRequest(from, message),
    "stable-response": (from, message) => this.#follower.onResponse(from, message),
  };
  readonly scans: AbortScans;
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #logs: PartitionLogs;
  readonly #wake: (slot: Slot) => void;
  readonly #follower: FollowerRanges;
  /** In arrival order. */
  readonly #waiters = new Map<Slot, Waiter[]>();
  /** The latest of each follower. */
  readonly #heldRequests = new Map<Slot, Map<NodeId, HeldRequest>>();

  /** `wake` makes the partition's waiting fetches run again. */
  constructor(
    env: Environment,
    peers: PeerChannel,
    logs: PartitionLogs,
    wake: (slot: Slot) => void,
  ) {
    this.#env = env;
    this.#peers = peers;
    this.#logs = logs;
    this.#wake = wake;
    this.scans = new AbortScans(env, logs, (slot) => this.#onProgress(slot));
    this.#follower = new FollowerRanges(env, peers, wake);
  }

  /** Whether the partition is open and transactional, and its producer state is loaded. */
  isReady(slot: Slot): boolean {
    return (
      this.#logs.isOpen(slot) &&
      this.#logs.producers.isLoaded(slot) &&
      this.#env.image.isTransactional(slot)
    );
  }

  /**
   * Calls `then` with NONE once `isReady`, synchronously if possible and otherwise in arrival order.
   * Fails like `Partitions.whenOpen`, also if the bump or the load fails or takes too long.
   */
  whenReady(slot: Slot, then: OnReady): void {
    this.#wait(slot, true, then);
  }

  /** Like `whenReady`, but does not make the partition transactional. */
  whenLoaded(slot: Slot, then: OnReady): void {
    this.#wait(slot, false, then);
  }

  /** Like `whenReady`, until the partition is open and `lastStableOf` is known. */
  whenReadable(slot: Slot, then: OnReady): void {
    this.#logs.whenOpen(slot, (code) => {
      if (code === ErrorCode.NONE && this.#env.image.isTransactional(slot))
        this.whenLoaded(slot, then);
      else then(code);
    });
  }

  #wait(slot: Slot, isWrite: boolean, then: OnReady): void {
    if (this.isReady(slot) && !this.#waiters.has(slot)) return then(ErrorCode.NONE);
    this.#logs.whenOpen(slot, (code) => {
      if (code !== ErrorCode.NONE) return then(code);
      const waiter = { deadline: this.#env.now + openWaitMsMax, isWrite, then };
      const waiters = this.#waiters.get(slot);
      if (waiters !== undefined) return void waiters.push(waiter);
      this.#waiters.set(slot, [waiter]);
      this.#release(slot);
    });
  }

  #release(slot: Slot): void {
    const waiters = this.#waiters.get(slot);
    if (waiters === undefined) return;
    for (let first = waiters[0]; first !== undefined; first = waiters[0]) {
      const code = this.#prepare(slot, first);
      if (code === null) return;
      waiters.shift();
      if (waiters.length === 0) this.#waiters.delete(slot);
      first.then(code);
    }
  }

  /** Starts what the waiter needs. Returns its result, or null if it must keep waiting. */
  #prepare(slot: Slot, { deadline, isWrite }: Waiter): number | null {
    const { image, now } = this.#env;
    const { producers } = this.#logs;
    if (image.slotTopic(slot) === undefined) return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
    if (!this.#logs.isOpen(slot)) return ErrorCode.NOT_LEADER_OR_FOLLOWER;
    if (!producers.preload(slot)) return ErrorCode.KAFKA_STORAGE_ERROR;
    if (isWrite && !image.isTransactional(slot)) this.#logs.makeTransactional(slot);
    else if (producers.isLoaded(slot)) return ErrorCode.NONE;
    return now < deadline ? null : ErrorCode.NOT_LEADER_OR_FOLLOWER;
  }

  /** Also called when a load of producer state has ended. */
  onChange(slot: Slot): void {
    if (!this.#logs.isOpen(slot)) this.scans.cancel(slot);
    this.#release(slot);
    if (this.isReady(slot)) this.#onProgress(slot);
  }

  /** Resumes the readers for which `stableRange` returned null. */
  #onProgress(slot: Slot): void {
    const held = this.#heldRequests.get(slot);
    this.#heldRequests.delete(slot);
    for (const [sender, { message, deadline }] of held ?? [])
      this.#onRequest(sender, message, deadline);
    this.#wake(slot);
  }

  onRemoved(slot: Slot): void {
    this.#heldRequests.delete(slot);
    this.#follower.remove(slot);
  }

  tick(): void {
    if (this.#waiters.size > 0) for (const slot of [...this.#waiters.keys()]) this.#release(slot);
    for (const [slot, held] of this.#heldRequests) {
      for (const [sender, { deadline }] of held) if (this.#env.now >= deadline) held.delete(sender);
      if (held.size === 0) this.#heldRequests.delete(slot);
    }
    this.#follower.tick();
  }

  #indexOf(slot: Slot): TransactionIndex {
    assert(this.isReady(slot), "transaction state is loaded before it is used");
    return this.#logs.producers.tableOf(slot).transactions;
  }

  /** As of the log end offset, so false once a marker is appended. Requires `isReady`. */
  hasOpenTransaction(slot: Slot, producerId: number, epoch: number): boolean {
    const table = this.#logs.producers.tableOf(slot);
    return table.isInTransaction(producerId) && table.epochOf(producerId) === epoch;
  }

  /** Returns NONE or INVALID_PRODUCER_EPOCH. Requires `isReady`. */
  checkEpoch(slot: Slot, producerId: number, epoch: number): number {
    const isAssignable = producerId >= 0 && producerId < keyedProducerIdMin && epoch >= 0;
    const isCurrent =
      isAssignable && epoch >= this.#logs.producers.tableOf(slot).epochOf(producerId);
    return isCurrent ? ErrorCode.NONE : ErrorCode.INVALID_PRODUCER_EPOCH;
  }

  /**
   * Returns NONE, INVALID_PRODUCER_EPOCH or TRANSACTION_COORDINATOR_FENCED. Requires `isReady`.
   * Version 2 bumps the epoch with each marker, so a marker with the open transaction's epoch belongs
   * to the previous transaction. Source: KIP-1228, KAFKA-19999.
   */
  checkMarker(slot: Slot, marker: Marker, transactionVersion: number): number {
    const { producerId, producerEpoch, coordinatorEpoch } = marker;
    const isLate =
      transactionVersion >= 2 && this.hasOpenTransaction(slot, producerId, producerEpoch);
    if (isLate || this.checkEpoch(slot, producerId, producerEpoch) !== ErrorCode.NONE)
      return ErrorCode.INVALID_PRODUCER_EPOCH;
    const known = this.#logs.producers.tableOf(slot).coordinatorEpochOf(producerId);
    return coordinatorEpoch < known ? ErrorCode.TRANSACTION_COORDINATOR_FENCED : ErrorCode.NONE;
  }

  /**
   * Appends a marker or a coordinator's transactional batch, without checking its sequence, and returns
   * its offset. Requires `isReady` and `Partitions.checkAppend`. `owner` is charged for the batch and
   * for a new producer.
   */
  append(
    slot: Slot,
    batch: Uint8Array,
    count: number,
    waiter: AppendWaiter,
    owner?: string,
  ): Offset {
    const { image, wall } = this.#env;
    const { producers } = this.#logs;
    const index = this.#indexOf(slot);
    const publisher: AppendWaiter = {
      committed: () => {
        index.onCommitted(this.#logs.highWatermarkOf(slot));
        // A marker makes more bytes readable than its own.
        this.#wake(slot);
        waiter.committed();
      },
      failed: () => waiter.failed(slot),
    };
    const base = this.#logs.append(slot, batch, count, -1, publisher, count, owner);
    const view = viewOf(batch);
    const isMarker = readMarker(batch, 0) !== null;
    if (isMarker) index.holdUntilCommitted(batchProducerId(view, 0), base);
    // A marker cannot be rejected. If it is all that a producer has written and memory is short, the
    // producer counts as expired, and only its coordinator rejects a late batch.
    const table = producers.tableOf(slot);
    const producerId = batchProducerId(view, 0);
    const isKnown = !isMarker || table.has(producerId);
    if (isKnown || producers.admit(slot, producerId, nodeOwner) === null)
      replayHeader(table, view, wall, base, owner);
    index.prune(image.tailStartOf(slot), Math.min(this.scans.limits.aborted, producers.abortedMax));
    producers.onAppended(slot, batch.byteLength);
    return base;
  }

  /** The LSO of an open or stored partition, or -1 if this node does not know it yet. */
  lastStableOf(slot: Slot): number {
    const highWatermark = this.#logs.highWatermarkOf(slot);
    if (!this.#env.image.isTransactional(slot)) return highWatermark;
    if (!this.#logs.isOpen(slot)) return this.#follower.lastStableOf(slot, highWatermark);
    this.#logs.producers.preload(slot);
    if (!this.isReady(slot)) return -1;
    return Math.max(this.#startOf(slot), this.#indexOf(slot).publishLastStable(highWatermark));
  }

  /**
   * Returns how far a read_committed reader at offset `at` may read and what it must skip. The range
   * may end before the LSO; `target` says how much the caller wants. Returns null while the leader is
   * loading or scanning, and wakes waiting fetches afterward. A follower requests the range from
   * the leader. Source: KIP-98.
   */
  stableRange(slot: Slot, at: number, target?: number, owner = nodeOwner): StableRange | null {
    const from = Math.max(at, this.#startOf(slot));
    const lastStable = this.lastStableOf(slot);
    const range = { from, to: lastStable, lastStable, aborted: [] };
    if (!this.#env.image.isTransactional(slot)) return range;
    if (!this.#logs.isOpen(slot))
      return this.#follower.find(slot, from, this.#logs.highWatermarkOf(slot), owner);
    if (lastStable < 0) return null;
    if (from >= lastStable) return range;
    const { aborted, abortedFrom } = this.#indexOf(slot);
    if (from >= abortedFrom) return { ...range, aborted: overlapping(aborted, from, lastStable) };
    return this.scans.find(slot, from, target ?? from + readAheadOffsets, lastStable, owner);
  }

  /** Offsets below this one are deleted, or in chunks, which are read without aborted records. */
  #startOf(slot: Slot): number {
    return Math.max(this.#env.image.logStartOf(slot), this.#env.image.tailStartOf(slot));
  }

  #onRequest(
    sender: NodeId,
    message: MessageOf<"stable-request">,
    deadline = this.#env.now + retryIntervalMs,
  ): void {
    const { slot, from, ownerHash } = message;
    // A follower with older metadata still has aborted records that this node no longer tracks.
    if (!this.#logs.isOpen(slot) || from < this.#startOf(slot)) return;
    const range = this.stableRange(slot, from, undefined, String(ownerHash));
    const highWatermark = this.#logs.highWatermarkOf(slot);
    if (range === null) {
      const held = this.#heldRequests.get(slot) ?? new Map<NodeId, HeldRequest>();
      this.#heldRequests.set(slot, held.set(sender, { deadline, message }));
    } else this.#peers.send(sender, { kind: "stable-response", slot, highWatermark, range });
  }

  /** The open transaction with the lowest first offset, if the producer state is loaded. */
  oldestOpenOf(slot: Slot) {
    if (!this.isReady(slot)) return undefined;
    const [oldest] = this.#indexOf(slot).open;
    return oldest && { producerId: oldest[0], ...oldest[1] };
  }

  /** The aborted transactions that are indexed. Older ones are only in the log. */
  recentlyAbortedOf(slot: Slot): StableRange["aborted"] {
    return this.isReady(slot) ? this.#indexOf(slot).aborted : [];
  }

  /** Over the partitions whose producer state this node has loaded. `lastStableLag` is in offsets. */
  stats(): { open: number; oldestOpenMs: number; lastStableLag: number } {
    const stats = { open: 0, oldestOpenMs: 0, lastStableLag: 0 };
    for (const slot of this.#logs.producers.slots()) {
      if (!this.isReady(slot)) continue;
      const { open } = this.#indexOf(slot);
      const startedAt = open.values().next().value?.startedAt ?? Infinity;
      stats.open += open.size;
      stats.oldestOpenMs = Math.max(stats.oldestOpenMs, this.#env.wall - startedAt);
      stats.lastStableLag += this.#logs.highWatermarkOf(slot) - this.lastStableOf(slot);
    }
    return stats;
  }
}
