// A consumer with manually assigned partitions and no group: an iteration over the batches of a `Fetcher`.

import { viewOf } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { batchLeaderEpoch } from "../../wire/batch.ts";
import { checkOptions, int32From, text } from "../arguments/arguments.ts";
import { activeNow } from "../network/clock.ts";
import {
  type Assignment,
  type ConsumerOptions,
  consumerRules,
  startAt,
  toStartAt,
  type StartAt,
} from "./consumer_options.ts";
import { isTransient, KafkaError, UsageError } from "../errors.ts";
import { type FetchedBatch, recordsOf } from "../records/fetched_batch.ts";
import { type FetchedPartition, type Position, positionsOf } from "./fetched_partition.ts";
import { Fetcher } from "./fetcher.ts";
import type { Network, TopicMetadata } from "../network/network.ts";
import { keyOf, leaderOf } from "./offsets.ts";
import type { ConsumedRecord } from "../records/records.ts";
import { RetryPolicy } from "./retry_policy.ts";

/** The records of one batch, in offset order. Never empty. */
export interface ConsumedBatch {
  readonly topic: string;
  readonly partition: number;
  readonly records: readonly ConsumedRecord[];
  /** Save it with the next offset, and start at `{ offset, leaderEpoch }` to continue. */
  readonly leaderEpoch: number;
  /** The partition's high watermark when the batch was fetched. */
  readonly highWatermark: number;
  /** Stored size of the batch, including its header. */
  readonly bytes: number;
}

function checkAssignments(assignments: readonly Assignment[]): void {
  const given: unknown = assignments;
  if (!Array.isArray(given) || given.length === 0)
    throw new UsageError('assign at least one topic or partition, as in [{ topic: "orders" }]');
  const rules = { topic: text, partition: int32From(0), from: startAt };
  for (const each of assignments) checkOptions("consumer", each, rules, ["topic"]);
}

/** How often a consumer of whole topics looks for added partitions. */
const discoveryIntervalMs = 5000;
/** `startAvailable` skips a partition that has been failing for this long. */
const unavailableMs = 500;

/**
 * Reads the given partitions in batches, without a group. It commits nothing.
 * @example
 * for await (const { records } of client.consumer([{ topic: "logs" }], { untilEnd: true }))
 *   console.log(records.length);
 */
