// A follower keeps no transaction state, and may store only part of the log. To serve read_committed
// it requests stable ranges from the leader. A range stays true unless an unclean election
// truncates the log, so a late response is otherwise harmless.
//
// A partition has at most two requests: one for its *tail*, which starts at the last stable offset, and
// one for *older* offsets, which the leader may have to scan its log for. Nothing queues behind them.
// When one ends, the waiting fetches run again, and the first that still lacks its range requests it.
//
// A response for older offsets can list thousands of aborted transactions, so an owner has only a few
// of those requests in flight to each leader.

import { elementAt } from "../../../base/arrays.ts";
import { type NodeId, type Offset, offset, type Slot } from "../../../base/ids.ts";
import { isIdleFor, type PeerWait } from "../../../base/link_progress.ts";
import { followerFetchIdleMs, peerRequestMsMax, retryIntervalMs } from "../../../limits/limits.ts";
import { ClientLookups, lookupWeightMax } from "../reads/client_lookups.ts";
import { hashOwner, type MessageOf } from "../peers/peer_messages.ts";
import type { Environment } from "../environment.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import { overlapping, type StableRange } from "./transaction_index.ts";

type Part = "tail" | "older";

interface Request {
  readonly from: number;
  readonly owner: string;
  readonly leader: NodeId;
  /** Infinity while it waits for room in its owner's window. */
  sentAt: number;
  wait: PeerWait | null;
  /**
   * It is resent until then. If it made way for the owner's other partitions instead, their scans would
   * evict the one that it has started on the leader.
   */
  resendUntil: number;
  /** Frees its room in the window. */
  release: (() => void) | null;
}

interface Followed {
  /** The unsealed epoch when the first request was sent. */
  readonly target: number;
  /** Oldest first. */
  readonly ranges: StableRange[];
  tail: Request | null;
  older: Request | null;
  /** The highest values that a leader has reported, or -1. */
  lastStable: number;
  highWatermark: number;
  receivedAt: number;
  readAt: number;
}

const parts = ["tail", "older"] as const;
/** A partition needs one for each consumer position. */
const rangesPerPartitionMax = 8;
/** The node caches one aborted transaction for this many bytes of the `state` pool's size. */
const poolBytesPerAborted = 1024;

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
      this.#request(slot, followed, from >= tailStart ? "tail" : "older", from, owner);
    }
    const lastStable = this.lastStableOf(slot, highWatermark);
    const to = Math.min(range?.to ?? from, lastStable);
    return { from, to, lastStable, aborted: overlapping(range?.aborted ?? [], from, to) };
  }

  #request(slot: Slot, followed: Followed, part: Part, from: number, owner: string): void {
    const leader = this.#env.image.leaderOf(slot);
    // A request to a former leader does not delay this one.
    if (followed[part]?.leader === leader) return;
    endRequest(followed, part);
    const request: Request = {
      from,
      owner,
      leader,
      sentAt: Infinity,
      wait: null,
      resendUntil: 0,
      release: null,
    };
    followed[part] = request;
    if (part === "tail") return this.#send(slot, request);
    const windows = this.#windows.get(leader) ?? new ClientLookups(this.#env);
    this.#windows.set(leader, windows);
    // The request serves the fetches of all connections, so none of them cancels it.
    windows.addFor(owner, 0, {
      weight: lookupWeightMax,
      fail: () => {
        if (followed.older === request) followed.older = null;
      },
      start: (release) => {
        if (followed.older !== request) return release();
        request.release = release;
        request.resendUntil = this.#env.now + peerRequestMsMax;
        this.#send(slot, request);
      },
    });
  }

  #send(slot: Slot, request: Request): void {
    const { effects, image, now } = this.#env;
    request.sentAt = now;
    // The partitions of a deleted topic are removed one after another.
    if (image.slotTopic(slot) === undefined) return;
    const from = offset(request.from);
    const ownerHash = hashOwner(effects, request.owner);
    this.#peers.send(image.leaderOf(slot), { kind: "stable-request", slot, from, ownerHash });
    request.wait = this.#peers.watch(image.leaderOf(slot));
  }

  remove(slot: Slot): void {
    const followed = this.#followed.get(slot);
    if (followed === undefined) return;
    this.#followed.delete(slot);
    for (const range of followed.ranges) this.#release(range);
    for (const part of parts) endRequest(followed, part);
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
      tail: null,
      older: null,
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
    for (const part of parts) if (followed[part]?.from === from) endRequest(followed, part);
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
      for (const part of parts) {
        const request = followed[part];
        if (request === null || !isIdleFor(request.wait, retryIntervalMs)) continue;
        if (now - request.sentAt < retryIntervalMs) continue;
        if (now < request.resendUntil) this.#send(slot, request);
        else endRequest(followed, part);
        this.#wake(slot);
      }
    }
  }
}

function endRequest(followed: Followed, part: Part): void {
  const request = followed[part];
  followed[part] = null;
  request?.release?.();
}

function rangeAt({ ranges }: Followed, at: number): StableRange | undefined {
  return ranges.findLast(({ from, to }) => from <= at && at < to);
}
