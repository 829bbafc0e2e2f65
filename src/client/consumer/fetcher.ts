// Fetches a set of partitions that can change, for a `Consumer` or a `GroupWorker`. It keeps one fetch in
// flight per leader, and buffers a bounded amount of data in its partitions. An error that is not to be
// retried ends only its partition, and the reader decides what follows.
//
// `#advance` starts requests and runs after every state change. It never waits. It uses the last known
// leaders, and lookups run in the background, so an unavailable partition delays no other.
//
// A partition whose copyset varies along the log is read directly from the replicas, over separate
// connections (lanes). Its fetches move from node to node and would otherwise queue behind the long
// polls of other partitions.

import { ErrorCode } from "../../base/error_code.ts";
import { none, noTopicId, type TopicId } from "../../base/ids.ts";
import type { ResponseOf } from "../../../proto/schema.ts";
import { apis } from "../../wire/apis.ts";
import { buildFetchRequest } from "../../wire/fetch_request.ts";
import { BatchFilter, defaultIsolation } from "../../wire/markers.ts";
import { activeNow } from "../network/clock.ts";
import { firstConsumerLimit, nextConsumerLimit } from "../network/fetch_size.ts";
import type { ConsumerOptions, StartAt } from "./consumer_options.ts";
import { Copysets } from "./copysets.ts";
import { isRetriable, isTransient, isUnknownTopic, KafkaError } from "../errors.ts";
import type { FetchedBatch } from "../records/fetched_batch.ts";
import { FetchedPartition } from "./fetched_partition.ts";
import { describeOversizedBatch } from "../admin/health.ts";
import { backoffMs, gapsOf, type Network, type Purpose } from "../network/network.ts";
import {
  epochEndOf,
  keyOf,
  type ListedOffset,
  listOffsetsAt,
  type PartitionId,
  Time,
  type TimeQuery,
} from "./offsets.ts";
import type { RetryOptions, RetryPolicy } from "./retry_policy.ts";

interface FetcherOptions extends Omit<ConsumerOptions, keyof RetryOptions | "onOutOfRange"> {
  /** With "stop-at-gap", a position below `logStart` ends its partition, and one beyond the end is reset. */
  readonly onOutOfRange?: NonNullable<ConsumerOptions["onOutOfRange"]> | "stop-at-gap";
  /** No partition is fetched while all of them buffer this much. Default `fetchBytes`. */
  readonly bufferBytes?: number;
  /** A partition is not fetched while it buffers this much. Default: no limit. */
  readonly partitionBufferBytes?: number;
  /** See `BatchFilter`. */
  readonly skipsRedriven?: boolean;
}

/** Partitions that share one request: ListOffsets if the purpose is "admin", or else Fetch. */
interface FetchGroup {
  readonly node: number;
  readonly purpose: Purpose;
  readonly partitions: FetchedPartition[];
}

type PartitionResponse = ResponseOf<typeof apis.Fetch>["responses"][number]["partitions"][number];

/** The first version of Fetch with `lastFetchedEpoch`. */
const divergenceVersion = 12;
const lanesMax = 8;
/** A long poll of the other partitions delays a full one that gets room again. */
const pausedWaitMs = 100;

export class Fetcher {
  readonly #network: Network;
  readonly #options: Required<FetcherOptions>;
  readonly #retries: RetryPolicy;
  readonly #onChange: (partitions: readonly FetchedPartition[]) => void;
  /** A fetcher without an end has its own connections, because its long polls block them. */
  readonly #purpose: `fetch${string}`;
  /** The same for all partitions, so that those that fail together share a request again. */
  readonly #jitter = Math.random();
  readonly #copysets: Copysets;
  readonly #partitions = new Map<string, FetchedPartition>();
  /** The topics that are being looked up, and the connections that have a request. */
  readonly #refreshing = new Set<string>();
  readonly #busy = new Set<string>();
  /** The bytes per fetch that the link to each node allows. */
  readonly #linkLimits = new Map<number, number>();
  #bufferedBytes = 0;
  #hasFullPartition = false;
  #hasNewPartitions = false;
  #servedCount = 0;
  #timer: NodeJS.Timeout | undefined;
  #state: "positioning" | "fetching" | "closed" = "positioning";

