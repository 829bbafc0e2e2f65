// This node's member in a consumer group, on behalf of the HTTP clients that poll one topic. It
// leases each assigned partition to one poll at a time, starting at the committed offset. A lease
// ends when the committed offset reaches its end or when it expires (ADR 53).
//
// Concurrent polls read the same partitions, and the first to finish gets the lease:
//
//   1. Polls A and B both find partition 0 free, and remember its `Grant`.
//   2. Records arrive. A replaces the grant and responds.
//   3. B sees that the grant was replaced, discards its records and starts over.

import { elementAt } from "../../../base/arrays.ts";
import { httpLeaseMsMax, streamBytes } from "../../../limits/limits.ts";
import { partitionIndex } from "../../../base/ids.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { isFenced, Membership } from "../../../membership/membership.ts";
import type { Isolation } from "../../../wire/markers.ts";
import { Page } from "../page.ts";
import type { Stream } from "../gateway.ts";
import { Poll, UndecodableRecord } from "../poll.ts";
import { earliest, latest, offsetsAt } from "../positions.ts";
import { loginEnded, Problem, problemOf, shuttingDown } from "../problems.ts";
import { Session } from "../session.ts";
import { encodeLease, type Lease } from "./lease.ts";
import { commitOffsets, fetchStableOffsets } from "./requests.ts";
import { checkResult } from "../../../admin/admin.ts";

export interface PollOptions {
  readonly maxRecords: number;
  readonly leaseMs: number;
  readonly waitMs: number;
  readonly from: "earliest" | "latest";
  readonly isolation: Isolation;
}

export interface Delivery {
  readonly lease: Lease;
  readonly page: Page;
}

interface ReadResult {
  readonly page: Page;
  readonly positions: ReadonlyMap<number, number>;
  /** If set, `positions` skip only this record. */
  readonly undecodable?: UndecodableRecord;
}

/** The latest lease on a partition. */
interface Grant {
  readonly end: number;
  /** Monotonic ms; 0 once the lease has been acknowledged. */
  deadline: number;
}

/** How often a waiting poll looks for partitions that have become free. */
const recheckMs = 500;
/** A member without polls or leases leaves after this long, so that other members get its partitions. */
const idleMsMax = 10_000;
/** How long a poll may exceed its wait to skip aborted records. */
const skipMsMax = 5000;
const fetchBytes = 1024 * 1024;
/** A partition's grant and assignment. */
const grantBytes = 256;

/** A member keeps its group ID, at up to two bytes per character, and may get every partition. */
export function memberBytesOf(group: string, topic: Topic): number {
  return streamBytes + 2 * group.length + grantBytes * topic.slots.length;
}

export class LeaseMember implements Stream {
  readonly lastActive = null;
  /** For heartbeats, which outlast the token of any one poll. Each poll reads with its own session. */
  readonly #session: Session;
  /** The login of the latest poll. */
  #identity: Session["identity"];
  readonly #group: string;
  readonly #topic: Topic;
  readonly #membership: Membership;
  readonly #onEnd: () => void;
  readonly #sweepTimer: Timer;
  /** By partition: the assigned ones, and revoked ones that were still leased. */
  readonly #grants = new Map<number, Grant>();
  #polls = 0;
  #usedAt = performance.now();
  /** Carries the rotation over the partitions from one poll to the next. */
  #firstPartition = 0;
  /** Set when the member has ended. */
  #failure: { readonly error: unknown } | null = null;

  constructor(session: Session, group: string, topic: Topic, onEnd: () => void) {
    this.#session = new Session(session.gateway, session.caller);
    this.#session.release();
    this.#identity = session.identity;
    this.#group = group;
    this.#topic = topic;
    this.#onEnd = onEnd;
    this.#membership = new Membership(
      { group, topics: [topic.name], rebalanceTimeoutMs: 2 * httpLeaseMsMax },
      {
        send: (request) => this.#session.request("ConsumerGroupHeartbeat", request),
        toError: ({ errorCode, errorMessage }) =>
          problemOf(errorCode, errorMessage ?? `cannot join group "${group}"`),
        canRetry: (error) => error instanceof Problem && error.status === 503,
        partitionsInUse: () =>
          [...this.#grants.keys()].map((partition) => ({ topicId: topic.id, partition })),
        onAssignment: () => this.#reconcile(),
        onLost: () => this.#grants.clear(),
        onFailure: (error) => this.end(error),
      },
    );
    this.#sweepTimer = setTimeout(() => void this.#sweep(), recheckMs);
    session.gateway.addStream(session.owner, this, memberBytesOf(group, topic));
  }

