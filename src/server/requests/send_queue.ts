// Frames that wait for room in the send buffer of one peer connection. Their owners are served in
// round robin, so an owner that keeps the buffer full does not keep out the frames of the others.
// An owner's waiting frames stay in order. The callers bound their number.

import { FairQueue } from "../../limits/fair_queue.ts";
import { peerSmallFrameBytesMax } from "../../limits/limits.ts";

/** How often the first frame is offered to a full send buffer. */
const retryMs = 5;
/** An owner sends this many bytes at a time, so that small frames do not each wait for a large one. */
const quantumBytes = 1024 * 1024;

interface Waiting {
  readonly bytes: number;
  /** Returns false if the frame must wait longer. */
  readonly trySend: () => boolean;
}

export class SendQueue {
  readonly #queue = new FairQueue<string, Waiting>();
  #quantumBytesLeft = quantumBytes;
  #isScheduled = false;

  /**
   * Whether a new frame may be offered to the send buffer at once. A small one may pass the owner's
   * backlog, so that acknowledgments and heartbeats do not wait for megabytes of records.
   */
  canSkip(owner: string, bytes: number, isOrdered = false): boolean {
    return this.#queue.sizeOf(owner) === 0 || (!isOrdered && bytes <= peerSmallFrameBytesMax);
  }

  /** Calls `trySend` until it succeeds. Returns a function that cancels that. */
  add(owner: string, bytes: number, trySend: () => boolean): () => void {
    const waiting = { bytes, trySend };
    this.#queue.add(owner, waiting);
    this.#schedule();
    return () => this.#queue.cancel(waiting);
  }

  #schedule(): void {
    if (this.#isScheduled || this.#queue.size === 0) return;
    this.#isScheduled = true;
    setTimeout(() => this.#drain(), retryMs);
  }

  #drain(): void {
    const queue = this.#queue;
    for (let next = queue.first; next?.trySend() === true; next = queue.first) {
      this.#quantumBytesLeft -= next.bytes;
      if (this.#quantumBytesLeft > 0) queue.cancel(next);
      else {
        queue.take(next);
        this.#quantumBytesLeft = quantumBytes;
      }
    }
    this.#isScheduled = false;
    this.#schedule();
  }
}
