// Moves the batches. Each source leader has one loop, which fetches all of its partitions and appends
// the response while it fetches the next. A partition that fails leaves its loop and resumes by itself,
// so it delays no other. Memory is bounded by two responses per loop.

import { setTimeout as sleep } from "node:timers/promises";
import { elementAt, noBytes, viewOf } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { FairQueue } from "../limits/fair_queue.ts";
import { KafkaError, UnreachableError } from "../client/client.ts";
import { nextFetchBytes } from "../client/internal.ts";
import { oversizedBatchCode } from "../contracts/operations/batch_limits.ts";
import { batchEndOffset } from "../wire/batch.ts";
import { buildGap, convertBatches } from "../wire/mirrored_batches.ts";
import { appendBatches, type Clusters, fetchBatches, messageOf } from "./cluster.ts";
import type { PartitionCopy } from "./partition_copy.ts";

const mebibyte = 1024 * 1024;
const fetchBytesMax = 8 * mebibyte;
/** With many source leaders, each fetch gets its share of this, but at least 1 MiB. */
const allFetchesBytesMax = 64 * mebibyte;
/** As many as a leader has in flight for one partition (`replicationBatchesMax`). */
const requestBatchesMax = 2048;
/** A larger batch may exceed the destination's request limit, which clients cannot look up. */
const sharedBatchBytesMax = 2 * mebibyte;
/** Partitions that resume or delete records at the same time. */
const tasksMax = 64;
const tickMs = 100;
const trimRetryMs = 10_000;
/** After a small response a loop pauses, because each round costs work for every partition. */
const smallResponse = { bytes: 64 * 1024, pauseMs: 25 };

interface Part {
  readonly copy: PartitionCopy;
  readonly attempt: number;
}
type Fetched = Awaited<ReturnType<typeof fetchBatches<ReturnType<typeof partOf>>>>[number];

interface Append extends Part {
  readonly batch: Uint8Array;
}

export class Copier {
  readonly copies = new Set<PartitionCopy>();
  /** Why the deletion of records fails, by partition. The copy continues meanwhile. */
  readonly trimErrors = new WeakMap<PartitionCopy, string>();
  readonly #clusters: Clusters;
  readonly #bytesPerSecond: number;
  readonly #signal: AbortSignal;
  readonly #loops = new Map<number, Promise<void>>();
  /** The partitions whose task is queued or running. */
  readonly #busy = new Set<PartitionCopy>();
  /** Topics are served in round robin, because one with thousands of failing partitions always has a task due. */
  readonly #tasks = new FairQueue<string, PartitionCopy>();
  /** Monotonic ms until which the bytes fetched so far use up the rate. */
  #throttledUntil = 0;

  constructor(clusters: Clusters, bytesPerSecond: number, signal: AbortSignal) {
    this.#clusters = clusters;
    this.#bytesPerSecond = bytesPerSecond;
    this.#signal = signal;
  }

  /** Returns once the signal has fired. */
  async run(): Promise<void> {
    while (!this.#signal.aborted) {
      for (const copy of this.copies) {
        if (hasTaskDue(copy) && !this.#busy.has(copy)) {
          this.#busy.add(copy);
          this.#tasks.add(copy.topic, copy);
        }
        const node = copy.sourceLeader;
        if (isFetchable(copy) && !this.#loops.has(node))
          this.#loops.set(
            node,
            this.#copyFrom(node).finally(() => this.#loops.delete(node)),
          );
      }
      this.#startTasks();
      await this.#sleep(tickMs);
    }
  }

  #startTasks(): void {
    for (const [, copy] of this.#tasks.heads()) {
      if (this.#busy.size - this.#tasks.size >= tasksMax) return;
      this.#tasks.take(copy);
      if (this.copies.has(copy) && hasTaskDue(copy)) this.#startTask(copy);
      else this.#busy.delete(copy);
    }
  }

