// Keeps the records of a read where they are until a socket has taken them (ADR 16). Copying a response
// of 50 MiB would stall the data thread.
//
// A read holds its slots until the core has consumed it. A connection may retain them for longer, and
// gets a copy instead once it has been too slow. The store reuses a slot after its last release.

import type { Completion, Store } from "../../../storage/storage.ts";

/** The other slots are released at once, so that a read with many parts always makes progress. */
const heldSlotsFraction = 13 / 16;
/** Fewer bytes are not worth a slot or a write of their own. */
const retainedBytesMin = 128 * 1024;
export const retainedMsMax = 1000;

export interface Retained {
  /** Valid until `release`. Read the property for each use, because a copy may replace it. */
  readonly bytes: Uint8Array;
  /** Call it once. */
  release(): void;
}

interface HeldSlot {
  readonly slot: number;
  readonly buffer: ArrayBufferLike;
  references: number;
}

export class HeldRecords {
  readonly #store: Store;
  #slotCount = 0;
  /** Each slot has its own buffer. */
  readonly #retainable = new Map<ArrayBufferLike, HeldSlot>();
  readonly #copies = new WeakSet<ArrayBufferLike>();

  constructor(store: Store) {
    this.#store = store;
  }

  /** Whether the slot may stay in use after this turn. */
  canHold(completion: Completion): boolean {
    const store = this.#store;
    return this.#slotCount < store.readSlots * heldSlotsFraction && !store.isOversized(completion);
  }

  /** Leaves the records of a completed read in their slot. */
  hold(completion: Completion): Retained {
    const bytes = this.#store.slotBytes(completion);
    const held = { slot: completion.slot, buffer: bytes.buffer, references: 1 };
    if (bytes.length >= retainedBytesMin && this.canHold(completion))
      this.#retainable.set(held.buffer, held);
    this.#slotCount += 1;
    return { bytes, release: () => this.#release(held) };
  }

  /** Registers and returns records whose buffer is never changed or reused. */
  addCopy(bytes: Uint8Array): Uint8Array {
    if (bytes.length >= retainedBytesMin) this.#copies.add(bytes.buffer);
    return bytes;
  }

  /** Extends the life of records that are valid now. Returns null if the caller must copy them. */
  retain(bytes: Uint8Array): Retained | null {
    if (bytes.length < retainedBytesMin) return null;
    if (this.#copies.has(bytes.buffer)) return { bytes, release() {} };
    const held = this.#retainable.get(bytes.buffer);
    if (held === undefined) return null;
    held.references += 1;
    const retained = {
      bytes,
      release: () => {
        clearTimeout(timer);
        if (retained.bytes === bytes) this.#release(held);
      },
    };
    const timer = setTimeout(() => {
      retained.bytes = bytes.slice();
      this.#release(held);
    }, retainedMsMax).unref();
    return retained;
  }

  #release(held: HeldSlot): void {
    held.references -= 1;
    if (held.references > 0) return;
    this.#retainable.delete(held.buffer);
    this.#slotCount -= 1;
    this.#store.takeSlot(held.slot, 0);
  }
}