  /** Leaves the group. Waiting polls fail with `error`. */
  end(error: unknown = shuttingDown()): void {
    if (this.#failure !== null) return;
    this.#failure = { error };
    this.#grants.clear();
    clearTimeout(this.#sweepTimer);
    this.#onEnd();
    void this.#membership.leave().then(() => this.#session.gateway.removeStream(this));
  }

  /** Leaves if the user was deleted. A lease outlasts a token that has only expired. */
  checkLogin(): boolean {
    const isRevoked = !this.#identity.isValid() && Date.now() < this.#identity.expiresAt;
    if (isRevoked) this.end(loginEnded());
    return !isRevoked;
  }

  /** Returns null if no free partition has records within `waitMs`, or if `signal` fires. */
  async poll(
    session: Session,
    options: PollOptions,
    signal: AbortSignal,
  ): Promise<Delivery | null> {
    const deadline = performance.now() + options.waitMs;
    this.#polls += 1;
    this.#identity = session.identity;
    try {
      if (this.#membership.epoch === 0) await this.#membership.settledEpoch();
      for (;;) {
        // An attempt visits every partition, and many polls can resume from one heartbeat or timer.
        await session.gateway.nextSlice(session.owner);
        if (signal.aborted) break;
        const waitMs = Math.ceil(Math.max(0, Math.min(recheckMs, deadline - performance.now())));
        const result = await this.#attempt(session, { ...options, waitMs }, signal);
        if (this.#failure !== null) throw this.#failure.error;
        if (typeof result === "object") return result;
        if (performance.now() >= deadline + (result === "retry" ? skipMsMax : 0)) break;
      }
      return null;
    } finally {
      this.#polls -= 1;
      this.#usedAt = performance.now();
    }
  }

  async #attempt(
    session: Session,
    options: PollOptions,
    signal: AbortSignal,
  ): Promise<Delivery | "empty" | "retry"> {
    const topic = this.#currentTopic(session);
    const seen = new Map(this.#grants);
    const starts = await this.#findFree(session, topic, seen);
    const { page, positions, undecodable } = await this.#read(session, topic, starts, options);
    const moved = [...positions]
      .map(([partition, offset]) => ({ partition, offset }))
      .filter(({ partition, offset }) => offset !== starts.get(partition));
    if (moved.length === 0 || signal.aborted) return "empty";
    // The permission may have been revoked since the last heartbeat.
    session.authorize("Read", "Group", this.#group);
    if (moved.some(({ partition }) => this.#grants.get(partition) !== seen.get(partition)))
      return "retry";

    const member = { id: this.#membership.id, epoch: this.#membership.epoch };
    if (page.count === 0 && undecodable === undefined) {
      // The position passed only markers or aborted records, or was reset.
      const grants = this.#grant(moved, httpLeaseMsMax);
      const errorCode = await commitOffsets(session, this.#group, member, [[topic, moved]]).finally(
        () => {
          for (const grant of grants) grant.deadline = 0;
        },
      );
      if (isFenced(errorCode)) await Bun.sleep(recheckMs);
      else checkResult(this.#session, { errorCode }, `group ${this.#group}`);
      return "retry";
    }
    this.#grant(moved, options.leaseMs);
    const expiresAt = Date.now() + options.leaseMs;
    const lease = {
      group: this.#group,
      topic: topic.name,
      topicId: topic.id,
      member,
      expiresAt,
      ends: moved,
    };
    if (undecodable === undefined) return { page, lease };
    // The record is leased like any other, so the next polls serve the remaining partitions.
    throw new Problem(
      undecodable.slug,
      `${undecodable.summary}. To skip it, acknowledge the lease in "skipLease".`,
      { ...undecodable.extra, skipLease: encodeLease(lease) },
    );
  }

  #currentTopic(session: Session): Topic {
    const topic = session.topic(this.#topic.name);
    if (topic.id === this.#topic.id) return topic;
    throw new Problem(
      "unknown-topic",
      `topic "${topic.name}" was deleted and created again. Repeat the poll.`,
    );
  }

  /** Ends the acknowledged leases. Returns the committed offsets of the partitions that are free. */
  async #findFree(
    session: Session,
    topic: Topic,
    grants: ReadonlyMap<number, Grant>,
  ): Promise<Map<number, number>> {
    // A lease that ends during the request may have committed an offset that the response lacks.
    const leased = new Set(grants.values().filter(isLeased));
    // The coordinator can learn of a new partition before this node does.
    const known = [...grants.keys()].filter((partition) => partition < topic.slots.length);
    const offsets = await fetchStableOffsets(session, this.#group, topic, known);
    for (const [partition, grant] of grants) {
      if (!leased.has(grant)) continue;
      if (offsets.get(partition) === grant.end) grant.deadline = 0;
      else offsets.delete(partition);
    }
    this.#reconcile();
    return new Map(offsets.entries().filter(([partition]) => this.#grants.has(partition)));
  }

  /** Returns the next offsets. If one is new or was reset, no records come with them. */
  async #read(
    session: Session,
    topic: Topic,
    starts: ReadonlyMap<number, number>,
    options: PollOptions,
  ): Promise<ReadResult> {
    if (starts.size === 0) {
      await Bun.sleep(options.waitMs);
      return { page: new Page(), positions: starts };
    }
    // "latest" must be committed first, or an expired lease would resume at a later offset.
    const unset = [...starts].flatMap(([partition, offset]) => (offset < 0 ? [partition] : []));
    if (unset.length > 0) {
      const offsets = await offsetsAt(
        session,
        topic,
        options.from === "latest" ? latest : earliest,
        options.isolation,
        unset,
      );
      const found = unset.map((partition) => [partition, elementAt(offsets, partition)] as const);
      return { page: new Page(), positions: new Map(found) };
    }
    const positions = new Map(
      starts.entries().map(([partition, offset]) => [partitionIndex(partition), offset]),
    );
    const poll = new Poll(session, topic, positions, fetchBytes, true, options.isolation);
    let page = new Page();
    poll.firstPartition = this.#firstPartition;
    try {
      page = await poll.next(options.maxRecords, options.waitMs);
    } catch (error) {
      if (!(error instanceof UndecodableRecord)) throw error;
      this.#firstPartition = error.partition + 1;
      return { page, positions: new Map([[error.partition, error.next]]), undecodable: error };
    } finally {
      poll.stop();
    }
    if (page.count > 0) this.#firstPartition = poll.firstPartition;
    const rewound = new Map(
      positions.entries().filter(([partition, offset]) => offset < (starts.get(partition) ?? 0)),
    );
    return rewound.size > 0 ? { page: new Page(), positions: rewound } : { page, positions };
  }

  #grant(ends: Lease["ends"], leaseMs: number): Grant[] {
    return ends.map(({ partition, offset }) => {
      const grant = { end: offset, deadline: performance.now() + leaseMs };
      this.#grants.set(partition, grant);
      return grant;
    });
  }

  /** Adds newly assigned partitions, and releases revoked ones that are not leased. */
  #reconcile(): void {
    const assigned = new Set(
      this.#membership.assigned
        .filter(({ topicId }) => topicId === this.#topic.id)
        .map(({ partition }) => partition),
    );
    for (const partition of assigned.difference(this.#grants))
      this.#grants.set(partition, { end: -1, deadline: 0 });
    for (const [partition, grant] of this.#grants)
      if (!assigned.has(partition) && !isLeased(grant)) this.#grants.delete(partition);
    this.#membership.acknowledge();
  }

  /** Notices acknowledgments and expiry while no client polls. */
  async #sweep(): Promise<void> {
    try {
      const topic = this.#currentTopic(this.#session);
      if (this.#grants.values().some(isLeased)) {
        this.#usedAt = performance.now();
        await this.#findFree(this.#session, topic, new Map(this.#grants));
      } else if (this.#polls === 0 && performance.now() - this.#usedAt > idleMsMax) this.end();
      else this.#reconcile();
    } catch (error) {
      if (!(error instanceof Problem && error.status === 503)) this.end(error);
    }
    if (this.#failure === null) this.#sweepTimer.refresh();
  }
}

function isLeased({ deadline }: Grant): boolean {
  return performance.now() < deadline;
}
