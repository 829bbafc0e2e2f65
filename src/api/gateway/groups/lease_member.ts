// The member of a consumer group that stands for the HTTP workers of one topic (ADR 53). It leases
// each assigned partition to one poll at a time, and never sees a record.
//
// It runs on the group's coordinator and sends heartbeats and commits only to its own node, so it can
// change nothing once the coordinator has moved. A lease is stored as the metadata of the partition's
// committed offset. The next coordinator joins with the same member ID, and continues from there.

import { checkResult } from "../../../admin/admin.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { httpLeaseMsMax, streamBytes } from "../../../limits/limits.ts";
import { isFenced, Membership } from "../../../client_membership/client_membership.ts";
import type { RequestBody } from "../../../server/requests/request.ts";
import type { Stream } from "../gateway.ts";
import { Problem, problemOf } from "../problems.ts";
import type { Session } from "../session.ts";
import { currentTopic, sharedMemberIdOf } from "./lease.ts";
import { commitOffsets, fetchStableOffsets } from "./requests.ts";

type Ranges = RequestBody<"LeasePartitions">["partitions"];

/** This node, and its leader epoch in the group's partition of `__consumer_offsets`. */
interface Coordinator {
  readonly node: NodeId;
  readonly epoch: number;
}

interface Grant {
  readonly token: string;
  /** Unix ms. */
  readonly expiresAt: number;
  /** The principal, if it is a stored user, whose deletion ends the lease. A successor lacks it. */
  readonly user: string | null;
}

/** Each commit replaces the object, which shows a concurrent read that its result is outdated. */
interface PartitionState {
  /** The committed offset or -1. Null if it is unknown, or pending in a transaction. */
  offset: number | null;
  grant: Grant | null;
  readonly isCommitting: boolean;
}

const sweepMs = 500;
/** A member without polls or leases leaves after this long, so that other members get its partitions. */
const idleMsMax = 10_000;
/** A partition's state and assignment. */
const partitionBytes = 256;

/** A member keeps its group ID, at up to two bytes per character, and may get every partition. */
export function memberBytesOf(group: string, topic: Topic): number {
  return streamBytes + 2 * group.length + partitionBytes * topic.slots.length;
}

/** The router retries this error, at the coordinator that it knows then. */
export function memberUnavailable(group: string): Problem {
  return problemOf(ErrorCode.COORDINATOR_NOT_AVAILABLE, `group "${group}" cannot serve polls now`);
}

export class LeaseMember implements Stream {
  readonly lastActive = null;
  /** Of the latest request. Heartbeats are sent as its caller. */
  #session: Session;
  readonly #group: string;
  readonly #topic: Topic;
  readonly #coordinator: Coordinator;
  readonly #membership: Membership;
  readonly #onEnd: () => void;
  readonly #sweepTimer: Timer;
  /** The assigned partitions and the revoked ones that are still leased, least recently read first. */
  readonly #partitions = new Map<number, PartitionState>();
  #usedAt = performance.now();
  /** A detached member has stopped without leaving, so that a successor finds its assignment. */
  #phase: "running" | "leaving" | "detached" = "running";
  #heartbeatError: Problem | null = null;

