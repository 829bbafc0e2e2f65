// Sends a producer's batches and handles the responses. A batch stays open until it can be sent, so a slow
// leader gets larger batches instead of a backlog of small ones. Batches for the same leader share a
// request. `pump` sends whatever is ready and runs after every state change.

import { setTimeout as sleep } from "node:timers/promises";
import { ErrorCode } from "../../base/error_code.ts";
import { noTopicId, none, partitionIndex } from "../../base/ids.ts";
import type { ResponseOf } from "../../../proto/schema.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { batchResendsMax } from "../../limits/limits.ts";
import { apis } from "../../wire/apis.ts";
import { batchCodec } from "../../wire/batch.ts";
import { requestOwnRules } from "../../wire/record_validation.ts";
import { activeNow } from "../network/clock.ts";
import { type Compression, compressBatch } from "../records/compression.ts";
import type { Connection } from "../network/connection.ts";
import {
  codeName,
  isRetriable,
  isStale,
  KafkaError,
  mayBeAppended,
  UnreachableError,
} from "../errors.ts";
import { backoffMs, type Network } from "../network/network.ts";
import { keyOf } from "../consumer/offsets.ts";
import {
  type Batch,
  batchesInFlightMax,
  type Identity,
  noIdentity,
  type PartitionQueue,
} from "./partition_queue.ts";
import type { ProducerOptions } from "./producer_options.ts";
import { ProducerBuffer, type Stored } from "./producer_buffer.ts";
import type { ProducerTopic } from "./producer_topic.ts";
import { trackedJobsOf } from "./tracked_jobs.ts";

const requestsPerLeaderMax = 5;
const requestBytesMax = 8 * 1024 * 1024;
/** Where batches grow, those in flight to a partition carry 12.5 MB/s, up to a round trip of 200 ms. */
const windowBytesPerMs = 12_500;
const grownBatchBytesMax = 512 * 1024;
const initBackoffMs = 250;
const unacknowledged: Stored = { baseOffset: -1, logAppendTimeMs: -1, keyedLog: null };
const acksOf = { all: -1, leader: 1, none: 0 } as const;

type PartitionResponse = ResponseOf<typeof apis.Produce>["topics"][number]["partitions"][number];
type Batches = readonly (readonly [PartitionQueue, Batch])[];

interface Leader {
  connection: Connection | null;
  opening: boolean;
  inFlight: number;
  failures: number;
  notBefore: number;
}

export class ProducerSender {
  readonly network: Network;
  readonly options: Required<ProducerOptions>;
  readonly buffer: ProducerBuffer;
  readonly topics = new Map<string, ProducerTopic>();
  identity: Identity = noIdentity;
  /** While a flush is waiting, no batch lingers. */
  flushCount = 0;
  /** Whether the user has set a timestamp. Only then can a record have expired before it is sent. */
  hasGivenTimestamps = false;
  /** Whether any record has needed a tracked queue. */
  hasTrackedJobs = false;
  readonly #leaders = new Map<number, Leader>();
  /** InitProducerId is in flight. Nothing is sent until it completes. */
  #isInitializing = false;
  #needsIdentity: boolean;
  #timer: NodeJS.Timeout | undefined;
  #wakeAt = Infinity;
  #immediate: NodeJS.Immediate | undefined;
  /** The Produce requests in flight, to all leaders. */
  #requestCount = 0;
  /** The shortest duration of a write. An average would also grow with the load. Null before the first. */
  #latencyMs: number | null = null;

  constructor(network: Network, options: Required<ProducerOptions>) {
    this.network = network;
    this.options = options;
    this.buffer = new ProducerBuffer(options.bufferBytes);
    this.#needsIdentity = options.acks === "all";
  }

  get queues(): PartitionQueue[] {
    return [...this.topics.values()].flatMap(({ queues }) => [...queues.values()]);
  }

  /**
   * The size at which a batch is closed. A leader deduplicates only five batches, so they must be larger to
   * keep a longer round trip busy.
   */
  get batchBytes(): number {
    const { batchBytes, growsBatches } = this.options;
    if (!growsBatches) return batchBytes;
    // A write takes a round trip to the leader, and one to its followers.
    const latencyMs = this.#latencyMs ?? 2 * this.network.roundTripMs;
    const needed = (windowBytesPerMs * latencyMs) / batchesInFlightMax;
    return Math.max(batchBytes, Math.min(needed, grownBatchBytesMax));
  }

