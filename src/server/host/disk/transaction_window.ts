// Lets the batches of open transactions share a sync (ADR 244). No read_committed consumer sees such a batch
// before its marker, so a short wait costs nothing unless the producer waits for each acknowledgment.
//
// A window opens at a transactional batch, and its end starts the writer. Any other write starts the writer
// at once, and takes the waiting batches along.

import { viewOf } from "../../../base/arrays.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import { batchProducerId } from "../../../wire/batch.ts";

const transactionWindowMs = 3;
/**
 * After a marker, this many batches do not wait, so a small transaction is not delayed. Plain writes must not
 * have that effect, because the coordinator makes one for each partition that joins a transaction.
 */
export const batchesAfterMarker = 4;
const penaltyMax = 255;
/** The low byte of a batch's attributes. */
const attributesAt = 22;

interface Window {
  /** The producer of the first batch. */
  readonly producer: number;
  hasTurnEnded: boolean;
  /** Whether that producer has sent another batch without waiting for the first. */
  isUseful: boolean;
}

export class TransactionWindow {
  readonly #startWrite: () => void;
  #window: Window | null = null;
  /** The transactional batches that must pass before the next window opens. */
  #skips = batchesAfterMarker;
  /** What `#skips` was set to by the latest window. It doubles with each useless one. */
  #penalty = 0;

  constructor(startWrite: () => void) {
    this.#startWrite = startWrite;
  }

  /** Returns whether the batch may wait for the end of the window. */
  onAppend(batch: Uint8Array): boolean {
    const kind = (batch[attributesAt] ?? 0) & (Attribute.transactional | Attribute.control);
    if (kind !== Attribute.transactional) {
      if (kind !== 0) this.#skips = Math.max(this.#skips, batchesAfterMarker);
      return false;
    }
    if (this.#window === null && this.#skips > 0) {
      this.#skips -= 1;
      return false;
    }
    const producer = batchProducerId(viewOf(batch), 0);
    const window = (this.#window ??= this.#open(producer));
    window.isUseful ||= window.hasTurnEnded && window.producer === producer;
    return true;
  }

  #open(producer: number): Window {
    const window = { producer, hasTurnEnded: false, isUseful: false };
    setImmediate(() => (window.hasTurnEnded = true));
    setTimeout(() => {
      this.#window = null;
      this.#penalty = window.isUseful ? 0 : Math.min(penaltyMax, 2 * this.#penalty + 1);
      this.#skips = Math.max(this.#skips, this.#penalty);
      this.#startWrite();
    }, transactionWindowMs);
    return window;
  }
}
