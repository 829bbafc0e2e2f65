// The clock and output of one operation on a shard. The runtime appends and applies the records,
// and completes the waiters once the records that their results depend on are committed.

import type { GroupRecord } from "./records.ts";

/** A response that is held back until the log is committed. */
export interface Reply {
  /**
   * With code NONE the records are committed and the result may be sent. Any other code replaces
   * the result.
   */
  deliver(code: number): void;
}

/** A request that is completed exactly once, by its own operation or a later one. */
export class Waiter<R> implements Reply {
  #result: R | null = null;
  readonly #done: (code: number, result: R | null) => void;

  /** `done` receives NONE and the result, or an error code and null. */
  constructor(done: (code: number, result: R | null) => void) {
    this.#done = done;
  }

  setResult(result: R): void {
    this.#result = result;
  }

  deliver(code: number): void {
    this.#done(code, code === 0 ? this.#result : null);
  }
}

/** An event for the operator's log. */
export interface GroupEvent {
  readonly event:
    | "group-rebalance"
    | "group-generation"
    | "group-empty"
    | "group-metadata-too-large"
    | "group-memory-exhausted"
    | "member-expired"
    | "member-left"
    | "group-loaded";
  readonly group: string;
  readonly generation: number;
  readonly members: number;
  readonly reason: string;
}

export class Operation {
  /** Monotonic ms, for timeouts. */
  readonly now: number;
  /** Unix ms, for record timestamps and offset retention. */
  readonly wall: number;
  readonly records: GroupRecord[] = [];
  readonly replies: Reply[] = [];
  readonly events: GroupEvent[] = [];

  constructor(now: number, wall: number) {
    this.now = now;
    this.wall = wall;
  }

  reply<R>(waiter: Waiter<R>, result: R): void {
    waiter.setResult(result);
    this.replies.push(waiter);
  }
}
