// Runs tasks on Bun Workers, in order for each owner and in round robin among owners. A worker starts on
// first use, and the next task replaces one that has crashed. `serveTasks` is the worker's side.

import { heapSize } from "bun:jsc";
import { FairQueue } from "../../limits/fair_queue.ts";
import { library, libraryPath } from "../../storage/storage.ts";
import { acceptGate } from "../runtime/accept_gate.ts";
import {
  checkIntervalMs,
  MonitoredWorker,
  type MonitorLink,
  taskReporter,
} from "../runtime/monitored_worker.ts";
import { type WorkerName, workerUrl } from "../runtime/worker_url.ts";

export interface PoolOptions<Task> {
  /** Default: 1. */
  readonly workersMax?: number;
  /** Workers that one owner may occupy. Default: all. */
  readonly workersPerOwnerMax?: number;
  /** Whether a worker gets each task at once, in order, instead of waiting until it is idle. */
  readonly isPipelined?: boolean;
  /** Passed to the worker's `serveTasks` when it starts. */
  readonly setup?: unknown;
  /** Builds the message when the task leaves the queue. Byte arrays in its fields are transferred. */
  readonly prepare?: (task: Task) => object;
  /**
   * For untrusted input: terminates a worker whose task exceeds a limit, or that has been idle for
   * `idleMsMax`. Bun cannot limit a Worker's heap, so the growth is that of the process, less what
   * other threads are known to have caused. A task gets only a quarter of it if the process would
   * come close to `memoryLimit`. Termination waits for a native call to return, and the owner's
   * other tasks wait with it. A worker that retains `retainedBytesMax` between tasks is replaced.
   */
  readonly limits?: Readonly<
    Record<"taskMsMax" | "growthBytesMax" | "memoryLimit" | "idleMsMax", number>
  >;
  /** Called before the worker's tasks are rejected. */
  readonly onFailure?: (error: WorkerError) => void;
}

/** The task's worker crashed or exceeded a limit. */
export class WorkerError extends Error {
  /** False if the worker failed to load, which is not the fault of the task. */
  readonly hasStarted: boolean;

  constructor(message: string, hasStarted: boolean) {
    super(message);
    this.hasStarted = hasStarted;
  }
}

/** The task did not run, for example because terminated workers have not ended. It may be retried. */
export class WorkerBusyError extends Error {}

/** A worker that was terminated for a limit, until its thread has ended. */
interface Terminated {
  readonly owner: string;
  isOverdue: boolean;
}

interface Job<Result> extends PromiseWithResolvers<Result> {
  readonly owner: string;
}

type Queued<Task, Result> = readonly [Task, Job<Result>];

interface Member<Result> {
  readonly worker: Worker | MonitoredWorker;
  readonly running: Map<number, Job<Result>>;
  hasStarted: boolean;
  /** The HTTP listeners are paused until the worker has started. */
  readonly resumeListeners: () => void;
  /** Checks the time limit of the running task, or ends the idle worker. */
  timer?: Timer;
}

type Message<Result> = [id: number, result: Result, isBloated: boolean];
type SetupMessage<Setup> = [libraryPath: string | null, setup: Setup];

/** The ID of the message that starts a worker, and of its response. */
const setupId = 0;
const startPauseMsMax = 5000;
/** How long tasks wait for a terminated worker to end. */
const terminationMsMax = 3000;
/** Threads beyond `workersMax`, which replace terminated workers that have not ended. */
const spareThreadsMax = 4;
/** How long an owner's tasks wait after one has cost a worker, whose successor pauses the listeners. */
export const replacementDelayMs = 1000;
/** A library can cache what it derives from untrusted input. This leaves room for the schema cache. */
const retainedBytesMax = 40 * 1024 * 1024;

/** Below this limit, the garbage of all workers together would take a noticeable part of it. */
const smallHeapsBelowBytes = 1024 * 1024 * 1024;
let processLimit = Infinity;

/** Call with server.memory_limit, in bytes, before the first task. */
export function limitWorkers(memoryLimit: number): void {
  processLimit = memoryLimit;
}

export class WorkerPool<Task extends object, Result> {
  readonly #name: WorkerName;
  readonly #options: PoolOptions<Task>;
  readonly #members = new Set<Member<Result>>();
  readonly #terminated = new Set<Terminated>();
  /** The owners that wait for `replacementDelayMs`. */
  readonly #delayed = new Set<string>();
  readonly #queue = new FairQueue<string, Queued<Task, Result>>();
  #lastId = setupId;
  #isWaitingToStart = false;

