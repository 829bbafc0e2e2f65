// A member of a share group (KIP-932). Heartbeats give it its partitions, and it runs one loop per leader
// that fetches records, waits until the caller has handled them, and acknowledges them. Delivery is at
// least once.

import { setTimeout as sleep } from "node:timers/promises";
import { ErrorCode } from "../base/error_code.ts";
import type { TopicId } from "../base/ids.ts";
import { AcknowledgeType, putBackType } from "../contracts/log/share.ts";
import { apis } from "../wire/apis.ts";
import { KafkaError, UsageError } from "./errors.ts";
import { backoffMs, type Network } from "./network.ts";
import { keyOf, type PartitionId } from "./offsets.ts";
import type { ConsumedRecord } from "./records.ts";
import { check } from "./responses.ts";
import { heartbeatRetryMs, type RetryOptions, RetryPolicy } from "./retry_policy.ts";
import {
  type Acknowledgment,
  type Acquired,
  type AssignedPartition,
  ShareSession,
} from "./share_session.ts";

export interface ShareConsumerOptions extends RetryOptions {
  /** The most records to hold from one leader. They must be handled before their lock ends. Default 100. */
  readonly maxRecords?: number;
  /** End the iteration once no assigned partition has an available record. Default false. */
  readonly untilEmpty?: boolean;
  /** Reports, for each fetch and partition, whether the outcomes of its records were stored. */
  readonly onAcknowledgment?: (result: Acknowledgment) => void;
}

/** The last call of `accept`, `release` or `reject` counts. Outcomes are sent with the next fetch. */
export interface SharedRecord extends ConsumedRecord, PartitionId {
  /** 1 for the first delivery. */
  readonly deliveryCount: number;
  accept(): void;
  /** Delivers the record again, unless it has reached share.delivery.count.limit. */
  release(): void;
  /** Sends the record to the group's dead-letter topic, if it has one. */
  reject(): void;
  /** Restarts the record's lock. @throws KafkaError INVALID_RECORD_STATE if it has already ended. */
  renew(): Promise<void>;
}

/** One fetch. `handled` resumes its leader's loop. */
interface Fetched {
  readonly session: ShareSession;
  readonly handled: () => void;
}

const maxWaitMs = 500;
/** A record with this many deliveries may be the one that crashes the process. */
const suspectDeliveries = 3;
/** How long such a record waits for the other leaders, and how often it checks them. */
const isolationWaitMs = 4 * maxWaitMs;
const isolationPollMs = 5;
const fencingErrors: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_MEMBER_ID,
  ErrorCode.FENCED_MEMBER_EPOCH,
  ErrorCode.GROUP_ID_NOT_FOUND,
]);

export class ShareConsumer implements AsyncIterable<SharedRecord> {
  /** Called when `close` has finished. @internal */
  onClosed: (() => void) | undefined;
  readonly #network: Network;
  readonly #member: { readonly groupId: string; readonly memberId: string };
  readonly #topics: readonly string[];
  readonly #options: ShareConsumerOptions;
  readonly #retries: RetryPolicy;
  #epoch = 0;
  #assignment: readonly { readonly topicId: TopicId; readonly partitions: readonly number[] }[] =
    [];
  /** The running loop of each leader. */
  readonly #loops = new Map<number, Promise<void>>();
  /** With `untilEmpty`, the partitions that had no more records. */
  readonly #drained = new Set<string>();
  /** The first is being handled by the caller. */
  readonly #fetched: Fetched[] = [];
  /** The leaders with a fetch in flight, or with records whose outcome is not stored. */
  readonly #holding = new Set<number>();
  /** Resolves when the loops may fetch again. Null unless a suspect record is being handled. */
  #isolation: PromiseWithResolvers<void> | null = null;
  #heartbeats: Promise<void> | null = null;
  #wake = (): void => undefined;
  #wakeHeartbeats = (): void => undefined;
  #failure: { readonly error: unknown } | null = null;
  #isStopped = false;
  #closed: Promise<void> | null = null;

  constructor(
    network: Network,
    group: string,
    topics: readonly string[],
    options: ShareConsumerOptions,
  ) {
    if (topics.length === 0) throw new UsageError("subscribe to at least one topic");
    this.#network = network;
    this.#member = { groupId: group, memberId: crypto.randomUUID() };
    this.#topics = topics;
    this.#options = options;
    this.#retries = new RetryPolicy(network, options, options.untilEmpty);
  }