  get compression(): Compression {
    return this.options.compression;
  }

  /** Requests the first producer ID beside the first topic's metadata. */
  onTopicAdded(): void {
    if (this.#needsIdentity && this.identity === noIdentity) this.#initProducerId();
  }

  /**
   * Schedules `pump` for a record that was added at `now`. A timer takes at least a millisecond, which is
   * longer than a write. So a record that must not linger leaves at the end of this turn, unless a request
   * is in flight. In that case, the response sends it, along with the records that follow meanwhile.
   */
  onRecordAdded(now: number): void {
    const { lingerMs } = this.options;
    if (lingerMs > 0 || this.#requestCount > 0) return this.#wake(now + lingerMs);
    this.#immediate ??= setImmediate(() => this.pump());
  }

  /** Schedules `pump` for `at`, unless it is already scheduled earlier. */
  #wake(at: number): void {
    if (at >= this.#wakeAt) return;
    clearTimeout(this.#timer);
    this.#wakeAt = at;
    this.#timer = setTimeout(() => this.pump(), Math.max(0, at - activeNow()));
  }

  /** Sends ready batches, expires old ones and schedules the next run, if any record is left. */
  pump(): void {
    clearTimeout(this.#timer);
    clearImmediate(this.#immediate);
    this.#immediate = undefined;
    this.#wakeAt = Infinity;
    const now = activeNow();
    let next = Infinity;
    const byLeader = new Map<number, PartitionQueue[]>();
    for (const topic of this.topics.values()) {
      for (const queue of topic.queues.values()) {
        const oldest = queue.oldest;
        if (oldest === null) continue;
        const leader = topic.leaders[queue.partition]?.leader ?? -1;
        const watchAt = oldest + this.options.deliveryTimeoutMs / 2;
        if (queue.partition >= topic.leaders.length) this.#failRemoved(queue, topic.leaders.length);
        else if (now >= watchAt) this.#expireUnlessMoving(queue, leader, now);
        if (queue.isEmpty) continue;
        next = Math.min(next, Math.max(now + 100, watchAt));
        const dueAt = this.#dueAt(queue);
        if (dueAt > now) next = Math.min(next, dueAt);
        if (dueAt > now && !queue.hasReady) continue;
        if (queue.notBefore > now) next = Math.min(next, queue.notBefore);
        if (leader >= 0) {
          const queues = byLeader.get(leader);
          if (queues === undefined) byLeader.set(leader, [queue]);
          else queues.push(queue);
        } else if (topic.isLoading) continue;
        else if (now - topic.requestedAt > 100) topic.reload();
        else next = Math.min(next, topic.requestedAt + 101);
      }
    }
    if (!this.#needsIdentity)
      for (const [id, queues] of byLeader)
        next = Math.min(next, this.#sendToLeader(id, queues, now));
    else if (this.queues.some(({ isEmpty }) => !isEmpty)) this.#initProducerId();
    this.#wake(next);
  }

  /** When the open batch has lingered for long enough. Infinite if there is none. */
  #dueAt(queue: PartitionQueue): number {
    return queue.openUntil(this.flushCount > 0 ? 0 : this.options.lingerMs) ?? Infinity;
  }

  /** Sends batches to one leader and returns the time of the next attempt. */
  #sendToLeader(id: number, queues: PartitionQueue[], now: number): number {
    let leader = this.#leaders.get(id);
    if (leader === undefined) {
      leader = { connection: null, opening: false, inFlight: 0, failures: 0, notBefore: 0 };
      this.#leaders.set(id, leader);
    }
    if (leader.connection === null || leader.connection.isClosed) {
      if (leader.opening) return Infinity;
      if (leader.notBefore > now) return leader.notBefore;
      this.#open(id, leader);
      return Infinity;
    }
    while (leader.inFlight < requestsPerLeaderMax) {
      const batches: (readonly [PartitionQueue, Batch])[] = [];
      let bytes = 0;
      // A request may not have room for every partition, so the longest wait goes first.
      if (this.buffer.bytes > requestBytesMax) queues.sort((a, b) => a.unsentSince - b.unsentSince);
      for (const queue of queues) {
        if (bytes >= requestBytesMax) break;
        if (!queue.hasReady && this.#dueAt(queue) <= now && queue.canSend(id, now))
          queue.seal(this.options.compression);
        const batch = queue.take(id, now);
        if (batch === null) continue;
        batches.push([queue, batch]);
        bytes += batch.bytes.length;
      }
      if (batches.length === 0) break;
      this.#send(leader, leader.connection, batches);
    }
    return Infinity;
  }

  #open(id: number, leader: Leader): void {
    leader.opening = true;
    this.network
      .node(id, "produce")
      .then(async (connection) => {
        // A paused node would read the write after it was sent again, and only sequences make that safe.
        if (this.options.acks !== "all") await connection.established;
        leader.connection = connection;
        leader.failures = 0;
      })
      .catch(() => {
        // The node's partitions may have new leaders.
        leader.notBefore = activeNow() + backoffMs(leader.failures);
        leader.failures += 1;
        for (const topic of this.topics.values())
          if (topic.leaders.some((each) => each.leader === id)) topic.reload();
      })
      .finally(() => {
        leader.opening = false;
        this.pump();
      });
  }

  #send(leader: Leader, connection: Connection, batches: Batches): void {
    leader.inFlight += 1;
    this.#requestCount += 1;
    const sentAt = activeNow();
    this.#request(connection, batches)
      .then((responses) => {
        // A rejection does not wait for the followers.
        if (responses.some(({ errorCode }) => errorCode === ErrorCode.NONE))
          this.#latencyMs = Math.min(this.#latencyMs ?? Infinity, activeNow() - sentAt);
        // All batches of a request get the same jitter, so that they share a request again.
        const jitter = Math.random();
        for (const [i, [queue, batch]] of batches.entries()) {
          const response = responses[i];
          if (response === undefined) this.#deliver(queue, batch, unacknowledged);
          else this.#handleResponse(queue, batch, response, retryAt(batch, jitter));
        }
      })
      .catch((error: unknown) => this.#handleFailure(connection, batches, error))
      .finally(() => {
        leader.inFlight -= 1;
        this.#requestCount -= 1;
        this.pump();
      });
  }

  /** Returns the response for each batch, or none for acks=0. */
  async #request(connection: Connection, batches: Batches): Promise<PartitionResponse[]> {
    // Without a response, the valid records of a rejected batch could not be sent again.
    if (this.hasGivenTimestamps && this.options.acks !== "none")
      for (const [, batch] of batches) requestOwnRules(batch.bytes);
    const byTopic = Map.groupBy(batches, ([queue]) => queue.topic);
    const marked = this.hasTrackedJobs ? [...byTopic.values()].flat() : [];
    const request = {
      transactionalId: null,
      acks: acksOf[this.options.acks],
      // The leader waits this long for its replicas. Its error names the cause, so it should come first.
      timeoutMs: Math.ceil(connection.timeoutMs / 2),
      topics: [...byTopic].map(([name, each]) => ({
        name,
        topicId: noTopicId,
        partitions: each.map(([queue, batch]) => ({
          index: partitionIndex(queue.partition),
          records: batch.bytes,
        })),
      })),
      conditions: [],
      trackedJobs: trackedJobsOf(marked.map(([, { callbacks }]) => callbacks)),
    };
    const version = connection.versionOf(apis.Produce, 12);
    if (request.acks === 0)
      return connection.sendWithoutResponse(apis.Produce, version, request).then(() => []);
    const response = await connection.request(apis.Produce, version, request);
    const byKey = new Map<string, PartitionResponse>();
    for (const { name: topic, partitions } of response.topics)
      for (const each of partitions) byKey.set(keyOf({ topic, partition: each.index }), each);
    return batches.map(([queue]) => {
      const found = byKey.get(keyOf(queue));
      if (found !== undefined) return found;
      throw new UnreachableError(connection.address, "omitted a partition from its response");
    });
  }

  #handleResponse(
    queue: PartitionQueue,
    batch: Batch,
    response: PartitionResponse,
    notBefore: number,
  ): void {
    const { errorCode: code, errorMessage, recordErrors } = response;
    if (code === ErrorCode.NONE || code === ErrorCode.DUPLICATE_SEQUENCE_NUMBER) {
      this.#deliver(queue, batch, response);
      return;
    }
    batch.lastError = code;
    if (code === ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER && this.options.acks === "all") {
      if (queue.isExpected(batch)) this.#needsIdentity = true;
      queue.retry(batch, false, notBefore);
    } else if (
      code === ErrorCode.INVALID_PRODUCER_EPOCH ||
      code === ErrorCode.UNKNOWN_PRODUCER_ID
    ) {
      this.#needsIdentity = true;
      queue.retry(batch, false, notBefore);
    } else if (isRetriable(code)) {
      if (isStale(code)) this.topics.get(queue.topic)?.reload();
      const isRedirected = this.#followHint(queue, batch, response);
      queue.retry(batch, mayBeAppended(code), isRedirected ? 0 : notBefore);
    } else if (code === ErrorCode.MESSAGE_TOO_LARGE && batch.count > 1 && !batch.isInDoubt) {
      queue.split(batch, this.options.compression);
    } else if (code === ErrorCode.MESSAGE_TOO_LARGE && this.#compress(batch)) {
      queue.retry(batch, false, 0);
    } else if (recordErrors.length > 0 && !batch.isInDoubt && batch.attempts <= batchResendsMax) {
      this.#rejectRecords(queue, batch, response);
    } else {
      const message = errorMessage ?? recordErrors[0]?.message ?? null;
      this.#reject(queue, batch, new KafkaError(code, keyOf(queue), message));
    }
  }

  /**
   * Adopts the leader that the response names (KIP-951), and returns whether to retry at once. A batch
   * does so once per epoch, because stale metadata can send it back to the old leader.
   */
  #followHint(
    { topic, partition }: PartitionQueue,
    batch: Batch,
    response: PartitionResponse,
  ): boolean {
    const { leaderId: leader, leaderEpoch } = response.currentLeader;
    const leaders = this.topics.get(topic)?.leaders ?? [];
    const known = leaders[partition];
    if (known === undefined || leader < 0 || leaderEpoch < known.leaderEpoch) return false;
    leaders[partition] = { leader, leaderEpoch };
    if (leaderEpoch <= batch.hintedEpoch) return false;
    batch.hintedEpoch = leaderEpoch;
    return true;
  }

  /** Returns whether the batch has become smaller. */
  #compress(batch: Batch): boolean {
    const { bytes } = batch;
    if (this.options.compressesOversized && batchCodec(bytes) === Codec.none)
      batch.bytes = compressBatch(bytes, "zstd");
    return batch.bytes !== bytes;
  }

  #handleFailure(connection: Connection, batches: Batches, error: unknown): void {
    const jitter = Math.random();
    for (const [queue, batch] of batches) {
      // A login can fail at a node that has yet to learn of the user.
      if (error instanceof UnreachableError || !connection.isEstablished) {
        this.topics.get(queue.topic)?.reload();
        queue.retry(batch, error instanceof UnreachableError, retryAt(batch, jitter));
      } else this.#reject(queue, batch, error);
    }
  }