  /** `onEnd` is called once the member sends no more heartbeats, so that its ID can be used again. */
  constructor(
    session: Session,
    group: string,
    topic: Topic,
    coordinator: Coordinator,
    onEnd: () => void,
  ) {
    this.#session = session;
    this.#group = group;
    this.#topic = topic;
    this.#coordinator = coordinator;
    this.#onEnd = onEnd;
    this.#membership = new Membership(
      { group, topics: [topic.name], rebalanceTimeoutMs: 2 * httpLeaseMsMax },
      {
        send: (request) => this.#sendHeartbeat(request),
        toError: ({ errorCode, errorMessage }) =>
          (this.#heartbeatError = problemOf(
            errorCode,
            errorMessage ?? `cannot join group "${group}"`,
          )),
        canRetry: isTransient,
        partitionsInUse: () =>
          [...this.#partitions.keys()].map((partition) => ({ topicId: topic.id, partition })),
        onAssignment: () => this.#reconcile(),
        onLost: () => this.#partitions.clear(),
        onFailure: () => this.#stop("detached"),
      },
      sharedMemberIdOf(topic),
    );
    this.#sweepTimer = setTimeout(() => void this.#sweep(), sweepMs);
    session.gateway.addStream(session.owner, this, memberBytesOf(group, topic));
  }

  /** Leaves the group, unless there are leases that a successor can take over. */
  end(): void {
    this.#stop(this.#isInUse ? "detached" : "leaving");
  }

  /** See `LeaseAction` for this method and the next three. */
  async list(session: Session): Promise<{ partition: number; offset: number }[]> {
    await this.#prepare(session);
    const free = [...this.#partitions].flatMap(([partition, { offset, grant }]) =>
      offset === null || this.#isActive(grant) ? [] : [{ partition, offset }],
    );
    // Concurrent polls begin with different partitions.
    this.#moveToBack(free.slice(0, 1));
    return free;
  }

  /** Returns null if another poll was faster. */
  async lease(session: Session, ranges: Ranges, token: string, leaseMs: number) {
    await this.#prepare(session);
    if (!this.#isFree(ranges) && !this.#isLeasedTo(token, ranges)) return null;
    const { principal } = session.caller;
    const user = session.gateway.isStoredUser(principal) ? principal : null;
    const expiresAt = Date.now() + leaseMs;
    this.#moveToBack(ranges);
    await this.#commit(session, ranges, { token, expiresAt, user });
    return { memberId: this.#membership.id, memberEpoch: this.#membership.epoch, expiresAt };
  }

  async skip(session: Session, ranges: Ranges): Promise<boolean> {
    await this.#prepare(session);
    if (!this.#isFree(ranges)) return false;
    await this.#commit(session, ranges, null);
    return true;
  }

  /** Unlike the action, it returns false if a partition has been acknowledged already. */
  async acknowledge(session: Session, ranges: Ranges, token: string): Promise<boolean> {
    await this.#prepare(session);
    if (!this.#isLeasedTo(token, ranges)) return false;
    await this.#commit(session, ranges, null);
    return true;
  }

  /** Waits for the join, and reads the offsets and leases that the member does not know. */
  async #prepare(session: Session): Promise<void> {
    this.#session = session;
    this.#usedAt = performance.now();
    this.#reconcile();
    if (this.#membership.epoch === 0 && (await this.#membership.settledEpoch()) === 0)
      throw this.#heartbeatError ?? memberUnavailable(this.#group);
    await this.#refresh(session);
    if (this.#isDeposed) this.#stop("detached");
    if (this.#phase !== "running") throw memberUnavailable(this.#group);
  }

  async #refresh(session: Session): Promise<void> {
    const topic = currentTopic(session, this.#topic);
    // The member makes all commits itself, so an offset that it knows is current.
    const outdated = [...this.#partitions.keys()].filter(
      (partition) => this.#partitions.get(partition)?.offset === null,
    );
    if (outdated.length === 0) return;
    const states = new Map(
      outdated.map((partition) => [partition, this.#partitions.get(partition)]),
    );
    const commits = await fetchStableOffsets(session, this.#group, topic, outdated);
    for (const [partition, state] of states) {
      if (state === undefined || state.isCommitting) continue;
      const commit = commits.get(partition);
      state.offset = commit?.offset ?? null;
      if (commit !== undefined && commit.metadata !== this.#encode(state.grant))
        state.grant = this.#decode(commit.metadata);
    }
    this.#reconcile();
  }

  #isFree(ranges: Ranges): boolean {
    return ranges.every(({ partition, start }) => {
      const state = this.#partitions.get(partition);
      return state?.offset === start && !this.#isHeld(state);
    });
  }

  /** Throws a retriable error while an earlier attempt of the request is committing. */
  #isLeasedTo(token: string, ranges: Ranges): boolean {
    return ranges.every(({ partition }) => {
      const state = this.#partitions.get(partition);
      if (state?.grant?.token !== token) return false;
      if (state.isCommitting) throw memberUnavailable(this.#group);
      return this.#isActive(state.grant);
    });
  }

  /** Commits the start of each range with a grant, or its end without one. */
  async #commit(session: Session, ranges: Ranges, grant: Grant | null): Promise<void> {
    const metadata = this.#encode(grant);
    const commits = ranges.map(({ partition, start, end }) => {
      const before = this.#partitions.get(partition);
      assert(before !== undefined, "the member holds the partitions that it commits");
      const state = { ...before, grant: grant ?? before.grant, isCommitting: true };
      this.#partitions.set(partition, state);
      return { partition, offset: grant === null ? end : start, metadata, state };
    });
    const { id, epoch } = this.#membership;
    let errorCode: number = ErrorCode.UNKNOWN_SERVER_ERROR;
    try {
      const member = { id, epoch, coordinator: this.#coordinator.node };
      errorCode = await commitOffsets(session, this.#group, member, [
        [currentTopic(session, this.#topic), commits],
      ]);
    } finally {
      for (const { partition, offset, state } of commits) {
        // A failed commit may have been stored, which the next read shows.
        const outcome =
          errorCode === ErrorCode.NONE ? { offset, grant } : { ...state, offset: null };
        if (this.#partitions.get(partition) === state)
          this.#partitions.set(partition, { ...outcome, isCommitting: false });
      }
    }
    if (isFenced(errorCode)) {
      this.end();
      throw memberUnavailable(this.#group);
    }
    checkResult(session, { errorCode }, `group ${this.#group}`);
    this.#reconcile();
  }

  #encode(grant: Grant | null): string {
    return grant === null ? "" : `${this.#membership.id} ${grant.token} ${grant.expiresAt}`;
  }

  /** Kafka consumers can store any metadata. */
  #decode(metadata: string): Grant | null {
    const [, memberId, token = "", expiresAt] =
      /^(\S{1,40}) (\w{16}) (\d{1,15})$/.exec(metadata) ?? [];
    return memberId === this.#membership.id
      ? { token, expiresAt: Number(expiresAt), user: null }
      : null;
  }

  #isActive(grant: Grant | null): boolean {
    if (grant === null) return false;
    if (grant.user !== null && !this.#session.gateway.isStoredUser(grant.user)) return false;
    // The upper bound ends a lease that was granted by a clock far in the future.
    const remainingMs = grant.expiresAt - Date.now();
    return remainingMs > 0 && remainingMs < 2 * httpLeaseMsMax;
  }

  #isHeld({ grant, isCommitting }: PartitionState): boolean {
    return isCommitting || this.#isActive(grant);
  }

  /** Another node may have been the coordinator, even if this one is again. */
  get #isDeposed(): boolean {
    return !Bun.deepEquals(this.#coordinator, this.#session.gateway.coordinatorOf(this.#group));
  }

  get #isInUse(): boolean {
    return this.#partitions.values().some((state) => this.#isHeld(state));
  }

  #moveToBack(entries: readonly { readonly partition: number }[]): void {
    for (const { partition } of entries) {
      const state = this.#partitions.get(partition);
      this.#partitions.delete(partition);
      if (state !== undefined) this.#partitions.set(partition, state);
    }
  }

  /** Adds newly assigned partitions, and releases revoked ones that are not leased. */
  #reconcile(): void {
    const assigned = new Set(
      this.#membership.assigned
        .filter(({ topicId }) => topicId === this.#topic.id)
        .map(({ partition }) => partition),
    );
    for (const partition of assigned.difference(this.#partitions))
      this.#partitions.set(partition, { offset: null, grant: null, isCommitting: false });
    const { size } = this.#partitions;
    for (const [partition, state] of this.#partitions)
      if (!assigned.has(partition) && !this.#isHeld(state)) this.#partitions.delete(partition);
    if (this.#partitions.size < size) this.#membership.acknowledge();
  }

  async #sendHeartbeat(request: RequestBody<"ConsumerGroupHeartbeat">) {
    if (this.#phase === "detached" || this.#isDeposed) throw memberUnavailable(this.#group);
    return this.#session.requestAt(this.#coordinator.node, "ConsumerGroupHeartbeat", request);
  }

  #stop(phase: "leaving" | "detached"): void {
    if (this.#phase !== "running") return;
    this.#phase = phase;
    clearTimeout(this.#sweepTimer);
    void this.#membership.leave().then(() => {
      this.#session.gateway.removeStream(this);
      this.#onEnd();
    });
  }

  /** Notices a new coordinator, a deleted topic and the end of leases while no client polls. */
  async #sweep(): Promise<void> {
    const session = this.#session;
    if (this.#isDeposed) return this.#stop("detached");
    try {
      currentTopic(session, this.#topic);
      this.#reconcile();
      if (this.#isInUse) {
        this.#usedAt = performance.now();
        await this.#refresh(session);
      } else if (performance.now() - this.#usedAt > idleMsMax) this.end();
    } catch (error) {
      if (!isTransient(error)) this.#stop("leaving");
    }
    if (this.#phase === "running") this.#sweepTimer.refresh();
  }
}

function isTransient(error: unknown): boolean {
  return error instanceof Problem && error.status === 503;
}
