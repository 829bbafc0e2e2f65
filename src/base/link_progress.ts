// Tells a slow transfer from a silent peer (ADR 360). A node that waits for another one starts a
// `PeerWait` right after its message, and counts every timeout in that wait's idle time.
//
// Progress is bytes of the awaited exchange, or bytes that are ahead of it in a connection:
//
// - Until the message is delivered, the peer's kernel acknowledges bytes up to the message's end. Later
//   bytes do not count, so a frozen process is silent as soon as its kernel has the message.
// - After that, any bytes from the peer may be ahead of the response. Probes find out whether they are:
//
//   1. At 0 ms, node 1 sends a request, which node 2 drops. Node 2 keeps sending batches to node 1.
//   2. From 50 ms on, node 1 sends a probe every 50 ms. Node 2 returns each one at once.
//   3. The probes wait 2 s behind the batches. The wait is not idle, because the response might be
//      waiting there too.
//   4. The probe that was sent at 100 ms returns. A connection keeps its order, so node 2 had the request
//      for 100 ms without responding, and the wait has been idle for that long.
//
// Bytes from the peer do not count while the connection to it is stuck, because no probe could return.
//
// TCP itself pauses after a loss, so some silences do not count at first:
//
// - A transfer that has begun, or a link on which segments overtake a lost one, gets one retransmission.
// - Any other exchange outside a rack gets one probe. That overtakes a lost request, and its response
//   overtakes a lost response. If neither happens within a round trip, the peer is silent.
// - A full link also drops retransmissions and probes, so it gets as long as TCP keeps trying.
//
// A wait that ends within `watchAfterMs` reads two counters, and causes no system call and no probe.

import type { NodeId } from "./ids.ts";

/** The state of the connection to a peer, as TCP sees it. */
export interface Delivery {
  /** The part of `sentBytes` that the peer's kernel has acknowledged, or that a broken connection lost. */
  readonly deliveredBytes: number;
  readonly roundTripMs: number;
  /** Changes when a segment overtakes a lost one, in either direction. */
  readonly overtakeCount: number;
  /** The path has lately had a long queue or heavy losses, while it was delivering bytes. */
  readonly isFull: boolean;
}

/** The byte counts of a transport. They may start over with a new connection. */
export interface LinkMeter {
  sentBytes(peer: NodeId): number;
  /** Includes the bytes of a frame that is still incomplete. */
  receivedBytes(peer: NodeId): number;
  /** Null without a connection. Takes a system call. */
  deliveryTo(peer: NodeId): Delivery | null;
}

/** The meter of a node that has no connections to others. */
export const noLinks: LinkMeter = {
  sentBytes: () => 0,
  receivedBytes: () => 0,
  deliveryTo: () => null,
};

/** Follows one message and its response. It notices progress only when it is read, so read it every tick. */
export interface PeerWait {
  /**
   * The time since the last progress, or else since the message was last sent. A silence that a round trip
   * or a retransmission may still explain counts as 0.
   */
  idleMs(): number;
  /** The time from the message to its last progress, by which the link has postponed its timeouts. */
  delayMs(): number;
}

/** Whether a timeout of `ms` may expire. Null stands for a message that has used no link. */
export function isIdleFor(wait: PeerWait | null | undefined, ms: number): boolean {
  return (wait?.idleMs() ?? Infinity) >= ms;
}

/** The age from which a wait looks at its link, and the time between two probes. */
const watchAfterMs = 50;
/** Linux retransmits a lost segment 200 ms after its round trip at the earliest. This adds some slack. */
const retransmitMs = 250;
/** Four retransmissions in a row, each after twice the time. The transport closes the connection then. */
const fullStallMs = 5000;
/** A shorter round trip does not leave the rack. Losses are rare there, and a second request is cheap. */
const rackRoundTripMsMax = 1;

/** What the waits for one peer share. Times are on the clock of `LinkProgress`. */
class Link {
  readonly peer: NodeId;
  sampledAt = -Infinity;
  delivery: Delivery | null = null;
  sentBytes = 0;
  receivedBytes = 0;
  /** When the connection to the peer last delivered bytes, or had none to deliver. */
  flowedAt = -Infinity;
  /** When a sample last showed that a segment had been lost. */
  lostAt = -Infinity;
  probedAt = -Infinity;
  /** When the last probe that has returned was sent. */
  confirmedAt = -Infinity;

