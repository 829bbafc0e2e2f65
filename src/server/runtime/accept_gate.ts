// Bun's HTTP and gRPC servers accept connections until no descriptor is left (ADR 79). This pauses
// their listeners, so that new connections wait in the kernel's backlog. Descriptors belong to the
// process, so there is one gate. On platforms other than Linux it has no listeners.

import { hasFreeDescriptors } from "./descriptor.ts";
import type { PolledListener } from "./tcp_sockets.ts";

/** Enough for a thread to create its event loop and load its code. */
const threadDescriptors = 32;
/** Longer than a scan takes. After that, the shortage is not caused by a burst. */
const waitMsMax = 15_000;
const checkIntervalMs = 10;
/** When `accept` finds no descriptor, Bun enables that listener again after 10 ms, even during a pause. */
const renewalMs = 15;

class AcceptGate {
  #listeners: readonly PolledListener[] = [];
  #pauseCount = 0;

  /** Call whenever one of their ports has been bound. */
  watch(listeners: readonly PolledListener[]): void {
    this.#listeners = listeners;
    if (this.#pauseCount > 0) this.#setAccepting(false);
  }

  /** Returns the function that ends this pause. Only its first call has an effect. */
  pause(): () => void {
    this.#pauseCount += 1;
    if (this.#pauseCount === 1 && this.#listeners.length > 0) {
      this.#setAccepting(false);
      setImmediate(() => this.#renewPause(performance.now() + renewalMs));
    }
    let isEnded = false;
    return () => {
      if (isEnded) return;
      isEnded = true;
      this.#pauseCount -= 1;
      if (this.#pauseCount === 0) this.#setAccepting(true);
    };
  }

  /**
   * Pauses the listeners, and calls `start` once a new thread would find descriptors. Bun ends the
   * process if it finds none. `start` must call `resume` when the thread has started or failed.
   */
  reserveForThread(start: (resume: () => void) => void): void {
    const resume = this.pause();
    if (this.#listeners.length === 0) return start(resume);
    const check = (waitedMs: number): void => {
      if (waitedMs >= waitMsMax || hasFreeDescriptors(threadDescriptors)) start(resume);
      else setTimeout(check, checkIntervalMs, waitedMs + checkIntervalMs);
    };
    // The caller may be a request handler inside Bun's accept loop, which a pause does not end.
    setImmediate(check, 0);
  }

  /** Runs between the timers and the poll of every turn, until Bun's timer must have fired. */
  #renewPause(until: number, turnsLeft = 2): void {
    if (this.#pauseCount === 0) return;
    this.#setAccepting(false);
    if (performance.now() < until) setImmediate(() => this.#renewPause(until));
    else if (turnsLeft > 0) setImmediate(() => this.#renewPause(until, turnsLeft - 1));
  }

  #setAccepting(isAccepting: boolean): void {
    for (const listener of this.#listeners) listener.setAccepting(isAccepting);
  }
}

export const acceptGate = new AcceptGate();

/**
 * At the first `fetch`, Bun starts a thread and reads the trusted CAs, and it retries neither. Call
 * this before the listeners start. The request fails without using the network.
 */
export async function startFetchThread(): Promise<void> {
  await Promise.allSettled([fetch("https://localhost", { unix: "/dev/null" })]);
}
