// A Kafka client for Node and Bun. A service uses the topics and queues of `topic.ts`, whose handlers run
// in `group_worker.ts` and `queue_worker.ts`. Below those are the producer, the consumer and the admin
// client, which share the connections and the metadata cache of one `Network`.

/// <reference lib="esnext.disposable" preserve="true" />

import { Admin } from "./admin/admin.ts";
import type { ClientOptions } from "./client_options.ts";
import type { ErasureHost } from "../admin/admin.ts";
import { erasureHostOf } from "./keys/erasures.ts";
import { ConditionalWrites } from "./keys/conditional_writes.ts";
import { Consumer } from "./consumer/consumer.ts";
import type { Assignment, ConsumerOptions } from "./consumer/consumer_options.ts";
import type { KafkaError } from "./errors.ts";
import type { Position } from "./consumer/fetched_partition.ts";
import { GroupWorker } from "./group/group_worker.ts";
import { type Handler, HandlerRunner } from "./consumer/attempt.ts";
import { LinkRequests } from "./links.ts";
import { Network, networkOptionsOf } from "./network/network.ts";
import type { ConsumeOptions } from "./group/partition_worker.ts";
import { Producer } from "./producer/producer.ts";
import type { ProducerOptions } from "./producer/producer_options.ts";
import { QueueWorker, type WorkOptions } from "./queue/queue_worker.ts";
import { Queue, type QueueOptions } from "./queue/queue.ts";
import { Topic, type TopicHost, type Worker } from "./topic.ts";
import { type Schema, ValueCodec, type ValueOptions } from "./records/values.ts";

export type { HealthReport } from "./admin/health.ts";
export type { CompactionStatus, TopicStorage } from "../admin/admin.ts";
export type {
  CommittedOffset,
  ConfigEntry,
  ConfigOwner,
  CreatedTopic,
  EntityQuotas,
  PendingDeadLetters,
  GroupDescription,
  GroupLag,
  GroupMember,
  GroupSummary,
  LagReport,
  NewTopic,
  JobEffect,
  QueueListing,
  QueueRemoval,
  QueueSummary,
  Reset,
  ResetRequest,
  TransactionDescription,
  TransactionSummary,
  User,
} from "../admin/admin.ts";
export { totalLag } from "../admin/admin.ts";
export type { Admin, Reassignment, PartitionSize } from "./admin/admin.ts";
export { type Compression, compressions, CorruptBatchError } from "./records/compression.ts";
export type { Versioned } from "./keys/conditional_writes.ts";
export type { ConsumedBatch, Consumer } from "./consumer/consumer.ts";
export type { Assignment, ConsumerOptions, StartAt } from "./consumer/consumer_options.ts";
export type { Position } from "./consumer/fetched_partition.ts";
export {
  codeName,
  ConflictError,
  PartialHistoryError,
  ConnectionRejectedError,
  KafkaError,
  LoginRequiredError,
  NotKafkaError,
  TlsMismatchError,
  UnorderedHistoryError,
  UnreachableError,
  UsageError,
} from "./errors.ts";
export {
  type Groups,
  IncompleteListError,
} from "./admin/groups.ts";
export type {
  ClusterMetadata,
  NodeAddress,
  PartitionMetadata,
  TopicMetadata,
} from "./network/network.ts";
export {
  type FoundOffset,
  type PartitionId,
  type PartitionOffset,
  Time,
  type TimeQuery,
} from "./consumer/offsets.ts";
export type { DeclaredQueue, QueueSettings, TopicSettings } from "./declare.ts";
export type { ConsumeOptions } from "./group/partition_worker.ts";
export type { ErasureState, ErasureStatus } from "../contracts/operations/erasures.ts";
export type { KeyHistory, ReadOptions } from "./keys/key_reads.ts";
export {
  type Handler,
  PermanentError,
  Postpone,
  type PostponeOptions,
  type Received,
  RecordError,
  RetryAfter,
} from "./consumer/attempt.ts";
export type { JobLinkOptions, Link, LinkOptions } from "./links.ts";
export type { RunningWorker, WorkOptions } from "./queue/queue_worker.ts";
export type { SendOptions, Topic } from "./topic.ts";
export type { JobOptions } from "../admin/admin.ts";
export type { Job } from "./queue/job_attempt.ts";
export { JobError, type JobStatus } from "./queue/job_status.ts";
export type { DeadJobSelection } from "./queue/dead_jobs.ts";
export type { DeadLetterPosition, RedriveCounts } from "../admin/admin.ts";
export type { JobCounts, JobListOptions, Queue, QueueOptions, SentJob } from "./queue/queue.ts";
export type { DelayCounts, DelayedPage, Schedule, WaitingRecord } from "../admin/admin.ts";
export type {
  Delayed,
  DelayedSendOptions,
  Scheduled,
  ScheduleOptions,
  Waiting,
  WaitingPage,
} from "./delays/delayed_sends.ts";
export type { Delays, ListWaitingOptions } from "./delays/delays.ts";
export type { Schema } from "./records/values.ts";
export type { Acl, AclFilter, NewAcl } from "../contracts/access/acls.ts";
export type { QuotaEntity } from "../contracts/access/quotas.ts";
export { murmur2, partitionOfKey } from "../wire/murmur2.ts";
export type { Producer } from "./producer/producer.ts";
export type { ProducerOptions } from "./producer/producer_options.ts";
export type {
  OpenTransaction,
  Transactions,
} from "./admin/transactions.ts";
export type { ClientOptions } from "./client_options.ts";
export type { TlsOptions } from "./network/connection.ts";
export type { SaslOptions } from "./network/sasl.ts";
export type { Isolation } from "../wire/markers.ts";
export type {
  Bytes,
  ConsumedRecord,
  Delivered,
  OnDelivery,
  OutgoingHeaders,
  OutgoingRecord,
} from "./records/records.ts";

