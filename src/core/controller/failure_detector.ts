// Heartbeat-based failure detection. It runs on all voters, so a newly elected controller already
// knows how long each node has been unreachable. The controller proposes these transitions:
//
//   active -> fenced   immediately if connections are refused; after `timeoutMs` without a
//                      heartbeat; if heartbeats report that the data thread is stalled; or if
//                      the node can send to the controller but receives nothing from it
//   fenced -> active   after uninterrupted heartbeats from the registered process, none of which
//                      reports that it is loading a metadata snapshot
//   fenced -> lost     after `lostAfterMs` without a heartbeat; its replicas are rebuilt
//
// While a late node's kernel keeps acknowledging packets, its process is only busy or paused, and its
// timeout is `pauseGraceMs`.
//
// A node that is fenced and then turns out to have only paused gets twice that pause as its timeout,
// up to `pausedTimeoutMsMax`, until it has not paused for `pauseMemoryMs` (ADR 65). A node that is
// paused for longer than it runs gets neither extension, or it would keep its leaderships.
//
// A flapping node is always unfenced, because it may have the only remaining replicas. It regains
// its leaderships only after an exponential backoff.
//
// A trusted node sends its heartbeats to monitors (heartbeat_ring.ts). Its timeout does not run
// until it is suspected.
//
// Time during which this thread itself was paused does not count against other nodes.

import { exponentialBackoffMs } from "../../base/backoff.ts";
import { isOffline, type NodeState } from "../../contracts/host/commands.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  announceIntervalMs,
  announcingMsMax,
  dataThreadHangMs,
  flapWindowMs,
  leadershipBackoffMsMax,
  leadershipBackoffMsMin,
  pausedTimeoutMsMax,
  pauseMemoryMs,
  rejoinHoldMs,
} from "../../limits/limits.ts";

/**
 * The least `dataAgeMs` that a node reports while it loads a snapshot. It is not enough to fence the
 * node, but the node is not unfenced and regains no leaderships (ADR 85).
 */
export const loadingDataAgeMs = dataThreadHangMs;

interface Health {
  lastHeartbeatAt: number;
  /** The start of the current run of uninterrupted heartbeats. */
  stableSince: number;
  /** The timeout starts no earlier than this. Infinite from `trust` until any other event. */
  trustedUntil: number;
  /** The last TCP acknowledgment since the node became late. */
  hostRespondedAt: number;
  /** A connection was refused, so the process has exited. */
  isDead: boolean;
  /** How long the data thread had been stalled at the last heartbeat. */
  dataAgeMs: number;
  /** The first and last of an uninterrupted run of announcements that the node has no controller. */
  announcingSince: number;
  lastAnnouncedAt: number;
  /** The last silence of at least the normal timeout that a heartbeat of the same process ended. */
  pauseMs: number;
  resumedAt: number;
  /** When the node will have run for as long as it has paused, if it does not pause again. */
  caughtUpAt: number;
  /** Replaces the normal timeout until `extendedUntil`. */
  extendedTimeoutMs: number;
  extendedUntil: number;
  /** Consecutive times that the node was fenced soon after being unfenced. */
  flaps: number;
  unfencedAt: number;
  isFenced: boolean;
}

export class FailureDetector {
  readonly #timeoutMs: number;
  readonly #announcementGapMs: number;
  readonly #lostAfterMs: number;
  readonly #pauseGraceMs: number;
  readonly #health = new Map<NodeId, Health>();
  /** The nodes that are not trusted. Only they can need a command. */
  readonly untrusted = new Set<NodeId>();

  constructor(timeoutMs: number, lostAfterMs: number, pauseGraceMs = 0) {
    this.#pauseGraceMs = pauseGraceMs;
    this.#timeoutMs = timeoutMs;
    this.#announcementGapMs = timeoutMs + announceIntervalMs;
    this.#lostAfterMs = lostAfterMs;
  }

