// Bun cannot limit a Worker's heap, and only the thread that starts a Worker can terminate it. A task can
// allocate a gigabyte while one request holds the data thread. So the monitor thread starts these Workers
// and checks their memory (ADR 49). Tasks and results bypass it through a MessagePort.

import { currentThreadPath } from "./thread_growth.ts";
import { type WorkerName, workerUrl } from "./worker_url.ts";

export const checkIntervalMs = 10;

export type MemoryLimits = Readonly<Record<"growthBytesMax" | "memoryLimit", number>>;

export type MonitorRequest =
  | {
      readonly kind: "start";
      readonly id: number;
      readonly name: WorkerName;
      readonly limits: MemoryLimits;
      readonly port: MessagePort;
    }
  | { readonly kind: "terminate"; readonly id: number };

/** "close" follows only a request to terminate, even if the thread ended earlier. */
export type MonitorEvent =
  | { readonly kind: "error" | "exceeded"; readonly id: number; readonly message: string }
  | { readonly kind: "close"; readonly id: number };

/** The monitor's only message to a worker. `phase` counts the starts and ends of its tasks. */
export interface MonitorLink {
  readonly port: MessagePort;
  readonly phase: Int32Array;
}

/** A worker's message to the monitor. `phase` is the value while this task runs. */
export interface TaskStart {
  readonly phase: number;
  readonly owner: string;
  readonly threadPath: string | null;
}

/** The worker and the monitor race to end a task, so a task gets a result or an error, never both. */
export function tryEndTask(phase: Int32Array, running: number): boolean {
  return Atomics.compareExchange(phase, 0, running, running + 1) === running;
}

declare const self: Worker;

/** Call in a worker. Each call of the result starts a task, and returns its `tryEndTask`. */
export function taskReporter({ phase }: MonitorLink): (owner: string) => () => boolean {
  const threadPath = currentThreadPath();
  return (owner) => {
    const running = (Atomics.add(phase, 0, 1) + 1) | 0;
    const start: TaskStart = { phase: running, owner, threadPath };
    self.postMessage(start);
    return () => tryEndTask(phase, running);
  };
}

const workers = new Map<number, MonitoredWorker>();
let monitor: Worker | null = null;
let lastId = 0;

function startMonitor(): Worker {
  const thread = new Worker(workerUrl("monitor"), {
    name: "pyralog-monitor",
    smol: true,
    ref: false,
  });
  thread.onmessage = ({ data }: MessageEvent<MonitorEvent>) => workers.get(data.id)?.receive(data);
  // Its workers end with it.
  thread.onerror = ({ message }) => {
    monitor = null;
    thread.terminate();
    for (const [id, worker] of new Map(workers)) {
      worker.receive({ kind: "error", id, message });
      worker.receive({ kind: "close", id });
    }
  };
  return thread;
}

/** Has the members of a Worker that `WorkerPool` uses. */
export class MonitoredWorker extends EventTarget {
  onmessage: ((event: MessageEvent) => void) | null = null;
  onerror: ((event: { readonly message: string }) => void) | null = null;
  /** The monitor has terminated the thread, because its task took too much memory. */
  onExceeded: ((message: string) => void) | null = null;
  readonly #id = (lastId += 1);
  readonly #port: MessagePort;

  constructor(name: WorkerName, limits: MemoryLimits) {
    super();
    const { port1, port2: port } = new MessageChannel();
    this.#port = port1;
    port1.onmessage = (event) => this.onmessage?.(event);
    workers.set(this.#id, this);
    const request: MonitorRequest = { kind: "start", id: this.#id, name, limits, port };
    (monitor ??= startMonitor()).postMessage(request, [port]);
  }

  postMessage(message: unknown, transfer: ArrayBuffer[] = []): void {
    this.#port.postMessage(message, transfer);
  }

  terminate(): void {
    this.#port.close();
    monitor?.postMessage({ kind: "terminate", id: this.#id } satisfies MonitorRequest);
  }

  receive(event: MonitorEvent): void {
    if (event.kind === "error") return this.onerror?.(event);
    if (event.kind === "exceeded") return this.onExceeded?.(event.message);
    workers.delete(this.#id);
    this.dispatchEvent(new Event("close"));
  }
}
