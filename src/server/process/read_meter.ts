// Measures, from the control thread, how long one turn of the data thread spends on HTTP and gRPC
// input. Bun parses tiny TLS records, HTTP chunks and WebSocket fragments without a callback, and one
// read of them takes up to 10 ms, but no memory.

import type { TcpSockets } from "../../storage/storage.ts";

/** Ordinary requests are smaller, and a receive buffer always holds more. */
export const unreadBytesMin = 8 * 1024;
const sampleMs = 100;
/** After this much reading, the connections remain that take `remainingMs` at the same rate. */
const [readingMsMax, remainingMs] = [250, 500];

type Sockets = Pick<
  TcpSockets,
  "readable" | "cookieOf" | "localPortOf" | "unreadByteCountOf" | "readByteCountOf"
>;

interface Backlog {
  readonly descriptor: number;
  readonly cookie: number;
  readonly isWatched: boolean;
  readonly readBytes: number;
  readonly unreadBytes: number;
}

/** Lasts for one turn. */
export class ReadMeter {
  /** How often `check` has returned a limit. */
  limitCount = 0;
  readonly #system: Sockets;
  readonly #ports: Int32Array;
  #backlogs: Backlog[] = [];
  #sampled = { now: -Infinity, cpuMs: -Infinity };
  /** The time spent on connections of the watched ports, and their number, since the last limit. */
  #readingMs = 0;
  #readCount = 0;

  constructor(system: Sockets, ports: Int32Array) {
    this.#system = system;
    this.#ports = ports;
  }

  /**
   * Returns how many connections with input may remain, or null if the turn may continue. `now` is in
   * monotonic ms. `cpuMs` is the CPU time of the process, so that a pause does not count.
   */
  check(now: number, cpuMs: number): number | null {
    if (Math.min(now - this.#sampled.now, cpuMs - this.#sampled.cpuMs) < sampleMs) return null;
    this.#sampled = { now, cpuMs };
    this.#countReads();
    this.#backlogs = this.#findBacklogs();
    if (this.#readingMs < readingMsMax) return null;
    const countMax = (this.#readCount * remainingMs) / this.#readingMs;
    this.#readingMs = this.#readCount = 0;
    this.limitCount += 1;
    return countMax;
  }

  /** Call after resetting connections, whose input would otherwise count as read. */
  forgetBacklogs(): void {
    this.#backlogs = [];
  }

  /** Divides the time by bytes, so that a backlog of Kafka or peer input costs no upload its connection. */
  #countReads(): void {
    let [allBytes, watchedBytes] = [0, 0];
    for (const { descriptor, cookie, isWatched, readBytes, unreadBytes } of this.#backlogs) {
      const isOpen = this.#system.cookieOf(descriptor) === cookie;
      const bytes = isOpen ? this.#system.readByteCountOf(descriptor) - readBytes : unreadBytes;
      // Bytes that arrive during `readByteCountOf` lower its result.
      if (bytes < unreadBytesMin) continue;
      allBytes += bytes;
      if (!isWatched) continue;
      watchedBytes += bytes;
      this.#readCount += 1;
    }
    if (watchedBytes > 0) this.#readingMs += (sampleMs * watchedBytes) / allBytes;
  }

  #findBacklogs(): Backlog[] {
    const system = this.#system;
    return system.readable().flatMap((descriptor) => {
      const unreadBytes = system.unreadByteCountOf(descriptor);
      const port = unreadBytes < unreadBytesMin ? 0 : system.localPortOf(descriptor);
      if (port === 0) return [];
      const [cookie, readBytes] = [system.cookieOf(descriptor), system.readByteCountOf(descriptor)];
      return { descriptor, cookie, isWatched: this.#ports.includes(port), readBytes, unreadBytes };
    });
  }
}