export class Consumer implements AsyncIterable<ConsumedBatch> {
  /** Called when `close` has finished. @internal */
  onClosed: (() => void) | undefined;
  readonly #network: Network;
  readonly #assignments: readonly Assignment[];
  readonly #hasEnd: boolean;
  readonly #retries: RetryPolicy;
  readonly #fetcher: Fetcher;
  /** The topics whose added partitions are read too, as the consumer last saw them. */
  readonly #followed = new Map<string, TopicMetadata>();
  /** The partitions that have batches or an error, in the order in which they got them. */
  readonly #ready = new Set<FetchedPartition>();
  #assigned: Promise<void> | null = null;
  /** Resolves at the next state change. */
  #changed = Promise.withResolvers<void>();
  #failure: { readonly error: unknown } | null = null;
  #discoveryTimer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(network: Network, assignments: readonly Assignment[], options: ConsumerOptions) {
    checkAssignments(assignments);
    checkOptions("consumer", options, consumerRules);
    this.#network = network;
    this.#assignments = assignments;
    this.#hasEnd = options.untilEnd ?? false;
    this.#retries = new RetryPolicy(network, options, options.untilEnd);
    this.#fetcher = new Fetcher(network, options, this.#retries, (partitions) => {
      this.#followTopics();
      for (const each of partitions)
        if (each.batches.length > 0 || each.error !== null) this.#ready.add(each);
      this.#wake();
    });
  }

  /**
   * Waits for the start offsets, which is optional. Afterward `positions` is available,
   * and a consumer starting at "latest" sees every record produced from then on.
   */
  start(): Promise<void> {
    return this.#start(Infinity);
  }

  /** Like `start`, but an unavailable partition gets its position later. @internal */
  startAvailable(): Promise<void> {
    return this.#start(unavailableMs);
  }

  async #start(failingMsMax: number): Promise<void> {
    await this.#assignOnce();
    const isPending = ({ from, error, failingSince }: FetchedPartition): boolean => {
      if (from === null) return false;
      if (error !== null && !(this.#hasEnd && isTransient(error))) throw error;
      return error === null && (failingSince === 0 || activeNow() - failingSince < failingMsMax);
    };
    while (!this.#isClosed && this.#partitions.filter(isPending).length > 0) {
      if (this.#failure !== null) throw this.#failure.error;
      await this.#changed.promise;
    }
  }

  /** The partitions, as `topic/partition`, that `untilEnd` could not read to their end. */
  get incomplete(): readonly string[] {
    return this.#partitions.filter(({ error }) => error !== null).map(({ key }) => key);
  }

  /** The position of every assigned partition that has one. */
  get positions(): readonly Position[] {
    return positionsOf(this.#partitions);
  }

  get #partitions(): FetchedPartition[] {
    return [...this.#fetcher.partitions.values()];
  }

  /** Ends the iteration. */
  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#discoveryTimer);
    this.#fetcher.close();
    this.#wake();
    this.onClosed?.();
  }

  /**
   * Yields batches in offset order within each partition. Partitions are interleaved.
   * @throws KafkaError on a non-retriable error, UnreachableError when `retryMs` expires.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<ConsumedBatch, void, undefined> {
    for await (const fetched of this.fetchedBatches()) {
      const { topic, partition, highWatermark, batch } = fetched;
      let records: readonly ConsumedRecord[] = [];
      try {
        records = recordsOf(fetched);
      } catch (error) {
        this.#fetcher.rejectBatch(fetched, error);
      }
      const leaderEpoch = batchLeaderEpoch(viewOf(batch), 0);
      if (records.length > 0)
        yield { topic, partition, records, leaderEpoch, highWatermark, bytes: batch.length };
    }
  }

  /** Like the iteration of the consumer, but leaves decompression to the caller. @internal */
  async *fetchedBatches(): AsyncGenerator<FetchedBatch, void, undefined> {
    try {
      await this.#assignOnce();
      this.#fetcher.startFetching();
      for (;;) {
        // A partition that gets more batches during its turn is added again, and so is visited again.
        for (const partition of this.#ready) {
          this.#ready.delete(partition);
          for (const batch of [...partition.batches]) {
            if (batch !== partition.batches[0]) break;
            yield batch;
            this.#fetcher.finishBatch(partition);
          }
          const { batches, error } = partition;
          // With an end, the other partitions are read first.
          if (error !== null && batches.length === 0 && !this.#hasEnd) this.#fail(error);
        }
        if (this.#failure !== null) throw this.#failure.error;
        if (this.#isClosed) return;
        if (this.#partitions.every(({ hasEnded, isFetching }) => hasEnded && !isFetching)) break;
        await this.#changed.promise;
      }
      for (const { error } of this.#partitions) if (error !== null) throw error;
    } finally {
      this.close();
    }
  }

  #wake(): void {
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
  }

  #assignOnce(): Promise<void> {
    this.#assigned ??= this.#retries.run(() => this.#assign());
    return this.#assigned;
  }

  async #assign(): Promise<void> {
    if (this.#isClosed) return;
    const network = this.#network;
    const names = [...new Set(this.#assignments.map(({ topic }) => topic))];
    const isCached = ({ topic, partition }: Assignment): boolean =>
      partition !== undefined && network.cachedTopic(topic)?.partitions[partition] !== undefined;
    if (!this.#assignments.every(isCached)) await network.cluster(names, undefined, 0);
    const starts = new Map<string, Required<Assignment> & { readonly from: StartAt }>();
    for (const { topic, partition: one, from = "earliest" } of this.#assignments) {
      const metadata = await network.topic(topic);
      if (one === undefined && !this.#hasEnd) this.#followed.set(topic, metadata);
      // This throws if the partition does not exist.
      if (one !== undefined && metadata.partitions[one] === undefined)
        await leaderOf(network, { topic, partition: one });
      for (const { partition } of one === undefined ? metadata.partitions : [{ partition: one }])
        starts.set(keyOf({ topic, partition }), { topic, partition, from: toStartAt(from) });
    }
    await this.#fetcher.loadTopics(names);
    for (const start of starts.values()) this.#fetcher.add(start);
    if (this.#followed.size > 0) this.#scheduleDiscovery();
  }

  #scheduleDiscovery(): void {
    if (this.#isClosed) return;
    this.#discoveryTimer = setTimeout(() => {
      this.#network
        .cluster([...this.#followed.keys()], undefined, 0)
        .catch((error: unknown) => isTransient(error) || this.#fail(error))
        .finally(() => {
          this.#followTopics();
          this.#scheduleDiscovery();
        });
    }, discoveryIntervalMs);
  }

  /** Adds new partitions. Fails if a topic was replaced, because the positions belong to the old one. */
  #followTopics(): void {
    for (const [topic, known] of this.#followed) {
      const current = this.#network.cachedTopic(topic) ?? known;
      if (current.topicId !== known.topicId) {
        const message = "was deleted and created again; start a new consumer";
        return this.#fail(
          new KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, `topic ${topic}`, message, false),
        );
      }
      if (current.partitions.length <= known.partitions.length) continue;
      this.#followed.set(topic, current);
      for (const { partition } of current.partitions.slice(known.partitions.length))
        if (!this.#fetcher.partitions.has(keyOf({ topic, partition })))
          this.#fetcher.add({ topic, partition, from: "earliest" });
    }
  }

  #fail(error: unknown): void {
    if (!this.#isClosed) this.#failure ??= { error };
    this.#fetcher.close();
    this.#wake();
  }
}
