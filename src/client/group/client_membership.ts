// The client side of the consumer group protocol (KIP-848). A `Membership` joins a group, sends
// heartbeats and follows its assignment. Its host fetches records and commits offsets.
//
// Invariant: a revoked partition is reported as owned for as long as the host uses it. Until then the
// coordinator accepts this member's commits for it and gives it to no other member.
//
// The coordinator takes a closed connection for a crash unless a heartbeat follows soon (ADR 342).

import { isDeepStrictEqual } from "node:util";
import type {
  ConsumerGroupHeartbeatRequest as Request,
  ConsumerGroupHeartbeatResponse as Response,
} from "../../../proto/kafka/68_consumer_group_heartbeat.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { TopicId } from "../../base/ids.ts";
import { memberReconnectMs } from "../../limits/limits.ts";
import { apis } from "../../wire/apis.ts";
import type { Connection } from "../network/connection.ts";
import { isRetriable, UsageError } from "../errors.ts";
import type { Network } from "../network/network.ts";
import { check } from "../network/responses.ts";
import { heartbeatRetryMs, type RetryPolicy } from "../consumer/retry_policy.ts";

export interface GroupPartition {
  readonly topicId: TopicId;
  readonly partition: number;
}

export interface Subscription {
  readonly group: string;
  readonly topics: readonly string[];
}

export interface MembershipHost {
  /** Call `acknowledge` after this list has shrunk. */
  partitionsInUse(): readonly GroupPartition[];
  /** `assigned` has changed. */
  onAssignment(): void;
  /** The member was removed and will rejoin. The host must drop its partitions without a commit. */
  onLost(): void;
  /** A heartbeat has succeeded after a closed connection, so `isInDoubt` is false. */
  onReconnected(): void;
  /** Heartbeats have stopped for good. */
  onFailure(error: unknown): void;
}

const joinEpoch = 0;
const leaveEpoch = -1;
const retryBackoffMs = 500;
/** No limit: a member that is removed while its handler runs would have that record handled twice. */
const rebalanceTimeoutMs = 0x7fffffff;

/** Whether an error of a heartbeat or an offset commit means that the member lost its partitions. */
export function isFenced(code: number): boolean {
  return (
    code === ErrorCode.UNKNOWN_MEMBER_ID ||
    code === ErrorCode.FENCED_MEMBER_EPOCH ||
    code === ErrorCode.STALE_MEMBER_EPOCH ||
    code === ErrorCode.GROUP_ID_NOT_FOUND
  );
}

export class Membership {
  readonly id: string = crypto.randomUUID();
  /** The member epoch; 0 until the member has joined. */
  epoch = joinEpoch;
  /** The partitions that the host may start to use. The array is replaced when they change. */
  assigned: readonly GroupPartition[] = [];
  readonly subscription: Subscription;
  /** The coordinator has responded to the request to leave. */
  hasLeft = false;
  readonly #network: Network;
  readonly #retries: RetryPolicy;
  readonly #host: MembershipHost;
  readonly #finished: Promise<void>;
  /** The owned partitions in the latest heartbeat. */
  #reported: Request["topicPartitions"] = [];
  #inFlight: Promise<unknown> = Promise.resolve();
  /** The connection of the latest heartbeat. */
  #connection: Connection | null = null;
  /** When the first connection closed since the last successful heartbeat; else Infinity. */
  #disconnectedAt = Infinity;
  #isLeaving = false;
  #wake = (): void => undefined;

  constructor(
    network: Network,
    subscription: Subscription,
    retries: RetryPolicy,
    host: MembershipHost,
  ) {
    this.#network = network;
    this.#retries = retries;
    this.subscription = subscription;
    this.#host = host;
    this.#finished = this.#run().finally(() => this.#watch(null));
  }

  /** The coordinator may be about to give the member's partitions away, and cannot tell it. */
  get isInDoubt(): boolean {
    return performance.now() - this.#disconnectedAt > memberReconnectMs / 2;
  }

