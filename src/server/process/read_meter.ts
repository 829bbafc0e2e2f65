// Measures, from the control thread, how long one turn of the data thread spends on HTTP and gRPC
// input. Bun parses tiny TLS records, HTTP chunks and WebSocket fragments without a callback, and one
// read of them takes up to 10 ms, but no memory. Ordinary uploads are the opposite: they stay in memory,
// which has its own rules, so most of their time does not count.

import { dataThreadHangMs } from "../../limits/limits.ts";
import type { TcpSockets } from "../../storage/storage.ts";

/** Ordinary requests are smaller, and a receive buffer always holds more. */
export const inputBytesMin = 8 * 1024;
/** A sample in which a socket was read counts as at least this much, so that refills of any size add up. */
const readBytesMin = 2 * 1024;
const sampleMs = 100;
/** After this much reading, the connections remain that take `remainingMs` at the same rate. */
const [readingMsMax, remainingMs] = [250, 500];
/** The time that does not count, for each byte that stays in memory and for a whole turn. */
const [uploadMsPerByte, uploadMsMax] = [8e-6, 2000];
/** Uploads start requests. Other input that stays in memory must end before the node is fenced. */
const uploadStalledMsMax = dataThreadHangMs / 4;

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

/** The state of the data thread. */
export interface Progress {
  /** Its CPU time, so that neither a pause nor other threads count. */
  readonly cpuMs: number;
  /** See `StallDetector`. */
  readonly stalledMs: number;
  /** Of the process. */
  readonly residentBytes: number;
}

/** Lasts for one turn. */
export class ReadMeter {
  /** How often `check` has returned a limit. */
  limitCount = 0;
  readonly #system: Sockets;
  readonly #isWatched: (descriptor: number) => boolean;
  /** By cookie, what Bun has read of each watched socket in this turn. */
  readonly #inputBytes = new Map<number, number>();
  #backlogs: Backlog[] = [];
  #sampled = { now: -Infinity, cpuMs: -Infinity };
  /** The resident memory at the first sample, plus the bytes that have counted as uploads. */
  #explainedBytes: number | null = null;
  #uploadMs = 0;
  /** The time spent on watched connections, and their number, since the last limit. */
  #readingMs = 0;
  #readCount = 0;

  constructor(system: Sockets, isWatched: (descriptor: number) => boolean) {
    this.#system = system;
    this.#isWatched = isWatched;
  }

  /**
   * Returns how many connections with input may remain, or null if the turn may continue. `now` is in
   * monotonic ms.
   */
  check(now: number, progress: Progress): number | null {
    const { cpuMs } = progress;
    if (Math.min(now - this.#sampled.now, cpuMs - this.#sampled.cpuMs) < sampleMs) return null;
    this.#sampled = { now, cpuMs };
    this.#countReads(progress);
    this.#backlogs = this.#findBacklogs();
    if (this.#readingMs < readingMsMax) return null;
    const countMax = (this.#readCount * remainingMs) / this.#readingMs;
    this.#readingMs = this.#readCount = 0;
    this.limitCount += 1;
    return countMax;
  }

  /** Whether a watched socket has had more input in this turn than an ordinary request. */
  hasMuchInput(cookie: number, unreadBytes: number): boolean {
    return (this.#inputBytes.get(cookie) ?? 0) + unreadBytes >= inputBytesMin;
  }

  /** Call after resetting connections, whose input would otherwise count as read. */
  forgetBacklogs(): void {
    this.#backlogs = [];
  }

  /** Divides the time by bytes, so that a backlog of Kafka or peer input costs no upload its connection. */
  #countReads(progress: Progress): void {
    this.#explainedBytes ??= progress.residentBytes;
    let [allBytes, watchedBytes, watchedCount] = [0, 0, 0];
    for (const { descriptor, cookie, isWatched, readBytes, unreadBytes } of this.#backlogs) {
      const isOpen = this.#system.cookieOf(descriptor) === cookie;
      const bytes = isOpen ? this.#system.readByteCountOf(descriptor) - readBytes : unreadBytes;
      // Bytes that arrive during `readByteCountOf` lower its result.
      if (bytes <= 0) continue;
      const isCounted = this.hasMuchInput(cookie, bytes);
      if (isWatched)
        this.#inputBytes.set(
          cookie,
          (this.#inputBytes.get(cookie) ?? 0) + Math.max(bytes, readBytesMin),
        );
      if (!isCounted) continue;
      allBytes += bytes;
      if (!isWatched) continue;
      watchedBytes += bytes;
      watchedCount += 1;
    }
    if (watchedBytes === 0) return;
    const watchedMs = (sampleMs * watchedBytes) / allBytes;
    const growthBytes = Math.max(0, progress.residentBytes - this.#explainedBytes);
    const uploadBytes =
      progress.stalledMs > uploadStalledMsMax ? 0 : Math.min(watchedBytes, growthBytes);
    const uploadMs = Math.min(
      watchedMs,
      uploadBytes * uploadMsPerByte,
      uploadMsMax - this.#uploadMs,
    );
    this.#explainedBytes += uploadBytes;
    this.#uploadMs += uploadMs;
    this.#readingMs += watchedMs - uploadMs;
    this.#readCount += watchedCount * (1 - uploadMs / watchedMs);
  }

  #findBacklogs(): Backlog[] {
    const system = this.#system;
    return system.readable().flatMap((descriptor) => {
      const unreadBytes = system.unreadByteCountOf(descriptor);
      const isWatched = this.#isWatched(descriptor);
      if (!isWatched && (unreadBytes < inputBytesMin || system.localPortOf(descriptor) === 0))
        return [];
      const [cookie, readBytes] = [system.cookieOf(descriptor), system.readByteCountOf(descriptor)];
      return { descriptor, cookie, isWatched, readBytes, unreadBytes };
    });
  }
}
