// Bun accepts connections until the backlog is empty, so a client that keeps refilling it would hold
// the thread in one turn of the event loop, without timers, heartbeats or other clients (ADR 79).
// Kafka and peer listeners count their connections. Bun's HTTP server reports none, so the control
// thread interrupts the loops of the HTTP and gRPC listeners. Both work only on Linux.

import { acceptsPerTurnMax } from "../../limits/limits.ts";
import { type PolledListener, TcpSockets } from "../../storage/storage.ts";
import { descriptorOf } from "./descriptor.ts";

let system: TcpSockets | null = null;
/** In this turn of this thread's event loop. */
let acceptCount = 0;
/** By descriptor, the functions that resume the listeners that were suspended in this turn. */
const suspended = new Map<number, () => void>();

/** Call for each accepted connection. Beyond the limit, others wait in the backlog for the next turn. */
export function countAccept(listener: object | undefined): void {
  acceptCount += 1;
  if (acceptCount === 1) setImmediate(endTurn);
  if (acceptCount < acceptsPerTurnMax || listener === undefined) return;
  system ??= TcpSockets.open();
  const descriptor = descriptorOf(listener);
  if (system !== null && !suspended.has(descriptor))
    suspended.set(descriptor, system.suspendListener(descriptor));
}

function endTurn(): void {
  acceptCount = 0;
  for (const resume of suspended.values()) resume();
  suspended.clear();
}

/** `SharedListeners.memory` has a lock, whether the data thread waits for it, and the listeners. */
const [lockAt, isWantedAt, countAt, descriptorsAt] = [0, 1, 2, 3];
const sharedListenersMax = 1024;
const portsAt = descriptorsAt + sharedListenersMax;
/** Ticks of the data thread until a suspension ends. Other clients' requests need several turns. */
const restTicks = 3;
/** A flood can keep a backlog at the same length. After this many checks, a listener is suspended anyway. */
export const unchangedChecksMax = 50;

/** The data thread's listeners that the control thread may interrupt. */
export class SharedListeners {
  readonly memory = new Int32Array(new SharedArrayBuffer(4 * (portsAt + sharedListenersMax)));
  #isLocked = false;

  set(listeners: readonly Pick<PolledListener, "descriptor" | "port">[]): void {
    this.withLock(() => {
      const shared = listeners.slice(0, sharedListenersMax);
      this.memory.set([shared.length, ...shared.map(({ descriptor }) => descriptor)], countAt);
      this.memory.set(
        shared.map(({ port }) => port),
        portsAt,
      );
    });
  }

  /** Code that closes or inspects a listener must run here, or it could find a suspended one. */
  withLock(use: () => void): void {
    if (this.#isLocked) return use();
    // The control thread releases the lock at its next tick.
    Atomics.store(this.memory, isWantedAt, 1);
    while (Atomics.compareExchange(this.memory, lockAt, 0, 1) !== 0) Bun.sleepSync(1);
    Atomics.store(this.memory, isWantedAt, 0);
    this.#isLocked = true;
    try {
      use();
    } finally {
      this.#isLocked = false;
      Atomics.store(this.memory, lockAt, 0);
    }
  }
}

/** The ports in the memory of a `SharedListeners`. Unlike a descriptor, a port needs no lock. */
export function portsOf(memory: Int32Array): Int32Array {
  return memory.slice(portsAt, portsAt + (memory[countAt] ?? 0)).filter((port) => port > 0);
}

/** Runs on the control thread. */
export class AcceptWatchdog {
  readonly #memory: Int32Array;
  #dataTicks = -1;
  /** By descriptor, the backlogs that were not empty at the last check, unless the data thread has ticked since. */
  #backlogs = new Map<number, number>();
  /** The checks since the data thread's last tick. */
  #checkCount = 0;
  /** The data thread's tick count when `#resumes` was set. */
  #suspendedAt = 0;
  /** Of the suspended listeners. The lock is held while there are any. */
  #resumes: (() => void)[] = [];

  /** `memory` is that of the data thread's `SharedListeners`. */
  constructor(memory: Int32Array) {
    this.#memory = memory;
  }

  /** Call at each tick, with the data thread's tick count. Returns true if it needs frequent ticks. */
  check(dataTicks: number): boolean {
    const memory = this.#memory;
    const hasTicked = dataTicks !== this.#dataTicks;
    this.#dataTicks = dataTicks;
    this.#checkCount = hasTicked ? 0 : this.#checkCount + 1;
    const before = this.#backlogs;
    if (before.size > 0) this.#backlogs = new Map();
    const isLocked = this.#resumes.length > 0;
    const isOver = dataTicks >= this.#suspendedAt + restTicks;
    if (isLocked && (isOver || Atomics.load(memory, isWantedAt) === 1)) {
      for (const resume of this.#resumes.splice(0)) resume();
      Atomics.store(memory, lockAt, 0);
      return false;
    }
    if (hasTicked || memory[countAt] === 0) return isLocked;
    const sockets = (system ??= TcpSockets.open());
    if (sockets === null) return false;
    if (!isLocked && Atomics.compareExchange(memory, lockAt, 0, 1) !== 0) return false;
    // During a suspension, the data thread can enter the loop of another listener.
    const descriptors = memory.subarray(descriptorsAt, descriptorsAt + (memory[countAt] ?? 0));
    for (const descriptor of descriptors) {
      const length = sockets.countWaitingConnections(descriptor);
      if (length === 0) continue;
      this.#backlogs.set(descriptor, length);
      // Only the accept loop shortens a backlog. A turn that is long for another reason must not
      // suspend the listener, or a series of them would keep it from ever being polled.
      const isAccepting = length < (before.get(descriptor) ?? 0);
      if (!isAccepting && this.#checkCount < unchangedChecksMax) continue;
      this.#resumes.push(sockets.suspendListener(descriptor));
      this.#suspendedAt = dataTicks;
    }
    if (this.#resumes.length === 0) Atomics.store(memory, lockAt, 0);
    return this.#backlogs.size > 0 || isLocked;
  }
}
