// What one Kafka connection holds in the `requests` and `responses` pools.
//
// A request reserves its announced size before the rest of it is read, and keeps that until the node
// responds. A connection without room waits, and is never closed for it. Compare Kafka's
// queued.max.request.bytes, which mutes the channel.
//
// Bun delivers up to 512 KiB at a time, so a waiting connection has already received some bytes. They
// have an allowance of their own, or they could keep their requests from ever getting room. So do small
// requests other than Produce: a member's heartbeats wait for its commit, which must not wait for a burst.

import type { Holding, Reservation } from "../../../limits/budget.ts";
import type { Budgets } from "../../../limits/memory_plan.ts";
import type { PauseCause } from "./pause_log.ts";

/** The estimate of a connection's memory covers one request of this size, such as a heartbeat. */
export const unchargedBytesMax = 1024;
/** Enough for a commit of 50,000 partitions. */
const smallBytesMax = 1024 * 1024;

export class ConnectionMemory {
  readonly #budgets: Budgets;
  readonly #owner: string;
  readonly #unreadOwner: string;
  readonly #smallOwner: string;
  readonly #isLoggedIn: boolean;
  readonly #onGranted: () => void;
  readonly #unread: Holding;
  readonly #output: Holding;
  /** For the request that is being received, or that waits to start. */
  #next: Reservation | null = null;

  /** Before the login, `owner` is an address, nothing waits, and `onEvict` must close the connection. */
  constructor(
    budgets: Budgets,
    owner: string,
    isLoggedIn: boolean,
    { onGranted, onEvict }: { onGranted: () => void; onEvict: () => void },
  ) {
    this.#budgets = budgets;
    this.#owner = owner;
    this.#unreadOwner = `${owner} (waiting)`;
    this.#smallOwner = `${owner} (small requests)`;
    this.#isLoggedIn = isLoggedIn;
    this.#onGranted = onGranted;
    const { logins, requests, responses } = budgets;
    this.#unread = isLoggedIn ? requests.hold(this.#unreadOwner) : logins.claim(owner, onEvict);
    this.#output = isLoggedIn ? responses.hold(owner) : logins.claim(owner, onEvict);
  }

  /** Whether the next request, of `bytes`, has its memory. If not, `onGranted` is called once it has. */
  reserve(bytes: number, mayBeProduce: boolean): boolean {
    if (!this.#isLoggedIn) return true;
    const owner = mayBeProduce || bytes > smallBytesMax ? this.#owner : this.#smallOwner;
    this.#next ??= this.#budgets.requests.reserve(owner, bytes, this.#onGranted);
    return this.#next.isGranted;
  }

  get hasReservation(): boolean {
    return this.#next?.isGranted === true;
  }

  get isWaiting(): boolean {
    return this.#next?.isGranted === false;
  }

  /** Hands over the reservation of the request that starts now, if it needed one. */
  takeReservation(): Reservation | null {
    const reservation = this.#next;
    this.#next = null;
    return reservation;
  }

  /**
   * Returns the reservation of a piece that is not the last of its request. The request keeps its own,
   * so that it never waits for memory again, and adds `resultBytes` to it for the response.
   */
  reservePiece(bytes: number, resultBytes: number): Reservation {
    this.#next?.grow(resultBytes);
    return this.#budgets.requests.reserveAtOnce(this.#owner, bytes);
  }

  /** Records the received bytes that no reservation covers. */
  setUnread(bytes: number): void {
    this.#unread.resize(bytes > unchargedBytesMax ? bytes : 0);
  }

  setOutput(bytes: number): void {
    this.#output.resize(bytes);
  }

  /**
   * While true, the connection receives only a request that has a reservation. Producers stop first,
   * so that their owner's heartbeats and new connections still get through.
   */
  hasTooMuchUnread(isProducer: boolean): boolean {
    const { requests } = this.#budgets;
    if (!this.#isLoggedIn || !requests.isExhausted(this.#unreadOwner)) return false;
    return isProducer || requests.heldBy(this.#unreadOwner) > requests.limit;
  }

  /**
   * While true, the owner's connections start no request. Fetches return nothing well before that, so
   * stalled consumers alone do not delay their user's other clients.
   */
  get hasTooMuchOutput(): boolean {
    const { responses } = this.#budgets;
    return responses.borrowed > 0 && responses.heldBy(this.#owner) > responses.limit;
  }

  /** Null unless the connection has to wait for one of the pools. */
  pauseCause(isProducer: boolean): PauseCause | null {
    if (this.hasTooMuchOutput) return "response memory";
    return this.isWaiting || this.hasTooMuchUnread(isProducer) ? "request memory" : null;
  }

  release(): void {
    this.takeReservation()?.release();
    this.#unread.resize(0);
    this.#output.resize(0);
  }
}
