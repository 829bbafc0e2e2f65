// Admits the reads that clients make from the bucket, by the memory that their results need.
//
// Owners get equal allowances for their fetches, and wait in round robin if there is no room for a read. A
// fetch returns nothing for the partitions that do not fit. A read that finishes after its
// fetch has returned is kept for the next one, so a slow bucket does not make the node download twice.
//
// An aborted transaction can span thousands of chunks. A read that finds no batch in its first few
// becomes a *search* for a single batch, and gives up its memory, so that it holds up no other read.
//
// One owner can fill the memory with reads that take minutes together. So what an owner holds beyond
// half of `fetchBytes`, its *excess*, neither takes room from the others nor keeps them in the queue.
//
// Invariant: the reads in flight and the kept results, less one excess, fit `fetchBytes`, as far as
// their size is known.
// Results that are larger than expected exceed it by at most `overshootMax` and one result. The worker
// holds back further large results until this thread has received the earlier ones.

import { elementAt, freeBuffer, noBytes } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { FairQueue } from "../../../limits/fair_queue.ts";
import type { Slot } from "../../../base/ids.ts";
import { peerRequestMsMax } from "../../../limits/limits.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { ReadOutcome, ReadPart } from "../../../contracts/host/node_contract.ts";
import { cacheSizesOf } from "../../../contracts/host/remote_tasks.ts";
import { chunkIndexAt, type RemoteChunk } from "../../../contracts/log/remote_log.ts";
import type { Environment } from "../environment.ts";
import type { ReadOptions } from "./remote_io.ts";

interface BucketRead {
  readonly part: ReadPart;
  /** Of the fetch that started it. */
  readonly owner: string;
  /** Identifies the content, which compaction or a truncation may replace. */
  readonly chunk: RemoteChunk | undefined;
  /** An estimate until the read has finished. At least `#readBytesMin` until it is released. */
  bytes: number;
  outcome: ReadOutcome | null;
  /** Monotonic ms. Infinite while the read is in flight. */
  finishedAt: number;
  readonly fetches: Set<BucketFetch>;
  /** The outcome's records are a copy. */
  isCopy: boolean;
}

/** The parts of a client's read whose offsets are only in the bucket. */
export interface BucketRequest {
  readonly parts: readonly ReadPart[];
  readonly bytesMax: number;
  readonly connection: number;
  readonly owner: string;
  /**
   * The records are valid only during this call. A part without an outcome was not read in time. The
   * list is empty if the connection has closed, or if the owner has no memory for another response.
   */
  done(outcomes: readonly (ReadOutcome | undefined)[]): void;
}

interface BucketFetch extends BucketRequest {
  readonly deadline: number;
  /** By the index of the part. */
  readonly reads: Map<number, BucketRead>;
}

/** Bounds the number of tiny reads. */
export const readsMax = 512;
/** What a search takes of the `background` pool. Without room, a later fetch starts it again. */
export const searchBytes = 256 * 1024;
const overshootMax = 1.25;
/** A kept result may make room for another read after the first time, and expires after the second. */
const keepMs = { min: 3_000, max: 30_000 };
/** A consumer that fetches again within this time is waiting for the bucket. */
const eagerMs = 2_000;

export class BucketFetches {
  readonly #env: Environment;
  readonly #read: (part: ReadPart, options: ReadOptions) => Steps<ReadOutcome>;
  readonly #wake: (slot: Slot) => void;
  readonly #fetches = new Set<BucketFetch>();
  /** The number of those by owner. */
  readonly #fetchCounts = new Map<string, number>();
  /** The fetches without a read. */
  readonly #waiting = new FairQueue<string, BucketFetch>();
  /** The reads that a fetch can join. */
  readonly #reads = new Map<Slot, BucketRead[]>();
  /** The reads that no fetch has received or waits for, oldest first. */
  readonly #kept = new Set<BucketRead>();
  /** The size of each partition's last result. Its first batch can exceed any limit. */
  readonly #lastBytes = new Map<Slot, number>();
  /** The bytes that each owner's fetches have received in the current event. */
  readonly #deliveredBytes = new Map<string, number>();
  #bytes = 0;
  #lastResponse = { connection: 0, at: 0 };