  #healthOf(node: NodeId, now: number): Health {
    let health = this.#health.get(node);
    if (health === undefined) {
      health = {
        lastHeartbeatAt: now,
        stableSince: now,
        trustedUntil: now,
        hostRespondedAt: Number.NEGATIVE_INFINITY,
        isDead: false,
        dataAgeMs: 0,
        announcingSince: Number.NEGATIVE_INFINITY,
        lastAnnouncedAt: Number.NEGATIVE_INFINITY,
        pauseMs: 0,
        resumedAt: Number.NEGATIVE_INFINITY,
        caughtUpAt: Number.NEGATIVE_INFINITY,
        extendedTimeoutMs: 0,
        extendedUntil: Number.NEGATIVE_INFINITY,
        flaps: 0,
        unfencedAt: Number.NEGATIVE_INFINITY,
        isFenced: false,
      };
      this.#health.set(node, health);
      this.untrusted.add(node);
    }
    return health;
  }

  /** Stops the timeout of a node that is alive. */
  trust(node: NodeId, now: number): void {
    if (!this.isAlive(node, now)) return;
    this.#healthOf(node, now).trustedUntil = Infinity;
    this.untrusted.delete(node);
  }

  /** Ends the trust in a node as of `ageMs` ago. Returns whether it was still trusted. */
  suspect(node: NodeId, ageMs: number, now: number): boolean {
    const health = this.#healthOf(node, now);
    const wasTrusted = health.trustedUntil === Infinity;
    health.trustedUntil = Math.min(health.trustedUntil, now - ageMs);
    this.untrusted.add(node);
    return wasTrusted;
  }

  #timeoutMsOf(health: Health, now: number): number {
    const isMostlyPaused = health.caughtUpAt - health.lastHeartbeatAt > pausedTimeoutMsMax;
    if (isMostlyPaused) return this.#timeoutMs;
    return Math.max(
      now < health.extendedUntil ? health.extendedTimeoutMs : this.#timeoutMs,
      now - health.hostRespondedAt < this.#timeoutMs ? this.#pauseGraceMs : 0,
    );
  }

  /** The node is late, but its kernel has acknowledged more bytes. */
  onHostResponse(node: NodeId, now: number): void {
    this.#healthOf(node, now).hostRespondedAt = now;
  }

  /** The data thread may pause for at least as long as the whole process. */
  #hangMsOf(health: Health, now: number): number {
    return Math.max(this.#timeoutMsOf(health, now), this.#pauseGraceMs, dataThreadHangMs);
  }

  onHeartbeat(node: NodeId, dataAgeMs: number, now: number): void {
    const health = this.#healthOf(node, now);
    const silenceMs = this.heartbeatAgeMs(node, now);
    this.#refresh(node, dataAgeMs, now);
    if (silenceMs >= this.#timeoutMs && silenceMs < pausedTimeoutMsMax) {
      health.pauseMs = silenceMs;
      health.resumedAt = now;
      const behindMs = Math.max(0, health.caughtUpAt - (now - silenceMs)) + silenceMs;
      health.caughtUpAt = now + Math.min(behindMs, 2 * pausedTimeoutMsMax);
    }
    // The fence can commit after the pause has ended. Without a fence, the silence may only mean
    // that this node was not a voter yet.
    const isPausing = health.isFenced || now < health.extendedUntil;
    if (!isPausing || now - health.resumedAt >= rejoinHoldMs) return;
    const timeoutMs = Math.min(2 * health.pauseMs, pausedTimeoutMsMax);
    health.extendedTimeoutMs = Math.max(this.#timeoutMsOf(health, now), timeoutMs);
    health.extendedUntil = health.resumedAt + pauseMemoryMs;
  }

  #refresh(node: NodeId, dataAgeMs: number, now: number): void {
    this.suspect(node, 0, now);
    const health = this.#healthOf(node, now);
    if (!this.isAlive(node, now) || dataAgeMs >= loadingDataAgeMs) health.stableSince = now;
    health.lastHeartbeatAt = now;
    health.hostRespondedAt = Number.NEGATIVE_INFINITY;
    health.isDead = false;
    health.dataAgeMs = dataAgeMs;
  }

  /** A process that may be unregistered is alive, but does not unfence its previous incarnation. */
  onProcessStart(node: NodeId, now: number): void {
    this.#refresh(node, 0, now);
    this.#healthOf(node, now).stableSince = now;
  }

  /** Called on the controller when the node announces that it knows of none. */
  onAnnouncement(node: NodeId, now: number): void {
    const health = this.#healthOf(node, now);
    if (now - health.lastAnnouncedAt >= this.#announcementGapMs) health.announcingSince = now;
    health.lastAnnouncedAt = now;
  }

  /** For example, a firewall blocks connections to the node, but not those that it opens. */
  #isInboundBlocked({ announcingSince, lastAnnouncedAt }: Health, now: number): boolean {
    return (
      now - lastAnnouncedAt < this.#announcementGapMs &&
      lastAnnouncedAt - announcingSince >= Math.max(this.#timeoutMs, announcingMsMax)
    );
  }

  onConnectionRefused(node: NodeId, now: number): void {
    this.suspect(node, 0, now);
    this.#healthOf(node, now).isDead = true;
  }

  /** Discounts time during which this thread did not run and could not receive heartbeats. */
  onLocalPause(ms: number): void {
    for (const health of this.#health.values()) {
      health.lastHeartbeatAt += ms;
      health.trustedUntil += ms;
      health.hostRespondedAt += ms;
    }
  }

  /** Tracks committed state changes, so that every voter can count flaps. */
  onStateChange(node: NodeId, state: NodeState, now: number): void {
    const health = this.#healthOf(node, now);
    const isFenced = isOffline(state);
    if (isFenced === health.isFenced) return;
    health.isFenced = isFenced;
    // The controller has seen a failure that this voter has not.
    if (this.suspect(node, 0, now)) health.stableSince = now;
    if (isFenced) health.flaps = now - health.unfencedAt < flapWindowMs ? health.flaps + 1 : 0;
    else health.unfencedAt = now;
  }

  forget(node: NodeId): void {
    this.#health.delete(node);
    this.untrusted.delete(node);
  }

  isAlive(node: NodeId, now: number): boolean {
    const health = this.#healthOf(node, now);
    return (
      !health.isDead &&
      !this.hasTimedOut(node, now) &&
      health.dataAgeMs <= this.#hangMsOf(health, now) &&
      !this.#isInboundBlocked(health, now)
    );
  }

  hasTimedOut(node: NodeId, now: number): boolean {
    return this.heartbeatAgeMs(node, now) >= this.#timeoutMsOf(this.#healthOf(node, now), now);
  }

  failureReason(node: NodeId, now: number): string {
    const health = this.#healthOf(node, now);
    if (health.isDead) return "connection refused";
    if (this.#isInboundBlocked(health, now)) return "inbound connections blocked";
    return health.dataAgeMs > this.#hangMsOf(health, now)
      ? "data thread stalled"
      : "heartbeat timeout";
  }

  heartbeatAgeMs(node: NodeId, now: number): number {
    const { trustedUntil, lastHeartbeatAt } = this.#healthOf(node, now);
    return Math.max(0, now - Math.max(lastHeartbeatAt, trustedUntil));
  }

  /** Returns the command that the controller should propose for the node, or null. */
  nextCommand(
    node: NodeId,
    state: NodeState,
    now: number,
  ): "fence" | "unfence" | "declare-lost" | null {
    const isAlive = this.isAlive(node, now);
    if (!isOffline(state)) return isAlive ? null : "fence";

    if (state === "fenced" && this.heartbeatAgeMs(node, now) >= this.#lostAfterMs)
      return "declare-lost";
    return isAlive && this.#stableMs(node, now) >= rejoinHoldMs ? "unfence" : null;
  }

  /** Whether the node has been stable for long enough to regain its leaderships. */
  isStable(node: NodeId, now: number): boolean {
    const { flaps } = this.#healthOf(node, now);
    const holdMs = exponentialBackoffMs(leadershipBackoffMsMin, flaps, leadershipBackoffMsMax);
    const isRunning = this.heartbeatAgeMs(node, now) < this.#timeoutMs;
    return isRunning && this.isAlive(node, now) && this.#stableMs(node, now) >= holdMs;
  }

  /** Ends at the last heartbeat, because an extended timeout can be longer than a hold. */
  #stableMs(node: NodeId, now: number): number {
    return now - this.heartbeatAgeMs(node, now) - this.#healthOf(node, now).stableSince;
  }
}
