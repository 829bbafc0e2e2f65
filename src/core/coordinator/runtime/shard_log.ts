// One partition of a coordinator's topic: loads its shard on first use and runs operations on it.
// Log compaction keeps the partition short.
//
// An operation's records are applied immediately and appended in the same order, so the shard
// equals the log plus pending appends. Its responses wait until those are committed. Read-only
// operations wait too, because they may have seen uncommitted state. If an append fails, the shard
// is unloaded, waiting clients get a retriable error, and the next request loads it again.
//
// Uncommitted batches, and the results that wait for them, are charged to the `replication` pool. While
// a shard has a backlog of them, the requests of an owner that has no room there wait for its commits.

import type { WorkQueue } from "../../../limits/work_queue.ts";
import { FairQueue } from "../../../limits/fair_queue.ts";
import type { Holding } from "../../../limits/budget.ts";
import { buildBatch, type NewRecord, readBatch } from "../../../wire/records.ts";
import { batchAttributes, batchBytes, batchProducerId } from "../../../wire/batch.ts";
import { type Marker, readMarker } from "../../../wire/markers.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import { isRejected } from "../../../wire/rejection.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import {
  coordinatorBatchBytes,
  coordinatorLoadBytes,
  coordinatorRequestsParkedMax,
} from "../../../limits/limits.ts";
import { nodeOwner, ownerOf } from "../../../limits/memory_plan.ts";
import type { Call, ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { type Environment, logPartition, type Partitions } from "../../partition/partition.ts";
import {
  type CoordinatorSpec,
  type Plan,
  type Reply,
  type ShardEvent,
  ShardOperation,
  type StateMachine,
} from "./state_machine.ts";
import { sizeOf } from "../consumer/records.ts";
import { ShardMemory } from "./shard_memory.ts";

/** What a coordinator needs from its node: metadata, time and a partition log. */
export interface CoordinatorHost extends Environment {
  readonly work: WorkQueue;
  readonly partitions: Pick<
    Partitions,
    | "isLeader"
    | "whenOpen"
    | "logStartOf"
    | "highWatermarkOf"
    | "endOf"
    | "checkAppend"
    | "commitProgressAt"
    | "clock"
    | "append"
    | "isOpen"
    | "epochOf"
    | "producers"
    | "transactions"
    | "peers"
    | "reads"
    | "disk"
    | "isSoleReplica"
  >;
}

/** An uncommitted batch and the responses that wait for it. */
interface Append {
  /** Null once it is staged. */
  batch: Uint8Array | null;
  readonly owner: string;
  /** For the batch, and for the results in `replies`. */
  readonly holdings: Holding[];
  /** What it adds to `#uncommittedBytes`. */
  bytes: number;
  readonly count: number;
  readonly isTransactional: boolean;
  readonly replies: Reply[];
}

/**
 * Who is charged for a request: an owner, or its call if the result can be larger than the request.
 * Null if the client is unknown. The batches then count for the owner of the request's key.
 */
export type Sender = Call | string | null;

interface ShardRequest<S, R, E extends ShardEvent> {
  readonly waiter: Reply;
  readonly plan: Plan<S, R, E>;
  readonly sender: Sender;
  readonly key: string;
}

/**
 * How long a batch may wait to be appended or committed (Kafka: offsets.commit.timeout.ms). The time in which
 * it is being transferred does not count (ADR 360).
 */
const appendTimeoutMs = 5_000;
/** A shard with less than this uncommitted has no backlog, so a full pool does not stop heartbeats. */
const backlogBytesMin = 64 * 1024;
/** The bookkeeping and the waiting responses of a batch. */
const batchOverheadBytes = 512;
/** Backoff before a failed load is retried in the background. */
const loadRetryMs = 5_000;

/** Maps a partition error to the code that the clients of a coordinator expect. */
export function coordinatorCode(code: number): number {
  switch (code) {
    case ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
    case ErrorCode.NOT_ENOUGH_REPLICAS:
    case ErrorCode.REQUEST_TIMED_OUT:
      return ErrorCode.COORDINATOR_NOT_AVAILABLE;
    case ErrorCode.NOT_LEADER_OR_FOLLOWER:
    case ErrorCode.KAFKA_STORAGE_ERROR:
      return ErrorCode.NOT_COORDINATOR;
    default:
      return code;
  }
}

export class ShardLog<S extends StateMachine<R, E>, R, E extends ShardEvent> {
  readonly #host: CoordinatorHost;
  readonly slot: Slot;
  readonly #spec: CoordinatorSpec<S, R>;
  readonly #memory: ShardMemory;

  #state: "closed" | "loading" | "loaded" = "closed";
  /** Raised by `#unload`, which invalidates the callbacks of earlier loads and appends. */
  #unloadCount = 0;
  /** Null unless the state is "loaded". */
  #shard: S | null = null;
  /** Requests that wait for room, by payer. During the load, all wait under the node's name. */
  #parked = new FairQueue<string, ShardRequest<S, R, E>>();
  /** Every request that has no response yet. */
  readonly #waiting = new Set<Reply>();
  /** In log order. The first `#staged` have been appended to the partition. */
  #appends: Append[] = [];
  #staged = 0;
  /** The batches and results of `#appends`. */
  #uncommittedBytes = 0;
  /** Since when the oldest unstaged batch has been waiting, in monotonic ms. Infinite if none waits. */
  #blockedSince = Infinity;
  /** The first tick since the last commit that saw an uncommitted batch. Infinite if none has. */
  #waitingSince = Infinity;
  /** The next offset to load, and the log end offset when the load began. */
  #position = offset(0);
  #end = offset(0);
  /** The end of the compacted prefix when the load began. */
  #tailStart = offset(0);
  /** The load is waiting for the high watermark to reach the log end offset. */
  #awaitsCommit = false;
  #retryAt = 0;

  constructor(host: CoordinatorHost, slot: Slot, spec: CoordinatorSpec<S, R>) {
    this.#host = host;
    this.slot = slot;
    this.#spec = spec;
    this.#memory = new ShardMemory(host.budgets.state);
  }

  /** Whether this node coordinates the shard, or will once the partition is open. */
  get isLeader(): boolean {
    return this.#host.partitions.isLeader(this.slot);
  }

  /** The estimated memory of the shard. */
  get bytes(): number {
    return this.#memory.bytes;
  }

  resign(): void {
    if (this.#state !== "closed") this.#unload(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  }

  /** Null unless the shard is loaded. It may hold uncommitted state. */
  get shard(): S | null {
    return this.#shard;
  }

  /** Whether a tick would have no effect. */
  get isIdle(): boolean {
    const hasWork = this.#appends.length > 0 || this.#awaitsCommit || this.#waitingSince < Infinity;
    return (
      this.#state === "loaded" &&
      !hasWork &&
      this.#parked.size === 0 &&
      this.#shard?.hasTimers === false
    );
  }

  get isLoading(): boolean {
    return this.#state === "loading";
  }

  /** Whether the shard is loaded and everything applied to it has been appended to the partition. */
  get isCaughtUp(): boolean {
    return this.#state === "loaded" && this.#staged === this.#appends.length;
  }

  /** Whether a marker appended now reaches the shard in log order. An unloaded shard replays it. */
  get canAppendMarker(): boolean {
    return this.#state === "closed" || this.isCaughtUp;
  }

  onMarkerAppended(marker: Marker): void {
    assert(this.canAppendMarker, "a marker follows all applied records");
    this.#shard?.applyMarker?.(marker);
  }

  /** Runs `plan` once the shard is loaded. The waiter always completes exactly once. */
  run(request: ShardRequest<S, R, E>): void {
    const { waiter, sender, key } = request;
    const shard = this.#shard;
    const payer = shard === null ? nodeOwner : (partsOf(sender)[1] ?? this.#memory.ownerOf(key));
    this.#waiting.add(waiter);
    if (shard !== null && this.canRun(payer)) return this.#admit(shard, payer, request);
    if (this.#parked.sizeOf(payer) >= coordinatorRequestsParkedMax)
      return this.#complete(waiter, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
    this.#parked.add(payer, request);
    if (this.#state === "closed") this.#load();
  }

  /** Whether the loaded shard would run a request of this owner at once. */
  canRun(payer: string): boolean {
    return this.#parked.sizeOf(payer) === 0 && this.#hasRoom(payer);
  }

  #hasRoom(payer: string): boolean {
    const { replication } = this.#host.budgets;
    return this.#uncommittedBytes <= backlogBytesMin || replication.canCharge(payer, 1);
  }

  #admitParked(shard: S): void {
    for (const [payer, request] of this.#parked.heads()) {
      if (this.#shard !== shard || !this.#hasRoom(payer)) continue;
      this.#parked.take(request);
      this.#admit(shard, payer, request);
    }
  }

  #admit(shard: S, payer: string, { waiter, plan, sender }: ShardRequest<S, R, E>): void {
    const [call, owner] = partsOf(sender);
    this.#execute(shard, plan, owner, payer);
    const last = this.#appends.at(-1);
    if (call !== null && last !== undefined) this.#charge(last, payer, sizeOf(waiter.result));
  }

  #charge(append: Append, owner: string, bytes: number): void {
    const holding = this.#host.budgets.replication.hold(owner);
    holding.resize(bytes);
    append.holdings.push(holding);
    append.bytes += bytes;
    this.#uncommittedBytes += bytes;
  }

  #release({ holdings, bytes }: Append): void {
    for (const holding of holdings) holding.resize(0);
    this.#uncommittedBytes -= bytes;
  }

  /** Whether a background load may start. */
  canLoad(now: number): boolean {
    return this.#state === "closed" && now >= this.#retryAt;
  }

  loadInBackground(): void {
    this.#load();
  }

  /** With other replicas, this node's disk is not needed for a commit. */
  get #isDiskFull(): boolean {
    const { partitions } = this.#host;
    return !partitions.disk.isWritable && partitions.isSoleReplica(this.slot);
  }

  get #isCommitOverdue(): boolean {
    const { now, partitions } = this.#host;
    if (now - this.#waitingSince < appendTimeoutMs) return false;
    return now - partitions.commitProgressAt(this.slot) >= appendTimeoutMs;
  }

  tick(): void {
    // This node may be cut off, or its disk may be the only replica and stalled.
    const isWaiting = this.#staged > 0 || this.#awaitsCommit;
    if (!isWaiting) this.#waitingSince = Infinity;
    else this.#waitingSince = Math.min(this.#waitingSince, this.#host.now);
    if (this.#isCommitOverdue) return this.#unload(ErrorCode.REQUEST_TIMED_OUT);
    if (this.#state === "loading" && this.#awaitsCommit) this.#readWhenCommitted();
    if (this.#shard !== null && this.#parked.size > 0) this.#admitParked(this.#shard);
    if (this.#shard === null || this.#state !== "loaded") return;
    if (this.#shard.hasTimers)
      this.#execute(this.#shard, (shard, operation) => shard.tick(operation));
    this.#stage();
  }

  /**
   * Expires some state if that is due, and returns whether it wrote records. This is an operation of
   * its own, so that a full disk postpones only the expiration.
   */
  sweep(): boolean {
    const { length } = this.#appends;
    if (this.#shard?.sweepDue(this.#host.now) && this.isLeader)
      this.runInternal((shard, operation) => shard.sweep(operation));
    return this.#appends.length > length;
  }

  /** Runs an operation that has no response. Does nothing unless the shard is loaded. */
  runInternal(plan: Plan<S, R, E>, owner: string | null = null): void {
    if (this.#shard !== null && this.#state === "loaded") this.#execute(this.#shard, plan, owner);
  }

  /** `owner` is charged for new state, and `payer` for the batches until they commit. */
  #execute(
    shard: S,
    plan: Plan<S, R, E>,
    owner: string | null = null,
    payer = owner ?? nodeOwner,
  ): void {
    assert(
      shard === this.#shard && this.#state === "loaded",
      "only the loaded shard runs operations",
    );
    const { now, wall, partitions } = this.#host;
    const operation = new ShardOperation<R, E>(now, wall, partitions.clock.time);
    operation.owner = owner;
    plan(shard, operation);
    const events: readonly ShardEvent[] = operation.events;
    for (const { event, ...fields } of events) {
      this.#host.effects.log("info", event, abbreviated(fields));
      this.#spec.onEvent?.(event);
    }
    if (
      this.#isDiskFull &&
      operation.records.length > 0 &&
      operation.records.every((record) => this.#spec.canDiscard(record))
    ) {
      // Only these records are rejected, so the shard can stay loaded while the disk is full.
      for (const reply of operation.replies)
        this.#complete(reply, coordinatorCode(ErrorCode.KAFKA_STORAGE_ERROR));
      return;
    }
    const { records, producer, afterCommit, replies } = operation;
    for (const record of records) this.#apply(shard, record, producer?.producerId ?? null);
    if (records.length > 0) this.#append(operation, payer);
    for (const reply of replies) reply.hasWritten = records.length > 0;
    for (const action of afterCommit) {
      const reply: Reply = { deliver: (code) => (code === ErrorCode.NONE ? action() : undefined) };
      // All are registered before any runs, because one of them may unload the shard.
      this.#waiting.add(reply);
      replies.push(reply);
    }
    for (const reply of replies) this.#completeWhenCommitted(reply);
    this.#stage();
  }

  #apply(shard: S, record: R, producerId: number | null): void {
    if (producerId === null) shard.apply(record);
    else shard.applyPending?.(record, producerId);
  }

  /** Completes the waiter once everything appended so far is committed. */
  #completeWhenCommitted(waiter: Reply): void {
    const last = this.#appends.at(-1);
    if (last === undefined) this.#complete(waiter, ErrorCode.NONE);
    else last.replies.push(waiter);
  }

  #complete(waiter: Reply, code: number): void {
    // A member can be both responded to and removed in one operation.
    if (!this.#waiting.delete(waiter)) return;
    waiter.deliver(code);
  }

  /** Splits the records into batches and queues them. */
  #append({ records, wall, producer, isAtomic }: ShardOperation<R, E>, owner: string): void {
    const isTransactional = producer !== null;
    const options = isTransactional
      ? { ...producer, baseSequence: 0, attributes: Attribute.transactional }
      : {};
    let batch: NewRecord[] = [];
    let bytes = 0;
    const close = (): void => {
      const built = buildBatch(batch, options);
      const append: Append = {
        batch: built,
        owner,
        holdings: [],
        bytes: 0,
        count: batch.length,
        isTransactional,
        replies: [],
      };
      this.#appends.push(append);
      this.#charge(append, owner, built.byteLength + batchOverheadBytes);
      batch = [];
      bytes = 0;
    };
    for (const record of records) {
      const encoded = this.#spec.encode(record, wall);
      const size = (encoded.key?.byteLength ?? 0) + (encoded.value?.byteLength ?? 0);
      if (!isAtomic && batch.length > 0 && bytes + size > coordinatorBatchBytes) close();
      batch.push(encoded);
      bytes += size;
    }
    if (batch.length > 0) close();
  }

  /** Appends as many queued batches as the partition accepts. */
  #stage(): void {
    while (this.#staged < this.#appends.length) {
      const next = this.#appends[this.#staged];
      assert(next !== undefined && next.batch !== null, "an unstaged batch is queued");
      const { batch, count, owner } = next;
      const { partitions } = this.#host;
      if (partitions.checkAppend(this.slot, batch.byteLength) !== ErrorCode.NONE)
        return this.#onBlocked();
      next.batch = null;
      const waiter = {
        committed: this.#untilUnloaded(() => this.#onCommitted()),
        failed: this.#untilUnloaded(() => this.resign()),
      };
      if (next.isTransactional)
        partitions.transactions.append(this.slot, batch, count, waiter, owner);
      else partitions.append(this.slot, batch, count, -1, waiter, count, owner);
      this.#staged += 1;
      this.#blockedSince = Infinity;
    }
  }

  /** Backpressure clears by itself, but a full disk does not. */
  #onBlocked(): void {
    if (this.#isDiskFull) return this.#unload(ErrorCode.KAFKA_STORAGE_ERROR);
    this.#blockedSince = Math.min(this.#blockedSince, this.#host.now);
    if (this.#host.now - this.#blockedSince >= appendTimeoutMs)
      this.#unload(ErrorCode.REQUEST_TIMED_OUT);
  }

  /** Wraps a callback so that it does nothing if the shard is unloaded first. */
  #untilUnloaded<A extends unknown[]>(callback: (...args: A) => void): (...args: A) => void {
    const unloadCount = this.#unloadCount;
    return (...args) => {
      if (unloadCount === this.#unloadCount) callback(...args);
    };
  }

  #onCommitted(): void {
    assert(this.#staged > 0, "only a staged batch commits");
    const done = this.#appends.shift();
    assert(done !== undefined, "a committed batch was queued");
    this.#release(done);
    this.#staged -= 1;
    this.#waitingSince = Infinity;
    for (const reply of done.replies) this.#complete(reply, ErrorCode.NONE);
  }

  /** Discards the shard, which may hold uncommitted state, and fails every waiting request. */
  #unload(code: number): void {
    // Losing leadership is routine.
    if (code !== ErrorCode.NOT_LEADER_OR_FOLLOWER)
      logPartition(this.#host, this.slot, "warn", "coordinator-unloaded", { code });
    this.#unloadCount += 1;
    this.#state = "closed";
    this.#shard = null;
    this.#memory.clear();
    for (const append of this.#appends) this.#release(append);
    this.#appends = [];
    this.#staged = 0;
    this.#blockedSince = Infinity;
    this.#waitingSince = Infinity;
    this.#awaitsCommit = false;
    this.#parked = new FairQueue();
    this.#retryAt = this.#host.now + loadRetryMs;
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    this.#host.work.cancel(this.#memory);
    this.#spec.onUnload?.(this.slot);
    for (const waiter of waiting) waiter.deliver(coordinatorCode(code));
  }

  #load(): void {
    assert(this.#state === "closed", "a shard has one load at a time");
    assert(this.#appends.length === 0, "an unloaded shard has nothing to append");
    this.#state = "loading";
    const onOpen = this.#untilUnloaded((code: number) => {
      if (code !== ErrorCode.NONE) return this.#unload(code);
      this.#readWhenCommitted();
    });
    this.#host.partitions.whenOpen(this.slot, onOpen);
  }

  /** Batches appended before the last unload may still be in flight, and must be loaded too. */
  #readWhenCommitted(): void {
    const partitions = this.#host.partitions;
    this.#end = partitions.endOf(this.slot);
    this.#awaitsCommit = partitions.highWatermarkOf(this.slot) < this.#end;
    if (this.#awaitsCommit) return;
    this.#position = partitions.logStartOf(this.slot);
    this.#tailStart = this.#host.image.tailStartOf(this.slot);
    this.#memory.clear();
    this.#readNext(this.#spec.createShard(this.slot, this.#memory));
  }

  #readNext(shard: S): void {
    if (this.#position >= this.#end) return this.#finishLoad(shard);
    const part = {
      slot: this.slot,
      offset: this.#position,
      limit: this.#end,
      bytesMax: coordinatorLoadBytes,
    };
    const onRead = this.#untilUnloaded(([outcome]: readonly ReadOutcome[]) => {
      assert(outcome !== undefined, "a read returns an outcome for each part");
      this.#onRead(shard, outcome);
    });
    this.#host.partitions.reads.read([part], coordinatorLoadBytes, onRead);
  }

  #onRead(shard: S, outcome: ReadOutcome): void {
    // Compaction may have removed the tombstone or marker for a record that is already applied.
    if (this.#host.image.tailStartOf(this.slot) !== this.#tailStart)
      return this.#readWhenCommitted();
    switch (outcome.status) {
      case "ok":
        if (!this.#replay(shard, outcome.records)) return this.#failLoad();
        // An empty read means that nothing more is stored below the limit.
        this.#position = outcome.nextOffset > this.#position ? outcome.nextOffset : this.#end;
        return this.#readNext(shard);
      case "out-of-range":
      case "absent":
      case "corrupt":
      case "failed":
        return this.#failLoad();
    }
  }

  /** Skipping the range would lose committed state, so the whole shard stays unavailable. */
  #failLoad(): void {
    logPartition(this.#host, this.slot, "error", "coordinator-log-unreadable", {
      offset: this.#position,
    });
    this.#unload(ErrorCode.KAFKA_STORAGE_ERROR);
  }

  /** Returns false if the bytes cannot be decoded. */
  #replay(shard: S, bytes: Uint8Array): boolean {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0; at < bytes.byteLength; at += batchBytes(view, at)) {
      const records = readBatch(bytes, at);
      if (isRejected(records)) return false;
      const marker = readMarker(bytes, at);
      if (marker !== null) {
        shard.applyMarker?.(marker);
        continue;
      }
      const isTransactional = (batchAttributes(view, at) & Attribute.transactional) !== 0;
      for (const stored of records) {
        const record = this.#spec.decode(stored, this.slot);
        if (isRejected(record)) return false;
        // Compaction keeps only committed records, and eventually removes their markers.
        const isPending = isTransactional && stored.offset >= this.#tailStart;
        if (record !== null)
          this.#apply(shard, record, isPending ? batchProducerId(view, at) : null);
      }
    }
    return true;
  }

  #finishLoad(shard: S): void {
    assert(this.#state === "loading", "a load finishes once");
    this.#shard = shard;
    this.#state = "loaded";
    const parked = this.#parked;
    this.#parked = new FairQueue();
    this.#execute(shard, (_, operation) => shard.finishLoading(operation));
    // An earlier request may have unloaded the shard, which already failed the rest.
    for (const [, request] of parked.heads()) {
      parked.take(request);
      if (this.#shard === shard) this.run(request);
    }
  }
}

function partsOf(sender: Sender): [call: Call | null, owner: string | null] {
  return sender === null || typeof sender === "string" ? [null, sender] : [sender, ownerOf(sender)];
}

/** An ID may have 32 KB, and a rejected request can be retried many times. */
function abbreviated<T>(fields: Record<string, T | string>): Record<string, T | string> {
  const shorten = (value: T | string) =>
    typeof value === "string" ? abbreviate(value, 512) : value;
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, shorten(value)]));
}
