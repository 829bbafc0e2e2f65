// A consumer that shares topics with the other members of a group (KIP-848). It runs one `Consumer`
// per assignment, and switches between two batches: it commits, releases the revoked partitions and
// starts the new ones at their committed offsets. Delivery is at least once.

import { ErrorCode } from "../base/error_code.ts";
import type { TopicId } from "../base/ids.ts";
import {
  type GroupPartition,
  type HeartbeatTransport,
  isFenced,
  Membership,
} from "../client_membership/client_membership.ts";
import { apis } from "../wire/apis.ts";
import {
  type ConsumedBatch,
  Consumer,
  type ConsumerOptions,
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
  /** The assignment that `#consumer` reads. It trails the membership's until the next batch. */
  #inUse: readonly GroupPartition[] = [];
  /** The topics of `#inUse`, by name. A topic that is created again has a new id. */
  #topicIds: ReadonlyMap<string, TopicId> = new Map();
  /** Null while the member has no partitions. */
  #consumer: Consumer | null = null;
  /** The newest consumer, which may still be looking up its positions. */
  #starting: Consumer | null = null;
  /** The iteration must stop reading from `#consumer`. */
  #isInterrupted = false;
  #wake = (): void => undefined;
  /** The latest commit. Commits run one at a time, so that a retry cannot undo a later one. */
  #committing: Promise<unknown> = Promise.resolve();
  #failure: { readonly error: unknown } | null = null;
  #isStopped = false;
  #closed: Promise<void> | null = null;

  constructor(
    network: Network,
    group: string,
    topics: readonly string[],
    options: GroupConsumerOptions,
  ) {
    if (topics.length === 0) throw new UsageError("subscribe to at least one topic");
    const { autoCommitMs = 5000, rebalanceTimeoutMs = 300_000 } = options;
    this.#network = network;
    this.#group = group;
    this.#options = { onOutOfRange: "earliest", ...options };
    this.#retries = new RetryPolicy(network, options, options.untilEnd);
    void this.#retries.reportMissing(topics);
    this.#membership = new Membership(
      { group, topics, rebalanceTimeoutMs },
      {
        ...heartbeatTransport(network, this.#retries),
        partitionsInUse: () => this.#inUse,
        onAssignment: () => this.#interrupt(),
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
        () => this.#isStopped || this.#commitTimer?.refresh(),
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
  async *[Symbol.asyncIterator](): AsyncGenerator<ConsumedBatch, void, undefined> {
    try {
      while (!this.#isStopped) {
        if (this.#isInterrupted) await this.#retries.run(() => this.#rebalance());
        else if (this.#consumer === null)
          await new Promise<void>((resolve) => (this.#wake = resolve));
        else {
          yield* this.#read(this.#consumer);
          if (!this.#isInterrupted) return;
        }
      }
      if (this.#failure !== null) throw this.#failure.error;
    } finally {
      await this.close();
    }
  }

  async *#read(consumer: Consumer): AsyncGenerator<ConsumedBatch, void, undefined> {
    try {
      for await (const batch of consumer) {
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
    clearTimeout(this.#commitTimer);
    this.#interrupt();
  }

  /** Stops, commits and leaves the group. Rejects if the commit fails or takes over 20 s. */
  close(): Promise<void> {
    this.stop();
    this.#closed ??= this.#commitAndLeave().finally(this.onClosed);
    return this.#closed;
  }

  async #commitAndLeave(): Promise<void> {
    const { promise: timeout, resolve } = Promise.withResolvers<"timeout">();
    const timer = setTimeout(() => resolve("timeout"), closeTimeoutMs);
    try {
      if (this.#commitTimer === undefined) return;
      if ((await Promise.race([this.commit(), timeout])) === "timeout")
        throw new UnreachableError(
          `group ${this.#group}`,
          "the final commit timed out, so its records may be delivered again",
        );
    } finally {
      await Promise.race([this.#membership.leave(), timeout]);
      clearTimeout(timer);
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
    try {
      await commitOffsets(
        this.#network,
        this.#group,
        consumer.processed,
        { id, epoch },
        this.#topicIds,
      );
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

  /** Switches to the current assignment. Leaves `#isInterrupted` set if that changes meanwhile. */
  async #rebalance(): Promise<void> {
    if (this.#isStopped) return;
    const { assigned } = this.#membership;
    await this.#autoCommit();
    const partitions = await this.#resolveNames(assigned);
    const consumer = partitions.length === 0 ? null : await this.#startConsumer(partitions);
    await this.#committing;
    if (this.#isStopped || assigned !== this.#membership.assigned) return consumer?.close();
    this.#consumer = consumer;
    this.#inUse = assigned;
    this.#topicIds = new Map(partitions.map(({ topic, topicId }) => [topic, topicId]));
    this.#isInterrupted = false;
    this.#membership.acknowledge();
    this.#options.onAssignment?.(partitions.map(({ topic, partition }) => ({ topic, partition })));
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
    this.#starting = consumer;
    // `#read` gets the same error, and handles a deleted topic.
    await Promise.allSettled([consumer.startAvailable()]);
    return consumer;
  }

  #interrupt(): void {
    this.#isInterrupted = true;
    this.#consumer?.close();
    this.#starting?.close();
    this.#wake();
  }

  #dropPartitions(): void {
    this.#interrupt();
    this.#consumer = null;
    this.#inUse = [];
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.stop();
  }
}