  #startTask(copy: PartitionCopy): void {
    void (copy.state === "resuming" ? copy.resume(this.#clusters) : this.#trim(copy))
      .catch((error: unknown) => this.#fail({ copy, attempt: copy.attempt }, error))
      .finally(() => this.#busy.delete(copy));
  }

  /** Follows the source's log start, which may be inside a batch. */
  async #trim(copy: PartitionCopy): Promise<void> {
    const { admin } = this.#clusters.destination;
    try {
      copy.start = await admin.deleteRecords(copy.topic, copy.partition, copy.sourceStart);
      this.trimErrors.delete(copy);
    } catch (error) {
      this.trimErrors.set(copy, `cannot delete what the source has deleted: ${messageOf(error)}`);
      copy.retryAt = performance.now() + trimRetryMs;
    }
  }

  async #copyFrom(node: number): Promise<void> {
    let appending: Promise<unknown> = Promise.resolve();
    for (;;) {
      await this.#sleep(this.#throttledUntil - performance.now());
      const parts = [...this.copies]
        .filter((copy) => isFetchable(copy) && copy.sourceLeader === node)
        .map(partOf);
      if (parts.length === 0 || this.#signal.aborted) return void (await appending);
      const fetched = await this.#fetch(node, parts).catch(async (error: unknown) => {
        await appending;
        for (const part of parts) this.#fail(part, error);
        return [];
      });
      const bytes = fetched.reduce((sum, { response }) => sum + (response.records?.length ?? 0), 0);
      this.#throttledUntil =
        Math.max(this.#throttledUntil, performance.now() - 1000) +
        (1000 * bytes) / this.#bytesPerSecond;
      await appending;
      const appends = fetched.flatMap((each) => this.#convert(each));
      const byLeader = Map.groupBy(appends, ({ copy }) => copy.destinationLeader);
      appending = Promise.all(
        Array.from(byLeader, ([to, each]) => this.#appendAll(node, to, each)),
      );
      if (bytes < smallResponse.bytes) await this.#sleep(smallResponse.pauseMs);
    }
  }

  async #fetch(node: number, parts: readonly ReturnType<typeof partOf>[]): Promise<Fetched[]> {
    const share = Math.max(mebibyte, allFetchesBytesMax / Math.max(1, this.#loops.size));
    const bytesMax = Math.ceil(Math.min(fetchBytesMax, share, this.#bytesPerSecond / 4));
    const partitionBytes = Math.ceil(bytesMax / Math.min(8, parts.length));
    const connection = await this.#clusters.source.network.node(node, "fetch mirror");
    const maxBytes = Math.min(bytesMax, nextFetchBytes(connection.lastFetch));
    return fetchBatches(connection, parts, { maxWaitMs: 500, maxBytes, partitionBytes });
  }

  #convert({ part, response }: Fetched): Append[] {
    const { copy, attempt } = part;
    if (!this.#isCurrent(part)) return [];
    const { errorCode, divergingEpoch, logStartOffset: start, highWatermark: end } = response;
    if (errorCode === ErrorCode.NONE && divergingEpoch.endOffset >= part.offset) {
      // The leader does not know the copy's epoch, but it has had no other below this offset.
      copy.epoch = divergingEpoch.epoch;
      return [];
    }
    if (errorCode !== ErrorCode.NONE || divergingEpoch.endOffset >= 0) {
      // The source may have been truncated. `resume` compares the records to find out.
      if (errorCode === ErrorCode.NONE) copy.suspect(divergingEpoch.endOffset);
      this.#fail(part, fetchErrorOf(errorCode || ErrorCode.OFFSET_OUT_OF_RANGE, part.offset));
      return [];
    }
    copy.onSourceRange({ start, end }, part.requestedAt, response.lastStableOffset);
    const records = response.records ?? noBytes;
    const converted = convertBatches({ ...response, records }, copy.sentTo);
    // A source without records still has a position. Its next batch starts there.
    const isEmpty = records.length === 0 && start === end;
    const all = isEmpty ? buildGap(copy.sentTo, end) : converted.batches;
    const batches =
      copy.limit >= end ? all : all.filter((each) => batchEndOffset(viewOf(each), 0) <= copy.limit);
    copy.isAtLimit = batches.length < all.length;
    const last = batches.at(-1);
    if (last === undefined) {
      if (converted.error === null) copy.onCopied(copy.end);
      else this.#fail(part, new Error(converted.error));
      return [];
    }
    try {
      copy.checkTombstones();
    } catch (error) {
      this.#fail(part, error);
      return [];
    }
    copy.sentTo = batchEndOffset(viewOf(last), 0);
    copy.epoch = Math.max(copy.epoch, converted.epoch);
    // Partitions that got nothing come first in the next fetch.
    this.copies.delete(copy);
    this.copies.add(copy);
    return batches.map((batch) => ({ copy, attempt, batch }));
  }

  /**
   * A request that is too large closes its connection, which fails everything in flight on it. So
   * partitions with a large batch alternate on a connection that only this loop uses.
   */
  async #appendAll(from: number, to: number, appends: readonly Append[]): Promise<void> {
    const large = new Set(appends.filter(isLarge).map(({ copy }) => copy));
    const others = appends.filter(({ copy }) => !large.has(copy));
    await this.#append(to, "produce", others);
    for (const copy of large) {
      const own = appends.filter((each) => each.copy === copy);
      await this.#append(to, `produce large ${from}`, own);
    }
  }

  async #append(
    node: number,
    purpose: `produce${string}`,
    appends: readonly Append[],
  ): Promise<void> {
    for (let from = 0; from < appends.length; from += requestBatchesMax) {
      const some = appends.slice(from, from + requestBatchesMax).filter(this.#isCurrent);
      if (some.length === 0) continue;
      const batches = some.map(({ copy: { topic, partition, of }, batch }) => ({
        topic,
        partition,
        topicId: of.destinationId,
        batch,
      }));
      const errors = await this.#clusters.destination.network
        .node(node, purpose)
        .then((connection) =>
          appendBatches(connection, batches).catch((error: unknown) => {
            throw withSizeAdvice(error, some);
          }),
        )
        .catch((error: unknown) => some.map(() => error));
      for (const [i, append] of some.entries()) {
        const error = elementAt(errors, i);
        if (error !== null) this.#fail(append, error);
        else if (this.#isCurrent(append))
          append.copy.onCopied(batchEndOffset(viewOf(append.batch), 0));
      }
    }
  }

  readonly #isCurrent = ({ copy, attempt }: Part): boolean =>
    copy.attempt === attempt && this.copies.has(copy) && !this.#signal.aborted;

  #fail(part: Part, error: unknown): void {
    if (this.#isCurrent(part)) part.copy.fail(this.#clusters, error);
  }

  async #sleep(ms: number): Promise<void> {
    if (ms > 0) await sleep(ms, undefined, { signal: this.#signal }).catch(() => {});
  }
}

function hasTaskDue({ state, start, end, sourceStart, retryAt }: PartitionCopy): boolean {
  const canTrim = state === "copying" && start < sourceStart && sourceStart <= end;
  return (state === "resuming" || canTrim) && performance.now() >= retryAt;
}

function isFetchable({ state, isAtLimit, of }: PartitionCopy): boolean {
  const isHeld = of.lacksErasure === true || performance.now() < (of.heldUntil ?? 0);
  return state === "copying" && !isAtLimit && !isHeld;
}

function isLarge({ batch }: Append): boolean {
  return batch.byteLength > sharedBatchBytesMax;
}

/** A Fetch error has no message, and Pyralog uses this code for a batch that exceeds its memory. */
function fetchErrorOf(code: number, offset: number): KafkaError {
  if (code !== ErrorCode.UNKNOWN_SERVER_ERROR) return new KafkaError(code, "the source");
  const message = `offset ${offset} cannot be read; if the source logs ${oversizedBatchCode}, raise its server.memory_limit`;
  return new KafkaError(code, "the source", message);
}

function withSizeAdvice(error: unknown, appends: readonly Append[]): unknown {
  if (!(error instanceof UnreachableError) || !appends.some(isLarge)) return error;
  const bytes = appends.reduce((sum, { batch }) => sum + batch.byteLength, 0);
  return new UnreachableError(
    error.address,
    `no response to a request with ${bytes} bytes of batches; if the destination logs request-too-large, raise its socket.request.max.bytes`,
  );
}

function partOf(copy: PartitionCopy) {
  const { topic, partition, attempt, epoch, sentTo, skipTo } = copy;
  const offset = Math.max(sentTo, skipTo);
  const topicId = copy.of.sourceId;
  const requestedAt = Date.now();
  return { copy, attempt, topic, partition, topicId, offset, epoch, requestedAt };
}