/** An awaited send should not linger. Concurrent sends still share batches. */
const topicProducer: ProducerOptions = { lingerMs: 0 };
/**
 * A fetch of one job reads the job's whole batch, so batches are as small as the distance allows. A topic
 * that a send had created would have no retry settings.
 */
const queueProducer = {
  ...topicProducer,
  batchBytes: 32 * 1024,
  growsBatches: true,
  allowAutoTopicCreation: false,
};

/**
 * The connection to one cluster. A process needs only one.
 * @example
 * const client = new Client({ bootstrap: ["127.0.0.1:9092"] });
 * process.once("SIGTERM", () => client.close());
 * await client.queue("emails").work((job) => sendEmail(job.value, job.signal));
 */
export class Client implements AsyncDisposable {
  /** Administers topics, configs, partitions, nodes and groups. */
  readonly admin: Admin;
  readonly #network: Network;
  readonly #links: LinkRequests;
  readonly #conditional: ConditionalWrites;
  readonly #producers = new Set<Producer>();
  readonly #consumers = new Set<Consumer>();
  readonly #workers = new Set<Worker>();
  /** By the options of the producer that they share. */
  readonly #hosts = new Map<ProducerOptions, TopicHost>();
  #closed: Promise<void> | null = null;

  /** Connects lazily. @throws UsageError if an option is unknown or invalid. */
  constructor(options: ClientOptions) {
    this.#network = new Network(networkOptionsOf(options));
    this.admin = new Admin(this.#network);
    this.#conditional = new ConditionalWrites(this.#network);
    this.#links = new LinkRequests(this.#network, options.httpUrls ?? []);
  }

  /**
   * Returns a topic whose values are JSON, unless `format` says otherwise. This sends no request.
   * @example
   * const orders = client.topic("orders", { schema: z.object({ id: z.number() }) });
   * const lines = client.topic("logs", { format: "text" });
   */
  topic<Input, T>(name: string, options: { readonly schema: Schema<Input, T> }): Topic<T, Input>;
  topic(name: string, options: { readonly format: "text" }): Topic<string | null>;
  topic(name: string, options: { readonly format: "bytes" }): Topic<Uint8Array | null>;
  topic<T = unknown>(name: string, options?: { readonly format?: "json" }): Topic<T>;
  topic(name: string, options: ValueOptions = {}): Topic<unknown> {
    return new Topic(this.#hostOf(topicProducer), "topic", name, options);
  }

  /**
   * Returns a work queue whose jobs are JSON, unless `format` says otherwise. This sends no request.
   * @example
   * const emails = client.queue<{ to: string }>("emails");
   */
  queue<Input, T, ResultInput = unknown, Result = unknown>(
    name: string,
    options: QueueOptions<ResultInput, Result> & { readonly schema: Schema<Input, T> },
  ): Queue<T, Input, Result, ResultInput>;
  queue<ResultInput = unknown, Result = unknown>(
    name: string,
    options: QueueOptions<ResultInput, Result> & { readonly format: "text" },
  ): Queue<string | null, string | null, Result, ResultInput>;
  queue<ResultInput = unknown, Result = unknown>(
    name: string,
    options: QueueOptions<ResultInput, Result> & { readonly format: "bytes" },
  ): Queue<Uint8Array | null, Uint8Array | null, Result, ResultInput>;
  queue<T = unknown, ResultInput = unknown, Result = ResultInput>(
    name: string,
    options?: QueueOptions<ResultInput, Result> & { readonly format?: "json" },
  ): Queue<T, T, Result, ResultInput>;
  queue(name: string, options: QueueOptions & ValueOptions = {}): Queue<unknown> {
    return new Queue(this.#hostOf(queueProducer), name, options);
  }

  /** Creates a producer of strings and bytes, with its own producer ID, buffer and ordering. */
  producer(options: ProducerOptions = {}): Producer {
    return keepUntilClosed(this.#producers, new Producer(this.#network, options));
  }

  /** The last broker error for a batch that is waiting for a retry, in any producer; or null. */
  get lastError(): KafkaError | null {
    for (const { lastError } of this.#producers) if (lastError !== null) return lastError;
    return null;
  }

  /** Creates a consumer with manually assigned partitions. Iterate over it to read. */
  consumer(assignments: readonly Assignment[], options: ConsumerOptions = {}): Consumer {
    return keepUntilClosed(this.#consumers, new Consumer(this.#network, assignments, options));
  }

  /** For an import. @internal */
  sendRedriven(...copy: Parameters<ConditionalWrites["sendRedriven"]>): Promise<void> {
    return this.#conditional.sendRedriven(...copy);
  }

  /** For the CLI, which erases many keys at once and imports markers. @internal */
  erasureHost(topic: string): ErasureHost {
    return erasureHostOf(
      { network: this.#network, admin: this.admin, conditional: this.#conditional },
      topic,
    );
  }

  /** For the CLI: like `Topic.consume`, but with several topics. @internal */
  consumeInGroup(
    group: string,
    topics: readonly string[],
    handler: Handler<Uint8Array | null>,
    options: ConsumeOptions = {},
  ): { readonly done: Promise<void>; readonly positions: () => readonly Position[] } {
    const runner = new HandlerRunner(group, new ValueCodec("", { format: "bytes" }), handler, {
      ...options,
      onErased: handler,
    });
    let worker: GroupWorker | undefined;
    const start = () =>
      (worker = new GroupWorker(this.#network, { group, topics }, runner, options));
    return { done: this.#run(start, options.signal), positions: () => worker?.positions ?? [] };
  }

  /** For the CLI: like `Queue.work`, but with several topics. @internal */
  workInGroup(
    group: string,
    topics: readonly string[],
    handler: Handler<Uint8Array | null>,
    options: WorkOptions = {},
  ): Promise<void> {
    const runner = new HandlerRunner(
      group,
      new ValueCodec("", { format: "bytes" }),
      handler,
      options,
    );
    return this.#run(
      () => new QueueWorker(this.#network, { group, topics }, runner, options),
      options.signal,
    );
  }

  /**
   * Stops the workers, which let their running handlers finish. It then sends the buffered records and
   * closes the connections. A handler must not await it, because it waits for that handler.
   * @example
   * process.once("SIGTERM", () => client.close());
   */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    for (const consumer of this.#consumers) consumer.close();
    for (const worker of this.#workers) worker.close();
    // Their handlers may still send. A worker's error goes to the caller of `work` or `consume`.
    await Promise.allSettled(Array.from(this.#workers, ({ done }) => done));
    try {
      await Promise.all(
        [this.#conditional, ...this.#producers].map((producer) => producer.close()),
      );
    } finally {
      await this.#network.close();
    }
  }

  #hostOf(options: ProducerOptions): TopicHost {
    const host = this.#hosts.get(options) ?? {
      network: this.#network,
      admin: this.admin,
      links: this.#links,
      conditional: this.#conditional,
      producer: this.producer(options),
      run: (start, signal) => this.#run(start, signal),
    };
    this.#hosts.set(options, host);
    return host;
  }

  /** A worker that comes after the stop, as when SIGTERM arrives during startup, does not start. */
  async #run(start: () => Worker, signal: AbortSignal | undefined): Promise<void> {
    if (signal?.aborted || this.#closed !== null) return;
    const worker = start();
    const stop = (): void => worker.close();
    this.#workers.add(worker);
    signal?.addEventListener("abort", stop);
    try {
      await worker.done;
    } finally {
      this.#workers.delete(worker);
      signal?.removeEventListener("abort", stop);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

function keepUntilClosed<T extends { onClosed: (() => void) | undefined }>(
  open: { add(each: NoInfer<T>): unknown; delete(each: NoInfer<T>): unknown },
  created: T,
): T {
  open.add(created);
  created.onClosed = () => void open.delete(created);
  return created;
}
