// The storage operations of replication: append and read replica batches by partition, epoch and
// base offset, write fences, and compute digests. A replica may have gaps and out-of-order batches.
// Orphaned batches are truncated before any batch of a later epoch is stored.
//
// Results arrive as inputs, never during the call that requested them. A batch that might exist is
// never reported as absent. If the store is full, the call fails and the sender retries.
//
// A node that reads for a client tries several replicas and cancels none of those reads, so its window
// does not limit them. They have their own queue, in which they expire.

import type { VerifiedOffset } from "../../../contracts/log/epochs.ts";
import type {
  ReplicaBatch,
  BatchOutcome,
  ReadPurpose,
} from "../../../contracts/log/replica_batch.ts";
import {
  type LeaderEpoch,
  offset,
  type Offset,
  type Slot,
  type LogPosition,
} from "../../../base/ids.ts";
import { FairQueue } from "../../../limits/fair_queue.ts";
import { diskRequestsQueuedMax, peerRequestMsMax } from "../../../limits/limits.ts";
import { type Completion, Status, type Store } from "../../../storage/storage.ts";
import { batchBaseOffset, batchCrc, batchHeaderBytes } from "../../../wire/batch.ts";
import type { Input } from "../../../contracts/host/node_contract.ts";
import { GroupStarter } from "./group_starter.ts";
import type { Streams } from "./streams.ts";
import { TransactionWindow } from "./transaction_window.ts";

/** When a batch counts as stored: once synced, or once in the page cache. */
export type Durability = "fsync" | "os";

const noLimit = offset(Number.MAX_SAFE_INTEGER);
/** `Verdict` in zig/store/read/digest.zig. */
const Verdict = { conclusive: 1, readError: 2 } as const;
const noDigest = new Float64Array(0);

interface DigestQuery {
  readonly kind: "digest";
  readonly request: number;
  readonly slot: Slot;
  readonly stream: number;
  readonly epoch: LeaderEpoch;
  readonly to: Offset;
  readonly level: Durability;
  readonly shift: number;
  from: Offset;
  isConclusive: boolean;
  hasReadError?: true;
  readonly pages: Float64Array[];
}

interface ReadQuery {
  readonly kind: "read";
  readonly request: number;
  readonly slot: Slot;
  readonly stream: number;
  /** 0 matches any epoch. */
  readonly epoch: number;
  readonly at: Offset;
  readonly limit: Offset;
  readonly bytesMax: number;
}

type Query = DigestQuery | ReadQuery;

interface QueuedFetch {
  readonly query: ReadQuery;
  /** When the requester stops waiting, by `performance.now()`. */
  readonly deadline: number;
}

interface Truncation {
  readonly slot: Slot;
  readonly epoch: LeaderEpoch;
  readonly from: Offset;
}

export class ReplicaStore {
  readonly groups: GroupStarter;
  readonly #transactions: TransactionWindow;
  readonly #store: Store;
  readonly #streams: Streams;
  readonly #input: (input: Input) => void;
  readonly #inFlight = new Map<number, Query>();
  /** Queries of seals, epoch recovery and repair that wait for a free reader slot. */
  readonly #queued: Query[] = [];
  /** By stream. Together they alternate with `#queued`, however many streams there are. */
  readonly #fetches = new FairQueue<number, QueuedFetch>();
  #isFetchTurn = false;
  /** Truncations waiting for disk space, in order. Their partitions reject appends and reads. */
  #truncations: Truncation[] = [];
  readonly #newId: () => number;

  constructor(store: Store, streams: Streams, input: (input: Input) => void, newId: () => number) {
    this.#newId = newId;
    this.#input = input;
    this.#store = store;
    this.groups = new GroupStarter(store);
    this.#transactions = new TransactionWindow(() => store.startWrite());
    this.#streams = streams;
  }

  /**
   * Stages a batch and returns the log position after it. A duplicate returns the position of the
   * original. Returns null if the store cannot take it now.
   */
  append(
    slot: Slot,
    epoch: LeaderEpoch,
    base: Offset,
    count: number,
    highWatermark: Offset,
    sync: boolean,
    batch: Uint8Array,
  ): LogPosition | null {
    if (this.hasPendingTruncation(slot)) return null;
    const stream = this.#streams.of(slot);
    const mayWait = this.#transactions.onAppend(batch) || this.groups.onAppend();
    return this.#store.append(stream, epoch, base, count, highWatermark, sync, batch, mayWait);
  }

