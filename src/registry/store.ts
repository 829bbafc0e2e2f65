// Keeps a node's `RegistryState` in step with the log, and appends to the log.
//
// The registry elects no writer. An append succeeds only at the offset that its plan was based on:
//   1. Nodes A and B have both applied the log up to offset 10, and both plan to assign ID 7.
//   2. The partition leader appends A's batch at offset 10 and rejects B's.
//   3. B reads A's batch, checks compatibility again, and appends with ID 8.
//
// A busy node next to the leader would win every race. A write that keeps losing therefore appends a
// no-op, whose timestamp is the start of that write. Younger writes on all nodes then wait for the next
// change. If the write then makes none, or plans for long, it appends an ID mark instead. Clock skew
// affects only this order.

import { Budget } from "../limits/budget.ts";
import { nodeOwner } from "../limits/memory_plan.ts";
import { RegistryCode, RegistryError } from "./contract.ts";
import { Holdings } from "./holdings.ts";
import type { Plan } from "./plans.ts";
import {
  type Change,
  decodeChange,
  encodeChange,
  type Lineage,
  type LogRecord,
} from "./records.ts";
import { RegistryState } from "./state.ts";

type Outcome = "committed" | "conflict" | "unknown";

export interface LogSnapshot {
  /** A change means that the log must be read again from its start. */
  readonly identity: string;
  readonly lineage: Lineage;
  /** Not below the end of any append that was acknowledged before `open` was called. */
  readonly end: number;
  /** Reads the next records from `offset` and returns the offset after them. */
  read(offset: number): Promise<{ readonly records: readonly LogRecord[]; readonly next: number }>;
  /** With `expectedEnd`, appends only at that offset. "unknown" means that the append may commit. */
  append(records: readonly LogRecord[], expectedEnd: number | null): Promise<Outcome>;
}

/** The storage that the server provides. Methods reject if the log is unavailable. */
export interface SchemaLog {
  open(): Promise<LogSnapshot>;
  reportSkipped(count: number): void;
}

/** The client of a write whose result is a `T`. */
export interface Writer<T> {
  readonly owner: string;
  /** Throws if the client may no longer make the change. Called once, after its earlier writes. */
  authorize(): void;
  /** Called if the change has committed, and for each append that has failed but may still commit. */
  record(result: T, isCommitted: boolean): void;
  /** The node calls these when it stops, because it does not wait for the writes to end. */
  readonly pendingAudits?: Set<() => void>;
}

const nodeWriter: Writer<unknown> = { owner: nodeOwner, authorize() {}, record() {} };

const writeTimeoutMs = 30_000;
const conflictsBeforeNoop = 2;
/** How long writes wait after a no-op, whose node may have failed since. */
const priorityMsMax = 2000;
/** How long a write keeps its priority while its plan waits. An ordinary comparison takes less. */
const priorityPlanMsMax = 200;
const backoffMsMax = 20;

export class RegistryStore {
  /** May be stale. Call `sync` first to see every acknowledged write. */
  state = new RegistryState();
  readonly counts = { writes: 0, conflicts: 0, skippedRecords: 0 };
  readonly #log: SchemaLog;
  #identity = "";
  /** From the no-ops that end the log. `startMs` is Unix time, and `expiresAt` monotonic. */
  #priority: { readonly startMs: number; readonly expiresAt: number } | null = null;
  #lastSync: Promise<unknown> = Promise.resolve();
  #nextSync: Promise<LogSnapshot> | null = null;
  #lastWrite: Promise<unknown> = Promise.resolve();
  /** By owner: settles when its last write has ended. */
  readonly #lastWriteOf = new Map<string, Promise<unknown>>();
  readonly #holdings: Holdings;

  /** The contents are charged to `memory`. */
  constructor(log: SchemaLog, memory = new Budget(Number.MAX_SAFE_INTEGER)) {
    this.#log = log;
    this.#holdings = new Holdings(memory);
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
    if (state !== this.state) this.#holdings.clear();
    while (state.end < log.end) {
      const { records, next } = await log.read(state.end);
      let skippedCount = 0;
      for (const record of records) {
        const change = decodeChange(record);
        this.#updatePriority(change?.kind === "noop" ? record.timestamp : undefined);
        if (change === null) skippedCount += 1;
        else {
          const interned = state.internText(change);
          state.apply(interned);
          this.#holdings.apply(interned);
        }
      }
      state.end = next;
      this.counts.skippedRecords += skippedCount;
      if (skippedCount > 0) this.#log.reportSkipped(skippedCount);
    }
    this.state = state;
    this.#identity = log.identity;
    return log;
  }

