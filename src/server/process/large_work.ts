// Lets worker threads take turns with large compressed batches while memory is short (ADR 112).
// Validation, compaction, and lookups in chunks and in the bucket each run on a thread that makes several
// copies of the records, and the allocator keeps a thread's freed memory until that thread collects. The
// data thread and the workers for untrusted input take no turns.

import { memoryLevels, residentBytes } from "../runtime/memory_watch.ts";

/** Work on fewer bytes needs no turn. */
export const largeWorkBytesMin = 4 * 1024 * 1024;
/** The copies that one thread makes of a batch, and the threads that may start together. */
const [copyCount, threadCount] = [3, 3];
/** A thread then continues without its turn, because the holder may have crashed. */
const turnWaitMsMax = 2000;
/** The same for free memory, because clients can keep the node from ever having enough. */
const memoryWaitMs = { step: 10, max: 200 } as const;
/** The shared memory has server.memory_limit in MiB, and two ticket counters. */
const [limitAt, nextAt, servedAt] = [0, 1, 2];

export class LargeWork {
  readonly memory: Int32Array;
  #hasTurn = false;

  /** `memory` is that of another thread's instance. */
  constructor(memory: Int32Array = new Int32Array(new SharedArrayBuffer(12))) {
    this.memory = memory;
  }

  setMemoryLimit(bytes: number): void {
    this.memory[limitAt] = bytes / 2 ** 20;
  }

  /** Whether work on a batch of this size must take a turn first. */
  needsTurn(bytes: number): boolean {
    if (bytes <= largeWorkBytesMin) return false;
    return !this.#hasRoom(threadCount * copyCount * bytes, memoryLevels.full);
  }

  /**
   * Blocks until the turn starts and memory is free. The turn lasts until the running code has returned.
   * Call for each batch, because the allocator returns what the last one has freed only after 100 ms.
   */
  takeTurn(bytes: number): void {
    if (!this.#hasTurn) this.#startTurn();
    for (let ms = 0; ms < memoryWaitMs.max; ms += memoryWaitMs.step) {
      if (this.#hasRoom(copyCount * bytes, memoryLevels.reset)) return;
      Bun.sleepSync(memoryWaitMs.step);
    }
  }

  #startTurn(): void {
    const { memory } = this;
    const ticket = Atomics.add(memory, nextAt, 1);
    const deadline = performance.now() + turnWaitMsMax;
    for (;;) {
      const served = Atomics.load(memory, servedAt);
      if (((ticket - served) | 0) <= 0) break;
      if (Atomics.wait(memory, servedAt, served, deadline - performance.now()) === "timed-out")
        Atomics.compareExchange(memory, servedAt, served, served + 1);
    }
    this.#hasTurn = true;
    queueMicrotask(() => {
      Bun.gc(true);
      this.#hasTurn = false;
      Atomics.compareExchange(memory, servedAt, ticket, ticket + 1);
      Atomics.notify(memory, servedAt);
    });
  }

  /** `level` is a fraction of the limit. */
  #hasRoom(bytes: number, level: number): boolean {
    const limit = (this.memory[limitAt] ?? 0) * 2 ** 20;
    return limit === 0 || residentBytes() + bytes <= level * limit;
  }
}

/** The data thread gives the memory of `shared` to its workers, which use it for `own`. */
export const largeWork: { readonly shared: LargeWork; own: LargeWork | null } = {
  shared: new LargeWork(),
  own: null,
};