  /** `onChange` gets the partitions that may have a new position, batch or error. */
  constructor(
    network: Network,
    options: FetcherOptions,
    retries: RetryPolicy,
    onChange: (partitions: readonly FetchedPartition[]) => void,
  ) {
    const fetchBytes = options.fetchBytes ?? 16 * 1024 * 1024;
    this.#network = network;
    this.#retries = retries;
    this.#onChange = onChange;
    this.#purpose = options.untilEnd ? "fetch" : `fetch ${crypto.randomUUID()}`;
    this.#options = {
      skipsRedriven: options.skipsRedriven ?? false,
      untilEnd: options.untilEnd ?? false,
      onOutOfRange: options.onOutOfRange ?? "throw",
      maxWaitMs: options.maxWaitMs ?? 500,
      fetchBytes,
      partitionBytes: options.partitionBytes ?? 1024 * 1024,
      bufferBytes: options.bufferBytes ?? fetchBytes,
      partitionBufferBytes: options.partitionBufferBytes ?? Infinity,
      rack: options.rack ?? null,
      isolation: options.isolation ?? defaultIsolation,
    };
    this.#copysets = new Copysets(network, this.#options.rack);
  }

  /** By `keyOf`. */
  get partitions(): ReadonlyMap<string, FetchedPartition> {
    return this.#partitions;
  }

  /** Looks up the leaders and copysets of topics whose partitions are about to be added. */
  async loadTopics(names: readonly string[]): Promise<void> {
    await Promise.all(
      names.flatMap((name) => [this.#network.topic(name), this.#copysets.load(name)]),
    );
  }

  /** Either all partitions of a fetcher have a `topicId`, or none. */
  add(
    start: PartitionId & { readonly topicId?: TopicId; readonly from: StartAt },
  ): FetchedPartition {
    const partition = new FetchedPartition(start, start.from, this.#partitions.size % lanesMax);
    this.#partitions.set(partition.key, partition);
    // Partitions that are added together share their requests.
    if (!this.#hasNewPartitions) queueMicrotask(() => this.#advance());
    this.#hasNewPartitions = true;
    return partition;
  }

  remove(partitions: readonly FetchedPartition[]): void {
    for (const partition of partitions) {
      partition.isRemoved = true;
      this.#partitions.delete(partition.key);
      this.#dropBatches(partition);
    }
    this.#advance();
  }

  /** Until this call, the fetcher only looks up the start offsets. */
  startFetching(): void {
    if (this.#state === "positioning") this.#state = "fetching";
    this.#advance();
  }

  /** Drops the partition's first batch, which makes room for more. */
  finishBatch(partition: FetchedPartition): void {
    const { bufferBytes, partitionBufferBytes } = this.#options;
    const size = partition.batches.shift()?.batch.length ?? 0;
    const fallsBelow = (bytes: number, limit: number) => bytes >= limit && bytes - size < limit;
    const makesRoom =
      fallsBelow(this.#bufferedBytes, bufferBytes) ||
      fallsBelow(partition.bytes, partitionBufferBytes);
    partition.bytes -= size;
    this.#bufferedBytes -= size;
    if (makesRoom) this.#advance();
  }

  /** Ends a partition at its first batch, which cannot be decoded, although later ones were fetched. */
  rejectBatch(batch: FetchedBatch, error: unknown): void {
    const partition = this.#partitions.get(keyOf(batch));
    if (partition === undefined) return;
    partition.position = batch.from;
    partition.error = toError(error);
    this.#dropBatches(partition);
    this.#advance();
  }

  /** Continues a partition that has stopped at a gap. */
  skipGap(partition: FetchedPartition): void {
    partition.position = partition.logStart;
    partition.error = null;
    this.#advance();
  }

  close(): void {
    this.#state = "closed";
    clearTimeout(this.#timer);
    if (!this.#options.untilEnd) this.#network.disconnect(this.#purpose);
  }

  #dropBatches(partition: FetchedPartition): void {
    this.#bufferedBytes -= partition.bytes;
    partition.bytes = 0;
    partition.batches.length = 0;
  }

  /** Sends a request on every idle connection that has partitions to serve. */
  #advance(): void {
    if (this.#state === "closed") return;
    const { bufferBytes, partitionBufferBytes } = this.#options;
    const canFetch = this.#state === "fetching" && this.#bufferedBytes < bufferBytes;
    this.#hasFullPartition = false;
    this.#hasNewPartitions = false;
    const now = activeNow();
    let next = Infinity;
    const groups = new Map<string, FetchGroup>();
    const leaderless: FetchedPartition[] = [];
    for (const partition of this.#partitions.values()) {
      if (partition.isFetching || partition.hasEnded) continue;
      const isFull = partition.bytes >= partitionBufferBytes;
      this.#hasFullPartition ||= isFull;
      if (partition.from === null && (isFull || !canFetch)) continue;
      if (partition.notBefore <= now && !this.#route(partition, groups)) leaderless.push(partition);
      if (partition.notBefore > now) next = Math.min(next, partition.notBefore);
    }
    for (const [key, group] of groups) if (!this.#busy.has(key)) this.#send(key, group);
    clearTimeout(this.#timer);
    if (next < Infinity) this.#timer = setTimeout(() => this.#advance(), Math.max(1, next - now));
    if (leaderless.length > 0) this.#onChange(leaderless);
  }

  #leaderOf({ topic, partition }: PartitionId): number {
    return this.#network.cachedTopic(topic)?.partitions[partition]?.leader ?? -1;
  }

  /** Adds the partition to the group of its node. If it has no leader, backs off and returns false. */
  #route(partition: FetchedPartition, groups: Map<string, FetchGroup>): boolean {
    let node = this.#leaderOf(partition);
    if (node < 0) {
      this.#retry([partition], new KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, partition.key));
      return false;
    }
    let purpose: Purpose = "admin";
    if (partition.from === null) {
      ({ node, epoch: partition.epoch } = this.#copysets.sourceOf(
        partition,
        partition.position,
        node,
      ));
      purpose = partition.epoch < 0 ? this.#purpose : `${this.#purpose} ${partition.lane}`;
    }
    const key = `${purpose} ${node}`;
    const group = groups.get(key);
    if (group === undefined) groups.set(key, { node, purpose, partitions: [partition] });
    else group.partitions.push(partition);
    return true;
  }

  #send(key: string, group: FetchGroup): void {
    const { node, purpose, partitions } = group;
    this.#busy.add(key);
    for (const partition of partitions) partition.isFetching = true;
    void (purpose === "admin" ? this.#lookUpPositions(group) : this.#fetch(group))
      .catch((error: unknown) => {
        this.#copysets.avoid(node);
        this.#retry(partitions, error);
      })
      .finally(() => {
        this.#busy.delete(key);
        for (const partition of partitions) partition.isFetching = false;
        if (this.#state !== "closed") this.#onChange(partitions);
        this.#advance();
      });
  }

  async #lookUpPositions({ node, partitions }: FetchGroup): Promise<void> {
    if (this.#state === "fetching") this.#network.connectAhead(node, this.#purpose);
    const list = (queries: readonly TimeQuery[]) =>
      listOffsetsAt(this.#network, node, queries, this.#options.isolation);
    const [starts, ends] = await Promise.all([
      list(
        partitions.map(({ topic, partition }) => ({ topic, partition, timestamp: Time.earliest })),
      ),
      list(
        partitions.map(({ topic, partition }) => ({ topic, partition, timestamp: Time.latest })),
      ),
    ]);
    const timed = partitions.flatMap(({ topic, partition, from }) =>
      from !== null && typeof from === "object" && "timestamp" in from
        ? [{ topic, partition, timestamp: from.timestamp }]
        : [],
    );
    const byTime = timed.length > 0 ? await list(timed) : null;
    for (const partition of partitions) {
      const { key } = partition;
      try {
        const start = resultIn(starts, key).offset;
        const { offset: end, leaderEpoch } = resultIn(ends, key);
        const atTime = byTime?.has(key) ? resultIn(byTime, key).offset : -1;
        partition.gaps = gapsOf(this.#network.cachedTopic(partition.topic), partition.partition);
        partition.resolveStart(start, end, leaderEpoch, atTime);
        if (this.#options.untilEnd) partition.end ??= end;
        if (!partition.isOutOfRange) continue;
        partition.isOutOfRange = false;
        if (partition.position < start) throw new KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, key);
        partition.position = Math.min(partition.position, end);
      } catch (error) {
        this.#retry([partition], error);
      }
    }
  }

  async #fetch({ node, purpose, partitions }: FetchGroup): Promise<void> {
    const connection = await this.#network.node(node, purpose);
    // The connection may have been opened after `close`.
    if (this.#state === "closed") return this.close();
    const usesIds = partitions[0]?.topicId !== null;
    const { fetchBytes, partitionBytes, isolation } = this.#options;
    const maxWaitMs = Math.min(
      this.#options.maxWaitMs,
      this.#hasFullPartition ? pausedWaitMs : Infinity,
    );
    const byTopic = inFetchOrder(partitions);
    const version = connection.versionOf(apis.Fetch, usesIds ? 13 : 12);
    if (version < divergenceVersion) for (const each of partitions) each.positionEpoch = none;
    const topics = [...byTopic.values()].map((each) => ({
      name: each[0]?.topic ?? "",
      id: each[0]?.topicId ?? noTopicId,
      partitions: each,
    }));
    const linkLimit = this.#linkLimits.get(node) ?? firstConsumerLimit;
    const limits = { maxBytes: Math.min(fetchBytes, linkLimit), partitionMaxBytes: partitionBytes };
    const response = await connection.request(
      apis.Fetch,
      version,
      buildFetchRequest(topics, { ...limits, maxWaitMs, isolation }),
      maxWaitMs + connection.timeoutMs,
    );
    this.#linkLimits.set(node, nextConsumerLimit(linkLimit, connection.lastFetch));
    if (response.errorCode !== ErrorCode.NONE) throw new KafkaError(response.errorCode, "fetch");
    for (const { topic, topicId, partitions: results } of response.responses) {
      const requested = byTopic.get(usesIds ? topicId : topic) ?? [];
      const byIndex = new Map(requested.map((each) => [each.partition, each]));
      for (const result of results) {
        const partition = byIndex.get(result.partitionIndex);
        if (partition === undefined || partition.hasEnded) continue;
        try {
          const { errorCode, divergingEpoch } = result;
          if (errorCode !== ErrorCode.NONE) await this.#handleError(partition, errorCode, node);
          else if (divergingEpoch.endOffset < 0) this.#read(partition, result);
          // The log need not list an epoch that has no records.
          else if (divergingEpoch.endOffset >= partition.position)
            partition.positionEpoch = divergingEpoch.epoch;
          else await this.#handleDivergence(partition, node);
        } catch (error) {
          this.#retry([partition], error);
        }
      }
    }
  }

  #read(partition: FetchedPartition, response: PartitionResponse): void {
    partition.endFailures();
    const isCommitted = this.#options.isolation === "read_committed";
    const end = isCommitted ? response.lastStableOffset : response.highWatermark;
    // A follower may not know the last stable offset yet.
    if (end >= 0) partition.highWatermark = end;
    if (response.records === null) return;
    const { position, bytes } = partition;
    try {
      const epoch = partition.append(
        response.records,
        new BatchFilter(response.abortedTransactions, this.#options.skipsRedriven),
      );
      if (this.#copysets.isStale(partition, epoch)) this.#refresh(partition.topic);
    } finally {
      this.#bufferedBytes += partition.bytes - bytes;
      if (partition.position > position) partition.servedOrder = ++this.#servedCount;
    }
  }

  /**
   * `node` has reported that the log has lost records below the position (KIP-320). The leader must
   * confirm that, because `node` may have become a follower that lags.
   * @throws an error, unless `onOutOfRange` lets the partition continue with the records that replace them.
   */
  async #handleDivergence(partition: FetchedPartition, node: number): Promise<void> {
    const { key, position, positionEpoch } = partition;
    const end = await epochEndOf(this.#network, partition, positionEpoch);
    if (end < 0 || end >= position) {
      this.#copysets.avoid(node);
      throw new KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, key);
    }
    if (this.#options.onOutOfRange === "throw") {
      const message = `offset ${position} cannot be read: a recovery, a restore or an unclean election has lost the records from offset ${end} on, and new records get their offsets; start again at offset ${end}`;
      throw new KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, key, message, false);
    }
    partition.position = end;
  }

  /** @throws the error, unless `onOutOfRange` says where to continue. */
  async #handleError(partition: FetchedPartition, code: number, node: number): Promise<void> {
    const { key, position, epoch } = partition;
    const message = `offset ${position} cannot be read`;
    // The leader reports corruption only after trying every replica. A follower's may be local.
    const isUnrecoverable = code === ErrorCode.CORRUPT_MESSAGE && epoch < 0;
    const { onOutOfRange } = this.#options;
    if (code === ErrorCode.OFFSET_OUT_OF_RANGE && onOutOfRange === "stop-at-gap") {
      partition.from = { offset: position };
      partition.isOutOfRange = true;
    } else if (
      code === ErrorCode.OFFSET_OUT_OF_RANGE &&
      (onOutOfRange === "earliest" || onOutOfRange === "latest")
    ) {
      partition.from = position > partition.highWatermark ? "latest" : onOutOfRange;
    } else if (isRetriable(code) && !isUnrecoverable) {
      // Every node would reject a stale epoch, so that is no reason to avoid this one.
      if (epoch >= 0 && code !== ErrorCode.FENCED_LEADER_EPOCH) this.#copysets.avoid(node);
      throw new KafkaError(code, key, message);
    } else if (code === ErrorCode.UNKNOWN_SERVER_ERROR) {
      const reason = await describeOversizedBatch(this.#network, node, key, position);
      throw new KafkaError(code, key, reason === null ? message : `${message}: ${reason}`, false);
    } else {
      throw new KafkaError(code, key, message, false);
    }
  }

  /** Backs the partitions off, or ends them if the error is not to be retried. */
  #retry(partitions: readonly FetchedPartition[], error: unknown): void {
    const now = activeNow();
    for (const partition of partitions) {
      if (this.#state === "closed" || partition.hasEnded) continue;
      partition.failingSince ||= now;
      if (this.#retries.admit(error, now - partition.failingSince)) {
        partition.notBefore = now + backoffMs(partition.failures, this.#jitter);
        partition.failures += 1;
        this.#refresh(partition.topic);
      } else partition.error = toError(error);
    }
  }

  /** Reloads the topic's leaders and copysets in the background. A new leader ends a backoff. */
  #refresh(topic: string): void {
    if (this.#refreshing.has(topic)) return;
    this.#refreshing.add(topic);
    const partitions = [...this.#partitions.values()].filter((each) => each.topic === topic);
    const leaders = partitions.map((each) => this.#leaderOf(each));
    void Promise.all([this.#network.refresh(topic), this.#copysets.load(topic)])
      .catch((error: unknown) => {
        // Each failing partition has its own deadline, and a group revokes those of a deleted topic.
        if (isTransient(error) || (isUnknownTopic(error) && partitions[0]?.topicId !== null))
          return;
        for (const each of partitions) if (!each.hasEnded) each.error = toError(error);
      })
      .finally(() => {
        this.#refreshing.delete(topic);
        for (const [i, each] of partitions.entries())
          if (this.#leaderOf(each) !== leaders[i]) each.notBefore = 0;
        if (this.#state !== "closed") this.#onChange(partitions);
        this.#advance();
      });
  }
}

/**
 * Groups the partitions by their topic's ID, or else its name. The broker fills a response in request
 * order (KIP-74), so the topic that last returned records goes last, and so does such a partition within
 * its topic.
 */
function inFetchOrder(partitions: readonly FetchedPartition[]): Map<string, FetchedPartition[]> {
  const sorted = partitions.toSorted((a, b) => a.servedOrder - b.servedOrder);
  const orderOf = (each: FetchedPartition[]): number => each.at(-1)?.servedOrder ?? 0;
  const byTopic = [...Map.groupBy(sorted, ({ topic, topicId }) => topicId ?? topic)];
  return new Map(byTopic.sort(([, a], [, b]) => orderOf(a) - orderOf(b)));
}

/** @throws the partition's error. */
function resultIn(
  results: ReadonlyMap<string, ListedOffset | KafkaError>,
  key: string,
): ListedOffset {
  const result = results.get(key) ?? new KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, key);
  if (result instanceof KafkaError) throw result;
  return result;
}

function toError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error));
}