  constructor(peer: NodeId) {
    this.peer = peer;
  }

  get roundTripMs(): number {
    return this.delivery?.roundTripMs ?? 0;
  }

  get isFull(): boolean {
    return this.delivery?.isFull === true;
  }

  /** How long an exchange can be silent if one of its segments is lost. */
  get stallMs(): number {
    return Math.max(retransmitMs + 2 * this.roundTripMs, this.isFull ? fullStallMs : 0);
  }

  sample(now: number, meter: LinkMeter): void {
    if (this.sampledAt === now) return;
    const before = this.delivery?.deliveredBytes ?? this.sentBytes;
    const wasEmpty = before >= this.sentBytes;
    const overtakeCount = this.delivery?.overtakeCount ?? 0;
    this.sampledAt = now;
    this.delivery = meter.deliveryTo(this.peer);
    if (this.delivery !== null && this.delivery.overtakeCount !== overtakeCount) this.lostAt = now;
    this.sentBytes = meter.sentBytes(this.peer);
    this.receivedBytes = meter.receivedBytes(this.peer);
    if (this.delivery === null) this.flowedAt = -Infinity;
    else if (wasEmpty || this.delivery.deliveredBytes > before) this.flowedAt = now;
  }
}

type SendProbe = (peer: NodeId, id: number) => void;

export class LinkProgress {
  /** The sum of `advance`, in ms. */
  now = 0;
  readonly meter: () => LinkMeter;
  readonly #sendProbe: SendProbe | null;
  readonly #links = new Map<NodeId, Link>();

  /**
   * `sendProbe` must make the peer return the ID behind whatever it has sent before. Without it, all
   * bytes from the peer count as progress, and every exchange outside a rack gets a retransmission.
   */
  constructor(meter: () => LinkMeter, sendProbe: SendProbe | null) {
    this.meter = meter;
    this.#sendProbe = sendProbe;
  }

  /** The caller may leave out the time for which this thread was paused. */
  advance(elapsedMs: number): void {
    this.now += elapsedMs;
  }

  /** Call right after the transport has got the message, with the wait for any earlier copy of it. */
  start(peer: NodeId, previous: PeerWait | null = null): PeerWait {
    let link = this.#links.get(peer);
    if (link === undefined) this.#links.set(peer, (link = new Link(peer)));
    const wait = new Wait(this, link);
    return previous === null ? wait : new RepeatedWait(previous, wait);
  }

  get canProbe(): boolean {
    return this.#sendProbe !== null;
  }

  probe(link: Link): void {
    if (this.#sendProbe === null || this.now - link.probedAt < watchAfterMs) return;
    link.probedAt = Math.floor(this.now);
    this.#sendProbe(link.peer, link.probedAt);
  }

  /** A probe's ID is the time at which it was sent. Any higher number belongs to another request. */
  onProbeReturned(peer: NodeId, id: number): void {
    const link = this.#links.get(peer);
    if (link !== undefined && id <= link.probedAt)
      link.confirmedAt = Math.max(link.confirmedAt, id);
  }
}

/** The peer may be responding to the first copy of a request, long after a later one has arrived. */
class RepeatedWait implements PeerWait {
  readonly #first: PeerWait;
  readonly #last: PeerWait;

  constructor(previous: PeerWait, last: PeerWait) {
    this.#first = previous instanceof RepeatedWait ? previous.#first : previous;
    this.#last = last;
  }

