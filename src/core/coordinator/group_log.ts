// The coordinator runtime for one partition of `__consumer_offsets`: loads its shard on first use,
// runs operations on it, and keeps the log short.
//
// An operation's records are applied immediately and appended in the same order, so the shard
// equals the log plus pending appends. Its responses wait until those are committed. Read-only
// operations wait too, because they may have seen uncommitted state. If an append fails, the shard
// is unloaded, waiting clients get a retriable error, and the next request loads it again.

import { buildBatch, type NewRecord, readBatch } from "../../wire/records.ts";
import { batchBytes } from "../../wire/batch.ts";
import { isRejected } from "../../wire/rejection.ts";
import { assert } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type Offset, offset, type PartitionIndex, type Slot } from "../../base/ids.ts";
import {
  groupAppendsMax,
  groupBatchBytes,
  groupLoadBytes,
  groupLogGrowthMax,
  groupLogSegmentsMax,
  groupRequestsParkedMax,
} from "../../base/limits.ts";
import type { ReadOutcome } from "../../base/node_contract.ts";
import type { Random } from "../../base/random.ts";
import {
  type GroupRecord,
  type GroupSettings,
  type Reply,
  Shard,
  Operation,
} from "./coordinator.ts";
import type { Environment, Partitions } from "../partition/partition.ts";
import { recordBytes } from "./group/records.ts";
import { decodeGroupRecord, encodeGroupRecord, subscribedTopics } from "./group_records.ts";

/** What a coordinator needs from its node: metadata, time and a partition log. */
export interface CoordinatorHost extends Environment {
  readonly partitions: Pick<
    Partitions,
    | "isLeader"
    | "whenOpen"
    | "logStartOf"
    | "highWatermarkOf"
    | "endOf"
    | "checkAppend"
    | "append"
    | "trim"
    | "reads"
    | "disk"
  >;
}

/** An uncommitted batch and the responses that wait for it. */
interface Append {
  readonly batch: Uint8Array;
  readonly count: number;
  readonly replies: Reply[];
}

/** A rewrite of the live records. Once it is committed, the log below `from` can be trimmed. */
interface Rewrite {
  readonly from: Offset;
  readonly records: Iterator<GroupRecord>;
  bytes: number;
  /** Every live record has been appended. */
  complete: boolean;
}

interface Parked {
  readonly waiter: Reply;
  readonly plan: (shard: Shard, operation: Operation) => void;
}

/** How long a batch may wait to be appended (Kafka: offsets.commit.timeout.ms). */
const appendTimeoutMs = 5_000;
/** Backoff before a failed load is retried in the background. */
const loadRetryMs = 5_000;

