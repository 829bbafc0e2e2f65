// The simulated network. Complete nodes and clients use pipes, which behave like one direction of a
// TCP connection. Component simulations use datagrams, which can also be lost, duplicated and
// reordered, because Raft and replication must be safe without TCP's guarantees.

import type { Clock } from "./clock.ts";
import type { SimRandom } from "./random.ts";

/** Delivers messages in order. A partition delays them, and `close` discards those in flight. */
export interface Pipe {
  send(deliver: () => void): void;
  close(): void;
}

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

  sendDatagram(from: Address, to: Address, deliver: () => void): void {
    if (this.#random.chance(this.dropPerMille)) return;
    const arrive = (): void => {
      if (!this.isBlocked(from, to)) deliver();
    };
    this.#clock.schedule(this.#latencyMs(), arrive);
    if (this.#random.chance(this.duplicatePerMille))
      this.#clock.schedule(this.#latencyMs() * 3, arrive);
  }

  openPipe(from: Address, to: Address): Pipe {
    const inFlight: { readonly deliver: () => void; hasArrived: boolean }[] = [];
    let isOpen = true;
    const drain = (): void => {
      if (this.isBlocked(from, to)) this.#stalled.add(drain);
      else while (inFlight[0]?.hasArrived === true) inFlight.shift()?.deliver();
    };
    return {
      send: (deliver) => {
        if (!isOpen) return;
        const message = { deliver, hasArrived: false };
        inFlight.push(message);
        this.#clock.schedule(this.#latencyMs(), () => {
          message.hasArrived = true;
          drain();
        });
      },
      close: () => {
        isOpen = false;
        inFlight.length = 0;
      },
    };
  }
}