  #deliver(queue: PartitionQueue, batch: Batch, stored: Stored): void {
    queue.complete(batch);
    this.buffer.deliver(queue, batch, stored);
  }

  #reject(queue: PartitionQueue, batch: Batch, error: unknown): void {
    queue.drop(batch);
    this.#abandon(batch);
    this.buffer.fail(batch, error);
  }

  /** Fails the records that the leader has named, and sends the others again. */
  #rejectRecords(queue: PartitionQueue, batch: Batch, response: PartitionResponse): void {
    const { errorCode, errorMessage, recordErrors } = response;
    const messages = new Map(recordErrors.map((each) => [each.batchIndex, each.message]));
    const invalid = [...batch.callbacks.keys()].filter((i) => messages.has(i));
    if (invalid.length === batch.count) queue.drop(batch);
    else queue.exclude(batch, new Set(invalid), this.options.compression);
    this.buffer.bytes -= batch.reserved;
    for (const [message, indexes] of Map.groupBy(invalid, (i) => messages.get(i) ?? errorMessage)) {
      const callbacks = indexes.map((i) => batch.callbacks[i] ?? null);
      this.buffer.fail(
        { reserved: 0, callbacks },
        new KafkaError(errorCode, keyOf(queue), message),
      );
    }
  }

  /**
   * Later batches reuse the sequences of a dropped batch. If that batch may have been appended, the
   * leader would acknowledge them as duplicates without storing them, so they need a new producer
   * ID.
   */
  #abandon(batch: Batch): void {
    if (batch.isInDoubt) this.#needsIdentity ||= this.options.acks === "all";
  }

  /** A backlog can take a slow link longer than the delivery timeout. */
  #expireUnlessMoving(queue: PartitionQueue, leaderId: number, now: number): void {
    const { deliveryTimeoutMs, timesOutOnlyIfStalled } = this.options;
    const leader = this.#leaders.get(leaderId);
    const isMoving = leader !== undefined && leader.inFlight > 0 && !leader.connection?.isOverdue;
    if (timesOutOnlyIfStalled && isMoving && !queue.hasFailed) queue.movedAt = now;
    if (now - queue.movedAt > deliveryTimeoutMs) this.#expire(queue, now - deliveryTimeoutMs);
  }

  /** Fails the batches that were created before `before`, and are not in flight. */
  #expire(queue: PartitionQueue, before: number, error?: KafkaError): void {
    if ((queue.openUntil(0) ?? Infinity) < before) queue.seal(this.options.compression);
    const expired = queue.expire(before);
    for (const batch of expired) this.#abandon(batch);
    for (const batch of expired) {
      const cause = `${batch.count} records not delivered in time`;
      this.buffer.fail(batch, error ?? undelivered(queue, batch, cause));
    }
  }

  /** Moving the records to other partitions could put them after later records with their keys. */
  #failRemoved(queue: PartitionQueue, count: number): void {
    const message = `the topic was created again with ${count} partitions; send the record again`;
    this.#expire(
      queue,
      Infinity,
      new KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, keyOf(queue), message),
    );
  }

  /**
   * Requests a new producer ID once no batch is in flight. Batches that may have been appended
   * under the old ID fail, because resending them could create duplicates.
   */
  #initProducerId(): void {
    if (this.#isInitializing || this.queues.some(({ inFlight }) => inFlight > 0)) return;
    this.#isInitializing = true;
    newIdentity(this.network)
      .then((identity) => {
        this.identity = identity;
        for (const queue of this.queues) {
          for (const batch of queue.takeInDoubt())
            this.buffer.fail(batch, undelivered(queue, batch, "the producer ID was reset"));
          queue.setIdentity(identity);
        }
        // Cleared last, because a callback above may flush.
        this.#needsIdentity = false;
      })
      .catch((error: unknown) => {
        if (!(error instanceof KafkaError) || error.retriable) return sleep(initBackoffMs);
        // The error is not retriable, so fail all queued records.
        for (const queue of this.queues) this.#expire(queue, Infinity, error);
        return null;
      })
      .finally(() => {
        this.#isInitializing = false;
        this.pump();
      });
  }
}

