// Makes a connection's next request wait for the other connections, and resumes the connection afterward.
//
// At most one request other than Produce starts per event loop turn, so a pipelining client cannot starve
// the rest. A client that keeps it up is throttled to one request per millisecond. A Produce needs room in
// the write window (write_queue.ts), and every request needs a time slice (time_slices.ts).

import { pipelinedRequestsPerSecondMax } from "../../../limits/limits.ts";
import type { WriteTurn } from "../../admission/write_queue.ts";
import type { Host } from "../../host/host.ts";

/** It lasts after `turn` is granted, until the request starts. `since` is in monotonic ms. */
interface WriteWait {
  readonly kind: "write-window";
  readonly turn: WriteTurn;
  readonly since: number;
}

/** What the next request waits for. A Produce keeps its `write` while it waits for a time slice. */
type Wait =
  | { readonly kind: "nothing" }
  | { readonly kind: "event-loop" }
  | WriteWait
  | { readonly kind: "time-slice"; readonly cancel: () => void; readonly write: WriteWait | null };

interface GatedConnection {
  readonly id: number;
  readonly owner: string;
  resume(): void;
}

const nothing: Wait = { kind: "nothing" };
/** A request of this size can name enough partitions or topics to take a whole time slice. */
const expensiveRequestBytesMin = 64 * 1024;
const throttleWindowMs = 1000;

export class RequestGate {
  readonly #host: Host;
  readonly #connection: GatedConnection;
  #wait = nothing;
  /** A request other than Produce has started in this event loop turn. */
  #hasStartedThisTurn = false;
  /** Yields in the current throttling window, and the window's start in monotonic ms. */
  #yieldCount = 0;
  #windowStart = 0;

  constructor(host: Host, connection: GatedConnection) {
    this.#host = host;
    this.#connection = connection;
  }

  get isWaitingToWrite(): boolean {
    return this.#wait.kind === "write-window" && !this.#wait.turn.isGranted;
  }

  /** Whether the request has a place in one of the node's queues. */
  get isQueued(): boolean {
    return this.#wait.kind === "time-slice" || this.isWaitingToWrite;
  }

  /** New bytes arrive in a new event loop turn. */
  onData(): void {
    this.#hasStartedThisTurn = this.#wait.kind === "event-loop";
  }

  /** Call when a request other than Produce starts. */
  useTurn(): void {
    this.#hasStartedThisTurn = true;
  }

  /** For a request other than Produce. Returns true if it waits until the other connections have been served. */
  yieldTurn(): boolean {
    if (!this.#hasStartedThisTurn) return false;
    if (this.#wait.kind === "event-loop") return true;
    this.#wait = { kind: "event-loop" };
    const now = this.#host.now();
    if (now - this.#windowStart >= throttleWindowMs) {
      this.#windowStart = now;
      this.#yieldCount = 0;
    }
    this.#yieldCount += 1;
    const delayMs = this.#yieldCount > pipelinedRequestsPerSecondMax ? 1 : 0;
    this.#host.defer(() => {
      this.#hasStartedThisTurn = false;
      this.#resume(nothing);
    }, delayMs);
    return true;
  }

  /** Returns false if the request has to wait. It must not be queued already. */
  tryStart(bytes: number, isProduce: boolean): boolean {
    const { slices, writes } = this.#host;
    const { id, owner } = this.#connection;
    const write = this.#wait.kind === "write-window" ? this.#wait : null;
    const turn = isProduce && write === null ? writes.enter(owner, id, bytes, this.#onTurn) : null;
    if (turn !== null) {
      this.#wait = { kind: "write-window", turn, since: performance.now() };
      return false;
    }
    // Produce is mostly bytes, but another large request has many elements.
    if (slices.tryStart(owner, !isProduce && bytes > expensiveRequestBytesMin)) return true;
    const cancel = slices.wait(owner, () => this.#resume(write ?? nothing));
    this.#wait = { kind: "time-slice", cancel, write };
    return false;
  }

  readonly #onTurn = (): void => this.#connection.resume();

  #resume(wait: Wait): void {
    this.#wait = wait;
    this.#connection.resume();
    this.#host.flush();
  }

  /** Ends the wait of the request that starts now, and returns when it was received. */
  takeReceivedMs(): number {
    const wait = this.#wait;
    if (wait.kind !== "write-window") return performance.now();
    wait.turn.end();
    this.#wait = nothing;
    return wait.since;
  }

  close(): void {
    const wait = this.#wait;
    if (wait.kind === "time-slice") wait.cancel();
    const write = wait.kind === "time-slice" ? wait.write : wait;
    if (write?.kind === "write-window") write.turn.end();
    this.#wait = nothing;
  }
}
