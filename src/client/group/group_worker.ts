// A member of a consumer group (KIP-848) that runs a handler (ADR 175). One `Fetcher` reads its partitions.
// A partition with records takes one of `concurrency` slots, handles records for a slice of time, and then
// goes to the back of the line. Delivery is at least once.
//
// `#run` is the only code that adds or releases partitions. It releases a partition after its last handler,
// `onRevoked` and a commit, and only then can it add that partition again. So a partition never has two
// handlers, and a slow handler does not hold up the partitions that stay.

import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { ErrorCode } from "../../base/error_code.ts";
import { defaultIsolation } from "../../wire/markers.ts";
import type { HandlerRunner } from "../consumer/attempt.ts";
import {
  type GroupPartition,
  isFenced,
  Membership,
  type Subscription,
} from "./client_membership.ts";
import { DeadLetters } from "./dead_letters.ts";
import { isTransient, KafkaError, UnreachableError } from "../errors.ts";
import { type Position, positionsOf } from "../consumer/fetched_partition.ts";
import { Fetcher } from "../consumer/fetcher.ts";
import { commitOffsets } from "./group_offsets.ts";
import { GroupStart } from "./group_start.ts";
import type { Network, TopicMetadata } from "../network/network.ts";
import { keyOf, type PartitionId } from "../consumer/offsets.ts";
import { type ConsumeOptions, type PartitionHost, PartitionWorker } from "./partition_worker.ts";
import { RetryPolicy } from "../consumer/retry_policy.ts";
import { toStartAt } from "../consumer/consumer_options.ts";

/** A partition that the member uses, from `onAssigned` until its release. */
interface Owned extends GroupPartition, PartitionId {
  readonly worker: PartitionWorker;
}

const commitIntervalMs = 1000;
/** Less than the 30 s that Kubernetes allows a process after SIGTERM. */
const closeTimeoutMs = 20_000;
/** A partition is fetched while it has less than this, so it can reach about three times as much. */
const partitionBufferBytes = 1024 * 1024;

const idOf = ({ topicId, partition }: GroupPartition): string => `${topicId}/${partition}`;
const nameOf = ({ topic, partition }: PartitionId): PartitionId => ({ topic, partition });

export class GroupWorker {
  /** Resolves when the worker has stopped and left its group. */
  readonly done: Promise<void>;
  readonly #network: Network;
  readonly #host: PartitionHost;
  readonly #retries: RetryPolicy;
  readonly #start: GroupStart;
  readonly #membership: Membership;
  readonly #commitTimer: NodeJS.Timeout;
  /** By `keyOf`. */
  readonly #owned = new Map<string, Owned>();
  /** The partitions that wait for a slot, in order, and those that have one. */
  readonly #ready = new Set<PartitionWorker>();
  readonly #running = new Set<PartitionWorker>();
  /** A suspect of a crash is running, so no other partition may start. */
  #hasSuspect = false;
  /** The latest commit. Commits run one at a time, so that a retry cannot undo a later one. */
  #committing: Promise<unknown> = Promise.resolve();
  /** Resolves when `#run` may have something to do. */
  #changed = Promise.withResolvers<void>();
  readonly #stopped = Promise.withResolvers<null>();
  #state: "running" | "stopping" | "leaving" = "running";
  #failure: { readonly error: unknown } | null = null;