  /** Stages a fence after all staged batches. Returns null if the store cannot take it now. */
  fence(slot: Slot, epoch: LeaderEpoch): LogPosition | null {
    return this.#store.fence(this.#streams.of(slot), epoch);
  }

  /**
   * Durably removes the batches at or above `from` in `epoch` and earlier epochs. Must precede any
   * append of a later epoch. Idempotent.
   */
  truncate(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    if (
      !this.hasPendingTruncation(slot) &&
      this.#store.truncate(this.#streams.of(slot), epoch, from)
    )
      return;
    this.#truncations.push({ slot, epoch, from });
  }

  setVerified(slot: Slot, epoch: LeaderEpoch, verified: VerifiedOffset): void {
    this.#store.setVerified(this.#streams.of(slot), epoch, verified.offset, verified.hash);
  }

  cancelTruncations(slot: Slot): void {
    this.#truncations = this.#truncations.filter((each) => each.slot !== slot);
  }

  /** While a truncation waits for disk space, reads would return orphaned batches. */
  hasPendingTruncation(slot: Slot): boolean {
    return (
      this.#truncations.length > 0 &&
      this.#truncations.some((truncation) => truncation.slot === slot)
    );
  }

  /** Lists the stored batches of `epoch`, or of any if it is 0, with base offsets in [from, to). */
  readDigest(
    request: number,
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    level: Durability,
    shift: number,
  ): void {
    const stream = this.#streams.of(slot);
    const initial = { shift, isConclusive: true, pages: [] };
    const query: DigestQuery = {
      kind: "digest",
      request,
      slot,
      stream,
      epoch,
      from,
      to,
      level,
      ...initial,
    };
    if (epoch === 0 && this.hasPendingTruncation(slot)) this.#fail(query);
    else this.#enqueue(query);
  }

  /** Reads the batch of `epoch` that contains the offset. */
  readBatch(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void {
    const stream = this.#streams.of(slot);
    const range = { at: base, limit: noLimit, bytesMax: 0 };
    this.#enqueue({ kind: "read", request, slot, stream, epoch, ...range });
  }

  /**
   * Reads consecutive batches, starting with the one that contains `at`, which may exceed
   * `bytesMax`.
   */
  readBatches(
    request: number,
    slot: Slot,
    at: Offset,
    limit: Offset,
    bytesMax: number,
    purpose: ReadPurpose,
  ): void {
    const stream = this.#streams.of(slot);
    const query = { kind: "read", request, slot, stream, epoch: 0, at, limit, bytesMax } as const;
    if (this.hasPendingTruncation(slot)) this.#fail(query);
    else if (purpose === "fetch") this.#enqueueFetch(query);
    else this.#enqueue(query);
  }

  retryTruncations(): void {
    while (this.#truncations.length > 0) {
      const [truncation] = this.#truncations;
      const stream = truncation === undefined ? null : this.#streams.find(truncation.slot);
      if (truncation !== undefined && stream !== null)
        if (!this.#store.truncate(stream, truncation.epoch, truncation.from)) break;
      this.#truncations.shift();
    }
  }

  /** The ID of the oldest query that the store works on, or Infinity. */
  get oldestId(): number {
    return this.#inFlight.keys().next().value ?? Infinity;
  }

  get hasQueued(): boolean {
    return this.#queued.length + this.#fetches.size > 0;
  }

  /** Returns false if no query is queued or no reader slot is free. */
  submitQueued(): boolean {
    const [query] = this.#queued;
    const fetch = this.#nextFetch();
    if (fetch !== undefined && (this.#isFetchTurn || query === undefined)) {
      if (!this.#trySubmit(fetch.query)) return false;
      this.#fetches.take(fetch);
      this.#isFetchTurn = false;
      return true;
    }
    if (query === undefined || !this.#trySubmit(query)) return false;
    this.#queued.shift();
    this.#isFetchTurn = true;
    return true;
  }

  /** Fails the expired fetches before the one that it returns. */
  #nextFetch(): QueuedFetch | undefined {
    let fetch = this.#fetches.first;
    while (fetch !== undefined && fetch.deadline < performance.now()) {
      this.#fetches.cancel(fetch);
      this.#fail(fetch.query);
      fetch = this.#fetches.first;
    }
    return fetch;
  }

  complete(completion: Completion): void {
    const query = this.#inFlight.get(completion.request);
    if (query === undefined) return;
    this.#inFlight.delete(completion.request);
    const isOk = completion.status === Status.ok;
    const data = this.#store.takeSlot(completion.slot, isOk ? completion.bytes : 0);
    if (this.#streams.slotOf(completion.stream) !== query.slot) this.#fail(query);
    else if (query.kind === "digest") this.#addDigestPage(query, isOk ? data : null, completion);
    else
      this.#input({
        kind: "batch-read",
        request: query.request,
        outcome: outcomeOf(completion, data),
      });
  }

  #addDigestPage(query: DigestQuery, page: Uint8Array | null, completion: Completion): void {
    if (page === null) return this.#fail(query);
    const numbers = new Float64Array(page.buffer, page.byteOffset, page.byteLength / 8);
    if (numbers[0] !== Verdict.conclusive) query.isConclusive = false;
    if (numbers[0] === Verdict.readError) query.hasReadError = true;
    if (numbers.length > 1) query.pages.push(numbers.subarray(1));
    query.from = offset(completion.nextOffset);
    if (query.from < query.to) return this.#enqueue(query);
    this.#input({
      kind: "digest-read",
      request: query.request,
      outcome: {
        digest: concatenate(query.pages),
        isConclusive: query.isConclusive,
        ...(query.hasReadError && { hasReadError: true }),
      },
    });
  }

