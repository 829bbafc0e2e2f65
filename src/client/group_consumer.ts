// A member of a consumer group (KIP-848). It runs one `Consumer` per assignment, and switches between two
// batches: it commits, releases the revoked partitions and starts the new ones at their committed offsets.
// Delivery is at least once.
//
// The CLI iterates over it directly. A `GroupWorker` moves each batch into a `Backlog` instead, which
// then decides how far each partition is committed. A revoked partition stays in use while its handler
// runs, and another switch releases it, so a slow handler does not hold up the partitions that stay.

import { ErrorCode } from "../base/error_code.ts";
import type { TopicId } from "../base/ids.ts";
import {
  type GroupPartition,
  type HeartbeatTransport,
  isFenced,
  Membership,
} from "./client_membership.ts";
import { apis } from "../wire/apis.ts";
import {
  type ConsumedBatch,
  Consumer,
  type ConsumerOptions,
  type FetchedBatch,
  type Position,
  type StartAt,
} from "./consumer.ts";
import {
  isRetriable,
  isTransient,
  isUnknownTopic,
  KafkaError,
  UnreachableError,
  UsageError,
} from "./errors.ts";
import { fetchOffsets } from "../admin/admin.ts";
import { commitOffsets } from "./group_offsets.ts";
import type { Network } from "./network.ts";
import { keyOf, type PartitionId, type PartitionOffset } from "./offsets.ts";
import { check } from "./responses.ts";
import { heartbeatRetryMs, RetryPolicy } from "./retry_policy.ts";

/** With `untilEnd`, the iteration ends once the member has partitions and has read them all. */
export interface GroupConsumerOptions extends ConsumerOptions {
  /** Where to start in a partition without a committed offset. Default earliest. */
  readonly from?: StartAt;
  /** Where to continue if retention has passed the committed offset. Default earliest. */
  readonly onOutOfRange?: NonNullable<ConsumerOptions["onOutOfRange"]>;
  /**
   * Commit processed batches this often, before a rebalance and on close. With null, only `commit`
   * does. Default 5 s.
   */
  readonly autoCommitMs?: number | null;
  /** How long one batch may delay a rebalance before the member is removed. Default 5 minutes. */
  readonly rebalanceTimeoutMs?: number;
  /** Receives all of the member's partitions, before the first batch of each new assignment. */
  readonly onAssignment?: (partitions: readonly PartitionId[]) => void;
}

/** Records that were fetched and are not finished. Partitions are named by `keyOf`. */
export interface Backlog {
  readonly isEmpty: boolean;
  /** The offset of the partition's first unfinished record, if it has one. */
  unfinishedOffset(key: string): number | undefined;
  isRunning(key: string): boolean;
  /** Resolves when the partition's current handler has ended. Null if it has none. Never rejects. */
  handlerOf(key: string): Promise<unknown> | null;
  isFull(key: string): boolean;
  /** No further handler starts in these partitions. Replaces the previous set. */
  setRevoked(keys: ReadonlySet<string>): void;
  /** Forgets the records of all other partitions, and aborts their handlers. */
  retain(keys: ReadonlySet<string>): void;
  /** Starts no further handler, and resolves when the running ones have finished. */
  stop(): Promise<void>;
}

type NamedPartition = GroupPartition & PartitionId;

/** Less than the 30 s that Kubernetes allows a process after SIGTERM. */
const closeTimeoutMs = 20_000;

function heartbeatTransport(network: Network, retries: RetryPolicy): HeartbeatTransport {
  const api = apis.ConsumerGroupHeartbeat;
  return {
    send: (request) =>
      network.atCoordinator(
        request.groupId,
        async (connection) => {
          if (!connection.supports(api) || connection.versionOf(api) < 1)
            throw new UsageError(
              `${connection.address} does not support KIP-848 groups; use Pyralog or Kafka 4`,
            );
          const response = await connection.request(api, 1, request);
          if (isRetriable(response.errorCode))
            check(response.errorCode, `group ${request.groupId}`, response.errorMessage);
          return response;
        },
        "group",
        heartbeatRetryMs(request.memberEpoch),
      ),
    toError: ({ errorCode, errorMessage }, group) =>
      new KafkaError(errorCode, `group ${group}`, errorMessage),
    canRetry: (error, failingMs) => retries.admit(error, failingMs),
  };
}