  /** The start of the oldest write that has asked to go next, in Unix ms, or Infinity. */
  get #priorityStartMs(): number {
    const priority = this.#priority;
    return priority !== null && performance.now() < priority.expiresAt
      ? priority.startMs
      : Infinity;
  }

  #updatePriority(startMs: number | undefined): void {
    if (startMs === undefined) this.#priority = null;
    else if (startMs <= this.#priorityStartMs)
      this.#priority = { startMs, expiresAt: performance.now() + priorityMsMax };
  }

  /** Lets younger writes continue if they wait for the one that started at `startMs`. */
  async #releasePriority(startMs: number): Promise<void> {
    for (;;) {
      const log = await this.sync();
      if (this.#priorityStartMs !== startMs) return;
      const outcome = await log.append(recordsOf([], this.state, log.lineage), this.state.end);
      if (outcome !== "conflict") return;
    }
  }

  /** Waits until the log has grown beyond `end`, or the priority has expired. */
  async #awaitChange(end: number): Promise<void> {
    while (this.#priorityStartMs < Infinity && this.state.end === end) {
      await Bun.sleep(backoffMsMax);
      await this.sync();
    }
  }

  /**
   * Commits the changes of `plan`, which runs again after each conflict. After an append with an
   * unknown outcome, only an idempotent plan runs again; otherwise the write fails with `timedOut`.
   * An owner has only one write in the shared queue, so the owners alternate. A plan that has to
   * wait leaves the queue and then runs again, so it must remember what it has waited for. A write
   * also leaves it after a conflict. A queued write is bounded by the memory of its request.
   */
  async write<T>(
    plan: Planner<T>,
    isIdempotent: boolean,
    writer: Writer<T> = nodeWriter,
  ): Promise<T> {
    const { owner } = writer;
    const done = (this.#lastWriteOf.get(owner) ?? Promise.resolve()).then(() =>
      this.#commit(plan, isIdempotent, writer),
    );
    const ended = Promise.allSettled([done]).then(() => {
      if (this.#lastWriteOf.get(owner) === ended) this.#lastWriteOf.delete(owner);
    });
    this.#lastWriteOf.set(owner, ended);
    const result = await done;
    // Lookups by ID on this node then see a deletion. The write stands even if this read fails.
    await Promise.allSettled([this.sync()]);
    return result;
  }

  /** Resolves at the head of the shared queue, with the function that leaves it. */
  async #enqueue(): Promise<() => void> {
    const previous = this.#lastWrite;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lastWrite = promise;
    await previous;
    return resolve;
  }

  async #commit<T>(plan: Planner<T>, isIdempotent: boolean, writer: Writer<T>): Promise<T> {
    writer.authorize();
    const startMs = Date.now();
    let deadline = performance.now() + writeTimeoutMs;
    let leaveQueue = await this.#enqueue();
    const requeueAfter = async (wait: Promise<unknown>): Promise<void> => {
      leaveQueue();
      await wait;
      leaveQueue = await this.#enqueue();
    };
    let conflictCount = 0;
    let needsPriority = false;
    let hasAppendedNoop = false;
    const releasePriority = (): void => {
      // If this fails, the priority expires.
      if (hasAppendedNoop) void Promise.allSettled([this.#releasePriority(startMs)]);
    };
    let hasUnknownOutcome = false;
    let appending: Plan<T> | null = null;
    const recordInDoubt = (): void => {
      if (appending !== null) writer.record(appending.result, false);
    };
    writer.pendingAudits?.add(recordInDoubt);
    try {
      while (performance.now() < deadline) {
        const log = await this.sync();
        const { state } = this;
        const { end } = state;
        const planning = plan(state, log.lineage);
        const nextTurn = new Promise<null>((resolve) => setImmediate(resolve, null));
        const planned = await Promise.race([planning, nextTurn]);
        if (planned === null) {
          const leftAt = performance.now();
          const timer = setTimeout(releasePriority, priorityPlanMsMax);
          await requeueAfter(Promise.resolve(planning).finally(() => clearTimeout(timer)));
          deadline += performance.now() - leftAt;
          continue;
        }
        const { changes, result } = planned;
        if (changes.length === 0 && !hasUnknownOutcome) return result;
        let outcome: Outcome = "committed";
        if (changes.length > 0) {
          if (this.#priorityStartMs < startMs) {
            await requeueAfter(this.#awaitChange(end));
            continue;
          }
          if (needsPriority && startMs < this.#priorityStartMs) {
            needsPriority = false;
            hasAppendedNoop = true;
            await log.append([{ ...encodeChange({ kind: "noop" }), timestamp: startMs }], null);
            continue;
          }
          const records = recordsOf(changes, state, log.lineage);
          this.#holdings.admit(writer.owner, changes);
          appending = planned;
          outcome = await log.append(records, end).catch((error: unknown) => {
            // After any other error, the leader may have appended before it lost its role or quorum.
            if (error instanceof RegistryError) appending = null;
            throw error;
          });
          // The next plan can have another result, which would not account for this append.
          if (outcome === "unknown") recordInDoubt();
          appending = null;
        }
        if (outcome === "committed") {
          this.counts.writes += 1;
          writer.record(result, true);
          return result;
        }
        hasUnknownOutcome ||= outcome === "unknown";
        if (outcome === "unknown" && !isIdempotent) break;
        this.counts.conflicts += 1;
        conflictCount += 1;
        needsPriority = conflictCount >= conflictsBeforeNoop;
        await requeueAfter(Bun.sleep(Math.random() * backoffMsMax));
      }
    } finally {
      leaveQueue();
      releasePriority();
      writer.pendingAudits?.delete(recordInDoubt);
      recordInDoubt();
    }
    throw new RegistryError(
      RegistryCode.timedOut,
      'The write to _schemas was not acknowledged and may still take effect. Check "pyralog health" and retry.',
    );
  }
}

function recordsOf(
  changes: readonly Change[],
  state: RegistryState,
  lineage: Lineage,
): LogRecord[] {
  const idMax = changes.reduce(
    (max, each) =>
      Math.max(
        max,
        each.kind === "id-mark"
          ? each.value.idMax
          : (each.kind === "schema" && each.value?.id) || 0,
      ),
    state.idMax(lineage),
  );
  return [...changes, { kind: "id-mark", value: { idMax, ...lineage } } as const].map(encodeChange);
}

type Planner<T> = (state: RegistryState, lineage: Lineage) => Plan<T> | Promise<Plan<T>>;
