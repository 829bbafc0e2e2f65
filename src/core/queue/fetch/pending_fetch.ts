// One share fetch, from its request to its response. `ShareFetches` moves it between its states.

import type { ShareFetchRequest } from "../../../../proto/kafka/78_share_fetch.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { fetchWaitMsMax } from "../../../limits/limits.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Acquisition, Demand } from "../select/supplier.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import type { ShareHost } from "../share_host.ts";
import type { SessionPartition, ShareSession } from "./share_sessions.ts";

/** The outcome for one partition of the session. */
export interface FetchedPartition {
  readonly source: SessionPartition;
  code: number;
  message?: string;
  /** The error is that this node does not serve the partition to the client. */
  isRejected: boolean;
  acquisition: Acquisition | null;
  /** How often this fetch has requested the partition's state. */
  attempts: number;
}

export type FetchDone = (parts: readonly FetchedPartition[], hasWaited: boolean) => void;

/**
 *   running            it collects offers or locks their records, within one step
 *   reading            its reads are in flight, and no other fetch of the group reads those partitions
 *   saving             it has locked records, and waits until the locks are stored
 *   awaiting-records   it waits for a change of a partition, a confirmation or its deadline
 *   awaiting-memory    it had no room for the records that it read, and tries again shortly
 *   queued             it has been woken, and waits in the work queue
 *   completed          it has responded
 */
type State =
  | "running"
  | "reading"
  | "saving"
  | "awaiting-records"
  | "awaiting-memory"
  | "queued"
  | "completed";

/** A disconnect completes a fetch in any state, and so does the session's next request unless it is saving. */
const nextStates: Readonly<Record<State, readonly State[]>> = {
  running: ["reading", "saving", "awaiting-records", "awaiting-memory", "queued", "completed"],
  reading: ["running", "completed"],
  saving: ["running", "completed"],
  "awaiting-records": ["queued", "completed"],
  "awaiting-memory": ["queued", "completed"],
  queued: ["running", "completed"],
  completed: [],
};

/** A fetch that has no memory for its records completes empty at this age. */
const roomWaitMs = 5000;

export class PendingFetch implements Demand {
  readonly call: Call<ShareFetchRequest>;
  readonly session: ShareSession;
  readonly parts: readonly FetchedPartition[];
  readonly owner: string;
  readonly minBytes: number;
  readonly bytesMax: number;
  readonly canDefer: boolean;
  readonly isLoggedIn: () => boolean;
  /** The partitions whose changes wake it. */
  readonly watched = new Map<LoadedPartition, SessionPartition>();
  /** When it stops waiting for records, and for memory. Monotonic ms. */
  deadline: number;
  readonly roomDeadline: number;
  /** Bytes that must be committed before min_bytes can be reached. */
  missingBytes = 0;
  /** The size of its last read, until there is memory for that. */
  deniedBytes = 0;
  /** The cost of its reads that found nothing to deliver. */
  skipCost = 0;
  /** The records that it has locked, while it is saving. */
  unsent: { cancel(): void } | null = null;
  /** The session has a later request. */
  isSuperseded = false;
  #state: State = "running";
  #hasWaited = false;
  /** Null once it has been called, because a read in flight keeps the fetch in memory. */
  #done: FetchDone | null;

  constructor(
    host: ShareHost,
    call: Call<ShareFetchRequest>,
    session: ShareSession,
    bytesMax: number,
    done: FetchDone,
  ) {
    const { maxWaitMs, minBytes, maxBytes } = call.request;
    const parts = Array.from(session.partitions.values(), (source): FetchedPartition => {
      return { source, code: ErrorCode.NONE, isRejected: false, acquisition: null, attempts: 0 };
    });
    // The first partition can fill the response, so each fetch starts at the next one.
    parts.push(...parts.splice(0, session.startIndex % Math.max(1, parts.length)));
    session.startIndex += 1;
    this.call = call;
    this.session = session;
    this.parts = parts;
    this.owner = ownerOf(call);
    this.minBytes = minBytes;
    this.canDefer = parts.length > 1 && maxWaitMs > 0;
    this.bytesMax = Math.min(maxBytes, bytesMax, call.quotaBytes ?? Infinity);
    this.isLoggedIn = host.access.watchLogin(call);
    this.deadline = host.now + Math.min(Math.max(0, maxWaitMs), fetchWaitMsMax);
    this.roomDeadline = host.now + roomWaitMs;
    this.#done = done;
  }

  get isWaiting(): boolean {
    return this.#state === "awaiting-records" || this.#state === "awaiting-memory";
  }

  get isCompleted(): boolean {
    return this.#state === "completed";
  }

  /** A probe is a fetch for 0 records. It waits until some are available, but acquires none. */
  get isProbe(): boolean {
    return this.call.request.maxRecords <= 0;
  }

  /** Whether it can lock records of the partition only once the coordinator has confirmed its state. */
  awaitsConfirmation(loaded: LoadedPartition): boolean {
    return this.watched.get(loaded)?.confirmation === "pending" && !loaded.storesLocks;
  }

  enter(state: State): void {
    assert(nextStates[this.#state].includes(state), "a legal transition");
    this.#state = state;
    this.#hasWaited ||= this.isWaiting;
  }

  /** Unlocks the records that have not been added to the response. */
  cancelUnsent(): void {
    this.unsent?.cancel();
    this.unsent = null;
  }

  respond(): void {
    const done = this.#done;
    this.#done = null;
    this.enter("completed");
    done?.(this.parts, this.#hasWaited);
  }
}
