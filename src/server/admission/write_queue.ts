// The Produce requests of all listeners that wait for room in the node's write window (ADR 13).
//
// The next turn goes to the owner that has written the least lately, and among its writers, such as
// connections, to the one that has. Heavy writers therefore take turns, and a light one goes first.
// While nothing has to wait, a request costs a few comparisons and leaves no state.
//
// This file has no I/O and no clock, so the simulator runs it too.

import { countLeading } from "../../base/arrays.ts";
import { writeWindowBytesMin } from "../../limits/limits.ts";

export interface WriteRoom {
  /** Monotonic ms at the last tick. */
  readonly now: number;
  readonly pendingBytes: number;
  hasRoom(bytes: number, promisedBytes: number): boolean;
}

/** A request's place in the queue, and then its permission to start. */
export interface WriteTurn {
  readonly isGranted: boolean;
  /** Call once, just before the request starts or when it is dropped. */
  end(): void;
}

/** Written bytes count for less and less, by a factor of e in this time. */
const decayMs = 2000;
/**
 * A writer below this many recent bytes need not wait for room, until all such writers together have
 * exceeded the window by as much. That is about 100 KB per second.
 */
const lightBytesMax = writeWindowBytesMin;

/** Recent bytes by key. Each is kept as the time at which it will have decayed to one byte. */
class Usage<Key> {
  readonly #endsAt = new Map<Key, number>();

