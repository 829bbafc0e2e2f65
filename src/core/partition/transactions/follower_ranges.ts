// A follower keeps no transaction state, and may store only part of the log. To serve read_committed
// it requests stable ranges from the leader. A range stays true unless an unclean election
// truncates the log, so a late response is otherwise harmless.
//
// A response can list thousands of aborted transactions, so a partition has one request in flight for
// its tail and one for older offsets, and the owners of its fetches take turns. The two are separate
// because the leader does not respond while it scans for old aborted transactions.
//
// The tail gets each aborted transaction once, but a client can request older offsets again and again,
// in any number of partitions. Those requests first wait for room in their owner's window.

import { elementAt } from "../../../base/arrays.ts";
import { FairQueue } from "../../../limits/fair_queue.ts";
import { type NodeId, type Offset, offset, type Slot } from "../../../base/ids.ts";
import { followerFetchIdleMs, peerRequestMsMax, retryIntervalMs } from "../../../limits/limits.ts";
import { ClientLookups, lookupWeightMax } from "../reads/client_lookups.ts";
import { hashOwner, type MessageOf } from "../peer_messages.ts";
import type { Environment } from "../environment.ts";
import type { PeerChannel } from "../peer_channel.ts";
import { overlapping, type StableRange } from "./transaction_index.ts";

interface Request {
  readonly from: number;
  readonly owner: string;
  /**
   * Until then, it keeps its place in the window and is resent. If it waited for the owner's other
   * partitions instead, their scans would evict the one that it has started on the leader.
   */
  readonly resendUntil: number;
  /** Must be called once, when the request has ended or is dropped. */
  readonly end: () => void;
}

interface Lane {
  request: (Request & { readonly leader: NodeId; readonly sentAt: number }) | null;
  /** The requests that wait only for this lane, by owner. */
  readonly queued: FairQueue<string, Request>;
  /** The start offsets of each owner's requests that have not ended. No list is empty. */
  readonly pending: Map<string, readonly number[]>;
}

interface Followed {
  /** The unsealed epoch when the first request was sent. */
  readonly target: number;
  /** Oldest first. */
  readonly ranges: StableRange[];
  readonly tail: Lane;
  readonly older: Lane;
  /** The highest values that a leader has reported, or -1. */
  lastStable: number;
  highWatermark: number;
  receivedAt: number;
  readAt: number;
}

/** A partition needs one for each consumer position. */
const rangesPerPartitionMax = 8;
/** In one lane. A waiting fetch that finds no room tries again after the next response. */
const pendingPerOwnerMax = 8;
/** The node caches one aborted transaction for this many bytes of the `producers` pool's size. */
const poolBytesPerAborted = 256;

export class FollowerRanges {
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #wake: (slot: Slot) => void;
  /** By leader, so that one that does not respond delays only its own partitions. */
  readonly #windows = new Map<NodeId, ClientLookups>();
  readonly #followed = new Map<Slot, Followed>();
  /** The ranges that have aborted transactions, oldest first, and the total of those. */
  readonly #cached = new Map<StableRange, Followed>();
  #abortedCount = 0;

  constructor(env: Environment, peers: PeerChannel, wake: (slot: Slot) => void) {
    this.#env = env;
    this.#peers = peers;
    this.#wake = wake;
  }