  constructor(
    network: Network,
    subscription: Subscription,
    runner: HandlerRunner,
    options: ConsumeOptions,
  ) {
    this.#network = network;
    this.#retries = new RetryPolicy(network, options, options.untilEnd);
    const bufferBytes = Math.min(16 + 2 * (options.concurrency ?? 1), 256) * partitionBufferBytes;
    const { group, topics } = subscription;
    const { from = "earliest", isolation = defaultIsolation, deadLetterTopic } = options;
    const onOutOfRange = options.onOutOfRange ?? "stop-at-gap";
    const fetcher = new Fetcher(
      network,
      { ...options, onOutOfRange, bufferBytes, partitionBufferBytes, skipsRedriven: true },
      this.#retries,
      (changed) => this.#schedule(changed.flatMap(({ key }) => this.#owned.get(key)?.worker ?? [])),
    );
    fetcher.startFetching();
    const deadLetters =
      deadLetterTopic === undefined ? null : new DeadLetters(network, group, deadLetterTopic);
    this.#host = { group, options, runner, fetcher, deadLetters, commit: () => this.#tryCommit() };
    void this.#retries.reportMissing(topics);
    this.#start = new GroupStart(network, group, topics, toStartAt(from), isolation);
    this.#membership = new Membership(network, subscription, this.#retries, {
      partitionsInUse: () =>
        [...this.#owned.values()].filter(({ worker }) => worker.state !== "lost"),
      onAssignment: () => this.#onAssignment(),
      onLost: () => this.#onLost(),
      onReconnected: () => this.#schedule([]),
      onFailure: (error) => {
        this.#onLost();
        this.#fail(error);
      },
    });
    this.#commitTimer = setTimeout(() => {
      void this.#tryCommit().then(() => this.#state === "leaving" || this.#commitTimer.refresh());
    }, commitIntervalMs);
    this.done = this.#run();
  }

  /** The fetch position of every assigned partition. */
  get positions(): readonly Position[] {
    return positionsOf(this.#host.fetcher.partitions.values());
  }

  /** Starts no further handler, and then commits and leaves the group. `done` has the result. */
  close(): void {
    if (this.#state === "running") this.#state = "stopping";
    for (const { worker } of this.#owned.values()) worker.revoke();
    this.#host.fetcher.close();
    this.#stopped.resolve(null);
    this.#changed.resolve();
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.close();
  }

  async #run(): Promise<void> {
    while (this.#state === "running") {
      this.#changed = Promise.withResolvers();
      await this.#releasePartitions();
      await this.#addPartitions().catch((error: unknown) => this.#fail(error));
      if (this.#host.options.untilEnd) this.#closeIfAtEnd();
      await this.#changed.promise;
    }
    // Heartbeats and commits continue meanwhile, so this needs no timeout.
    while (this.#running.size > 0) await (this.#changed = Promise.withResolvers()).promise;
    await this.#announceRevoked([...this.#owned.values()]);
    await this.#commitAndLeave().catch((error: unknown) => this.#fail(error));
    await this.#host.deadLetters?.close();
    if (this.#failure !== null) throw this.#failure.error;
  }

  #closeIfAtEnd(): void {
    const workers = [...this.#owned.values()].map(({ worker }) => worker);
    const isAtEnd = ({ state, source, hasWork }: PartitionWorker) =>
      state === "active" && source.hasEnded && !hasWork;
    if (workers.length < Math.max(1, this.#membership.assigned.length) || !workers.every(isAtEnd))
      return;
    for (const { source } of workers) if (source.error !== null) this.#fail(source.error);
    this.close();
  }

  /**
   * The coordinator moves the revoked partitions only together, so the others would be idle for as long
   * as one runs a slow handler. They therefore all continue until the current handlers have ended.
   */
  #onAssignment(): void {
    const unassigned = (): PartitionWorker[] => {
      const assigned = new Set(this.#membership.assigned.map(idOf));
      return [...this.#owned.values()].flatMap((each) =>
        assigned.has(idOf(each)) ? [] : each.worker,
      );
    };
    const outcomes = unassigned().flatMap(({ running }) => running?.outcome ?? []);
    void Promise.allSettled(outcomes).then(() => {
      for (const worker of unassigned()) worker.revoke();
      this.#changed.resolve();
    });
    this.#changed.resolve();
  }

  #onLost(): void {
    for (const { worker } of this.#owned.values()) worker.lose();
    this.#changed.resolve();
  }

  async #releasePartitions(): Promise<void> {
    const released = [...this.#owned.values()].filter(
      ({ worker }) => ["revoked", "lost"].includes(worker.state) && !this.#running.has(worker),
    );
    if (released.length === 0) return;
    await this.#announceRevoked(released);
    await this.#tryCommit();
    for (const each of released) {
      this.#owned.delete(keyOf(each));
      this.#ready.delete(each.worker);
    }
    this.#schedule([]);
    this.#host.fetcher.remove(released.map(({ worker }) => worker.source));
    this.#membership.acknowledge();
  }

  async #announceRevoked(partitions: readonly Owned[]): Promise<void> {
    const { onRevoked } = this.#host.options;
    for (const [isLost, each] of Map.groupBy(partitions, ({ worker }) => worker.state === "lost"))
      await this.#call(() => onRevoked?.(each.map(nameOf), { isLost }));
  }

  /** An error of the application's callback stops the worker. */
  async #call(callback: () => unknown): Promise<void> {
    try {
      await this.#host.runner.inContext(callback);
    } catch (error) {
      this.#fail(error);
    }
  }

  async #addPartitions(): Promise<void> {
    const { assigned } = this.#membership;
    const used = new Set([...this.#owned.values()].map(idOf));
    const missing = assigned.filter((each) => !used.has(idOf(each)));
    // Once the assignment has changed, another member may have moved these partitions' offsets.
    const isWanted = () => this.#state === "running" && this.#membership.assigned === assigned;
    if (missing.length === 0) return;
    const lookup = this.#retries.run(async () => (isWanted() ? this.#lookUpStarts(missing) : null));
    const found = await Promise.race([lookup, this.#stopped.promise]);
    // A topic that was created again waits for the release of the deleted topic's partitions.
    const topicIds = new Map(
      [...this.#owned.values()].map(({ topic, topicId }) => [topic, topicId]),
    );
    const starts = (found ?? []).filter(
      ({ topic, topicId }) => (topicIds.get(topic) ?? topicId) === topicId,
    );
    if (!isWanted() || starts.length === 0) return;
    const workers = starts.map((start) => {
      const worker = new PartitionWorker(this.#host, this.#host.fetcher.add(start), start.metadata);
      this.#owned.set(keyOf(start), {
        ...nameOf(start),
        topicId: start.topicId,
        worker,
      });
      return worker;
    });
    await this.#call(() => this.#host.options.onAssigned?.(starts.map(nameOf)));
    for (const worker of workers) if (worker.state === "assigned") worker.state = "active";
    this.#schedule(workers);
  }

  async #lookUpStarts(assigned: readonly GroupPartition[]) {
    const network = this.#network;
    const names = this.#membership.subscription.topics;
    const withNames = (topics: readonly TopicMetadata[]) => {
      const byId = new Map(topics.map((topic) => [topic.topicId, topic]));
      return assigned.flatMap(({ topicId, partition }) => {
        const topic = byId.get(topicId);
        if (topic?.partitions[partition] === undefined) return [];
        // The offsets are looked up at the leader next.
        network.connectAhead(topic.partitions[partition].leader);
        return { topic: topic.name, topicId, partition };
      });
    };
    let partitions = withNames(names.flatMap((name) => network.cachedTopic(name) ?? []));
    if (partitions.length < assigned.length)
      partitions = withNames((await network.cluster(names)).topics);
    // Either this node's metadata or the assignment is behind.
    if (partitions.length < assigned.length)
      throw new KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, `topic ${names.join()}`);
    const [, starts] = await Promise.all([
      this.#host.fetcher.loadTopics([...new Set(partitions.map(({ topic }) => topic))]),
      this.#start.assignmentsOf(partitions, this.#membership),
    ]);
    return starts;
  }

  /** Lines up those of the partitions that have work, and fills the free slots. */
  #schedule(workers: readonly PartitionWorker[]): void {
    const { concurrency = 1, untilEnd } = this.#host.options;
    for (const worker of workers) {
      if (this.#running.has(worker) || worker.state !== "active") continue;
      const { error } = worker.source;
      if (worker.hasWork) this.#ready.add(worker);
      // With an end, the other partitions are read first.
      else if (error !== null && !untilEnd) this.#fail(error);
    }
    for (const worker of this.#ready) {
      const slots = worker.isSuspect ? 1 : concurrency;
      if (this.#running.size >= slots || this.#hasSuspect || this.#membership.isInDoubt) break;
      this.#ready.delete(worker);
      this.#running.add(worker);
      this.#hasSuspect = worker.isSuspect;
      void this.#runSlice(worker, this.#hasSuspect);
    }
    if (untilEnd && this.#running.size === 0) this.#changed.resolve();
  }

  async #runSlice(worker: PartitionWorker, isAlone: boolean): Promise<void> {
    await nextTurn();
    try {
      const failure = await worker.runSlice();
      if (isAlone) this.#hasSuspect = false;
      if (failure !== null) {
        // The record keeps its slot while it waits for a retry, but not the whole member.
        this.#schedule([]);
        await worker.handleFailure(failure);
      }
    } catch (error) {
      this.#fail(error);
    }
    this.#running.delete(worker);
    if (worker.state !== "active") this.#changed.resolve();
    this.#schedule([worker]);
  }

  /** @throws KafkaError UNKNOWN_MEMBER_ID or STALE_MEMBER_EPOCH if the member has lost its partitions. */
  #commit(): Promise<void> {
    const commit = this.#committing.then(() => this.#sendCommit());
    this.#committing = Promise.allSettled([commit]);
    return commit;
  }

  /** The heartbeats handle fencing and outages, and a missed commit only causes redelivery. */
  async #tryCommit(): Promise<void> {
    await this.#commit().catch((error: unknown) => {
      if (!isTransient(error) && !(error instanceof KafkaError && isFenced(error.code)))
        this.#fail(error);
    });
  }

  async #sendCommit(): Promise<void> {
    const { id, epoch } = this.#membership;
    const offsets = [...this.#owned.values()].flatMap(({ topic, topicId, partition, worker }) => {
      const { offset, metadata, committed, state } = worker;
      // An idle member sends no commits.
      const isCommitted = offset === committed.offset && metadata === committed.metadata;
      return state === "lost" || offset < 0 || isCommitted
        ? []
        : { topic, topicId, partition, offset, leaderEpoch: worker.offsetEpoch, metadata, worker };
    });
    if (offsets.length === 0) return;
    const topicIds = new Map(offsets.map(({ topic, topicId }) => [topic, topicId]));
    try {
      await commitOffsets(this.#network, this.#host.group, offsets, { id, epoch }, topicIds);
      for (const { worker, offset, metadata } of offsets) worker.committed = { offset, metadata };
    } catch (error) {
      // Before KIP-1251, Kafka rejects a commit that a heartbeat has overtaken.
      const isStale = error instanceof KafkaError && error.code === ErrorCode.STALE_MEMBER_EPOCH;
      if (!isStale || (await this.#membership.settledEpoch()) === epoch) throw error;
      await this.#sendCommit();
    }
  }

  async #commitAndLeave(): Promise<void> {
    const { group } = this.#host;
    this.#state = "leaving";
    clearTimeout(this.#commitTimer);
    const { promise: timeout, resolve } = Promise.withResolvers<"timeout">();
    const timer = setTimeout(() => resolve("timeout"), closeTimeoutMs);
    const hasProgress = [...this.#owned.values()].some(
      ({ worker }) => worker.state !== "lost" && worker.offset !== worker.committed.offset,
    );
    try {
      // A crash mark that stays only makes the next member careful.
      if (!hasProgress)
        await Promise.race([this.#tryCommit(), sleep(commitIntervalMs, null, { ref: false })]);
      else if ((await Promise.race([this.#commit(), timeout])) === "timeout")
        throw new UnreachableError(
          `group ${group}`,
          "the final commit timed out, so its last records may be delivered again; stop consumers before their cluster",
        );
    } finally {
      await Promise.race([this.#membership.leave(), timeout]);
      clearTimeout(timer);
      const { hasLeft, epoch } = this.#membership;
      if (!hasLeft && epoch > 0 && this.#failure === null)
        console.warn(
          `pyralog-client: could not leave group ${group}, so this member's partitions move only after its session timeout (45 s by default); stop consumers before their cluster`,
        );
    }
  }
}