export async function newIdentity(network: Network): Promise<Identity> {
  const { errorCode, producerId, producerEpoch } = await network.withRetries(() =>
    network.lookUpAtAny((connection) =>
      connection.call("InitProducerId", {
        transactionalId: null,
        transactionTimeoutMs: 60_000,
        producerId: none,
        producerEpoch: -1,
      }),
    ),
  );
  if (errorCode !== ErrorCode.NONE) throw new KafkaError(errorCode, "InitProducerId");
  return { producerId, producerEpoch };
}

/** The time before which a failed batch is not retried. */
function retryAt({ attempts }: Batch, jitter: number): number {
  return activeNow() + backoffMs(attempts - 1, jitter);
}

function undelivered(queue: PartitionQueue, batch: Batch, cause: string): UnreachableError {
  const fate = batch.isInDoubt ? "whether they were appended is unknown" : "they were not appended";
  const lastError = batch.lastError === 0 ? null : codeName(batch.lastError);
  const suffix = lastError === null ? sizeHintOf(batch) : `; the last error was ${lastError}`;
  return new UnreachableError(keyOf(queue), `${cause}; ${fate}${suffix}`, lastError);
}

/** A broker sends no error for a request above its limit, but closes the connection. */
function sizeHintOf({ isInDoubt, bytes }: Batch): string {
  if (!isInDoubt || bytes.length <= requestBytesMax) return "";
  return `; the batch has ${bytes.length} bytes, so if the leader logs request-too-large, send smaller records or raise the setting that it names`;
}
