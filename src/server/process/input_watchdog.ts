// Keeps one turn of the data thread's event loop from exceeding server.memory_limit (ADR 111). Bun
// buffers parts of WebSocket messages and acknowledgments of HTTP/2 pings without a callback, and a turn
// lasts for as long as 1,024 sockets have input. The data thread cannot react before it ends, so the
// control thread resets connections. It does the same if parsing the input takes too long. It knows no
// principals, and shares by address. Linux only.

import { type Address, unmapAddress } from "../../base/address.ts";
import { AddressBudget } from "../../limits/address_budget.ts";
import { TcpSockets } from "../../storage/storage.ts";
import { portsOf } from "../runtime/accept_limit.ts";
import { memoryLevels, msUntilGrown, residentBytes } from "../runtime/memory_watch.ts";
import { inputBytesMin, ReadMeter } from "./read_meter.ts";

/** The most that Bun buffers for a connection with input, which is one WebSocket message. */
const connectionBytes = 2 * 1024 * 1024;
/** However full the node is, this many connections with input stay open. */
const connectionsMin = 8;
/** Longer than the tick interval of an idle thread. Input piles up while the data thread is late. */
const lateMs = 120;
/** This growth of a late turn starts the resets at the `young` level. So few sockets end the turn. */
const [lateGrowthBytesMax, lateConnectionsMin] = [128 * 1024 * 1024, 512];

export interface InputHost {
  /** The memory of the data thread's `SharedListeners`. */
  readonly listeners: Int32Array;
  /** The Kafka and peer listeners, which may have the port of an HTTP listener on another IP address. */
  readonly otherListeners: readonly Address[];
  /** server.memory_limit, in bytes. */
  readonly limit: number;
  /** The CPU time of the data thread. */
  cpuMs(): number;
  /** See `StallDetector`. */
  stalledMs(now: number): number;
  /** Receives the number of connections, and the address or network that lost the last one. */
  onReset(count: number, address: string): void;
}

export class InputWatchdog {
  readonly #host: InputHost;
  #system: TcpSockets | null = null;
  #dataTicks = -1;
  #tickedAt = 0;
  #sampleAt = 0;
  /** Fractions of the limit: in use at the last sample, and before the current growth. */
  #used = 0;
  #lowest = 0;
  /** Set while the data thread is late. */
  #meter: ReadMeter | null = null;

  constructor(host: InputHost) {
    this.#host = host;
  }

  /**
   * Call at each tick, with monotonic ms and the data thread's tick count. Returns true if it needs
   * frequent ticks.
   */
  check(now: number, dataTicks: number): boolean {
    const hasTicked = dataTicks !== this.#dataTicks;
    this.#dataTicks = dataTicks;
    if (hasTicked) this.#tickedAt = now;
    const isLate = now - this.#tickedAt > lateMs;
    if (isLate || now >= this.#sampleAt) this.#sample(now, hasTicked, isLate);
    if (isLate) this.#limitReading(now);
    else this.#meter = null;
    return isLate || this.#used > memoryLevels.young;
  }

  #sample(now: number, hasTicked: boolean, isLate: boolean): void {
    const { young, reset, step } = memoryLevels;
    const used = residentBytes() / this.#host.limit;
    this.#used = used;
    this.#sampleAt = now + msUntilGrown((reset - used) * this.#host.limit);
    this.#lowest = isLate || used > reset ? Math.min(this.#lowest, used) : used;
    // A burst of ordinary uploads also makes a long turn, which is harmless with memory to spare.
    if (hasTicked || used <= young) return;
    const growth = used - this.#lowest;
    const fittingCount = ((1 - step - used) * this.#host.limit) / connectionBytes;
    if (used > reset && growth > step / 4)
      this.#resetExcess(Math.max(connectionsMin, fittingCount));
    else if (growth * this.#host.limit > lateGrowthBytesMax)
      this.#resetExcess(Math.max(lateConnectionsMin, fittingCount));
  }

  #limitReading(now: number): void {
    if (this.#meter === null) {
      const ports = portsOf(this.#host.listeners);
      const system = this.#systemFor(ports);
      if (system === null) return;
      this.#meter = new ReadMeter(system, (each) => this.#isWatched(system, ports, each));
    }
    const countMax = this.#meter.check(now, {
      cpuMs: this.#host.cpuMs(),
      stalledMs: this.#host.stalledMs(now),
      residentBytes: this.#used * this.#host.limit,
    });
    if (countMax === null) return;
    // A turn that has outlasted two estimates is being refilled.
    const readyMax = this.#meter.limitCount > 2 ? lateConnectionsMin : Infinity;
    this.#resetExcess(Math.max(connectionsMin, Math.min(countMax, readyMax)));
  }

  #systemFor(ports: Int32Array): TcpSockets | null {
    return ports.length === 0 ? null : (this.#system ??= TcpSockets.open());
  }

  #isWatched(system: TcpSockets, ports: Int32Array, descriptor: number): boolean {
    const localPort = system.localPortOf(descriptor);
    const isOn = ({ host, port }: Address): boolean =>
      port === localPort && host === system.localAddressOf(descriptor);
    return ports.includes(localPort) && !this.#host.otherListeners.some(isOn);
  }

  /** Leaves at most `countMax` connections with input, and takes from the addresses with the most. */
  #resetExcess(countMax: number): void {
    this.#lowest = this.#used;
    const ports = portsOf(this.#host.listeners);
    const system = this.#systemFor(ports);
    if (system === null) return;
    const budget = new AddressBudget(countMax);
    for (const descriptor of system.readable()) {
      const cookie = system.cookieOf(descriptor);
      const bytes = system.unreadByteCountOf(descriptor);
      if (bytes < inputBytesMin && this.#meter?.hasMuchInput(cookie, bytes) !== true) continue;
      const peer = this.#isWatched(system, ports, descriptor) && system.peerOf(descriptor);
      if (peer)
        budget
          .claim(unmapAddress(peer.address), () => system.resetIf(descriptor, cookie))
          .resize(1);
    }
    if (budget.evictions === 0) return;
    this.#meter?.forgetBacklogs();
    this.#host.onReset(budget.evictions, budget.lastEvicted);
  }
}