  /** `wake` makes the partition's waiting fetches run again. */
  constructor(
    env: Environment,
    read: (part: ReadPart, options: ReadOptions) => Steps<ReadOutcome>,
    wake: (slot: Slot) => void,
  ) {
    this.#env = env;
    this.#read = read;
    this.#wake = wake;
  }

  /** A slow bucket must not hold up a fetch's other partitions for longer than Kafka allows. */
  start(request: BucketRequest): void {
    const { now, image } = this.#env;
    this.#deliveredBytes.clear();
    const waitMs = image.configs.brokerNumber("remote.fetch.max.wait.ms");
    const { canDefer } = elementAt(request.parts, 0);
    const deadline = now + (canDefer ? waitMs : Math.max(waitMs, peerRequestMsMax));
    const job = { ...request, deadline, reads: new Map<number, BucketRead>() };
    this.#fetches.add(job);
    this.#count(job.owner, 1);
    if (!this.#admit(job, this.#waiting.size === 0)) this.#waiting.add(job.owner, job);
    this.#admitWaiting();
  }

  tick(): void {
    const { now } = this.#env;
    this.#deliveredBytes.clear();
    for (const job of this.#fetches) {
      if (now < job.deadline) continue;
      this.#respond(job);
      // No read will finish and wake it.
      if (job.reads.size === 0) this.#wake(elementAt(job.parts, 0).slot);
    }
    for (const read of this.#kept) if (now - read.finishedAt >= keepMs.max) this.#release(read);
    this.#admitWaiting();
  }

  /** A fetch that has started its reads stays, so that their results are not kept. */
  onConnectionClosed(connection: number): void {
    for (const job of this.#fetches)
      if (job.connection === connection && job.reads.size === 0) this.#respond(job, []);
  }

  onRemoved(slot: Slot): void {
    this.#lastBytes.delete(slot);
  }

  isUsing(slot: Slot): boolean {
    return this.#reads.has(slot);
  }

  get #sizes() {
    return cacheSizesOf(this.#env.settings.remote?.cacheBytes ?? Infinity);
  }

  get #readBytesMin(): number {
    const { fetchBytes } = this.#sizes;
    return fetchBytes === Infinity ? 0 : Math.ceil(fetchBytes / readsMax);
  }

  get #keptBytes(): number {
    return this.#kept.values().reduce((sum, { bytes }) => sum + bytes, 0);
  }

  #admitWaiting(): void {
    for (;;) {
      const job = this.#waiting.first;
      if (job === undefined) return;
      if (this.#admit(job, true)) continue;
      const [, second] = this.#excessOf(job.owner) > 0 ? this.#waiting.heads() : [];
      if (second === undefined || !this.#admit(second[1], true)) return;
    }
  }

  #excessOf(owner: string): number {
    const { fetchBytes } = this.#sizes;
    const held = this.#env.budgets.remoteCache.heldBy(owner);
    return Math.max(0, Math.min(held, fetchBytes) - fetchBytes / 2);
  }

  /** Whether the memory in use, less another owner's excess, is at most `bytesMax`. */
  #isUseWithin(owner: string, bytesMax: number): boolean {
    if (this.#bytes <= bytesMax) return true;
    const [largest] = this.#env.budgets.remoteCache.holders();
    if (largest === undefined || largest.owner === owner) return false;
    return this.#bytes - this.#excessOf(largest.owner) <= bytesMax;
  }

  #count(owner: string, change: number): void {
    const count = (this.#fetchCounts.get(owner) ?? 0) + change;
    assert(count >= 0, "a fetch that ends was counted");
    if (count === 0) this.#fetchCounts.delete(owner);
    else this.#fetchCounts.set(owner, count);
  }

  /** Returns false if the fetch must wait. Its first read may exceed its allowance (KIP-74). */
  #admit(job: BucketFetch, canStart: boolean): boolean {
    const { parts, reads } = job;
    assert(this.#fetches.has(job) && reads.size === 0, "a fetch is admitted once");
    const divisor = this.#fetchCounts.size * (this.#fetchCounts.get(job.owner) ?? 1);
    let allowance = Math.min(job.bytesMax, this.#sizes.fetchBytes / Math.max(2, divisor));
    const fits = (bytes: number): boolean => reads.size === 0 || bytes <= allowance;
    const join = (index: number, read: BucketRead): void => {
      reads.set(index, read);
      read.fetches.add(job);
      this.#kept.delete(read);
      allowance -= read.bytes;
    };
    const unread: (readonly [number, ReadPart])[] = [];
    for (const [index, part] of parts.entries()) {
      const read = this.#find(part);
      if (read === undefined) unread.push([index, part]);
      else if (fits(read.bytes)) join(index, read);
    }
    const started: BucketRead[] = [];
    for (const [index, part] of canStart ? unread : []) {
      const bytes = this.#estimate(part);
      if (!fits(bytes) || !this.#makeRoom(job.owner, bytes)) break;
      join(index, this.#add(job, part, bytes, started));
    }
    if (reads.size === 0) return false;
    this.#waiting.take(job);
    const skipped = unread.slice(started.length).map(([, part]) => part);
    this.#addNext(job, skipped, started);
    for (const read of started)
      run(this.#readOrSearch(read), (outcome) => this.#finish(read, outcome));
    if (this.#fetches.has(job) && pendingCount(job) === 0) this.#respond(job);
    return true;
  }

  *#readOrSearch(read: BucketRead): Steps<ReadOutcome> {
    const { part, owner } = read;
    const near = yield* this.#read(part, { owner, isBrief: true });
    if (near.status !== "ok" || near.records.byteLength > 0) return near;
    const memory = this.#env.budgets.background.reserve(owner, searchBytes, () => {});
    if (!memory.isGranted) {
      memory.release();
      return near;
    }
    this.#resize(read, this.#readBytesMin);
    this.#admitWaiting();
    const found = yield* this.#read({ ...part, bytesMax: 1 }, { owner });
    memory.release();
    return found;
  }

  /** A lone consumer would leave the link idle between its fetches, so its next reads start early. */
  #addNext(job: BucketFetch, skipped: readonly ReadPart[], started: BucketRead[]): void {
    const { connection, at } = this.#lastResponse;
    const isEager = connection === job.connection && this.#env.now - at < eagerMs;
    if (!isEager || this.#fetches.size > 1) return;
    const { fetchBytes } = this.#sizes;
    let room = Math.min(
      fetchBytes - this.#bytes,
      Math.min(job.bytesMax, fetchBytes / 2) - this.#keptBytes,
    );
    for (const part of skipped) {
      const bytes = this.#estimate(part);
      room -= bytes;
      if (room < 0) return;
      this.#kept.add(this.#add(job, part, bytes, started));
    }
  }

  #chunkOf({ slot, offset }: ReadPart): RemoteChunk | undefined {
    const { chunks } = this.#env.image.remoteLogOf(slot);
    return chunks[chunkIndexAt(chunks, offset)];
  }

  #find(part: ReadPart): BucketRead | undefined {
    return this.#reads
      .get(part.slot)
      ?.find(
        ({ part: other, chunk }) =>
          other.offset === part.offset &&
          other.skipsAborted === part.skipsAborted &&
          other.limit <= part.limit &&
          other.bytesMax <= part.bytesMax &&
          chunk === this.#chunkOf(part),
      );
  }

  #estimate(part: ReadPart): number {
    const { fetchBytes, readBytesMax } = this.#sizes;
    const batchBytes =
      this.#lastBytes.get(part.slot) ??
      Math.min(readBytesMax, this.#env.image.slotTopic(part.slot)?.maxMessageBytes ?? 0);
    const bytes = Math.max(batchBytes, Math.min(part.bytesMax, readBytesMax));
    const storedBytes = this.#chunkOf(part)?.bytes ?? 0;
    // Without a bucket, every read fails at once.
    if (fetchBytes === Infinity) return 0;
    return Math.ceil(Math.max(this.#readBytesMin, Math.min(bytes, storedBytes, fetchBytes / 2)));
  }

  /** Kept results may take half of the memory for as long as they last, unless a smaller owner waits. */
  #makeRoom(owner: string, bytes: number): boolean {
    const { fetchBytes } = this.#sizes;
    const { remoteCache } = this.#env.budgets;
    for (const read of this.#kept) {
      if (this.#bytes + bytes <= fetchBytes) return true;
      const isLarger = remoteCache.heldBy(read.owner) > remoteCache.heldBy(owner) + bytes;
      if (isLarger && read.outcome !== null) this.#release(read);
    }
    const joinedBytes = this.#bytes - this.#keptBytes;
    for (const read of this.#kept) {
      if (this.#bytes + bytes <= fetchBytes || this.#bytes - joinedBytes <= fetchBytes / 2) break;
      if (this.#env.now - read.finishedAt >= keepMs.min) this.#release(read);
    }
    return this.#isUseWithin(owner, fetchBytes - bytes);
  }

  #add({ owner }: BucketFetch, part: ReadPart, bytes: number, started: BucketRead[]): BucketRead {
    const state = { bytes: 0, outcome: null, finishedAt: Infinity, isCopy: false };
    const read: BucketRead = {
      part,
      owner,
      chunk: this.#chunkOf(part),
      fetches: new Set(),
      ...state,
    };
    this.#resize(read, bytes);
    this.#reads.set(part.slot, [...(this.#reads.get(part.slot) ?? []), read]);
    started.push(read);
    return read;
  }

  #resize(read: BucketRead, bytes: number): void {
    this.#env.budgets.remoteCache.charge(read.owner, bytes - read.bytes);
    this.#bytes += bytes - read.bytes;
    read.bytes = bytes;
  }

  #finish(read: BucketRead, outcome: ReadOutcome): void {
    const { slot } = read.part;
    const { status, records } = outcome;
    assert(read.outcome === null, "a read finishes once");
    assert(this.#kept.has(read) === (read.fetches.size === 0), "a read without a fetch is kept");
    this.#deliveredBytes.clear();
    // Without room for the result, its fetches return at once, or the next one reads it again.
    const hasRoom =
      records.byteLength <= read.bytes ||
      this.#isUseWithin(read.owner, overshootMax * this.#sizes.fetchBytes);
    const complete = [...read.fetches].filter((job) => !hasRoom || pendingCount(job) === 1);
    const isKept = read.fetches.size === 0;
    read.isCopy = isKept ? hasRoom : complete.length < read.fetches.size;
    read.outcome = read.isCopy ? { ...outcome, records: new Uint8Array(records) } : outcome;
    read.finishedAt = this.#env.now;
    this.#resize(read, Math.max(this.#readBytesMin, records.byteLength));
    if (records.byteLength > 0) this.#lastBytes.set(slot, records.byteLength);
    if (isKept && (status !== "ok" || !hasRoom)) this.#release(read);
    for (const job of complete) this.#respond(job);
    this.#admitWaiting();
    if (isKept) this.#wake(slot);
  }

  #respond(
    job: BucketFetch,
    outcomes = job.parts.map((_, index) => job.reads.get(index)?.outcome ?? undefined),
  ): void {
    assert(this.#fetches.delete(job), "a fetch gets one response");
    this.#count(job.owner, -1);
    this.#waiting.take(job);
    this.#lastResponse = { connection: job.connection, at: this.#env.now };
    // Hundreds of fetches can share one large result, and each response copies it.
    const delivered = this.#deliveredBytes.get(job.owner) ?? 0;
    const bytes = outcomes.reduce((sum, each) => sum + (each?.records.byteLength ?? 0), 0);
    const isDropped =
      bytes > 0 && delivered > 0 && delivered + bytes > this.#env.budgets.responses.capacity;
    if (!isDropped) this.#deliveredBytes.set(job.owner, delivered + bytes);
    job.done(isDropped ? [] : outcomes);
    for (const read of job.reads.values()) {
      // Two equal parts would share a read.
      if (!read.fetches.delete(job) || read.fetches.size > 0) continue;
      if (read.outcome === null) this.#kept.add(read);
      else this.#release(read);
    }
    if (isDropped) this.#wake(elementAt(job.parts, 0).slot);
  }

  #release(read: BucketRead): void {
    const { slot } = read.part;
    assert(read.outcome !== null && read.fetches.size === 0, "a read in use keeps its memory");
    const all = this.#reads.get(slot) ?? [];
    const rest = all.filter((each) => each !== read);
    assert(rest.length === all.length - 1, "a read is released once");
    if (rest.length > 0) this.#reads.set(slot, rest);
    else this.#reads.delete(slot);
    this.#kept.delete(read);
    this.#resize(read, 0);
    assert(this.#reads.size > 0 || this.#bytes === 0, "only reads hold memory");
    if (read.isCopy) freeBuffer(read.outcome?.records ?? noBytes);
  }
}

function pendingCount({ reads }: BucketFetch): number {
  return reads.values().reduce((count, { outcome }) => count + Number(outcome === null), 0);
}