  /**
   * Joins the group and yields its records. A record without an outcome is accepted when the loop
   * requests the next one, so it is released after `break` or an exception. Leaving the loop calls `close`.
   * @throws KafkaError on a non-retriable error, UnreachableError when `retryMs` expires.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<SharedRecord, void, undefined> {
    this.#heartbeats ??= this.#runHeartbeats().catch((error: unknown) => this.#fail(error));
    try {
      while (!this.#isStopped) {
        const [next] = this.#fetched;
        if (next === undefined) {
          await new Promise<void>((resolve) => (this.#wake = resolve));
          continue;
        }
        const { acquired, canPutBack } = next.session;
        if (canPutBack && acquired.some(({ deliveryCount }) => deliveryCount >= suspectDeliveries))
          await this.#isolate();
        for (const held of acquired) {
          if (this.#isStopped || held.record === undefined) continue;
          yield sharedRecordOf(next.session, held, held.record);
          held.type ??= AcknowledgeType.accept;
        }
        this.#endIsolation();
        this.#fetched.shift()?.handled();
      }
      if (this.#failure !== null) throw this.#failure.error;
    } finally {
      await this.close();
    }
  }

  /**
   * Waits until the first fetch is all that this member holds. A crash fails every record that it holds,
   * and a leader can only see to it that the last delivery is alone in its own response.
   */
  async #isolate(): Promise<void> {
    this.#isolation = Promise.withResolvers();
    const deadline = performance.now() + isolationWaitMs;
    while (this.#holding.size > 1 && !this.#isStopped && performance.now() < deadline) {
      for (const { session, handled } of this.#fetched.splice(1)) {
        for (const held of session.acquired) held.type ??= putBackType;
        handled();
      }
      await sleep(isolationPollMs);
    }
  }

  #endIsolation(): void {
    this.#isolation?.resolve();
    this.#isolation = null;
  }

  /** Ends the iteration after the current record, which is then accepted unless it has an outcome. */
  stop(): void {
    this.#isStopped = true;
    this.#wake();
    this.#wakeHeartbeats();
  }

  /** Stops, sends the outcomes so far, releases the other records and leaves the group. */
  close(): Promise<void> {
    this.stop();
    this.#endIsolation();
    for (const { handled } of this.#fetched.splice(0)) handled();
    this.#closed ??= (async () => {
      await this.#heartbeats;
      await Promise.all(this.#loops.values());
      // If this fails, the member's session times out.
      if (this.#epoch > 0) await Promise.allSettled([this.#heartbeat(-1)]);
    })().finally(this.onClosed);
    return this.#closed;
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.stop();
  }

  #heartbeat(memberEpoch: number) {
    const { groupId } = this.#member;
    const request = {
      ...this.#member,
      memberEpoch,
      rackId: null,
      subscribedTopicNames: this.#topics,
    };
    return this.#network.atCoordinator(
      groupId,
      async (connection) => {
        if (connection.newestVersion("ShareFetch") < 2)
          throw new UsageError(
            `${connection.address} does not support share groups; use Pyralog or Kafka 4.2`,
          );
        const response = await connection.request(apis.ShareGroupHeartbeat, 1, request);
        if (memberEpoch === 0 || !fencingErrors.has(response.errorCode))
          check(response.errorCode, `group ${groupId}`, response.errorMessage);
        return response;
      },
      "group",
      heartbeatRetryMs(memberEpoch),
    );
  }

  async #runHeartbeats(): Promise<void> {
    const { untilEmpty } = this.#options;
    void this.#retries.reportMissing(this.#topics);
    while (!this.#isStopped) {
      const response = await this.#retries.run(async () =>
        this.#isStopped ? null : this.#heartbeat(this.#epoch),
      );
      if (response === null) return;
      this.#epoch = response.errorCode === ErrorCode.NONE ? response.memberEpoch : 0;
      if (this.#epoch === 0) continue;
      this.#assignment = response.assignment?.topicPartitions ?? this.#assignment;
      if (this.#loops.size === 0)
        await Promise.allSettled(this.#topics.map((name) => this.#network.topic(name)));
      this.#startLoops();
      if (untilEmpty && this.#assignment.length > 0 && this.#loops.size === 0) this.stop();
      if (this.#isStopped) return;
      const { promise, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, response.heartbeatIntervalMs);
      this.#wakeHeartbeats = resolve;
      await promise;
      clearTimeout(timer);
    }
  }

  /** Starts a loop for each leader that has none. Returns the assigned partitions by leader. */
  #startLoops(): Map<number, AssignedPartition[]> {
    const topics = this.#topics.map((name) => this.#network.cachedTopic(name));
    const assigned = this.#assignment.flatMap(({ topicId, partitions }) => {
      const topic = topics.find((each) => each?.topicId === topicId);
      return partitions.map((partition) => {
        const leader = topic?.partitions[partition]?.leader ?? -1;
        return { topic: topic?.name ?? "", topicId, partition, leader };
      });
    });
    const byLeader = Map.groupBy(assigned, ({ leader }) => leader);
    for (const [leader, partitions] of byLeader)
      if (
        !this.#isStopped &&
        !this.#loops.has(leader) &&
        partitions.some((each) => !this.#drained.has(keyOf(each)))
      )
        this.#loops.set(leader, this.#runLoop(leader));
    return byLeader;
  }

  /** Leader -1 stands for the partitions without one, and its loop only refreshes the metadata. */
  async #runLoop(leader: number): Promise<void> {
    const { maxRecords = 100, untilEmpty, onAcknowledgment = () => {} } = this.#options;
    const purpose = `fetch ${this.#member.memberId} ${leader}` as const;
    let session: ShareSession | null = null;
    let failing = { since: Infinity, count: 0 };
    // The loop must be registered before it looks for other leaders.
    await Promise.resolve();
    while (!this.#isStopped) {
      try {
        const partitions = this.#startLoops().get(leader);
        if (partitions === undefined) break;
        if (leader < 0) throw new KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, this.#topics.join());
        if (session === null) {
          const connection = await this.#network.node(leader, purpose);
          session = new ShareSession(connection, this.#member, onAcknowledgment);
        }
        const current: ShareSession = session;
        session = null;
        if (this.#isolation !== null) {
          await current.flush();
          session = current;
          this.#holding.delete(leader);
          await this.#isolation?.promise;
          continue;
        }
        this.#holding.add(leader);
        const error = await current.fetch(partitions, maxRecords, untilEmpty ? 0 : maxWaitMs);
        session = current;
        if (current.acquired.length > 0) await this.#handOver(current);
        else if (untilEmpty && error === null) {
          for (const each of partitions) this.#drained.add(keyOf(each));
          break;
        }
        if (error !== null) throw error;
        failing = { since: Infinity, count: 0 };
      } catch (error) {
        if (session === null) this.#holding.delete(leader);
        failing = { since: Math.min(failing.since, performance.now()), count: failing.count + 1 };
        this.#handleError(error, performance.now() - failing.since);
        // One failing partition must not slow down those that have records.
        if (!this.#isStopped && !session?.acquired.length)
          await sleep(backoffMs(failing.count - 1));
      }
    }
    // `onAcknowledgment` reports a failure.
    await Promise.allSettled([session?.close()]);
    this.#network.disconnect(purpose);
    this.#holding.delete(leader);
    this.#loops.delete(leader);
    // A partition may have moved to this leader meanwhile.
    this.#startLoops();
    if (untilEmpty && this.#loops.size === 0) this.stop();
  }

  #handleError(error: unknown, failingMs: number): void {
    if (!this.#retries.admit(error, failingMs)) return this.#fail(error);
    // After a failed lookup, the loop fails again and repeats it.
    const lookups = this.#topics.map((name) => this.#network.refresh(name));
    void Promise.allSettled(lookups).then(() => this.#startLoops());
  }

  /** Resolves when the caller has handled the session's records, or the consumer is closed. */
  #handOver(session: ShareSession): Promise<void> {
    const { promise, resolve: handled } = Promise.withResolvers<void>();
    if (this.#isStopped) handled();
    else this.#fetched.push({ session, handled });
    this.#wake();
    return promise;
  }
}

function sharedRecordOf(
  session: ShareSession,
  held: Acquired,
  record: ConsumedRecord,
): SharedRecord {
  const setter = (type: number) => (): void => void (held.type = type);
  return {
    ...record,
    topic: held.source.topic,
    partition: held.source.partition,
    deliveryCount: held.deliveryCount,
    accept: setter(AcknowledgeType.accept),
    release: setter(AcknowledgeType.release),
    reject: setter(AcknowledgeType.reject),
    renew: () => session.renew(held),
  };
}