  bytesOf(key: Key, now: number): number {
    return Math.exp(((this.#endsAt.get(key) ?? -Infinity) - now) / decayMs);
  }

  /** Grows with the key's recent bytes plus `bytes`. Ranks that were taken at different times compare. */
  rankOf(key: Key, bytes: number, now: number): number {
    return now + decayMs * Math.log(this.bytesOf(key, now) + bytes + 1);
  }

  add(key: Key, bytes: number, now: number): void {
    this.#endsAt.set(key, this.rankOf(key, bytes, now));
  }

  prune(now: number): void {
    for (const [key, endsAt] of this.#endsAt) if (endsAt < now) this.#endsAt.delete(key);
  }
}

interface Waiter extends WriteTurn {
  isGranted: boolean;
  readonly writer: string | number;
  readonly bytes: number;
  readonly rank: number;
  readonly resume: () => void;
}

/** An owner's waiting requests, by rank. It is never empty. */
interface Line {
  readonly owner: string;
  readonly waiters: Waiter[];
  rank: number;
}

export class WriteQueue {
  /** Requests that have had to wait, and those that wait now. */
  waits = 0;
  size = 0;
  readonly #window: WriteRoom;
  readonly #canStage: (bytes: number) => boolean;
  readonly #owners = new Usage<string>();
  readonly #writers = new Usage<string | number>();
  readonly #lineByOwner = new Map<string, Line>();
  /** By rank. */
  readonly #lines: Line[] = [];
  /**
   * Granted turns that have not ended. They count only until the next tick, because a connection may
   * go on to wait for its quota or its client.
   */
  #promisedBytes = 0;
  #promisedAt = 0;
  /** What light writers have added since the window last had room, and may not have committed. */
  #excessBytes = 0;
  /** The fewest pending bytes since then. Only what exceeds them can be the light writers'. */
  #fullBytes = Infinity;
  #grantedAt = -Infinity;
  #prunedAt = 0;
  #isGranting = false;

  /** `canStage` is false while the local staging ring has no space for a request of that size. */
  constructor(window: WriteRoom, canStage: (bytes: number) => boolean) {
    this.#window = window;
    this.#canStage = canStage;
  }

  /** Whether a request of this size can start without `enter`, because none has waited lately. */
  canSkip(bytes: number): boolean {
    return this.size === 0 && this.#window.now - this.#grantedAt > decayMs && this.#hasRoom(bytes);
  }

  /**
   * Returns null if the request may start at once. Otherwise `resume` runs in a later `grant`, outside
   * any step. A `writer` is a sequence of requests, of which only the first may be in the queue.
   */
  enter(
    owner: string,
    writer: string | number,
    bytes: number,
    resume: () => void,
  ): WriteTurn | null {
    if (this.canSkip(bytes)) return null;
    const { now } = this.#window;
    if (this.size === 0 && this.#hasRoom(bytes) && this.#promisedBytes === 0) {
      this.#excessBytes = 0;
      this.#fullBytes = Infinity;
      this.#charge(owner, writer, bytes);
      return null;
    }
    const rank = this.#writers.rankOf(writer, bytes, now);
    const end = (): void => this.#end(owner, waiter);
    const waiter: Waiter = { isGranted: false, writer, bytes, rank, resume, end };
    let line = this.#lineByOwner.get(owner);
    if (line === undefined) {
      line = { owner, waiters: [], rank: this.#owners.rankOf(owner, bytes, now) };
      this.#lineByOwner.set(owner, line);
      insertByRank(this.#lines, line);
    }
    insertByRank(line.waiters, waiter);
    this.size += 1;
    this.waits += 1;
    return waiter;
  }

  /** Resumes the requests that may start. Call it after every event, outside any step. */
  grant(): void {
    if (this.size === 0 || this.#isGranting) return;
    this.#isGranting = true;
    for (let line = this.#nextLine(); line !== undefined; line = this.#nextLine()) {
      const waiter = line.waiters[0];
      if (waiter === undefined) break;
      this.#grantedAt = this.#window.now;
      this.#charge(line.owner, waiter.writer, waiter.bytes);
      this.#remove(line, waiter);
      this.#promisedBytes += waiter.bytes;
      waiter.isGranted = true;
      waiter.resume();
    }
    this.#isGranting = false;
  }

  /** The line whose first request may start now. */
  #nextLine(): Line | undefined {
    const first = this.#lines[0]?.waiters[0];
    if (first === undefined) return undefined;
    if (this.#hasRoom(first.bytes)) {
      this.#excessBytes = 0;
      this.#fullBytes = Infinity;
      return this.#lines[0];
    }
    const pendingBytes = this.#window.pendingBytes + this.#promisedBytes;
    this.#fullBytes = Math.min(this.#fullBytes, pendingBytes);
    this.#excessBytes = Math.min(this.#excessBytes, pendingBytes - this.#fullBytes);
    // An owner's light writer also passes other owners' heavy ones. Few owners wait at once.
    for (const line of this.#lines.values().take(8)) {
      const waiter = line.waiters[0];
      if (waiter === undefined || !this.#isLight(waiter)) continue;
      this.#excessBytes += waiter.bytes;
      return line;
    }
    return undefined;
  }

  #isLight({ writer, bytes }: Waiter): boolean {
    if (this.#excessBytes + bytes > lightBytesMax || !this.#canStage(bytes)) return false;
    return this.#writers.bytesOf(writer, this.#window.now) + bytes <= lightBytesMax;
  }

  #hasRoom(bytes: number): boolean {
    const { now } = this.#window;
    if (now !== this.#promisedAt) this.#promisedBytes = 0;
    this.#promisedAt = now;
    return this.#window.hasRoom(bytes, this.#promisedBytes) && this.#canStage(bytes);
  }

  #end(owner: string, waiter: Waiter): void {
    const line = this.#lineByOwner.get(owner);
    if (waiter.isGranted) this.#promisedBytes = Math.max(0, this.#promisedBytes - waiter.bytes);
    else if (line !== undefined) this.#remove(line, waiter);
  }

  #remove(line: Line, waiter: Waiter): void {
    line.waiters.splice(line.waiters.indexOf(waiter), 1);
    this.size -= 1;
    this.#lines.splice(this.#lines.indexOf(line), 1);
    const next = line.waiters[0];
    if (next === undefined) return void this.#lineByOwner.delete(line.owner);
    line.rank = this.#owners.rankOf(line.owner, next.bytes, this.#window.now);
    insertByRank(this.#lines, line);
  }

  #charge(owner: string, writer: string | number, bytes: number): void {
    const { now } = this.#window;
    this.#owners.add(owner, bytes, now);
    this.#writers.add(writer, bytes, now);
    if (now - this.#prunedAt < 5 * decayMs) return;
    this.#prunedAt = now;
    this.#owners.prune(now);
    this.#writers.prune(now);
  }
}

/** Equal ranks stay in the order of their arrival. */
function insertByRank<T extends { readonly rank: number }>(sorted: T[], entry: T): void {
  const index = countLeading(sorted.length, (i) => (sorted[i]?.rank ?? Infinity) <= entry.rank);
  sorted.splice(index, 0, entry);
}