  #enqueue(query: Query): void {
    if (this.#queued.length === 0 && this.#trySubmit(query)) return;
    if (this.#queued.length < diskRequestsQueuedMax) this.#queued.push(query);
    else this.#fail(query);
  }

  #enqueueFetch(query: ReadQuery): void {
    if (this.#queued.length + this.#fetches.size === 0 && this.#trySubmit(query)) return;
    if (this.#fetches.size >= diskRequestsQueuedMax) return this.#fail(query);
    this.#fetches.add(query.stream, { query, deadline: performance.now() + peerRequestMsMax });
  }

  /** Returns false if all reader slots are busy. */
  #trySubmit(query: Query): boolean {
    const id = this.#newId();
    const status = this.#submit(query, id);
    if (status === Status.busy) return false;
    if (status === Status.ok) this.#inFlight.set(id, query);
    else this.#fail(query);
    return true;
  }

  #submit(query: Query, id: number): number {
    const { stream } = query;
    if (query.kind === "digest") {
      const { epoch, from, to, level, shift } = query;
      return this.#store.digestAsync(id, stream, epoch, from, to, level === "os", shift);
    }
    const { epoch, at, limit, bytesMax } = query;
    return this.#store.replicaReadAsync(id, stream, epoch, at, limit, bytesMax);
  }

  /**
   * Fails the query asynchronously: the partition is gone, the store is closing, the queue is full,
   * the fetch expired or the disk returned an error.
   */
  #fail(query: Query): void {
    setImmediate(() => {
      if (query.kind === "digest")
        this.#input({
          kind: "digest-read",
          request: query.request,
          outcome: { digest: null, isConclusive: false },
        });
      else this.#input({ kind: "batch-read", request: query.request, outcome: { kind: "failed" } });
    });
  }
}

function concatenate(pages: readonly Float64Array[]): Float64Array {
  const [first = noDigest] = pages;
  if (pages.length < 2) return first;
  const digest = new Float64Array(pages.reduce((length, page) => length + page.length, 0));
  let at = 0;
  for (const page of pages) {
    digest.set(page, at);
    at += page.length;
  }
  return digest;
}

/** An I/O error is never reported as "absent". */
function outcomeOf({ status, nextOffset }: Completion, batch: Uint8Array): BatchOutcome {
  switch (status) {
    case Status.ok:
      // The batch exists but extends beyond the limit.
      if (batch.byteLength === 0) return { kind: "failed" };
      return { kind: "ok", replica: replicaBatchOf(batch, nextOffset) };
    case Status.absent:
    case Status.out_of_range:
      return { kind: "absent" };
    case Status.corrupt:
      return { kind: "corrupt" };
    default:
      return { kind: "failed" };
  }
}

function replicaBatchOf(batch: Uint8Array, end: number): ReplicaBatch {
  const view = new DataView(batch.buffer, batch.byteOffset, batchHeaderBytes);
  const base = batchBaseOffset(view, 0);
  return { base: offset(base), count: end - base, checksum: batchCrc(view, 0), batch };
}