/** Maps a partition error to the code that group clients expect. */
function coordinatorCode(code: number): number {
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

export class GroupLog {
  readonly #host: CoordinatorHost;
  readonly slot: Slot;
  readonly #partition: PartitionIndex;
  readonly #settings: () => GroupSettings;
  readonly #random: Random;

  #state: "closed" | "loading" | "loaded" = "closed";
  /** Incremented by each load and unload. Callbacks from an older value are ignored. */
  #loadId = 0;
  #shard: Shard | null = null;
  /** Requests that arrived during the load. */
  #parked: Parked[] = [];
  /** Every request that has no response yet. */
  readonly #waiting = new Set<Reply>();
  /** In log order. The first `#staged` have been appended to the partition. */
  #appends: Append[] = [];
  #staged = 0;
  /** Since when the oldest unstaged batch has been waiting, in monotonic ms. */
  #blockedSince = 0;
  /** The next offset to load, and the log end offset when the load began. */
  #position = offset(0);
  #end = offset(0);
  /** The load is waiting for the high watermark to reach the log end offset. */
  #awaitsCommit = false;
  #retryAt = 0;
  /** Bytes appended since the last rewrite began, and the size of that rewrite. */
  #bytesSinceRewrite = 0;
  #liveBytes = 0;
  /** The node's total appended bytes when the last rewrite or load began. */
  #rewrittenAt = 0;
  #rewrite: Rewrite | null = null;

  constructor(
    host: CoordinatorHost,
    at: { readonly slot: Slot; readonly partition: PartitionIndex },
    settings: () => GroupSettings,
    random: Random,
  ) {
    this.#host = host;
    this.slot = at.slot;
    this.#partition = at.partition;
    this.#settings = settings;
    this.#random = random;
  }

  /** Whether this node coordinates the shard's groups, or will once the partition is open. */
  get isLeader(): boolean {
    return this.#host.partitions.isLeader(this.slot);
  }

  resign(): void {
    if (this.#state !== "closed") this.#unload(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  }

  /** Estimated memory of the loaded shard. */
  get bytes(): number {
    return this.#shard?.bytes ?? 0;
  }

  get isLoading(): boolean {
    return this.#state === "loading";
  }

  /** Runs `plan` once the shard is loaded. The waiter always completes exactly once. */
  run(waiter: Reply, plan: (shard: Shard, operation: Operation) => void): void {
    if (this.#shard !== null && this.#state === "loaded") {
      this.#waiting.add(waiter);
      return this.#admit(this.#shard, waiter, plan);
    }
    if (this.#parked.length >= groupRequestsParkedMax)
      return waiter.deliver(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
    this.#waiting.add(waiter);
    this.#parked.push({ waiter, plan });
    if (this.#state === "closed") this.#load();
  }

  #admit(shard: Shard, waiter: Reply, plan: (shard: Shard, operation: Operation) => void): void {
    if (this.#appends.length < groupAppendsMax) return this.#execute(shard, plan);
    this.#complete(waiter, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
  }

  /** Whether a background load may start. */
  canLoad(now: number): boolean {
    return this.#state === "closed" && now >= this.#retryAt;
  }

  loadInBackground(): void {
    assert(this.#state === "closed", "a shard has one load at a time");
    this.#load();
  }

  tick(): void {
    if (this.#state === "loading" && this.#awaitsCommit) this.#readWhenCommitted(this.#loadId);
    if (this.#shard === null || this.#state !== "loaded") return;
    this.#execute(this.#shard, (shard, operation) => shard.tick(operation));
    // Any operation may unload the shard. Offset expiry runs separately, so that a full disk
    // postpones only that.
    if (this.#shard?.sweepDue(this.#host.now))
      this.runInternal((shard, operation) => shard.sweep(operation));
    if (this.#shard !== null) this.#continueRewrite(this.#shard);
    this.#stage();
  }

  /** Runs an operation that has no response. Does nothing unless the shard is loaded. */
  runInternal(plan: (shard: Shard, operation: Operation) => void): void {
    if (this.#shard !== null && this.#state === "loaded") this.#execute(this.#shard, plan);
  }

  #execute(shard: Shard, plan: (shard: Shard, operation: Operation) => void): void {
    const operation = new Operation(this.#host.now, this.#host.wall);
    plan(shard, operation);
    for (const note of operation.events) {
      const { event, group, generation, members, reason } = note;
      this.#host.effects.log("info", event, { group, generation, members, reason });
    }
    if (
      !this.#host.partitions.disk.isWritable &&
      operation.records.length > 0 &&
      operation.records.every(isOffset)
    ) {
      // Only these offsets are rejected, so the shard can stay loaded while the disk is full.
      for (const reply of operation.replies)
        this.#complete(reply, coordinatorCode(ErrorCode.KAFKA_STORAGE_ERROR));
      return;
    }
    for (const record of operation.records) shard.apply(record);
    this.#append(operation.records, operation.wall);
    for (const reply of operation.replies) this.#completeWhenCommitted(reply);
    this.#stage();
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

  /** Splits the records into batches and queues them. Returns their size in bytes. */
  #append(records: readonly GroupRecord[], wall: number): number {
    let batch: NewRecord[] = [];
    let bytes = 0;
    let total = 0;
    const close = (): void => {
      const built = buildBatch(batch);
      this.#appends.push({ batch: built, count: batch.length, replies: [] });
      total += built.byteLength;
      batch = [];
      bytes = 0;
    };
    for (const record of records) {
      const encoded = encodeGroupRecord(record, wall);
      const size = (encoded.key?.byteLength ?? 0) + (encoded.value?.byteLength ?? 0);
      if (batch.length > 0 && bytes + size > groupBatchBytes) close();
      batch.push(encoded);
      bytes += size;
    }
    if (batch.length > 0) close();
    return total;
  }

  /** Appends as many queued batches as the partition accepts. */
  #stage(): void {
    const loadId = this.#loadId;
    while (this.#staged < this.#appends.length) {
      const next = this.#appends[this.#staged];
      assert(next !== undefined, "an unstaged batch is queued");
      const { partitions } = this.#host;
      if (partitions.checkAppend(this.slot, next.batch.byteLength) !== ErrorCode.NONE)
        return this.#onBlocked();
      partitions.append(this.slot, next.batch, next.count, -1, {
        committed: () => this.#onCommitted(loadId, ErrorCode.NONE),
        failed: () => this.#onCommitted(loadId, ErrorCode.NOT_LEADER_OR_FOLLOWER),
      });
      this.#staged += 1;
      this.#bytesSinceRewrite += next.batch.byteLength;
      this.#blockedSince = this.#host.now;
    }
    this.#blockedSince = this.#host.now;
  }

  /** Backpressure clears by itself, but a full disk does not. */
  #onBlocked(): void {
    if (!this.#host.partitions.disk.isWritable) return this.#unload(ErrorCode.KAFKA_STORAGE_ERROR);
    if (this.#host.now - this.#blockedSince >= appendTimeoutMs)
      this.#unload(ErrorCode.REQUEST_TIMED_OUT);
  }

  #onCommitted(loadId: number, code: number): void {
    if (loadId !== this.#loadId) return;
    if (code !== ErrorCode.NONE) return this.#unload(code);
    const done = this.#appends.shift();
    assert(done !== undefined, "a committed batch was queued");
    this.#staged -= 1;
    for (const reply of done.replies) this.#complete(reply, ErrorCode.NONE);
  }

  /** Discards the shard, which may hold uncommitted state, and fails every waiting request. */
  #unload(code: number): void {
    // Losing leadership is routine.
    if (code !== ErrorCode.NOT_LEADER_OR_FOLLOWER)
      this.#host.effects.log("warn", "group-shard-unloaded", { partition: this.#partition, code });
    this.#loadId += 1;
    this.#state = "closed";
    this.#shard = null;
    this.#appends = [];
    this.#staged = 0;
    this.#rewrite = null;
    this.#awaitsCommit = false;
    this.#parked = [];
    this.#retryAt = this.#host.now + loadRetryMs;
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    for (const waiter of waiting) waiter.deliver(coordinatorCode(code));
  }

  #load(): void {
    this.#state = "loading";
    this.#loadId += 1;
    const loadId = this.#loadId;
    this.#host.partitions.whenOpen(this.slot, (code) => {
      if (loadId !== this.#loadId) return;
      if (code !== ErrorCode.NONE) return this.#unload(code);
      this.#readWhenCommitted(loadId);
    });
  }

  /** Batches appended before the last unload may still be in flight, and must be loaded too. */
  #readWhenCommitted(loadId: number): void {
    const partitions = this.#host.partitions;
    this.#end = partitions.endOf(this.slot);
    this.#awaitsCommit = partitions.highWatermarkOf(this.slot) < this.#end;
    if (this.#awaitsCommit) return;
    this.#position = partitions.logStartOf(this.slot);
    this.#bytesSinceRewrite = 0;
    this.#liveBytes = 0;
    this.#rewrittenAt = this.#host.partitions.disk.appendedBytes;
    this.#readNext(loadId, new Shard(this.#settings(), this.#random, subscribedTopics));
  }

  #readNext(loadId: number, shard: Shard): void {
    if (this.#position >= this.#end) return this.#finishLoad(shard);
    const part = {
      slot: this.slot,
      offset: this.#position,
      limit: this.#end,
      bytesMax: groupLoadBytes,
    };
    this.#host.partitions.reads.read([part], groupLoadBytes, ([outcome]) => {
      if (loadId !== this.#loadId) return;
      assert(outcome !== undefined, "a read returns an outcome for each part");
      this.#onRead(loadId, shard, outcome);
    });
  }

  #onRead(loadId: number, shard: Shard, outcome: ReadOutcome): void {
    switch (outcome.status) {
      case "ok":
        if (!this.#replay(shard, outcome.records)) return this.#failLoad();
        // An empty read means that nothing more is stored below the limit.
        this.#position = outcome.nextOffset > this.#position ? outcome.nextOffset : this.#end;
        return this.#readNext(loadId, shard);
      case "out-of-range": {
        // Trimmed during the read. Only superseded records are ever trimmed.
        const start = this.#host.partitions.logStartOf(this.slot);
        if (start <= this.#position) return this.#unload(ErrorCode.KAFKA_STORAGE_ERROR);
        this.#position = start;
        return this.#readNext(loadId, shard);
      }
      case "absent":
      case "corrupt":
      case "failed":
        return this.#failLoad();
    }
  }

  /** Skipping the range could rewind a group's offsets, so the whole shard stays unavailable. */
  #failLoad(): void {
    this.#host.effects.log("error", "group-log-unreadable", {
      partition: this.#partition,
      offset: this.#position,
    });
    this.#unload(ErrorCode.KAFKA_STORAGE_ERROR);
  }

  /** Returns false if the bytes cannot be decoded. */
  #replay(shard: Shard, bytes: Uint8Array): boolean {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0; at < bytes.byteLength; ) {
      const records = readBatch(bytes, at);
      if (isRejected(records)) return false;
      for (const stored of records) {
        const record = decodeGroupRecord(stored);
        if (isRejected(record)) return false;
        if (record !== null) shard.apply(record);
      }
      const size = batchBytes(view, at);
      this.#bytesSinceRewrite += size;
      at += size;
    }
    return true;
  }

  #finishLoad(shard: Shard): void {
    this.#shard = shard;
    this.#state = "loaded";
    this.#blockedSince = this.#host.now;
    this.#execute(shard, (_, operation) => shard.finishLoading(operation));
    const parked = this.#parked;
    this.#parked = [];
    for (const each of parked) {
      // An earlier request may have unloaded the shard, which already failed the rest.
      if (this.#waiting.has(each.waiter) && this.#shard === shard)
        this.#admit(shard, each.waiter, each.plan);
    }
  }

  /**
   * Whether the shard's log has grown by more than both the limit and its live size, or the node's
   * log has advanced so far that a few live records pin otherwise unused segments.
   */
  get #isRewriteDue(): boolean {
    if (this.#bytesSinceRewrite > Math.max(groupLogGrowthMax, this.#liveBytes)) return true;
    const { partitions, settings } = this.#host;
    const moved = partitions.disk.appendedBytes - this.#rewrittenAt;
    if (moved <= groupLogSegmentsMax * settings.segmentBytes) return false;
    return partitions.endOf(this.slot) > partitions.logStartOf(this.slot);
  }

  /** Appends one batch of live records per tick. The log below them is trimmed afterward. */
  #continueRewrite(shard: Shard): void {
    if (this.#staged < this.#appends.length || this.#appends.length > groupAppendsMax / 2) return;
    if (this.#rewrite === null) {
      if (!this.#isRewriteDue) return;
      const from = this.#host.partitions.endOf(this.slot);
      this.#rewrite = { from, records: shard.liveRecords(), bytes: 0, complete: false };
      this.#bytesSinceRewrite = 0;
      this.#rewrittenAt = this.#host.partitions.disk.appendedBytes;
    }
    const rewrite = this.#rewrite;
    if (rewrite.complete) return;
    const records: GroupRecord[] = [];
    for (let bytes = 0; bytes < groupBatchBytes; ) {
      const next = rewrite.records.next();
      if (next.done === true) break;
      records.push(next.value);
      bytes += recordBytes(next.value);
    }
    if (records.length > 0) {
      rewrite.bytes += this.#append(records, this.#host.wall);
      return;
    }
    rewrite.complete = true;
    const committed: Reply = {
      deliver: (code) => (code === ErrorCode.NONE ? this.#finishRewrite(rewrite) : undefined),
    };
    this.#waiting.add(committed);
    this.#completeWhenCommitted(committed);
  }

  #finishRewrite(rewrite: Rewrite): void {
    this.#rewrite = null;
    this.#liveBytes = rewrite.bytes;
    this.#bytesSinceRewrite = Math.max(this.#bytesSinceRewrite - rewrite.bytes, 0);
    this.#host.partitions.trim(this.slot, rewrite.from);
  }
}

function isOffset(record: GroupRecord): boolean {
  return record.kind === "offset-commit" || record.kind === "offset-tombstone";
}