export class GroupConsumer implements AsyncIterable<ConsumedBatch> {
  /** Called when `close` has finished. @internal */
  onClosed: (() => void) | undefined;
  readonly #network: Network;
  readonly #group: string;
  readonly #options: GroupConsumerOptions;
  readonly #retries: RetryPolicy;
  readonly #membership: Membership;
  readonly #commitTimer: NodeJS.Timeout | undefined;
  readonly #backlog: Backlog | undefined;
  /** The assignment that `#consumer` reads. It trails the membership's until the next batch. */
  #inUse: readonly NamedPartition[] = [];
  /** The offsets that were committed from `#consumer`. An idle member sends no commits. */
  readonly #committed = new Map<string, number>();
  /** The topics of `#inUse`, by name. A topic that is created again has a new id. */
  #topicIds: ReadonlyMap<string, TopicId> = new Map();
  /** Null while the member has no partitions. */
  #consumer: Consumer | null = null;
  /** The newest consumer, which may still be looking up its positions. */
  #starting: Consumer | null = null;
  /** The iteration must stop reading from `#consumer`. */
  #isInterrupted = false;
  /** Tells a switch that its target is out of date. */
  #interruptCount = 0;
  #wake = (): void => undefined;
  /** The latest commit. Commits run one at a time, so that a retry cannot undo a later one. */
  #committing: Promise<unknown> = Promise.resolve();
  #failure: { readonly error: unknown } | null = null;
  #isStopped = false;
  /** The last handler has finished. */
  #isLeaving = false;
  #closed: Promise<void> | null = null;