  /** -1 until the leader has responded. */
  lastStableOf(slot: Slot, highWatermark: Offset): number {
    return Math.min(highWatermark, this.#get(slot)?.lastStable ?? -1);
  }

  /** The range is empty while a request is in flight. The response wakes waiting fetches. */
  find(slot: Slot, from: number, highWatermark: Offset, owner: string): StableRange {
    const { now } = this.#env;
    const followed = this.#get(slot) ?? this.#follow(slot);
    followed.readAt = now;
    const range = rangeAt(followed, from);
    const mayHaveMore = from < followed.lastStable || highWatermark > followed.highWatermark;
    const isStale = now - followed.receivedAt >= retryIntervalMs;
    if (isStale || (range === undefined && mayHaveMore)) {
      const tailStart = followed.lastStable < 0 ? highWatermark : followed.lastStable;
      const lane = from >= tailStart ? followed.tail : followed.older;
      if (lane.request?.from !== from) this.#enqueue(slot, followed, lane, from, owner);
      this.#requestNext(slot, followed, lane);
    }
    const lastStable = this.lastStableOf(slot, highWatermark);
    const to = Math.min(range?.to ?? from, lastStable);
    return { from, to, lastStable, aborted: overlapping(range?.aborted ?? [], from, to) };
  }

  #enqueue(slot: Slot, followed: Followed, lane: Lane, from: number, owner: string): void {
    const { pending } = lane;
    const offsets = pending.get(owner) ?? [];
    if (offsets.includes(from) || offsets.length >= pendingPerOwnerMax) return;
    pending.set(owner, [...offsets, from]);
    const forget = (): void => {
      const others = pending.get(owner)?.filter((each) => each !== from) ?? [];
      if (others.length > 0) pending.set(owner, others);
      else pending.delete(owner);
    };
    if (lane === followed.tail)
      return lane.queued.add(owner, { from, owner, resendUntil: 0, end: forget });
    const leader = this.#env.image.leaderOf(slot);
    const windows = this.#windows.get(leader) ?? new ClientLookups(this.#env);
    this.#windows.set(leader, windows);
    // The fetches of all the owner's connections share a request, so none of them cancels it.
    windows.addFor(owner, 0, {
      weight: lookupWeightMax,
      fail: forget,
      start: (release) => {
        if (this.#followed.get(slot) !== followed) return release();
        const end = (): void => {
          forget();
          release();
        };
        lane.queued.add(owner, { from, owner, resendUntil: this.#env.now + peerRequestMsMax, end });
        this.#requestNext(slot, followed, lane);
      },
    });
  }

  /** Ending a request can start another one in any lane, including this one. */
  #requestNext(slot: Slot, followed: Followed, lane: Lane): void {
    const { now, image } = this.#env;
    // The partitions of a deleted topic are removed one after another.
    if (image.slotTopic(slot) === undefined) return;
    const leader = image.leaderOf(slot);
    const isStale = now - followed.receivedAt >= retryIntervalMs;
    // A request to a former leader does not delay the next one.
    if (lane.queued.size > 0 && lane.request?.leader !== leader) endRequest(lane);
    while (lane.request === null) {
      const next = lane.queued.first;
      if (next === undefined) return;
      lane.queued.take(next);
      if (!isStale && rangeAt(followed, next.from) !== undefined) next.end();
      else {
        lane.request = { ...next, leader, sentAt: now };
        const ownerHash = hashOwner(this.#env.effects, next.owner);
        this.#peers.send(leader, {
          kind: "stable-request",
          slot,
          from: offset(next.from),
          ownerHash,
        });
      }
    }
  }

  remove(slot: Slot): void {
    const followed = this.#followed.get(slot);
    if (followed === undefined) return;
    this.#followed.delete(slot);
    for (const range of followed.ranges) this.#release(range);
    const { older } = followed;
    endRequest(older);
    for (const [, request] of older.queued.heads()) {
      older.queued.take(request);
      request.end();
    }
  }

  /** The new range always stays, because a fetch is waiting for it. */
  #add(followed: Followed, range: StableRange): void {
    if (followed.ranges.push(range) > rangesPerPartitionMax) this.#evictOldest(followed);
    if (range.aborted.length === 0) return;
    this.#abortedCount += range.aborted.length;
    const countMax = this.#env.budgets.state.capacity / poolBytesPerAborted;
    for (const [oldest, holder] of this.#cached) {
      if (this.#abortedCount <= countMax) break;
      while (this.#cached.has(oldest)) this.#evictOldest(holder);
    }
    this.#cached.set(range, followed);
  }

  #evictOldest({ ranges }: Followed): void {
    this.#release(elementAt(ranges, 0));
    ranges.shift();
  }

  #release(range: StableRange): void {
    if (this.#cached.delete(range)) this.#abortedCount -= range.aborted.length;
  }

  #get(slot: Slot): Followed | undefined {
    const { image } = this.#env;
    const followed = this.#followed.get(slot);
    const uncleanEpoch = image.uncleanElectionOf(slot)?.epoch ?? 0;
    if (followed === undefined || followed.target > uncleanEpoch) return followed;
    return followed.target === image.targetOf(slot) ? followed : undefined;
  }

  #follow(slot: Slot): Followed {
    this.remove(slot);
    const followed = {
      target: this.#env.image.targetOf(slot),
      ranges: [],
      tail: createLane(),
      older: createLane(),
      lastStable: -1,
      highWatermark: -1,
      receivedAt: -Infinity,
      readAt: 0,
    };
    this.#followed.set(slot, followed);
    return followed;
  }

  onResponse(sender: NodeId, { slot, highWatermark, range }: MessageOf<"stable-response">): void {
    const { from, to, lastStable } = range;
    const { image } = this.#env;
    if (image.uncleanElectionOf(slot) !== undefined && !image.isLedBy(slot, sender)) return;
    const followed = this.#get(slot);
    // The request stays outstanding, so that it is not repeated at once.
    if (followed === undefined || lastStable < followed.lastStable) return;
    followed.lastStable = lastStable;
    followed.highWatermark = Math.max(followed.highWatermark, highWatermark);
    followed.receivedAt = this.#env.now;
    if (from < to) this.#add(followed, range);
    for (const lane of [followed.tail, followed.older]) {
      if (lane.request?.from === from) endRequest(lane);
      this.#requestNext(slot, followed, lane);
    }
    this.#wake(slot);
  }

  /** A fetch that still needs a lost response repeats the request when it is woken. */
  tick(): void {
    const { now } = this.#env;
    for (const [slot, followed] of this.#followed) {
      if (now - followed.readAt >= followerFetchIdleMs) {
        this.remove(slot);
        continue;
      }
      for (const lane of [followed.tail, followed.older]) {
        const { request } = lane;
        if (request === null || now - request.sentAt < retryIntervalMs) continue;
        lane.request = null;
        if (now < request.resendUntil) lane.queued.add(request.owner, request);
        else request.end();
        this.#requestNext(slot, followed, lane);
        this.#wake(slot);
      }
    }
  }
}

function createLane(): Lane {
  return { request: null, queued: new FairQueue(), pending: new Map() };
}

function endRequest(lane: Lane): void {
  const { request } = lane;
  lane.request = null;
  request?.end();
}

function rangeAt({ ranges }: Followed, at: number): StableRange | undefined {
  return ranges.findLast(({ from, to }) => from <= at && at < to);
}
