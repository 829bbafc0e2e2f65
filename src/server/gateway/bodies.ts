// The memory and the deadline of a request body while it is being read.

import type { Budget, Claim } from "../../limits/budget.ts";
import { gatewayRequestBytes, receiveTimeoutMs } from "../../limits/limits.ts";
import { exceedsShare, noRequestMemory, Problem, requestShareUsed } from "./problems.ts";

/** A client may send one byte per chunk. */
const chunkOverheadBytes = 128;
/** Bun allocates this much for a body that is read as a stream, even before its first byte. */
const readerBytes = 256 * 1024;
/** One read of a socket can hold 80,000 chunks. Bun joins those that arrive while no read is pending. */
const chunksPerSlice = 64;

/** The part of a `Session` that a body needs. */
export interface BodyOwner {
  readonly owner: string;
  readonly gateway: {
    readonly budgets: { readonly requests: Budget };
    /** The bodies that have a deadline, oldest first. */
    readonly bodies: Set<PendingBody>;
    now(): number;
    checkMemory(): void;
    sliceFor(owner: string, bytes: number): Promise<void> | null;
  };
  retain(bytes: number): void;
}

/** The caller must call `release`. */
export class PendingBody {
  /** Monotonic ms at which the read started. */
  readonly since: number;
  readonly #session: BodyOwner;
  readonly #claim: Claim;
  /** Rejects the current wait. */
  fail: (problem: Problem) => void = () => {};
  #readerBytes = 0;
  #chunkCount = 0;
  #isReleased = false;

  constructor(session: BodyOwner) {
    const { gateway, owner } = session;
    this.#session = session;
    this.since = gateway.now();
    this.#claim = gateway.budgets.requests.claim(owner, () => this.fail(requestShareUsed(owner)));
  }

  /** Charges Bun's stream reader until the body is complete. Throws like `add`. */
  addReader(): void {
    this.add(readerBytes);
    this.#readerBytes = readerBytes;
  }

  /**
   * Charges a chunk that has arrived. Throws `busy` if the owner has used its share, and
   * `too-expensive` if this body alone exceeds it.
   */
  add(chunkBytes: number): void {
    const bytes = chunkBytes + chunkOverheadBytes;
    const { gateway, owner } = this.#session;
    if (this.#isReleased) return;
    gateway.checkMemory();
    const { requests } = gateway.budgets;
    const bytesMax = requests.allowanceMaxOf(owner);
    if (this.#claim.amount + bytes > bytesMax) throw exceedsShare(bytesMax);
    if (!requests.makeRoom(owner, bytes)) throw noRequestMemory(requests, owner);
    this.#claim.resize(this.#claim.amount + bytes);
  }

  /** Releases a chunk that was passed to `add`. */
  remove(chunkBytes: number): void {
    this.#claim.resize(Math.max(0, this.#claim.amount - chunkBytes - chunkOverheadBytes));
  }

  /** Await before each read of a stream, so that a flood of tiny chunks waits for time slices. */
  pace(): Promise<void> | null {
    this.#chunkCount += 1;
    const { gateway, owner } = this.#session;
    return this.#chunkCount % chunksPerSlice === 0 ? gateway.sliceFor(owner, 0) : null;
  }

  /**
   * Waits for the whole body, which stays charged until the request ends. Rejects with `slow-body` if
   * it misses its deadline, and with `busy` if it is evicted. `smallBodyBytes` is what `read` does not `add`.
   */
  async complete<T>(read: () => Promise<T>, smallBodyBytes = 0): Promise<T> {
    const { gateway, owner } = this.#session;
    this.add(gatewayRequestBytes + smallBodyBytes);
    gateway.bodies.add(this);
    const body = await new Promise<T>((resolve, reject) => {
      this.fail = reject;
      read().then(resolve, reject);
    });
    const bytes = Math.max(0, this.#claim.amount - this.#readerBytes);
    this.#session.retain(bytes);
    this.release();
    // A slice that came with the head does not count, because a client can end many bodies at once.
    const slice = gateway.sliceFor(owner, bytes);
    if (slice !== null) await slice;
    return body;
  }

  release(): void {
    this.#isReleased = true;
    this.#session.gateway.bodies.delete(this);
    this.#claim.resize(0);
  }
}

/** Call about once a second. */
export function expireBodies(bodies: ReadonlySet<PendingBody>, now: number): void {
  const detail = `the request body did not arrive within ${receiveTimeoutMs} ms. Send it faster, or in smaller requests.`;
  for (const body of bodies) {
    if (now - body.since <= receiveTimeoutMs) return;
    body.fail(new Problem("slow-body", detail));
  }
}
