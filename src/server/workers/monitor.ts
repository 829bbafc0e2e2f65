// Entry point of the monitor thread. It starts the workers for untrusted input, and terminates one whose
// task takes too much memory. See monitored_worker.ts.

import { residentBytes } from "../runtime/memory_watch.ts";
import {
  checkIntervalMs,
  type MemoryLimits,
  type MonitorEvent,
  type MonitorLink,
  type MonitorRequest,
  type TaskStart,
  tryEndTask,
} from "../runtime/monitored_worker.ts";
import { threadGrowth } from "../runtime/thread_growth.ts";
import { workerUrl } from "../runtime/worker_url.ts";

interface Child {
  readonly id: number;
  readonly worker: Worker;
  readonly limits: MemoryLimits;
  readonly phase: Int32Array;
  readonly closed: Promise<unknown>;
  /** The latest, which may have ended. */
  task: TaskStart | null;
  timer?: Timer;
}

declare const self: Worker;

/** With so little memory left, a task may take only `growthBytes`, because termination is not immediate. */
const critical = { freeBytes: 36_000_000, growthBytes: 8 * 1024 * 1024 };

/** The workers of all pools, whose tasks count on the same free memory. */
const children = new Map<number, Child>();

function post(event: MonitorEvent): void {
  self.postMessage(event);
}

function isRunning({ phase, task }: Child): boolean {
  return Atomics.load(phase, 0) === task?.phase;
}

/** An owner's concurrent tasks share half of the free memory, because each can overshoot its part. */
function partOfRoom(owner: string): number {
  let count = 0;
  for (const child of children.values())
    if (isRunning(child) && child.task?.owner === owner) count += 1;
  return count > 1 ? 1 / (2 * count) : 1;
}

function watchTask(child: Child, task: TaskStart): void {
  clearInterval(child.timer);
  child.task = task;
  if (!isRunning(child)) return;
  const { growthBytesMax, memoryLimit } = child.limits;
  const { owner, threadPath } = task;
  const rss = residentBytes();
  const room = 0.9 * memoryLimit - rss;
  const ownPartOf = threadGrowth(threadPath);
  child.timer = setInterval(() => {
    if (!isRunning(child)) return clearInterval(child.timer);
    const used = residentBytes();
    const ownRoom = Math.max(room * partOfRoom(owner), growthBytesMax / 4);
    const allowedBytes = Math.floor(Math.min(growthBytesMax, ownRoom));
    const isCritical = memoryLimit - used < critical.freeBytes;
    const growthBytes = Math.min(allowedBytes, isCritical ? critical.growthBytes : Infinity);
    if (used <= rss + growthBytes) return;
    // Another user's task must not end this one, unless the node is about to exceed its limit.
    const mustEnd = used >= 0.95 * memoryLimit && used > rss + allowedBytes;
    if (!mustEnd && ownPartOf(used - rss) <= growthBytes) return;
    if (!tryEndTask(child.phase, task.phase)) return;
    child.worker.terminate();
    const message = `processing it takes more than ${growthBytes} bytes of memory`;
    post({ kind: "exceeded", id: child.id, message });
  }, checkIntervalMs);
}

function start({ id, name, limits, port }: Extract<MonitorRequest, { kind: "start" }>): void {
  const worker = new Worker(workerUrl(name), { name: `pyralog-${name}`, smol: true });
  const phase = new Int32Array(new SharedArrayBuffer(4));
  const closed = new Promise((resolve) => worker.addEventListener("close", resolve));
  const child: Child = { id, worker, limits, phase, closed, task: null };
  children.set(id, child);
  worker.onmessage = ({ data }: MessageEvent<TaskStart>) => {
    if (children.has(id)) watchTask(child, data);
  };
  worker.onerror = ({ message }) => post({ kind: "error", id, message });
  worker.postMessage({ port, phase } satisfies MonitorLink, [port]);
}

function terminate(id: number): void {
  const child = children.get(id);
  if (child === undefined) return;
  children.delete(id);
  clearInterval(child.timer);
  child.worker.terminate();
  void child.closed.then(() => post({ kind: "close", id }));
}

self.onmessage = ({ data }: MessageEvent<MonitorRequest>) =>
  data.kind === "start" ? start(data) : terminate(data.id);
