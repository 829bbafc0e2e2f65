// The simulated network. Complete nodes and clients use pipes, which behave like one direction of a
// TCP connection. Component simulations use datagrams, which can also be lost, duplicated and
// reordered, because Raft and replication must be safe without TCP's guarantees.

import type { Clock } from "./clock.ts";
import type { SimRandom } from "./random.ts";

/** Delivers messages in order. A partition delays them, and `close` discards those in flight. */
export interface Pipe {
  send(deliver: () => void, bytes: number): void;
  close(): void;
}

/** One direction of the path between two addresses. Each pipe has the whole rate to itself. */
export interface Link {
  /** One way, in addition to the network's random latency. */
  readonly delayMs: number;
  readonly bytesPerMs: number;
  /** The chance that a burst has a loss, which holds up the pipe until TCP's retransmission. */
  readonly stallsPerMille: number;
  /** The link is full, and also loses up to three retransmissions of such a burst. TCP's measurements show that. */
  readonly isFull?: boolean;
}

export interface PipeObserver {
  /** Runs for each burst that arrives in order, before the message that it completes. */
  onBytes(count: number): void;
  /** A burst has arrived, and waits for a lost one. */
  onOvertake(): void;
}

export const idealLink: Link = { delayMs: 0, bytesPerMs: Infinity, stallsPerMille: 0 };

/** A message arrives in bursts, each with the bytes of this much time. */
const burstMs = 5;
/** Linux retransmits after this time plus a round trip. */
const retransmitMs = 200;

export class Network<Address = number> {
  readonly #clock: Clock;
  readonly #random: SimRandom;
  readonly #latencyMs: () => number;
  /** Unreachable destinations by source. */
  readonly #blocked = new Map<Address, Set<Address>>();
  /** Resumes each pipe that is waiting for a partition to heal. */
  readonly #stalled = new Set<() => void>();
  dropPerMille = 0;
  duplicatePerMille = 0;
  /** Applies to the messages that pipes get from now on. */
  linkOf: (from: Address, to: Address) => Link = () => idealLink;

  constructor(clock: Clock, random: SimRandom, latencyMs: () => number) {
    this.#clock = clock;
    this.#random = random;
    this.#latencyMs = latencyMs;
  }

  isBlocked(from: Address, to: Address): boolean {
    return this.#blocked.get(from)?.has(to) === true;
  }

  /** Separates `side` from the rest of `all`. Returns a function that restores these links. */
  partition(
    side: readonly Address[],
    all: readonly Address[],
    direction: "both" | "inbound" | "outbound",
  ): () => void {
    const links: [from: Address, to: Address][] = [];
    for (const outside of all.filter((address) => !side.includes(address)))
      for (const inside of side) {
        if (direction !== "inbound") links.push([inside, outside]);
        if (direction !== "outbound") links.push([outside, inside]);
      }
    for (const [from, to] of links)
      this.#blocked.set(from, (this.#blocked.get(from) ?? new Set<Address>()).add(to));
    return () => {
      for (const [from, to] of links) this.#blocked.get(from)?.delete(to);
      this.#resumePipes();
    };
  }

  unblockAll(): void {
    this.#blocked.clear();
    this.#resumePipes();
  }

  /** Ends all partitions, loss and duplication. */
  heal(): void {
    this.dropPerMille = 0;
    this.duplicatePerMille = 0;
    this.unblockAll();
  }

  #resumePipes(): void {
    for (const resume of this.#stalled) this.#clock.schedule(this.#latencyMs(), resume);
    this.#stalled.clear();
  }

  /** TCP doubles its timeout for each retransmission. */
  #drawStallMs({ delayMs, isFull }: Link): number {
    const count = isFull === true ? 1 + this.#random.below(4) : 1;
    return (retransmitMs + 2 * delayMs) * (2 ** count - 1);
  }

  sendDatagram(from: Address, to: Address, deliver: () => void): void {
    if (this.#random.chance(this.dropPerMille)) return;
    const arrive = (): void => {
      if (!this.isBlocked(from, to)) deliver();
    };
    this.#clock.schedule(this.#latencyMs(), arrive);
    if (this.#random.chance(this.duplicatePerMille))
      this.#clock.schedule(this.#latencyMs() * 3, arrive);
  }

  openPipe(from: Address, to: Address, observer?: PipeObserver): Pipe {
    const inFlight: {
      readonly deliver: () => void;
      readonly isLost: boolean;
      hasArrived: boolean;
    }[] = [];
    let isOpen = true;
    /** When the link will have sent everything so far. */
    let idleAt = 0;
    const drain = (): void => {
      if (this.isBlocked(from, to)) this.#stalled.add(drain);
      else while (inFlight[0]?.hasArrived === true) inFlight.shift()?.deliver();
    };
    const sendBurst = (link: Link, latencyMs: number, bytes: number, then?: () => void): void => {
      const { now } = this.#clock;
      const isLost = link.stallsPerMille > 0 && this.#random.chance(link.stallsPerMille);
      const stallMs = isLost ? this.#drawStallMs(link) : 0;
      // The stalls of bursts that are in flight together overlap.
      idleAt = Math.max(idleAt, now) + bytes / link.bytesPerMs;
      const deliver = (): void => {
        observer?.onBytes(bytes);
        then?.();
      };
      const burst = { deliver, isLost, hasArrived: false };
      inFlight.push(burst);
      this.#clock.schedule(idleAt - now + stallMs + link.delayMs + latencyMs, () => {
        burst.hasArrived = true;
        drain();
        const [first] = inFlight;
        const isOvertaking = first?.isLost === true && inFlight.includes(burst);
        if (isOvertaking && !this.isBlocked(from, to)) observer?.onOvertake();
      });
    };
    return {
      send: (deliver, bytes) => {
        if (!isOpen) return;
        const link = this.linkOf(from, to);
        const latencyMs = this.#latencyMs();
        const burstBytes = Math.ceil(burstMs * link.bytesPerMs);
        let rest = bytes;
        for (; rest > burstBytes; rest -= burstBytes) sendBurst(link, latencyMs, burstBytes);
        sendBurst(link, latencyMs, rest, deliver);
      },
      close: () => {
        isOpen = false;
        inFlight.length = 0;
      },
    };
  }
}