  constructor(name: WorkerName, options: PoolOptions<Task> = {}) {
    this.#name = name;
    this.#options = options;
  }

  /** Queued and running tasks. The caller must bound this. */
  get taskCount(): number {
    const queued = this.#queue.size;
    return this.#members.values().reduce((sum, { running }) => sum + running.size, queued);
  }

  /** Rejects with a `WorkerError` or a `WorkerBusyError`. */
  run(task: Task, owner = ""): Promise<Result> {
    const resolvers = Promise.withResolvers<Result>();
    const job = { ...resolvers, owner };
    const queued = [task, job] as const;
    this.#queue.add(owner, queued);
    this.#dispatch();
    return job.promise;
  }

  /** Terminates the workers. Their tasks and the queued ones never settle. */
  stop(): void {
    this.#queue.clear();
    for (const member of this.#members) this.#remove(member);
  }

  #dispatch(): void {
    const { workersMax = 1, isPipelined, prepare } = this.#options;
    const threadsMax = workersMax + spareThreadsMax;
    if (this.#terminated.size > 0) this.#rejectBlocked(threadsMax);
    for (;;) {
      const member = this.#members.values().find((each) => isPipelined || !each.running.size);
      if (member === undefined) break;
      const next = this.#next();
      if (next === undefined) return;
      this.#queue.take(next);
      const [queued, job] = next;
      const task = prepare?.(queued) ?? queued;
      member.running.set(++this.#lastId, job);
      member.worker.postMessage([this.#lastId, task, job.owner], transferList(task));
      this.#enforceLimits(member);
    }
    if (this.#members.size < Math.min(workersMax, threadsMax - this.#terminated.size)) this.#grow();
  }

  #rejectBlocked(threadsMax: number): void {
    const owners = [...this.#terminated].filter((each) => each.isOverdue).map(({ owner }) => owner);
    for (const [owner, queued] of this.#queue.heads()) {
      const isOwn = owners.includes(owner);
      if (!isOwn && owners.length < threadsMax) continue;
      this.#queue.take(queued);
      const cause = isOwn ? "an earlier request of this user" : "other requests";
      queued[1].reject(
        new WorkerBusyError(`the node is still stopping ${cause} that exceeded a limit`),
      );
    }
  }

  #grow(): void {
    if (this.#isWaitingToStart || this.#next() === undefined) return;
    this.#isWaitingToStart = true;
    acceptGate.reserveForThread((resumeListeners) => {
      this.#isWaitingToStart = false;
      // Another worker may have taken the task, or the pool may have been stopped.
      if (this.#next() === undefined) return resumeListeners();
      this.#start(resumeListeners);
      this.#dispatch();
    });
  }

  #next(): Queued<Task, Result> | undefined {
    const { workersPerOwnerMax } = this.#options;
    for (const [owner, queued] of this.#queue.heads()) {
      if (this.#delayed.has(owner)) continue;
      if (this.#terminated.values().some((each) => each.owner === owner)) continue;
      if (workersPerOwnerMax === undefined || this.#workersOf(owner) < workersPerOwnerMax)
        return queued;
    }
    return undefined;
  }

  #workersOf(owner: string): number {
    const isUsing = ({ running }: Member<Result>) =>
      running.values().some((job) => job.owner === owner);
    return [...this.#members].filter(isUsing).length;
  }

  #start(resumeListeners: () => void): void {
    const { limits, setup } = this.#options;
    const worker =
      limits === undefined
        ? new Worker(workerUrl(this.#name), {
            name: `pyralog-${this.#name}`,
            smol: processLimit < smallHeapsBelowBytes,
          })
        : new MonitoredWorker(this.#name, limits);
    const member: Member<Result> = {
      worker,
      running: new Map(),
      hasStarted: false,
      resumeListeners,
    };
    this.#members.add(member);
    // A worker that hangs while it loads must not keep the listeners paused.
    setTimeout(resumeListeners, startPauseMsMax).unref();
    worker.onmessage = ({ data: [id, result, isBloated] }: MessageEvent<Message<Result>>) => {
      if (!this.#members.has(member)) return;
      member.hasStarted = true;
      resumeListeners();
      member.running.get(id)?.resolve(result);
      member.running.delete(id);
      if (isBloated) this.#remove(member);
      else this.#enforceLimits(member);
      this.#dispatch();
    };
    worker.onerror = ({ message }: { readonly message: string }) => this.#fail(member, message);
    if (worker instanceof MonitoredWorker)
      worker.onExceeded = (message) => {
        if (!this.#members.has(member)) return;
        // This can arrive before the response to the setup.
        member.hasStarted = true;
        this.#abort(member, message);
      };
    // Untrusted input never reaches native code.
    worker.postMessage([limits === undefined ? libraryPath() : null, setup]);
  }

  /** Loading the worker's code does not count against its first task. */
  #enforceLimits(member: Member<Result>): void {
    const { limits } = this.#options;
    if (limits === undefined || !member.hasStarted) return;
    const { taskMsMax, idleMsMax } = limits;
    clearTimeout(member.timer);
    if (member.running.size === 0) {
      member.timer = setTimeout(() => this.#remove(member), idleMsMax).unref();
      return;
    }
    // Counts ticks instead of reading the clock, so that a paused process does not fail the task.
    let elapsedMs = 0;
    member.timer = setInterval(() => {
      elapsedMs += checkIntervalMs;
      if (elapsedMs > taskMsMax)
        this.#abort(member, `processing it takes more than ${taskMsMax} ms`);
    }, checkIntervalMs);
  }

  /** Fails a task that exceeded a limit, and counts its thread against its owner until it ends. */
  #abort(member: Member<Result>, message: string): void {
    for (const { owner } of member.running.values()) {
      const terminated = { owner, isOverdue: false };
      this.#terminated.add(terminated);
      const timer = setTimeout(() => {
        terminated.isOverdue = true;
        this.#dispatch();
      }, terminationMsMax).unref();
      member.worker.addEventListener("close", () => {
        clearTimeout(timer);
        this.#terminated.delete(terminated);
        this.#dispatch();
      });
    }
    this.#fail(member, message);
  }

  #fail(member: Member<Result>, message: string): void {
    if (!this.#remove(member)) return;
    const error = new WorkerError(message, member.hasStarted);
    this.#options.onFailure?.(error);
    for (const job of member.running.values()) {
      if (this.#options.limits !== undefined) this.#delay(job.owner);
      job.reject(error);
    }
    this.#dispatch();
  }

  #delay(owner: string): void {
    this.#delayed.add(owner);
    setTimeout(() => {
      this.#delayed.delete(owner);
      this.#dispatch();
    }, replacementDelayMs).unref();
  }

  #remove(member: Member<Result>): boolean {
    clearTimeout(member.timer);
    member.worker.terminate();
    member.resumeListeners();
    return this.#members.delete(member);
  }
}

/** Calls `respond` once, now or later. */
type TaskHandler<Task, Result> = (
  task: Task,
  respond: (result: Result, transfer?: ArrayBuffer[]) => void,
) => void;

declare const self: Worker;

/** Call this in a worker's entry point. `start` gets the pool's `setup`. */
export function serveTasks<Setup, Task, Result>(
  start: (setup: Setup) => TaskHandler<Task, Result>,
): void {
  const serve = (
    port: Worker | MessagePort,
    [path, setup]: SetupMessage<Setup>,
    link?: MonitorLink,
  ): void => {
    if (path !== null) library(path);
    const handle = start(setup);
    const checkHeap = link && watchHeap();
    const reportTask = link && taskReporter(link);
    port.postMessage([setupId, null, false]);
    port.onmessage = ({ data: [id, task, owner] }: MessageEvent<[number, Task, string]>) => {
      const isBloated = checkHeap?.() ?? false;
      const tryEnd = reportTask?.(owner);
      handle(task, (result, transfer = []) => {
        if (tryEnd?.() !== false) port.postMessage([id, result, isBloated], transfer);
      });
    };
  };
  self.onmessage = ({ data: first }: MessageEvent<SetupMessage<Setup> | MonitorLink>) => {
    if (Array.isArray(first)) return serve(self, first);
    first.port.onmessage = ({ data }: MessageEvent<SetupMessage<Setup>>) =>
      serve(first.port, data, first);
  };
}

/** Returns a function that says whether this worker should be replaced. Call it between tasks. */
function watchHeap(): () => boolean {
  const bytesMax = heapSize() + retainedBytesMax;
  // Each replacement pauses the listeners.
  const replaceableAt = performance.now() + replacementDelayMs;
  return () => {
    if (performance.now() < replaceableAt || heapSize() <= bytesMax) return false;
    Bun.gc(true);
    return heapSize() > bytesMax;
  };
}

/** The buffers of a task or result. Empty ones are shared constants and must stay attached. */
export function transferList(message: object): ArrayBuffer[] {
  return Object.values(message).flatMap((field: unknown) =>
    field instanceof Uint8Array && field.length > 0 && field.buffer instanceof ArrayBuffer
      ? [field.buffer]
      : [],
  );
}