  /** Reports released partitions without waiting for the heartbeat interval. */
  acknowledge(): void {
    if (!this.#isAcknowledged) this.#wake();
  }

  /** Returns the epoch once the heartbeat in flight, which may be advancing it, has completed. */
  async settledEpoch(): Promise<number> {
    await Promise.allSettled([this.#inFlight]);
    return this.epoch;
  }

  /** Never rejects: if the coordinator is unreachable, the session timeout removes the member. */
  leave(): Promise<void> {
    this.#isLeaving = true;
    this.#wake();
    return this.#finished;
  }

  readonly #onDisconnected = (): void => {
    this.#disconnectedAt = Math.min(this.#disconnectedAt, performance.now());
    this.#wake();
  };

  #watch(connection: Connection | null): void {
    this.#connection?.closeListeners.delete(this.#onDisconnected);
    connection?.closeListeners.add(this.#onDisconnected);
    this.#connection = connection;
  }

  async #run(): Promise<void> {
    for (let since = performance.now(); !this.#isLeaving;) {
      try {
        const intervalMs = await (this.#inFlight = this.#heartbeat());
        if (this.#isAcknowledged && this.#disconnectedAt === Infinity)
          await this.#sleep(intervalMs);
        since = performance.now();
      } catch (error) {
        if (!this.#retries.admit(error, performance.now() - since))
          return this.#host.onFailure(error);
        await this.#sleep(retryBackoffMs);
      }
    }
    const [{ status }] = await Promise.allSettled([this.#send(leaveEpoch)]);
    this.hasLeft = status === "fulfilled";
  }

  /** Returns the milliseconds until the next heartbeat. */
  async #heartbeat(): Promise<number> {
    this.#reported = this.#owned();
    const response = await this.#send(this.epoch);
    if (this.epoch !== joinEpoch && isFenced(response.errorCode)) {
      this.epoch = joinEpoch;
      this.assigned = [];
      this.#host.onLost();
      return 0;
    }
    check(response.errorCode, `group ${this.subscription.group}`, response.errorMessage);
    this.epoch = response.memberEpoch;
    const assigned = response.assignment?.topicPartitions.flatMap(({ topicId, partitions }) =>
      partitions.map((partition) => ({ topicId, partition })),
    );
    if (assigned !== undefined && !isDeepStrictEqual(byTopic(assigned), byTopic(this.assigned))) {
      this.assigned = assigned;
      this.#host.onAssignment();
    }
    if (this.#disconnectedAt < Infinity && this.#connection?.isClosed === false) {
      this.#disconnectedAt = Infinity;
      this.#host.onReconnected();
    }
    return response.heartbeatIntervalMs;
  }

  /** Sends every field each time, so a lost response needs no special handling. */
  #send(memberEpoch: number): Promise<Response> {
    const { group, topics } = this.subscription;
    const request: Request = {
      groupId: group,
      memberId: this.id,
      memberEpoch,
      instanceId: null,
      rackId: null,
      rebalanceTimeoutMs,
      subscribedTopicNames: topics,
      subscribedTopicRegex: null,
      serverAssignor: null,
      topicPartitions: this.#reported,
      isOwnClient: true,
    };
    const api = apis.ConsumerGroupHeartbeat;
    return this.#network.atCoordinator(
      group,
      async (connection) => {
        if (!connection.supports(api) || connection.versionOf(api) < 1)
          throw new UsageError(
            `${connection.address} does not support KIP-848 groups; use Pyralog or Kafka 4`,
          );
        this.#watch(connection);
        const response = await connection.request(api, 1, request);
        if (isRetriable(response.errorCode))
          check(response.errorCode, `group ${group}`, response.errorMessage);
        return response;
      },
      "group",
      heartbeatRetryMs(memberEpoch),
    );
  }

  #owned() {
    return this.epoch === joinEpoch
      ? []
      : byTopic([...this.assigned, ...this.#host.partitionsInUse()]);
  }

  get #isAcknowledged(): boolean {
    return isDeepStrictEqual(this.#owned(), this.#reported);
  }

  async #sleep(ms: number): Promise<void> {
    if (this.#isLeaving) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, ms);
    this.#wake = resolve;
    await promise;
    clearTimeout(timer);
  }
}

/** Sorted and without duplicates, so that equal sets give equal lists. */
function byTopic(all: readonly GroupPartition[]) {
  return [...Map.groupBy(all, ({ topicId }) => topicId)]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([topicId, each]) => ({
      topicId,
      partitions: [...new Set(each.map(({ partition }) => partition))].sort((a, b) => a - b),
    }));
}