  idleMs(): number {
    return Math.min(this.#first.idleMs(), this.#last.idleMs());
  }

  delayMs(): number {
    return Math.max(this.#first.delayMs(), this.#last.delayMs());
  }
}

class Wait implements PeerWait {
  readonly #links: LinkProgress;
  readonly #link: Link;
  readonly #sentAt: number;
  /** The link's `sentBytes` at the end of the message. */
  readonly #position: number;
  /** The link's counts at the last poll. `#deliveredBytes` is null before the first one. */
  #deliveredBytes: number | null = null;
  #receivedBytes: number;
  /** Infinity until the peer's kernel has the message. */
  #deliveredAt = Infinity;
  #movedAt: number;
  /** A silence counts only if it lasts beyond this time, but then it counts in full. */
  #graceUntil = -Infinity;
  /** A probe follows the message, and would show a loss. */
  #isProbed = false;
  /** A loss in that direction could pause the exchange without a sign. */
  #mayStallOutbound = false;
  #mayStallInbound = false;

  constructor(links: LinkProgress, link: Link) {
    const meter = links.meter();
    this.#links = links;
    this.#link = link;
    this.#sentAt = links.now;
    this.#movedAt = links.now;
    this.#position = meter.sentBytes(link.peer);
    this.#receivedBytes = meter.receivedBytes(link.peer);
  }

  idleMs(): number {
    return this.#measureIdleMs(true);
  }

  delayMs(): number {
    return this.#links.now - this.#sentAt - this.#measureIdleMs(false);
  }

  #measureIdleMs(hasGrace: boolean): number {
    const { now } = this.#links;
    if (now - this.#sentAt < watchAfterMs) return now - this.#sentAt;
    this.#poll(now);
    const { confirmedAt, isFull } = this.#link;
    // The pause of a full link is longer than most timeouts, so it has to postpone them.
    const silentMs = (hasGrace || isFull) && this.#isExcused(now) ? 0 : now - this.#movedAt;
    if (confirmedAt <= this.#deliveredAt) return silentMs;
    // Each probe stands for the time until the next one, so that a quick link delays no timeout.
    return Math.max(silentMs, Math.min(now, confirmedAt + watchAfterMs) - this.#deliveredAt);
  }

  #isExcused(now: number): boolean {
    const { delivery, isFull, lostAt, stallMs } = this.#link;
    if (now < this.#graceUntil) return true;
    const mayStall =
      this.#mayStallOutbound || this.#mayStallInbound || isFull || lostAt > this.#movedAt - stallMs;
    return mayStall && delivery !== null && now - this.#movedAt < stallMs;
  }

  #poll(now: number): void {
    const link = this.#link;
    link.sample(now, this.#links.meter());
    const before = this.#deliveredBytes;
    const deliveredBytes = link.delivery?.deliveredBytes ?? Infinity;
    const isReceiving =
      link.receivedBytes > this.#receivedBytes && now - link.flowedAt < link.stallMs;
    const wasDelivered = this.#deliveredAt < Infinity;
    // A lower count belongs to a new connection.
    const isDelivered = deliveredBytes >= this.#position || link.sentBytes < this.#position;
    this.#deliveredBytes = deliveredBytes;
    this.#receivedBytes = link.receivedBytes;
    if ((isReceiving || link.isFull) && isDelivered) this.#links.probe(link);
    if (before === null) return this.#begin(now, isDelivered, isReceiving);
    if (!wasDelivered && isDelivered) this.#deliveredAt = now;
    if (link.delivery === null) {
      this.#graceUntil = -Infinity;
      return;
    }
    const hasMoved = wasDelivered ? isReceiving : deliveredBytes > before;
    if (hasMoved) this.#movedAt = now;
    // TCP's acknowledgments for the message can wait behind the bytes that are arriving.
    this.#mayStallInbound ||= isReceiving;
    if (hasMoved && !wasDelivered) this.#mayStallOutbound = !(isDelivered && this.#isProbed);
  }

  /** The first poll cannot tell when bytes have moved, so a late one has to wait for a second look. */
  #begin(now: number, isDelivered: boolean, isReceiving: boolean): void {
    if (isDelivered) this.#deliveredAt = this.#sentAt;
    if (this.#link.roundTripMs >= rackRoundTripMsMax) this.#beginDistant(now, isReceiving);
    const isLate = now - this.#sentAt >= 2 * watchAfterMs;
    if (isLate && (isReceiving || !isDelivered))
      this.#graceUntil = Math.max(this.#graceUntil, now + watchAfterMs);
  }

  #beginDistant(now: number, isReceiving: boolean): void {
    const link = this.#link;
    this.#isProbed = this.#links.canProbe;
    this.#mayStallOutbound = !this.#isProbed;
    this.#mayStallInbound = isReceiving;
    if (link.probedAt <= this.#sentAt) this.#links.probe(link);
    const dueAt = now + link.roundTripMs + watchAfterMs;
    this.#graceUntil = Math.min(dueAt, this.#sentAt + link.stallMs);
  }
}