  constructor(
    network: Network,
    group: string,
    topics: readonly string[],
    options: GroupConsumerOptions,
    backlog?: Backlog,
  ) {
    if (topics.length === 0) throw new UsageError("subscribe to at least one topic");
    const { autoCommitMs = 5000, rebalanceTimeoutMs = 300_000 } = options;
    this.#network = network;
    this.#group = group;
    this.#backlog = backlog;
    this.#options = { onOutOfRange: "earliest", ...options };
    this.#retries = new RetryPolicy(network, options, options.untilEnd);
    void this.#retries.reportMissing(topics);
    this.#membership = new Membership(
      { group, topics, rebalanceTimeoutMs },
      {
        ...heartbeatTransport(network, this.#retries),
        partitionsInUse: () => this.#inUse,
        onAssignment: () => this.#onAssignment(),
        onLost: () => this.#dropPartitions(),
        onFailure: (error) => {
          this.#dropPartitions();
          this.#fail(error);
        },
      },
    );
    if (autoCommitMs === null) return;
    this.#commitTimer = setTimeout(() => {
      this.#autoCommit().then(
        () => this.#isLeaving || this.#commitTimer?.refresh(),
        (error: unknown) => this.#fail(error),
      );
    }, autoCommitMs);
  }

  /** The fetch position of every assigned partition. */
  get positions(): readonly Position[] {
    return this.#consumer?.positions ?? [];
  }

  /**
   * Yields batches of the assigned partitions. A batch counts as processed when the loop requests the
   * next one, so it is delivered again after `break` or an exception. Leaving the loop calls `close`.
   * @throws KafkaError on a non-retriable error, UnreachableError when `retryMs` expires.
   */
  [Symbol.asyncIterator](): AsyncGenerator<ConsumedBatch, void, undefined> {
    return this.#iterate((consumer) => consumer);
  }

  /** Like the iteration of the member, but leaves decompression to the caller (`recordsOf`). */
  fetchedBatches(): AsyncGenerator<FetchedBatch, void, undefined> {
    return this.#iterate((consumer) => consumer.fetchedBatches());
  }

  /** The backlog calls this when a partition is no longer full, and when it has become empty. */
  resume(): void {
    this.#consumer?.resume();
    this.#wake();
  }

  /** The backlog calls this when the handler of a revoked partition has finished. */
  release(): void {
    this.#interrupt();
  }

  async *#iterate<B>(
    batchesOf: (consumer: Consumer) => AsyncIterable<B>,
  ): AsyncGenerator<B, void, undefined> {
    const changed = () => new Promise<void>((resolve) => (this.#wake = resolve));
    try {
      while (!this.#isStopped) {
        if (this.#isInterrupted) await this.#retries.run(() => this.#rebalance());
        else if (this.#consumer === null) await changed();
        else {
          yield* this.#read(batchesOf(this.#consumer));
          while (!this.#isInterrupted && this.#backlog?.isEmpty === false) await changed();
          if (!this.#isInterrupted) return;
        }
      }
      if (this.#failure !== null) throw this.#failure.error;
    } finally {
      await this.close();
    }
  }

  async *#read<B>(batches: AsyncIterable<B>): AsyncGenerator<B, void, undefined> {
    try {
      for await (const batch of batches) {
        if (this.#isInterrupted) break;
        yield batch;
      }
    } catch (error) {
      if (!isUnknownTopic(error)) throw error;
      // A topic was deleted. The rebalance is retried until a heartbeat has revoked its partitions.
      this.#interrupt();
    }
  }

  /**
   * Commits the processed batches. Inside the loop, pass a record of the current batch to include it
   * and the records before it.
   * @throws KafkaError UNKNOWN_MEMBER_ID or STALE_MEMBER_EPOCH if the member has lost its partitions.
   */
  commit(through?: { readonly offset: number }): Promise<void> {
    const consumer = this.#consumer;
    if (through !== undefined) consumer?.markProcessed(through.offset);
    else if (consumer === null) return Promise.resolve();
    const commit = this.#committing.then(() => this.#commit(consumer));
    this.#committing = Promise.allSettled([commit]);
    return commit;
  }

  /** Ends the iteration after the current batch, which then counts as processed. */
  stop(): void {
    this.#isStopped = true;
    void this.#backlog?.stop();
    this.#interrupt();
  }

  /** Stops, commits and leaves the group. Rejects if the commit fails or takes over 20 s. */
  close(): Promise<void> {
    this.stop();
    this.#closed ??= this.#commitAndLeave().finally(this.onClosed);
    return this.#closed;
  }

  async #commitAndLeave(): Promise<void> {
    // Heartbeats and commits continue meanwhile, so this needs no timeout.
    await this.#backlog?.stop();
    this.#isLeaving = true;
    clearTimeout(this.#commitTimer);
    const { promise: timeout, resolve } = Promise.withResolvers<"timeout">();
    const timer = setTimeout(() => resolve("timeout"), closeTimeoutMs);
    try {
      if (this.#commitTimer === undefined) return;
      if ((await Promise.race([this.commit(), timeout])) === "timeout")
        throw new UnreachableError(
          `group ${this.#group}`,
          "the final commit timed out, so its last records may be delivered again; stop consumers before their cluster",
        );
    } finally {
      await Promise.race([this.#membership.leave(), timeout]);
      clearTimeout(timer);
      const { hasLeft, epoch } = this.#membership;
      if (!hasLeft && epoch > 0 && this.#failure === null && this.#backlog !== undefined)
        console.warn(
          `pyralog-client: could not leave group ${this.#group}, so this member's partitions move only after its session timeout (45 s by default); stop consumers before their cluster`,
        );
    }
  }

  async #commit(consumer: Consumer | null): Promise<void> {
    const { id, epoch } = this.#membership;
    if (consumer === null || consumer !== this.#consumer)
      throw new KafkaError(
        ErrorCode.UNKNOWN_MEMBER_ID,
        `group ${this.#group}`,
        "this member lost its partitions, and their uncommitted records will be delivered again",
      );
    const offsets = consumer.processed
      .map((each) => ({
        ...each,
        offset: this.#backlog?.unfinishedOffset(keyOf(each)) ?? each.offset,
      }))
      .filter((each) => this.#committed.get(keyOf(each)) !== each.offset);
    if (offsets.length === 0) return;
    try {
      await commitOffsets(this.#network, this.#group, offsets, { id, epoch }, this.#topicIds);
      for (const each of offsets) this.#committed.set(keyOf(each), each.offset);
    } catch (error) {
      // Before KIP-1251, Kafka rejects a commit that a heartbeat has overtaken.
      const isStale = error instanceof KafkaError && error.code === ErrorCode.STALE_MEMBER_EPOCH;
      if (!isStale || (await this.#membership.settledEpoch()) === epoch) throw error;
      await this.#commit(consumer);
    }
  }

  /** The heartbeats handle fencing and outages, and a missed commit only causes redelivery. */
  async #autoCommit(): Promise<void> {
    try {
      if (this.#commitTimer !== undefined) await this.commit();
    } catch (error) {
      if (!isTransient(error) && !(error instanceof KafkaError && isFenced(error.code)))
        throw error;
    }
  }

  /**
   * The coordinator moves the revoked partitions only together, so the others would be idle for as long
   * as one runs a slow handler. They therefore all continue until the current handlers have ended. A
   * switch that has begun must not finish with its old target, so it is interrupted at once.
   */
  #onAssignment(): void {
    const handlers = this.#revoked().flatMap((each) => this.#backlog?.handlerOf(keyOf(each)) ?? []);
    if (handlers.length === 0 || this.#isInterrupted) this.#interrupt();
    else void Promise.all(handlers).then(() => this.#interrupt());
  }

  /** Switches to the current assignment. Leaves `#isInterrupted` set if that changes meanwhile. */
  async #rebalance(): Promise<void> {
    if (this.#isStopped) return;
    const interruptCount = this.#interruptCount;
    const running = this.#revoked().filter((each) => this.#backlog?.isRunning(keyOf(each)));
    const target = [...this.#membership.assigned, ...running];
    await this.#autoCommit();
    const partitions = await this.#resolveNames(target);
    const consumer = partitions.length === 0 ? null : await this.#startConsumer(partitions);
    await this.#committing;
    if (this.#isStopped || interruptCount !== this.#interruptCount) return consumer?.close();
    const kept = partitions.filter(({ topic, topicId }) => this.#topicIds.get(topic) === topicId);
    this.#backlog?.retain(new Set(kept.map(keyOf)));
    this.#backlog?.setRevoked(new Set(running.map(keyOf)));
    this.#consumer = consumer;
    this.#committed.clear();
    this.#inUse = partitions;
    this.#topicIds = new Map(partitions.map(({ topic, topicId }) => [topic, topicId]));
    this.#isInterrupted = false;
    this.#membership.acknowledge();
    this.#options.onAssignment?.(partitions.map(({ topic, partition }) => ({ topic, partition })));
  }

  #revoked(): NamedPartition[] {
    const idOf = ({ topicId, partition }: GroupPartition) => `${topicId}/${partition}`;
    const assigned = new Set(this.#membership.assigned.map(idOf));
    return this.#inUse.filter((each) => !assigned.has(idOf(each)));
  }

  async #resolveNames(assigned: readonly GroupPartition[]): Promise<NamedPartition[]> {
    const { topics } = await this.#network.cluster(this.#membership.subscription.topics);
    const byId = new Map(topics.map((topic) => [topic.topicId, topic]));
    return assigned.map(({ topicId, partition }) => {
      const topic = byId.get(topicId);
      if (topic?.partitions[partition] !== undefined)
        return { topic: topic.name, topicId, partition };
      // Either this node's metadata or the assignment is behind.
      throw new KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, `topic ${topicId}`);
    });
  }

  /** Partitions that the member keeps continue where they were, whether committed or not. */
  async #startConsumer(partitions: readonly NamedPartition[]): Promise<Consumer> {
    const committed = await this.#network.atCoordinator(this.#group, (node) =>
      fetchOffsets(node, this.#group, partitions, true),
    );
    const recreated = new Set(
      partitions.filter(({ topic, topicId }) => this.#topicIds.get(topic) !== topicId).map(keyOf),
    );
    const kept = this.#consumer?.processed.filter((each) => !recreated.has(keyOf(each))) ?? [];
    const offsets = new Map<string, PartitionOffset>(
      [...committed, ...kept].map((each) => [keyOf(each), each]),
    );
    const assignments = partitions.map((each) => ({
      ...each,
      from: offsets.get(keyOf(each)) ?? this.#options.from ?? "earliest",
    }));
    const consumer = new Consumer(this.#network, assignments, this.#options, this.#retries);
    consumer.isPaused = this.#backlog?.isFull.bind(this.#backlog);
    this.#starting = consumer;
    // `#read` gets the same error, and handles a deleted topic.
    await Promise.allSettled([consumer.startAvailable()]);
    return consumer;
  }

  #interrupt(): void {
    this.#backlog?.setRevoked(new Set(this.#revoked().map(keyOf)));
    this.#interruptCount += 1;
    this.#isInterrupted = true;
    this.#consumer?.close();
    this.#starting?.close();
    this.#wake();
  }

  #dropPartitions(): void {
    this.#interrupt();
    this.#consumer = null;
    this.#inUse = [];
    this.#topicIds = new Map();
    this.#backlog?.retain(new Set());
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.stop();
  }
}
