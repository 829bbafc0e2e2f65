// Keeps a node's `RegistryState` in step with the log, and appends to the log.
//
// The registry elects no writer. An append succeeds only at the offset that its plan was based on:
//   1. Nodes A and B have both applied the log up to offset 10, and both plan to assign ID 7.
//   2. The partition leader appends A's batch at offset 10 and rejects B's.
//   3. B reads A's batch, checks compatibility again, and appends with ID 8.

import { RegistryCode, RegistryError } from "./contract.ts";
import type { Plan } from "./plans.ts";
import { decodeChange, encodeChange, type Lineage, type LogRecord } from "./records.ts";
import { RegistryState } from "./state.ts";

export interface LogSnapshot {
  /** A change means that the log must be read again from its start. */
  readonly identity: string;
  readonly lineage: Lineage;
  /** Not below the end of any append that was acknowledged before `open` was called. */
  readonly end: number;
  /** Reads the next records from `offset` and returns the offset after them. */
  read(offset: number): Promise<{ readonly records: readonly LogRecord[]; readonly next: number }>;
  /** With `expectedEnd`, appends only at that offset. "unknown" means that the append may commit. */
  append(
    records: readonly LogRecord[],
    expectedEnd: number | null,
  ): Promise<"committed" | "conflict" | "unknown">;
}

/** The storage that the server provides. Methods reject if the log is unavailable. */
export interface SchemaLog {
  open(): Promise<LogSnapshot>;
  reportSkipped(count: number): void;
}

const writeTimeoutMs = 30_000;
const queuedWritesMax = 1024;
const conflictsBeforeInterrupt = 4;
const backoffMsMax = 20;

export class RegistryStore {
  /** May be stale. Call `sync` first to see every acknowledged write. */
  state = new RegistryState();
  readonly counts = { writes: 0, conflicts: 0, skippedRecords: 0 };
  readonly #log: SchemaLog;
  #identity = "";
  #lastSync: Promise<unknown> = Promise.resolve();
  #nextSync: Promise<LogSnapshot> | null = null;
  #lastWrite: Promise<unknown> = Promise.resolve();
  #queuedWrites = 0;

  constructor(log: SchemaLog) {
    this.#log = log;
  }

  /** Callers share the next read. The one in progress may have started before their request. */
  sync(): Promise<LogSnapshot> {
    if (this.#nextSync !== null) return this.#nextSync;
    this.#nextSync = this.#lastSync.then(() => {
      this.#nextSync = null;
      return this.#catchUp();
    });
    this.#lastSync = Promise.allSettled([this.#nextSync]);
    return this.#nextSync;
  }

  async #catchUp(): Promise<LogSnapshot> {
    const log = await this.#log.open();
    const state = log.identity === this.#identity ? this.state : new RegistryState();
    while (state.end < log.end) {
      const { records, next } = await log.read(state.end);
      const changes = records.flatMap((record) => decodeChange(record) ?? []);
      for (const change of changes) state.apply(change);
      state.end = next;
      this.counts.skippedRecords += records.length - changes.length;
      if (changes.length < records.length) this.#log.reportSkipped(records.length - changes.length);
    }
    this.state = state;
    this.#identity = log.identity;
    return log;
  }

  /**
   * Commits the changes of `plan`, which runs again after each conflict. After an append with an
   * unknown outcome, only an idempotent plan runs again; otherwise the write fails with `timedOut`.
   */
  async write<T>(plan: Planner<T>, isIdempotent = false): Promise<T> {
    if (this.#queuedWrites >= queuedWritesMax)
      throw new RegistryError(RegistryCode.busy, "Too many writes are queued. Retry later.");
    const deadline = performance.now() + writeTimeoutMs;
    this.#queuedWrites += 1;
    const done = this.#lastWrite.then(() => this.#commit(plan, isIdempotent, deadline));
    this.#lastWrite = Promise.allSettled([done]).then(() => (this.#queuedWrites -= 1));
    const result = await done;
    // Lookups by ID on this node then see a deletion. The write stands even if this read fails.
    await Promise.allSettled([this.sync()]);
    return result;
  }

  async #commit<T>(plan: Planner<T>, isIdempotent: boolean, deadline: number): Promise<T> {
    for (let attempt = 1; performance.now() < deadline; attempt += 1) {
      const log = await this.sync();
      const { state } = this;
      const { end } = state;
      const { changes, result } = await plan(state, log.lineage);
      if (changes.length === 0) return result;
      const idMax = changes.reduce(
        (max, each) => Math.max(max, (each.kind === "schema" && each.value?.id) || 0),
        state.idMax(log.lineage),
      );
      const marked = [...changes, { kind: "id-mark", value: { idMax, ...log.lineage } } as const];
      const outcome = await log.append(marked.map(encodeChange), end);
      if (outcome === "committed") {
        this.counts.writes += 1;
        return result;
      }
      if (outcome === "unknown" && !isIdempotent) break;
      this.counts.conflicts += 1;
      // A busy node next to the leader would win every race. A no-op makes it back off in turn.
      if (attempt % conflictsBeforeInterrupt === 0)
        await log.append([encodeChange({ kind: "noop" })], null);
      else await Bun.sleep(Math.random() * backoffMsMax);
    }
    throw new RegistryError(
      RegistryCode.timedOut,
      'The write to _schemas was not acknowledged and may still take effect. Check "pyralog health" and retry.',
    );
  }
}

type Planner<T> = (state: RegistryState, lineage: Lineage) => Plan<T> | Promise<Plan<T>>;
